//! Uploads of large blobs, as blocks and a list of them.
//!
//! All writers of a name share one set of uncommitted blocks. Their IDs must have one length, and any write of the
//! blob drops them. A caller whose blocks meet that fate sends the object again ([`RemoteBucket::has_lost_parts`]).

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{Method, Response};
use weir_types::Provider;
use weir_xml::Element;

use super::write::{Fields, conditions, described};
use super::{Azure, answer};
use crate::backend::Object;
use crate::rest::{About, Bodies, Outgoing, Source, Web};
use crate::{ChangeConditions, ObjectHeaders, OriginError, PutCall, RemoteBucket, Written};

/// Hex digits that tell the blocks of one upload from those of others.
const RANDOM_DIGITS: usize = 16;
/// The fewest such digits that an upload accepts, to match the length of another writer's IDs.
const RANDOM_DIGITS_MIN: usize = 8;
/// Bytes of a block's ID that follow these digits.
const NUMBER_BYTES: usize = "-00001".len();
/// The ETag of a part without bytes. S3 allows one as the last part. Azure has no empty blocks, so it is left out.
const EMPTY_PART: &str = "d41d8cd98f00b204e9800998ecf8427e";
/// Largest blob that Azure takes in one request, in bytes.
const PUT_BYTES_MAX: u64 = 5000 << 20;

impl RemoteBucket {
    /// Whether an error of an upload in parts means that another writer of the name has displaced the parts. The caller
    /// must then send the object again, if possible in one request.
    pub fn has_lost_parts(&self, error: &OriginError) -> bool {
        self.provider == Provider::Azure && error.refusal() == Some((400, "InvalidPart"))
    }

    /// Whether one request can send an object of `bytes` whose upload in parts has failed with `error`.
    pub fn takes_whole_after(&self, error: &OriginError, bytes: u64) -> bool {
        self.has_lost_parts(error) && bytes <= PUT_BYTES_MAX
    }
}

/// Makes the ID of a new upload. The ID contains a random prefix for the IDs of the blocks, and the header fields to
/// send with the final block list.
pub(super) async fn begin(
    origin: &Azure,
    web: &Web,
    object: Object<'_>,
    headers: &ObjectHeaders,
) -> Result<String, OriginError> {
    let about = About::object(&origin.site, object.0, object.1.as_str());
    let path = origin.object_path(web, object).await?;
    let digits = staged_id_bytes(origin, web, about, &path).await.and_then(|id| id.checked_sub(NUMBER_BYTES));
    let mut random = hex::encode(rand::random::<[u8; 32]>());
    random.truncate(digits.filter(|digits| *digits >= RANDOM_DIGITS_MIN).unwrap_or(RANDOM_DIGITS));
    let fields = serde_json::to_vec(&described(headers)).unwrap_or_default();
    let id = format!("{random}.{}", URL_SAFE_NO_PAD.encode(fields));
    if id.len() <= ID_BYTES_MAX {
        return Ok(id);
    }
    let (status, code) = (400, "MetadataTooLarge".to_owned());
    let got = format!("more than {ID_BYTES_MAX} bytes of metadata for an upload in parts");
    Err(OriginError::Denied { place: about.place(), status, code, got })
}

/// The length of the IDs of a blob's uncommitted blocks. `None` if it has none, or if Azure does not say.
async fn staged_id_bytes(origin: &Azure, web: &Web, about: About<'_>, path: &str) -> Option<usize> {
    let query = [("comp", "blocklist"), ("blocklisttype", "uncommitted")];
    let build = || origin.request(Method::GET, path, &query, &[], Outgoing::default());
    let answer = web.document(origin.asked(about), build).await.ok()?;
    let blocks = Element::parse(answer.body()).ok()?;
    Some(STANDARD.decode(&blocks.find("Name")?.text).ok()?.len())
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
    if call.bytes == 0 {
        return Ok(Written { etag: Some(EMPTY_PART.into()), ..Written::default() });
    }
    let (path, id) = (origin.object_path(web, object).await?, block(upload, number));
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
    let blocks: String = parts.iter().filter(|(_, etag)| etag != EMPTY_PART).map(block).collect();
    let xml = format!("<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList>{blocks}</BlockList>");
    let path = origin.object_path(web, (bucket, object)).await?;
    let build = |body| origin.request(Method::PUT, &path, &[("comp", "blocklist")], &headers, body);
    let read = |response: &Response<Vec<u8>>| Ok(answer::written(response.headers()));
    // A retry is safe: a block list may also name blocks that are already committed to the blob.
    web.change(origin.asked(about), Source::Memory(Bytes::from(xml)), build, read).await
}
