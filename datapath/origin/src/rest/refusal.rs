//! The meaning of an answer with an error status.

use std::time::SystemTime;

use http::{HeaderMap, StatusCode};
use percent_encoding::utf8_percent_encode;
use serde::de::DeserializeOwned;

use super::content_range;
use super::retry::Temporary;
use crate::endpoint::{PATH, Site};
use crate::{OriginError, RemoteBucket};

/// Longest text that an error repeats from an answer that is no error document, in characters.
const LINE_CHARS_MAX: usize = 200;

/// Code of a refusal by this node, before the request is sent.
pub(super) const BARRED: &str = "Barred";

/// The subject of a request, for error messages.
#[derive(Clone, Copy)]
pub(crate) struct About<'a> {
    /// URL of the origin.
    pub(crate) endpoint: &'a str,
    /// `None` if the request is for the origin itself.
    pub(crate) bucket: Option<&'a RemoteBucket>,
    /// Empty if the request is for the bucket itself.
    pub(crate) object: &'a str,
    /// The identity that the request demanded.
    pub(crate) if_match: Option<&'a str>,
}

impl<'a> About<'a> {
    pub(crate) fn site(site: &'a Site) -> Self {
        Self { endpoint: &site.url, bucket: None, object: "", if_match: None }
    }

    pub(crate) fn bucket(site: &'a Site, bucket: &'a RemoteBucket) -> Self {
        Self { bucket: Some(bucket), ..Self::site(site) }
    }

    pub(crate) fn object(site: &'a Site, bucket: &'a RemoteBucket, object: &'a str) -> Self {
        Self { object, ..Self::bucket(site, bucket) }
    }

    /// `gs://bucket/object at https://host`, or only the parts that the request names.
    pub(crate) fn place(&self) -> String {
        let Some(bucket) = self.bucket else { return format!("origin {}", self.endpoint) };
        let slash = if self.object.is_empty() { "" } else { "/" };
        format!("{}{slash}{} at {}", bucket.canonical(), self.object, self.endpoint)
    }

    /// The error for an answer that does not follow the origin's protocol.
    pub(crate) fn protocol(&self, expected: &'static str, got: impl Into<String>) -> OriginError {
        OriginError::Protocol { place: self.place(), expected, got: got.into() }
    }

    /// The error for a request that this kind of origin cannot carry out.
    pub(crate) fn unsupported(&self, why: &str) -> OriginError {
        let (status, code) = (501, "NotImplemented".to_owned());
        OriginError::Denied { place: self.place(), status, code, got: why.to_owned() }
    }

    /// The error for a request that this node must not send.
    pub(crate) fn forbidden(&self, why: impl Into<String>) -> OriginError {
        OriginError::Denied { place: self.place(), status: 403, code: BARRED.into(), got: why.into() }
    }

    /// The error for a name that the origin does not have.
    pub(crate) fn absent(&self) -> OriginError {
        meaning(*self, 404, String::new(), String::new(), None)
    }

    /// A path for the URL of a server with directories. Such servers resolve `.` and `..`, so a name with them could
    /// lead out of its bucket. Some of them also take `\` for `/`, or ignore the rest of a part after `;`.
    pub(crate) fn path(&self, path: &str) -> Result<String, OriginError> {
        match path.split(['/', '\\', ';']).any(|part| matches!(part, "." | "..")) {
            true => Err(self.unsupported("this kind of origin has no names with a part . or ..")),
            false => Ok(utf8_percent_encode(path, PATH).to_string()),
        }
    }

    /// Reads an answer in JSON.
    pub(crate) fn json<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, OriginError> {
        super::from_json(body).map_err(|error| self.protocol("its response in JSON", error.to_string()))
    }

    /// The error for an object with another identity than expected.
    pub(crate) fn changed(&self) -> OriginError {
        OriginError::Changed {
            place: self.place(),
            expected: self.if_match.unwrap_or_default().trim_matches('"').to_owned(),
        }
    }
}

/// The words of an error document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Said {
    /// The S3 code with the same meaning, or else the origin's own code. S3 clients get only codes that S3 defines.
    pub(crate) code: String,
    pub(crate) message: String,
    /// The status that S3 uses for this error, if it differs from the origin's status.
    pub(crate) status: Option<u16>,
    /// Set if a 404 says nothing about the object: a repository is hidden, or the answer is not the origin's own.
    pub(crate) is_inconclusive: bool,
}

impl Said {
    pub(crate) fn new(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self { code: code.into(), message: message.into(), ..Self::default() }
    }
}

