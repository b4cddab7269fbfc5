//! Uploads in parts, through the XML API.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, Response};
use percent_encoding::utf8_percent_encode;
use quick_xml::escape::escape;
use weir_types::Provider;
use weir_xml::Element;

use super::Gcs;
use super::answer::{self, said};
use crate::backend::Object;
use crate::endpoint::PATH;
use crate::rest::{About, Bodies, Refusal, Source, Web, plain_etag, text};
use crate::{ChangeConditions, ObjectHeaders, OriginError, PutCall, RemoteBucket, Written};

impl RemoteBucket {
    /// Whether the origin checks these conditions when it completes an upload in parts. Google ignores or refuses them.
    /// It checks them in a single request, and that may have any size.
    pub fn completes_on(&self, conditions: &ChangeConditions) -> bool {
        self.provider != Provider::Gcp || *conditions == ChangeConditions::default()
    }
}

/// The path of an object in the XML API.
fn path((bucket, object): Object<'_>) -> String {
    format!("/{}/{}", bucket.name, utf8_percent_encode(object.as_str(), PATH))
}

pub(super) async fn begin(
    origin: &Gcs,
    web: &Web,
    object: Object<'_>,
    headers: &ObjectHeaders,
) -> Result<String, OriginError> {
    let about = About::object(&origin.site, object.0, object.1.as_str());
    let c = &headers.content;
    let fields = [
        ("content-type", &c.content_type),
        ("cache-control", &c.cache_control),
        ("content-disposition", &c.disposition),
        ("content-encoding", &c.encoding),
        ("content-language", &c.language),
        ("x-goog-storage-class", &headers.storage_class),
    ];
    let user: Vec<_> =
        headers.user.iter().map(|(name, value)| (format!("x-goog-meta-{name}"), value)).collect();
    let fields = fields.iter().filter_map(|(name, value)| Some((*name, (*value).clone()?)));
    let user = user.iter().map(|(name, value)| (name.as_str(), (*value).clone()));
    let fields: Vec<_> = fields.chain(user).collect();
    let path = path(object);
    let build = |body| origin.request(Method::POST, &path, &[("uploads", "")], &fields, body);
    let read = |answer: &Response<Vec<u8>>| {
        let id =
            Element::parse(answer.body()).ok().map(|document| document.text_below("UploadId").to_owned());
        let id = id.filter(|id| !id.is_empty());
        id.ok_or_else(|| Refusal::lasting(about.protocol("an UploadId", "none")))
    };
    web.change(origin.asked(about), Source::Memory(Bytes::new()), build, read).await
}

pub(super) async fn put(
    origin: &Gcs,
    web: &Web,
    object: Object<'_>,
    (upload, number): (&str, u32),
    call: &PutCall,
    mut bodies: Bodies,
) -> Result<Written, OriginError> {
    let about = About::object(&origin.site, object.0, object.1.as_str());
    let (path, number) = (path(object), number.to_string());
    let query = [("partNumber", number.as_str()), ("uploadId", upload)];
    let md5 = call.md5.get().map(|md5| ("content-md5", STANDARD.encode(md5)));
    let headers: Vec<_> = md5.into_iter().collect();
    let body = Source::stream(&mut bodies, call.bytes);
    let build = |body| origin.request(Method::PUT, &path, &query, &headers, body);
    let read = |answer: &Response<Vec<u8>>| {
        let etag = text(answer.headers(), "etag").map(|etag| plain_etag(&etag));
        Ok(Written { etag, ..Written::default() })
    };
    web.change(origin.asked(about), body, build, read).await
}

/// Makes an object of the parts, and returns its generation if Google states it.
pub(super) async fn complete(
    origin: &Gcs,
    web: &Web,
    object: Object<'_>,
    (upload, parts): (&str, &[(u32, String)]),
) -> Result<Option<String>, OriginError> {
    let about = About::object(&origin.site, object.0, object.1.as_str());
    let part = |(number, etag): &(u32, String)| {
        let etag = escape(etag);
        format!("<Part><PartNumber>{number}</PartNumber><ETag>\"{etag}\"</ETag></Part>")
    };
    let parts: String = parts.iter().map(part).collect();
    let body = Bytes::from(format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"));
    let path = path(object);
    let build = |body| origin.request(Method::POST, &path, &[("uploadId", upload)], &[], body);
    let read = |answer: &Response<Vec<u8>>| {
        if Element::parse(answer.body()).unwrap_or_default().name != "CompleteMultipartUploadResult" {
            let said = said(answer.headers(), answer.body());
            return Err(Refusal::lasting(
                about.protocol("a completed upload", format!("{} {}", said.code, said.message)),
            ));
        }
        Ok(answer::generation(answer.headers()))
    };
    web.change(origin.asked(about), Source::Memory(body), build, read).await
}

/// Removes an upload with its parts.
pub(super) async fn abort(
    origin: &Gcs,
    web: &Web,
    object: Object<'_>,
    upload: &str,
) -> Result<(), OriginError> {
    let about = About::object(&origin.site, object.0, object.1.as_str());
    let path = path(object);
    let build = |body| origin.request(Method::DELETE, &path, &[("uploadId", upload)], &[], body);
    web.change(origin.asked(about), Source::Memory(Bytes::new()), build, |_| Ok(())).await
}
