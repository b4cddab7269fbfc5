//! Uploads of large blobs, as blocks and a list of them.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{Method, Response};

use super::write::{Fields, conditions, described};
use super::{Azure, answer, object_path};
use crate::backend::Object;
use crate::rest::{About, Bodies, Source, Web};
use crate::{ChangeConditions, ObjectHeaders, OriginError, PutCall, Written};

/// Makes the ID of a new upload. The ID contains a random prefix for the IDs of the blocks, and the header fields to
/// send with the final block list.
pub(super) fn begin(about: About<'_>, headers: &ObjectHeaders) -> Result<String, OriginError> {
    let fields = serde_json::to_vec(&described(headers)).unwrap_or_default();
    let id = format!("{:016x}.{}", rand::random::<u64>(), URL_SAFE_NO_PAD.encode(fields));
    if id.len() <= ID_BYTES_MAX {
        return Ok(id);
    }
    let (status, code) = (400, "MetadataTooLarge".to_owned());
    let got = format!("more than {ID_BYTES_MAX} bytes of metadata for an upload in parts");
    Err(OriginError::Denied { place: about.place(), status, code, got })
}

/// Longest upload ID, in bytes. The ID contains the metadata: S3 allows 2 KiB, and base64 makes it longer.
const ID_BYTES_MAX: usize = 4096;

/// The ID of a block. All blocks of a blob need IDs of one length.
fn block(upload: &str, number: u32) -> String {
    let random = upload.split('.').next().unwrap_or_default();
    STANDARD.encode(format!("{random}-{number:05}"))
}

/// The header fields that an upload ID contains. `None` if the ID does not have the form that [`begin`] makes.
fn fields(upload: &str) -> Option<Fields> {
    let (_, fields) = upload.split_once('.')?;
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(fields).ok()?).ok()
}

pub(super) async fn put(
    origin: &Azure,
    web: &Web,
    object: Object<'_>,
    (upload, number): (&str, u32),
    call: &PutCall,
    mut bodies: Bodies,
) -> Result<Written, OriginError> {
    let about = About::object(&origin.site, object.0, object.1.as_str());
    let (path, id) = (object_path(about, object)?, block(upload, number));
    let query = [("comp", "block"), ("blockid", id.as_str())];
    let md5 = call.md5.get().map(|md5| ("content-md5".to_owned(), STANDARD.encode(md5)));
    let headers: Vec<_> = md5.into_iter().collect();
    let build = |body| origin.request(Method::PUT, &path, &query, &headers, body);
    let body = Source::stream(&mut bodies, call.bytes);
    web.change(origin.asked(about), body, build, |_| Ok(())).await?;
    // A block has no ETag, so its MD5 is used, as S3 does for parts. The caller sets the MD5 before it sends the last
    // byte.
    Ok(Written { etag: call.md5.get().map(hex::encode), ..Written::default() })
}

pub(super) async fn complete(
    origin: &Azure,
    web: &Web,
    (bucket, object): Object<'_>,
    (upload, parts): (&str, &[(u32, String)]),
    terms: &ChangeConditions,
) -> Result<Written, OriginError> {
    let if_match = terms.if_match.as_deref();
    let about = About { if_match, ..About::object(&origin.site, bucket, object.as_str()) };
    let missing = || OriginError::NotFound { bucket: bucket.canonical(), object: object.to_string() };
    let mut headers = fields(upload).ok_or_else(missing)?;
    headers.extend(conditions(terms));
    headers.push(("content-type".into(), "application/xml".into()));
    let block = |(number, _): &(u32, String)| format!("<Latest>{}</Latest>", block(upload, *number));
    let blocks: String = parts.iter().map(block).collect();
    let xml = format!("<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList>{blocks}</BlockList>");
    let path = object_path(about, (bucket, object))?;
    let build = |body| origin.request(Method::PUT, &path, &[("comp", "blocklist")], &headers, body);
    let read = |response: &Response<Vec<u8>>| Ok(answer::written(response.headers()));
    // A retry is safe: a block list may also name blocks that are already committed to the blob.
    web.change(origin.asked(about), Source::Memory(Bytes::from(xml)), build, read).await
}
