//! Single objects.

use std::time::Duration;

use serde_json::json;
use weir_ais::mount::{CONDITIONS_HEADER, SOURCE_ETAG_HEADER};
use weir_types::{Bucket, Checksum};

use super::ObjectProps;
use crate::{Body, Client, Error, Method, Request, Response, Result, Routing, Tries, Version};

/// The longest wait for the response to a write, which may include its way to the origin.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(300);

impl Client {
    /// The current version of an object.
    pub fn head_object(&self, bucket: &Bucket, key: &str) -> Result<Version> {
        Version::of(&self.send(&Request::object(Method::Head, bucket, key))?)
    }

    /// The properties of an object, or of a member of it.
    pub fn object_props(&self, bucket: &Bucket, key: &str, member: Option<&str>) -> Result<ObjectProps> {
        Ok(ObjectProps::of(&self.send(&reading(Method::Head, bucket, key, member))?.headers))
    }

    /// Whether the cluster has all bytes of an object. Its origin is not asked.
    pub fn is_cached(&self, bucket: &Bucket, key: &str) -> Result<bool> {
        self.finds(&Request::object(Method::Head, bucket, key).query("presence", 3))
    }

    /// Whether an object exists. For a remote one, this asks its origin.
    pub fn exists_now(&self, bucket: &Bucket, key: &str) -> Result<bool> {
        self.finds(&asking_origin(bucket, key))
    }

    fn finds(&self, head: &Request<'_>) -> Result<bool> {
        match self.send(head) {
            Err(error) if error.is_missing_object() => Ok(false),
            response => response.map(|_| true),
        }
    }

    /// Begins to read an object or a member in one response. `range` is the value of a `Range` header.
    pub fn get_object(
        &self,
        bucket: &Bucket,
        key: &str,
        member: Option<&str>,
        range: Option<&str>,
    ) -> Result<Response> {
        let request = reading(Method::Get, bucket, key, member);
        let response = self.send(&request.headers(range.map(|range| ("Range", range.into()))))?;
        if range.is_some() && response.status != 206 {
            let got = http::StatusCode::from_u16(response.status).unwrap_or_default().to_string();
            return Err(Error::Protocol { what: format!("{bucket}/{key}"), expected: "206 to a range", got });
        }
        Ok(response)
    }

    /// Stores an object with one request. If it `is_exclusive`, an existing object gives 412.
    pub fn put_object(&self, bucket: &Bucket, key: &str, bytes: &[u8], is_exclusive: bool) -> Result<()> {
        let body = Body::Bytes(bytes.into());
        match is_exclusive {
            true => self.execute_if_absent(writing(Method::Put, bucket, key).body(body)),
            false => self.put_body(bucket, key, body, &[]).map(drop),
        }
    }

