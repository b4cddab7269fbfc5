//! Google's answers: the resource of an object, the head of its download, and errors.

use std::collections::BTreeMap;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, Response};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use weir_types::{Checksum, ChecksumKind};

use crate::rest::{self, Said, text, words};
use crate::{ContentHeaders, ObjectHeaders, OriginObject, Written};

/// The `Cache-Control` values that Google sends for objects without one of their own.
const CACHING: [&str; 3] =
    ["no-cache, no-store, max-age=0, must-revalidate", "private, max-age=0", "public, max-age=3600"];

/// An object in the JSON API. Numbers are texts there.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Resource {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) name: String,
    #[serde(skip_serializing)]
    pub(super) size: String,
    #[serde(skip_serializing)]
    pub(super) generation: Option<String>,
    #[serde(skip_serializing)]
    pub(super) updated: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) md5_hash: Option<String>,
    #[serde(skip_serializing)]
    pub(super) crc32c: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) storage_class: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cache_control: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_disposition: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_encoding: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_language: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
}

impl Resource {
    /// The resource that a write sends. Google has no `Expires`.
    pub(super) fn of(headers: &ObjectHeaders) -> Self {
        let c = headers.content.clone();
        Self {
            storage_class: headers.storage_class.clone(),
            content_type: c.content_type,
            cache_control: c.cache_control,
            content_disposition: c.disposition,
            content_encoding: c.encoding,
            content_language: c.language,
            metadata: headers.user.iter().cloned().collect(),
            ..Self::default()
        }
    }

    pub(super) fn facts(self) -> OriginObject {
        let content = ContentHeaders {
            content_type: self.content_type,
            cache_control: self.cache_control,
            disposition: self.content_disposition,
            encoding: self.content_encoding,
            language: self.content_language,
            expires: None,
        };
        let hashes = Hashes { crc32c: self.crc32c, md5: self.md5_hash };
        OriginObject {
            size: self.size.parse().unwrap_or(0),
            etag: self.generation.clone(),
            version: self.generation,
            last_modified: instant(&self.updated),
            content,
            user: self.metadata.into_iter().map(|(k, v)| (k.to_ascii_lowercase(), v)).collect(),
            // Prefer MD5, because a writer knows the MD5 of its object and can compare it.
            checksum: hashes.md5().or_else(|| hashes.crc32c()),
            stated_checksum: hashes.crc32c.map(|value| (ChecksumKind::Crc32c, value)),
            storage_class: self.storage_class.filter(|class| class != "STANDARD"),
            tags: 0,
        }
    }

    pub(super) fn written(self) -> Written {
        Written { etag: self.generation.clone(), version: self.generation, modified: instant(&self.updated) }
    }
}

pub(super) fn instant(text: &str) -> Option<SystemTime> {
    OffsetDateTime::parse(text, &Rfc3339).ok().map(SystemTime::from)
}

/// An object's hashes in base64. Objects that were uploaded in parts have no MD5.
#[derive(Default)]
struct Hashes {
    crc32c: Option<String>,
    md5: Option<String>,
}

impl Hashes {
    fn crc32c(&self) -> Option<Checksum> {
        decoded(ChecksumKind::Crc32c, self.crc32c.as_ref()?)
    }

    fn md5(&self) -> Option<Checksum> {
        decoded(ChecksumKind::Md5, self.md5.as_ref()?)
    }
}

fn decoded(kind: ChecksumKind, text: &str) -> Option<Checksum> {
    let value = STANDARD.decode(text).ok()?;
    (value.len() == kind.value_bytes()).then_some(Checksum { kind, value })
}

/// The metadata in the head of a download.
pub(super) fn facts<B>(response: &Response<B>, size: u64) -> OriginObject {
    let head = response.headers();
    let mut hashes = Hashes::default();
    let lines = head.get_all("x-goog-hash").iter().filter_map(|value| value.to_str().ok());
    for hash in lines.flat_map(|line| line.split(',')) {
        match hash.trim().split_once('=') {
            Some(("crc32c", value)) => hashes.crc32c = Some(value.to_owned()),
            Some(("md5", value)) => hashes.md5 = Some(value.to_owned()),
            _ => {}
        }
    }
    let content = ContentHeaders {
        content_type: text(head, "content-type"),
        cache_control: text(head, "cache-control").filter(|value| !CACHING.contains(&value.as_str())),
        // The JSON API sends `attachment` with every download.
        disposition: text(head, "content-disposition").filter(|value| value != "attachment"),
        encoding: text(head, "content-encoding"),
        language: text(head, "content-language"),
        expires: None,
    };
    let generation = generation(head);
    OriginObject {
        size,
        etag: generation.clone(),
        version: generation,
        last_modified: text(head, "last-modified").and_then(|t| httpdate::parse_http_date(&t).ok()),
        content,
        user: user(head),
        // Prefer CRC32C, which is cheaper to compute.
        checksum: hashes.crc32c().or_else(|| hashes.md5()),
        stated_checksum: hashes.crc32c.map(|value| (ChecksumKind::Crc32c, value)),
        storage_class: text(head, "x-goog-storage-class").filter(|class| class != "STANDARD"),
        tags: 0,
    }
}

