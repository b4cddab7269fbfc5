//! Google's answers: the resource of an object, and errors.

use std::collections::BTreeMap;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use weir_types::{Checksum, ChecksumKind};
use weir_xml::Element;

use crate::rest::{Said, from_json, text};
use crate::{ContentHeaders, ObjectHeaders, OriginObject, Written};

/// The generations of an object's bytes and of its metadata.
pub(super) type Generations = [Option<String>; 2];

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
    metageneration: Option<String>,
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
        // Prefer MD5, because a writer knows the MD5 of its object and can compare it. An object that was uploaded in
        // parts has none.
        let md5 = decoded(ChecksumKind::Md5, self.md5_hash.as_deref());
        OriginObject {
            size: self.size.parse().unwrap_or(0),
            etag: self.generation.clone(),
            version: self.generation,
            last_modified: instant(&self.updated),
            content,
            user: self.metadata.into_iter().map(|(k, v)| (k.to_ascii_lowercase(), v)).collect(),
            checksum: md5.or_else(|| decoded(ChecksumKind::Crc32c, self.crc32c.as_deref())),
            stated_checksum: self.crc32c.map(|value| (ChecksumKind::Crc32c, value)),
            storage_class: self.storage_class.filter(|class| class != "STANDARD"),
            ..OriginObject::default()
        }
    }

    /// Like [`Self::facts`], with the checksum that is cheaper to compute.
    pub(super) fn facts_of_download(self) -> OriginObject {
        let (crc32c, facts) = (decoded(ChecksumKind::Crc32c, self.crc32c.as_deref()), self.facts());
        OriginObject { checksum: crc32c.or(facts.checksum), ..facts }
    }

    pub(super) fn generations(&self) -> Generations {
        [self.generation.clone(), self.metageneration.clone()]
    }

    pub(super) fn written(self) -> Written {
        Written {
            etag: self.generation.clone(),
            version: self.generation,
            modified: instant(&self.updated),
            ..Written::default()
        }
    }
}

pub(super) fn instant(text: &str) -> Option<SystemTime> {
    OffsetDateTime::parse(text, &Rfc3339).ok().map(SystemTime::from)
}

fn decoded(kind: ChecksumKind, text: Option<&str>) -> Option<Checksum> {
    let value = STANDARD.decode(text?).ok()?;
    (value.len() == kind.value_bytes()).then_some(Checksum { kind, value })
}

pub(super) fn generation(head: &HeaderMap) -> Option<String> {
    text(head, "x-goog-generation")
}

/// The generations in the head of a download.
pub(super) fn generations(head: &HeaderMap) -> Generations {
    [generation(head), text(head, "x-goog-metageneration")]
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
    let said = match from_json::<Document>(body) {
        Ok(Document { error }) => {
            let reason = error.errors.into_iter().next().unwrap_or_default().reason;
            Said::new(reason, error.message)
        }
        Err(_) if body.starts_with(b"<") => {
            let document = Element::parse(body).unwrap_or_default();
            Said::new(document.text_below("Code"), document.text_below("Message"))
        }
        Err(_) => Said::new("", String::from_utf8_lossy(body).lines().next().unwrap_or_default()),
    };
    let code = match said.code.as_str() {
        _ if said.message.contains("bucket does not exist") => "NoSuchBucket",
        "invalid" if said.message.starts_with("Provided MD5 hash") => "BadDigest",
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
        let damaged = "Provided MD5 hash a doesn't match calculated MD5 hash b.";
        check(&json("invalid", damaged), "BadDigest", damaged);
        check(&json("rateLimitExceeded", "m"), "rateLimitExceeded", "m");
        check("No such object: b/o", "", "No such object: b/o");
        check("<?xml version='1.0'?><Error><Code>NoSuchUpload</Code></Error>", "NoSuchUpload", "");
        check("", "", "");
    }
}
