//! Appends to objects (AIS `api.AppendObject` and `api.FlushObject`).

use weir_ais::AppendHandle;
use weir_ais::headers::names::APPEND_HANDLE;
use weir_types::Bucket;

use super::missing;
use super::objects::writing;
use super::uploads::ABORT_TIMEOUT;
use crate::{Body, Client, Method, Result, Retry};

impl Client {
    /// Sends bytes for the end of an object, and returns the handle for the next call.
    ///
    /// Without a handle, it starts from the object's current content, if there is any. Readers see no change until
    /// [`Client::flush_appends`].
    pub fn append(
        &self,
        bucket: &Bucket,
        key: &str,
        handle: Option<&AppendHandle>,
        bytes: &[u8],
    ) -> Result<AppendHandle> {
        let mut request = writing(Method::Put, bucket, key).query("append_type", "append");
        if let Some(handle) = handle {
            request = request.query("append_handle", handle);
        }
        // A repeated append replaces the part of its first attempt.
        let response = self.send(&request.body(Body::Bytes(bytes.into())).idempotent())?;
        let next = response.headers.get(APPEND_HANDLE).and_then(|text| AppendHandle::parse(text).ok());
        next.ok_or_else(|| missing(&format!("{bucket}/{key}"), "an append handle"))
    }

    /// Stores the object with the appends of this handle. Among concurrent writers, the last flush wins.
    pub fn flush_appends(&self, bucket: &Bucket, key: &str, handle: &AppendHandle) -> Result<()> {
        let request = writing(Method::Put, bucket, key).query("append_type", "flush");
        self.execute(&request.query("append_handle", handle).idempotent())
    }

    /// Discards the appends of this handle, with one short attempt.
    pub fn abort_appends(&self, bucket: &Bucket, key: &str, handle: &AppendHandle) -> Result<()> {
        let request = writing(Method::Delete, bucket, key).abort_upload(&handle.upload);
        self.retrying(Retry::Never).execute(&request.timeout(ABORT_TIMEOUT))
    }
}