    /// Stores any body as an object, and returns the checksum that the node computed.
    pub fn put_body<'a>(
        &self,
        bucket: &'a Bucket,
        key: &'a str,
        body: Body<'a>,
        headers: &[(&'a str, String)],
    ) -> Result<Option<Checksum>> {
        let request = writing(Method::Put, bucket, key).headers(headers.iter().cloned());
        Ok(ObjectProps::of(&self.send(&request.body(body).idempotent())?.headers).parsed_checksum())
    }

    /// Copies an object within the cluster. With `latest`, a cached source is revalidated first.
    pub fn copy_object(&self, from: (&Bucket, &str), to: (&Bucket, &str), latest: bool) -> Result<()> {
        self.execute(&copying(from, to, latest))
    }

    /// The version that the origin has now.
    pub(crate) fn head_now(&self, bucket: &Bucket, key: &str) -> Result<Version> {
        Version::of(&self.send(&asking_origin(bucket, key))?)
    }

    /// Copies the current version of an object. Only the responses to mounts and renames name its ETag.
    pub(crate) fn copy_latest(&self, from: (&Bucket, &str), to: (&Bucket, &str)) -> Result<Option<String>> {
        Ok(self.send(&copying(from, to, true))?.headers.get(SOURCE_ETAG_HEADER).map(str::to_owned))
    }

    /// Deletes an object unless it is gone. Another ETag gives [`Error::Changed`].
    pub fn delete_if_match(&self, bucket: &Bucket, key: &str, etag: &str) -> Result<()> {
        let request = Request::object(Method::Delete, bucket, key).header("If-Match", format!("\"{etag}\""));
        match self.send_conditional(request.idempotent(), &mut Tries::default()) {
            Err(error) if error.is_missing_object() => Ok(()),
            Err(error) if error.status() == Some(412) => Err(Error::Changed(format!("{bucket}/{key}"))),
            response => response.map(drop),
        }
    }

    /// Renames an object within an `ais://` bucket.
    pub fn rename_object(&self, bucket: &Bucket, from: &str, to: &str) -> Result<()> {
        self.execute(
            &writing(Method::Post, bucket, from).json(&json!({ "action": "rename-obj", "name": to })),
        )
    }

    /// Deletes an object, also at its origin.
    pub fn delete_object(&self, bucket: &Bucket, key: &str) -> Result<()> {
        let mut tries = Tries::default();
        match self.send_with(&Request::object(Method::Delete, bucket, key).idempotent(), &mut tries) {
            // An earlier attempt may have deleted it.
            Err(error) if error.is_missing_object() && tries.may_have_effect => Ok(()),
            response => response.map(drop),
        }
    }

    /// Drops the cached copy of a remote object.
    pub fn evict_object(&self, bucket: &Bucket, key: &str) -> Result<()> {
        let message = json!({ "action": "evict-listrange", "name": format!("{}/{key}", bucket.name) });
        self.execute(&Request::object(Method::Delete, bucket, key).json(&message).idempotent())
    }

    /// Sends a write with a precondition. If the origin cannot evaluate that, the key's owner does.
    pub fn send_conditional(&self, request: Request<'_>, tries: &mut Tries) -> Result<Response> {
        // Nodes honor preconditions only in the mount protocol.
        if self.options.routing == Routing::Redirects {
            return Err(Error::Config(format!(
                "{request}: a conditional write needs a client that routes to owners"
            )));
        }
        match self.send_with(&request, tries) {
            Err(error) if error.header(CONDITIONS_HEADER).is_some() => {
                self.send_with(&request.header(CONDITIONS_HEADER, "owner"), tries)
            }
            response => response,
        }
    }

    /// Such a write is not idempotent: a retry would find the object of the first attempt.
    pub(super) fn execute_if_absent(&self, request: Request<'_>) -> Result<()> {
        self.send_conditional(request.header("If-None-Match", "*"), &mut Tries::default()).map(drop)
    }
}

fn reading<'a>(method: Method, bucket: &'a Bucket, key: &'a str, member: Option<&str>) -> Request<'a> {
    let request = Request::object(method, bucket, key);
    if let Some(member) = member { request.query("archpath", member) } else { request }
}

fn asking_origin<'a>(bucket: &'a Bucket, key: &'a str) -> Request<'a> {
    Request::object(Method::Head, bucket, key).headers([no_cache()])
}

fn copying<'a>(from: (&'a Bucket, &'a str), to: (&Bucket, &str), latest: bool) -> Request<'a> {
    let request = writing(Method::Put, from.0, from.1).query("object_to", to.0.uname(to.1)).idempotent();
    if latest { request.query("latest-ver", true) } else { request }
}

pub(super) fn writing<'a>(method: Method, bucket: &'a Bucket, key: &'a str) -> Request<'a> {
    Request::object(method, bucket, key).timeout(WRITE_TIMEOUT)
}

/// The header that makes a read of a remote bucket ask its origin.
pub(super) fn no_cache() -> (&'static str, String) {
    ("Cache-Control", "no-cache".into())
}