pub(super) fn generation(head: &HeaderMap) -> Option<String> {
    text(head, "x-goog-generation")
}

/// The size of the whole object. The answer to a whole download may have no length of its own.
pub(super) fn size<B>(response: &Response<B>) -> Option<u64> {
    let stored = || text(response.headers(), "x-goog-stored-content-length")?.parse().ok();
    rest::size(response).or_else(stored)
}

fn user(head: &HeaderMap) -> Vec<(String, String)> {
    let pair = |(name, value): (&http::HeaderName, &http::HeaderValue)| {
        let name = name.as_str().strip_prefix("x-goog-meta-")?;
        Some((name.to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
    };
    head.iter().filter_map(pair).collect()
}

/// Reads an error: JSON, XML for uploads in parts, or a line of text for downloads.
pub(super) fn said(_: &HeaderMap, body: &[u8]) -> Said {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Document {
        error: Error,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Error {
        message: String,
        errors: Vec<Reason>,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Reason {
        reason: String,
    }
    let said = match serde_json::from_slice::<Document>(body) {
        Ok(Document { error }) => {
            let reason = error.errors.into_iter().next().unwrap_or_default().reason;
            Said::new(reason, error.message)
        }
        Err(_) if body.starts_with(b"<") => {
            let mut words = words(body, &[]).map(|(words, _)| words).unwrap_or_default();
            let mut word = |name: &str| words.remove(name).unwrap_or_default();
            Said::new(word("Code"), word("Message"))
        }
        Err(_) => Said::new("", String::from_utf8_lossy(body).lines().next().unwrap_or_default()),
    };
    let code = match said.code.as_str() {
        _ if said.message.contains("bucket does not exist") => "NoSuchBucket",
        "forbidden" | "insufficientPermissions" => "AccessDenied",
        // The status says enough.
        "notFound" | "authError" | "required" | "conditionNotMet" => "",
        code => code,
    };
    Said::new(code, said.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_read_in_all_forms() {
        let check = |body: &str, code: &str, message: &str| {
            assert_eq!(said(&HeaderMap::new(), body.as_bytes()), Said::new(code, message), "{body}");
        };
        let json = |reason: &str, message: &str| {
            format!(r#"{{"error":{{"code":4,"message":"{message}","errors":[{{"reason":"{reason}"}}]}}}}"#)
        };
        check(&json("notFound", "No such object: b/o"), "", "No such object: b/o");
        let gone = "The specified bucket does not exist.";
        check(&json("notFound", gone), "NoSuchBucket", gone);
        check(&json("forbidden", "m"), "AccessDenied", "m");
        check(&json("rateLimitExceeded", "m"), "rateLimitExceeded", "m");
        check("No such object: b/o", "", "No such object: b/o");
        check("<?xml version='1.0'?><Error><Code>NoSuchUpload</Code></Error>", "NoSuchUpload", "");
        check("", "", "");
    }

    #[test]
    fn the_head_of_a_download_describes_the_object() {
        let response = Response::builder()
            .header("x-goog-generation", "17")
            .header("x-goog-hash", "crc32c=4waSgw==")
            .header("x-goog-hash", "md5=1B2M2Y8AsgTpgAmY7PhCfg==")
            .header("x-goog-stored-content-length", "9")
            .header("x-goog-meta-Owner", "me")
            .header("x-goog-storage-class", "ARCHIVE")
            .header("content-disposition", "attachment")
            .header("cache-control", "private, max-age=0")
            .body(())
            .unwrap();
        let facts = facts(&response, size(&response).unwrap());
        assert_eq!(
            (facts.size, facts.etag.as_deref(), facts.version.as_deref()),
            (9, Some("17"), Some("17"))
        );
        assert_eq!(facts.checksum.unwrap().hex(), "e3069283");
        assert_eq!(facts.user, [("owner".to_owned(), "me".to_owned())]);
        assert_eq!(
            (facts.content, facts.storage_class.as_deref()),
            (ContentHeaders::default(), Some("ARCHIVE"))
        );
    }
}
