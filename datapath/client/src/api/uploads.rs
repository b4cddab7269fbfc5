//! Multipart uploads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use weir_types::Bucket;
use weir_types::limits::PARTS_MAX;

use super::objects::{WRITE_TIMEOUT, writing};
use super::{action, missing};
use crate::{Body, Client, Method, Request, Result, Retry};

/// A node gets another second for each this many bytes that it joins.
const JOIN_BYTES_PER_SECOND: u64 = 10 << 20;
/// An abort often follows an outage or Ctrl-C, so it must end soon.
pub(super) const ABORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The smallest part of [`Client::write_object`], in bytes.
const PART_BYTES_MIN: usize = 64 << 20;

/// A multipart upload. If it is neither completed nor aborted, the job `cleanup` removes it.
#[derive(Clone)]
pub struct Upload {
    client: Client,
    bucket: Bucket,
    key: String,
    id: String,
    sent_bytes: Arc<AtomicU64>,
}

impl Client {
    /// Stores an object of any size. A large one is sent in parallel parts.
    pub fn write_object(&self, bucket: &Bucket, key: &str, bytes: &[u8], is_exclusive: bool) -> Result<()> {
        if bytes.len() <= PART_BYTES_MIN {
            return self.put_object(bucket, key, bytes, is_exclusive);
        }
        let parts = bytes.chunks(bytes.len().div_ceil(PARTS_MAX as usize).max(PART_BYTES_MIN));
        let (upload, count) = (self.create_upload(bucket, key)?, parts.len() as u32);
        self.in_parallel(parts.zip(1..), |(part, number)| upload.put_part(number, part))
            .and_then(|()| upload.complete(count, is_exclusive))
            .inspect_err(|_| drop(upload.abort()))
    }

    /// Begins a multipart upload.
    pub fn create_upload(&self, bucket: &Bucket, key: &str) -> Result<Upload> {
        let request = Request::object(Method::Post, bucket, key).begin_upload();
        let id = self.text(&request.idempotent())?;
        if id.is_empty() {
            return Err(missing(&format!("{bucket}/{key}"), "an upload ID"));
        }
        Ok(Upload {
            client: self.clone(),
            bucket: bucket.clone(),
            key: key.into(),
            id,
            sent_bytes: Arc::default(),
        })
    }
}

impl Upload {
    /// The same upload, with the options and the cancellation of another clone of its client.
    pub fn through(&self, client: &Client) -> Self {
        Self { client: client.clone(), ..self.clone() }
    }

    /// Sends a part. Numbers begin at 1.
    pub fn put_part(&self, number: u32, bytes: &[u8]) -> Result<()> {
        self.sent_bytes.fetch_add(bytes.len() as u64, Relaxed);
        let request = self.request(Method::Put).part(&self.id, number.into());
        self.client.execute(&request.body(Body::Bytes(bytes.into())).idempotent())
    }

    /// Makes the object from this many parts. If it `is_exclusive`, an existing object gives 412.
    pub fn complete(&self, parts: u32, is_exclusive: bool) -> Result<()> {
        let timeout =
            WRITE_TIMEOUT + Duration::from_secs(self.sent_bytes.load(Relaxed) / JOIN_BYTES_PER_SECOND);
        let request = self.request(Method::Post).timeout(timeout).complete_upload(&self.id, parts.into());
        match is_exclusive {
            true => self.client.execute_if_absent(request),
            // After a failover, the new owner has the upload, or an object with its ID.
            false => self.client.execute(&request.idempotent()),
        }
    }

    /// Discards the parts, with one short attempt.
    pub fn abort(&self) -> Result<()> {
        let request = self.request(Method::Delete).abort_upload(&self.id);
        self.client.retrying(Retry::Never).execute(&request.timeout(ABORT_TIMEOUT))
    }

    fn request(&self, method: Method) -> Request<'_> {
        writing(method, &self.bucket, &self.key)
    }
}

/// The steps of an upload, for callers that add their own headers and conditions.
impl Request<'_> {
    /// Makes the POST of an object begin an upload. The response is its ID.
    pub fn begin_upload(self) -> Self {
        self.json(&action("mpt-upload", Value::Null))
    }

    /// Makes a PUT send a part.
    pub fn part(self, id: &str, number: u64) -> Self {
        self.query("uploadId", id).query("partNumber", number)
    }

    /// Makes a POST join this many parts.
    pub fn complete_upload(self, id: &str, parts: u64) -> Self {
        let parts = (1..=parts).map(|number| json!({ "part-number": number })).collect();
        self.query("uploadId", id).json(&action("mpt-complete", parts))
    }

    /// Makes a DELETE discard the parts.
    pub fn abort_upload(self, id: &str) -> Self {
        self.query("uploadId", id).json(&action("mpt-abort", Value::Null))
    }
}
