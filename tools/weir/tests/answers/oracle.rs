//! Computes the answer that a request must get from the request and the object alone. S3 follows RFC 9110 and
//! S3's documentation, and AIS follows AIS's behaviour. This file does not know where the object is.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use super::requests::{Api, Condition, Named, OVERRIDES, Request};
use crate::nodes::Answer;

/// Header fields that every object of these tests has, as S3 shows them.
pub(crate) const MARKS: [(&str, &str); 2] = [("content-type", "text/plain"), ("x-amz-meta-color", "blue")];

/// An object as a client sees it.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub(crate) content: Arc<Vec<u8>>,
    /// The ETag without quotes.
    pub(crate) etag: String,
    /// Last change, in seconds since 1970.
    pub(crate) modified: u64,
    /// Sizes of the parts in which it was uploaded.
    pub(crate) parts: Vec<usize>,
    /// AIS's checksum. `None` if only the origin has the whole object.
    pub(crate) checksum: Option<String>,
}

impl Object {
    /// The time `seconds_before` its last change, as an HTTP date.
    pub(crate) fn date(&self, seconds_before: u64) -> String {
        httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(self.modified - seconds_before))
    }
}

/// The body of an answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Body {
    /// These bytes of the object.
    Bytes(Range<usize>),
    /// An error whose text contains this.
    Error(&'static str),
    None,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Expected {
    pub(crate) status: u16,
    pub(crate) fields: Vec<(&'static str, String)>,
    /// The body, as GET returns it.
    pub(crate) body: Body,
}

/// The expected answer to a request. `object` is `None` if the object does not exist.
pub(crate) fn expected(request: &Request, object: Option<&Object>) -> Expected {
    match (object, request.api) {
        (None, Api::S3) => error(404, "NoSuchKey"),
        (None, _) => error(404, ""),
        (Some(object), Api::S3) => s3(request, object),
        (Some(object), _) => ais(request, object),
    }
}

fn error(status: u16, code: &'static str) -> Expected {
    Expected { status, fields: Vec::new(), body: Body::Error(code) }
}

fn outside(size: usize) -> Expected {
    Expected { fields: vec![("content-range", format!("bytes */{size}"))], ..error(416, "") }
}

fn s3(request: &Request, object: &Object) -> Expected {
    let size = object.content.len();
    let tags = vec![("etag", format!("\"{}\"", object.etag)), ("last-modified", object.date(0))];
    match request.condition {
        Condition::IfMatch(false) | Condition::IfUnmodifiedSince(false) => {
            return error(412, "PreconditionFailed");
        }
        Condition::IfNoneMatch(false)
        | Condition::IfModifiedSince(false)
        | Condition::IfNoneMatchOverDate => {
            return Expected { status: 304, fields: tags, body: Body::None };
        }
        _ => {}
    }
    let is_whole = matches!(request.condition, Condition::IfRangeTag(false) | Condition::IfRangeDate(false));
    let (status, bytes) = match (request.number, request.part.of(size).1) {
        (Some(number), _) => match of_part(object, number) {
            Some(bytes) if bytes.is_empty() => (200, bytes),
            Some(bytes) => (206, bytes),
            None => return error(416, "InvalidPartNumber"),
        },
        (None, Named::Bytes(bytes)) if !is_whole => (206, bytes),
        (None, Named::Outside) if !is_whole => return outside(size),
        _ => (200, 0..size),
    };
    let mut fields = tags;
    fields.push(("accept-ranges", "bytes".into()));
    let overrides = OVERRIDES.iter().filter(|_| request.overridden);
    fields.extend(overrides.clone().map(|(_, name, value)| (*name, (*value).to_owned())));
    let marks = MARKS.iter().filter(|(mark, _)| !overrides.clone().any(|(_, name, _)| name == mark));
    fields.extend(marks.map(|(name, value)| (*name, (*value).to_owned())));
    if request.number.is_some() && !object.parts.is_empty() {
        fields.push(("x-amz-mp-parts-count", object.parts.len().to_string()));
    }
    sent(status, fields, bytes, size)
}

/// The bytes of a part. An object that was uploaded in one piece has one part.
fn of_part(object: &Object, number: usize) -> Option<Range<usize>> {
    let whole = [object.content.len()];
    let parts = if object.parts.is_empty() { &whole[..] } else { &object.parts };
    let start = parts.iter().take(number - 1).sum();
    parts.get(number - 1).map(|len| start..start + len)
}

fn ais(request: &Request, object: &Object) -> Expected {
    let size = object.content.len();
    let mut fields = Vec::new();
    if let Some(checksum) = &object.checksum {
        fields.push(("ais-checksum-value", checksum.clone()));
    }
    if request.method == "HEAD" {
        fields.push(("ais-present", object.checksum.is_some().to_string()));
        if request.api == Api::AisProps {
            fields.push(("etag", format!("\"{}\"", object.etag)));
            fields.push(("last-modified", object.date(0)));
        }
        return sent(200, fields, 0..size, size);
    }
    fields.push(("content-type", "application/octet-stream".into()));
    match request.part.of(size).1 {
        Named::All => sent(200, fields, 0..size, size),
        Named::Bytes(bytes) => sent(206, fields, bytes, size),
        Named::Outside | Named::Unreadable => outside(size),
    }
}

fn sent(status: u16, mut fields: Vec<(&'static str, String)>, bytes: Range<usize>, size: usize) -> Expected {
    fields.push(("content-length", bytes.len().to_string()));
    if status == 206 {
        fields.push(("content-range", format!("bytes {}-{}/{size}", bytes.start, bytes.end - 1)));
    }
    Expected { status, fields, body: Body::Bytes(bytes) }
}

impl Expected {
    /// The difference between an answer and the expected one; `None` if they are equal.
    pub(crate) fn difference(
        &self,
        method: &str,
        object: Option<&Object>,
        answer: &Answer,
    ) -> Option<String> {
        if answer.status != self.status {
            return Some(format!("expected {}, got {}", self.status, answer.head));
        }
        for (name, value) in &self.fields {
            let got = answer.field(name);
            if got != Some(value) {
                return Some(format!("{name}: expected {value:?}, got {got:?}"));
            }
        }
        if self.status != 206 && self.status != 416 && answer.field("content-range").is_some() {
            return Some(format!("expected no content-range with {}", self.status));
        }
        let content = object.map(|object| &object.content[..]).unwrap_or_default();
        match &self.body {
            _ if method == "HEAD" => (!answer.body.is_empty()).then(|| "HEAD has a body".into()),
            Body::None => (!answer.body.is_empty()).then(|| format!("{} has a body", self.status)),
            Body::Error(code) => {
                (!answer.text().contains(code)).then(|| format!("expected {code}: {}", answer.text()))
            }
            Body::Bytes(bytes) => other_bytes(&content[bytes.clone()], &answer.body, content),
        }
    }
}

/// Explains where unexpected bytes come from.
fn other_bytes(expected: &[u8], got: &[u8], content: &[u8]) -> Option<String> {
    if expected == got {
        return None;
    }
    let at = expected.iter().zip(got).position(|(a, b)| a != b);
    let from = got.get(..16).and_then(|first| content.windows(16).position(|w| w == first));
    let (expected, got) = (expected.len(), got.len());
    Some(format!("{got} bytes of {expected}, wrong from {at:?}; the object has them at {from:?}"))
}