/// A failed request.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) error: OriginError,
    /// Set if the same request may succeed a little later.
    pub(crate) temporary: Option<Temporary>,
}

impl Refusal {
    /// A failure that a retry would not change.
    pub(crate) fn lasting(error: OriginError) -> Self {
        Self { error, temporary: None }
    }

    /// Interprets an answer with an error status.
    pub(super) fn of(
        about: About<'_>,
        status: StatusCode,
        head: &HeaderMap,
        said: Said,
        body: &[u8],
    ) -> Self {
        let got = match [said.code.as_str(), said.message.as_str()] {
            ["", ""] => reason_and_first_line(status, body, &['<', '{']),
            [code, ""] => code.to_owned(),
            ["", message] => format!("{}: {message}", reason(status)),
            [code, message] => format!("{code}: {message}"),
        };
        let status = said.status.unwrap_or(status.as_u16());
        let temporary = Temporary::of(status, &said.code, head, SystemTime::now());
        let error = match temporary {
            Some(_) => OriginError::Failed { place: about.place(), status, got, code: said.code },
            // Readers get a 404, but nothing may be deleted because of it.
            None if status == 404 && said.is_inconclusive && !about.object.is_empty() => {
                OriginError::Denied { place: about.place(), status, code: "NoSuchKey".into(), got }
            }
            None => meaning(about, status, said.code, got, content_range(head).and_then(|sent| sent.size)),
        };
        Self { error, temporary }
    }
}

fn meaning(about: About<'_>, status: u16, code: String, got: String, size: Option<u64>) -> OriginError {
    let (place, object) = (about.place(), about.object.to_owned());
    match (about.bucket.map(RemoteBucket::canonical), status) {
        (Some(bucket), 404) if object.is_empty() || code == "NoSuchBucket" => {
            OriginError::BucketNotFound { bucket }
        }
        (Some(bucket), 404 | 410) => OriginError::NotFound { bucket, object },
        (_, 412) => about.changed(),
        (_, 416) => OriginError::Range { place, size: size.unwrap_or(0) },
        _ => OriginError::of_response(place, status, code, got),
    }
}

fn reason(status: StatusCode) -> &'static str {
    status.canonical_reason().unwrap_or("of no known meaning")
}

/// The reason phrase of the status, and the first line of a plain-text body. A body that begins with one of the
/// characters `markup` is no plain text.
pub(crate) fn reason_and_first_line(status: StatusCode, body: &[u8], markup: &[char]) -> String {
    let text = String::from_utf8_lossy(body);
    let line = text.trim_start().lines().next().unwrap_or_default().trim_end();
    let line: String = line.chars().filter(|c| !c.is_control()).take(LINE_CHARS_MAX).collect();
    let is_text = !line.is_empty() && !line.starts_with(markup);
    if is_text { format!("{}: {line}", reason(status)) } else { reason(status).into() }
}

#[cfg(test)]
mod tests {
    use weir_types::{Bucket, BucketName, Provider};

    use super::*;

    #[test]
    fn statuses_become_errors() {
        let bucket = RemoteBucket::of(&Bucket::global(Provider::Gcp, BucketName::new("b").unwrap()));
        let check = |object: &str, status: u16, code: &str, expected: &str| {
            let about =
                About { endpoint: "http://h", bucket: Some(&bucket), object, if_match: Some("\"7\"") };
            let mut head = HeaderMap::new();
            head.insert("content-range", "bytes */7".parse().unwrap());
            let status = StatusCode::from_u16(status).unwrap();
            let got = Refusal::of(about, status, &head, Said::new(code, ""), b"line one\ntwo").error;
            assert!(got.to_string().starts_with(expected), "{got}");
        };
        check("o", 404, "", "gs://b/o is not at the origin");
        check("o", 410, "", "gs://b/o is not at the origin");
        check("o", 404, "NoSuchBucket", "bucket gs://b is not");
        check("", 404, "", "bucket gs://b is not");
        check("o", 403, "", "gs://b/o at http://h: the origin refused with 403 Forbidden: line one; check");
        check("o", 412, "", "gs://b/o at http://h changed at the origin: expected ETag \"7\"");
        check("o", 416, "", "gs://b/o at http://h: range begins outside the object's 7 bytes");
        check("o", 503, "ServerBusy", "gs://b/o at http://h: origin returned 503 ServerBusy");
        check("o", 302, "", "gs://b/o at http://h: the origin refused with 302 Found");
    }
}
