//! Copies and deletions by the S3 API, which lets the origin make a copy, and deletes many keys with one request.
//!
//! That API knows a bucket only by its name. So the AIS API serves the other buckets, and repeats whatever the S3 API has refused,
//! which also gives each key its own error.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use percent_encoding::utf8_percent_encode;
use weir_types::Bucket;
use weir_types::limits::S3_PAGE_MAX;
use weir_xml::Element;

use crate::{Client, Method, PATH, Result, Uri};

/// The batches of deletions that run at a time. S3 takes about 3,500 deletions a second for each prefix.
pub const BATCHES_AT_ONCE: usize = 4;

/// Divides objects into the batches of [`Changes::delete_together`].
pub fn batches<T>(objects: &[T], bucket: fn(&T) -> &Bucket) -> impl Iterator<Item = &[T]> {
    objects.chunk_by(move |a, b| bucket(a) == bucket(b)).flat_map(|of_bucket| of_bucket.chunks(S3_PAGE_MAX))
}

/// The changes of one call or command.
pub struct Changes<'c> {
    client: &'c Client,
    /// Whether a bucket has its own name in the S3 API.
    is_named: Mutex<HashMap<Bucket, bool>>,
}

impl<'c> Changes<'c> {
    /// Sends no request yet.
    pub fn of(client: &'c Client) -> Self {
        Self { client, is_named: Mutex::default() }
    }

    fn is_named(&self, bucket: &Bucket) -> bool {
        let ask = || self.client.bucket_in_s3(bucket.name.as_str()) == Some(bucket.to_string());
        *self
            .is_named
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(bucket.clone())
            .or_insert_with(ask)
    }

    /// Copies an object. With `latest`, a cached source is revalidated first, as it always is for a remote destination.
    pub fn copy(&self, from: &Uri, to: &Uri, latest: bool) -> Result<()> {
        if self.copy_at_origin(from, to)? {
            return Ok(());
        }
        self.client.copy_object((&from.bucket, &from.name), (&to.bucket, &to.name), latest)
    }

    /// Copies the current version of an object, and returns its ETag for [`Client::delete_if_match`].
    pub fn copy_current(&self, from: &Uri, to: &Uri) -> Result<String> {
        let before = self.client.head_now(&from.bucket, &from.name)?.etag;
        if self.copy_at_origin(from, to)? {
            return Ok(before);
        }
        Ok(self.client.copy_latest((&from.bucket, &from.name), (&to.bucket, &to.name))?.unwrap_or(before))
    }

    /// Returns whether it has made the copy.
    fn copy_at_origin(&self, from: &Uri, to: &Uri) -> Result<bool> {
        let may_share_origin = to.bucket.is_remote() && from.bucket.origin_kind() == to.bucket.origin_kind();
        if !(may_share_origin && self.is_named(&from.bucket) && self.is_named(&to.bucket)) {
            return Ok(false);
        }
        let source = format!("{}/{}", from.bucket.name, utf8_percent_encode(&from.name, PATH));
        unless_refused(
            self.client
                .send_s3(Method::Put, to, &[], &[("x-amz-copy-source".into(), source)], &[])
                .map(|_| true),
        )
    }

    /// Deletes one of the [`batches`] with one request. A missing key counts as deleted. If this returns false, some keys may
    /// be left, and the caller deletes them one by one.
    pub fn delete_together(&self, bucket: &Bucket, keys: &[&str]) -> Result<bool> {
        // XML cannot carry all control characters. A few keys would not repay the question about the bucket's name.
        if keys.len() < 4 || keys.iter().any(|key| key.contains(char::is_control)) || !self.is_named(bucket) {
            return Ok(false);
        }
        let rows = keys.iter().map(|key| format!("<Object><Key>{}</Key></Object>", weir_xml::escape(*key)));
        let document = format!("<Delete><Quiet>true</Quiet>{}</Delete>", String::from_iter(rows));
        let (bucket, query) =
            (Uri { bucket: bucket.clone(), name: String::new() }, [("delete".into(), String::new())]);
        let sent = self.client.send_s3(Method::Post, &bucket, &query, &[], document.as_bytes());
        unless_refused(
            sent.map(|(_, result)| {
                Element::parse(&result).is_ok_and(|result| result.child("Error").is_none())
            }),
        )
    }
}

fn unless_refused(done: Result<bool>) -> Result<bool> {
    done.or_else(
        |error| if error.status().is_some() && !error.is_temporary() { Ok(false) } else { Err(error) },
    )
}
