//! Uploads by HTML form (S3 API reference, "POST Object"). A form has its credential, its conditions and its file in one
//! body. The server turns it into a PUT, so everything behind the gate is the same for both.

mod parts;
mod terms;

use std::ops::RangeInclusive;

use percent_encoding::utf8_percent_encode;
use weir_types::BucketName;
use weir_types::limits::{OBJECT_BYTES_MAX, OBJECT_NAME_BYTES_MAX};

use crate::address::{Address, S3Config, address};
use crate::attrs::ContentHeaders;
use crate::documents::parse_tagging;
use crate::error::{Result, S3Code, S3Error};
use crate::known::is_beside_signature;
use crate::render::quoted;
use crate::request::RequestHead;
use crate::tags::OBJECT_TAGS_MAX;
use crate::xml::{KEY_ENCODED, URL_ENCODED, Writer};

pub use parts::Parts;

/// This text stands for the file's name in every field.
const FILE_NAME: &str = "${filename}";

/// The bucket of an upload by form. `None` for every other request.
pub fn bucket<H: RequestHead + ?Sized>(head: &H, config: &S3Config) -> Option<BucketName> {
    const TYPE: &str = "multipart/form-data";
    let is_form = |kind: &str| kind.get(..TYPE.len()).is_some_and(|kind| kind.eq_ignore_ascii_case(TYPE));
    if head.method() != "POST"
        || !head.query().is_empty()
        || !head.header("content-type").is_some_and(is_form)
    {
        return None;
    }
    let Ok(Address::Bucket(name)) = address(head, config) else { return None };
    BucketName::new(name).ok()
}

/// The fields of a form.
#[derive(Debug)]
pub struct Form {
    /// With names in lower case. Their values have the file's name in them, and `bucket` is that of the request.
    fields: Vec<(String, String)>,
}

/// The signature of a form's policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Signed<'f> {
    /// The policy in base64.
    pub policy: &'f str,
    /// The credential with its scope, or in Version 2 the key's ID.
    pub credential: &'f str,
    /// The signature.
    pub signature: &'f str,
    /// Whether it is of Version 2.
    pub is_version_2: bool,
    /// The token of the key's session.
    pub token: Option<&'f str>,
}

impl Form {
    /// Takes the fields from the start of a body. `None` if more bytes are needed.
    pub fn take(parts: &mut Parts, is_whole: bool, bucket: &BucketName) -> Result<Option<Self>> {
        let Some((mut fields, file)) = parts.fields(is_whole)? else { return Ok(None) };
        fields.retain(|(name, _)| name != "bucket");
        fields.push(("bucket".into(), bucket.to_string()));
        fields.sort_by(|a, b| a.0.cmp(&b.0));
        if let Some(two) = fields.windows(2).find(|two| two[0].0 == two[1].0) {
            return Err(S3Error::argument("field", &two[0].0, "the form has a field twice"));
        }
        for (name, value) in fields.iter_mut().filter(|(_, value)| value.contains(FILE_NAME)) {
            if file.is_empty() && name == "key" {
                return Err(S3Error::argument(
                    "key",
                    &*value,
                    "the key needs the file's name, and the file has none",
                ));
            }
            if value.matches(FILE_NAME).count() > 1 || file.len() > OBJECT_NAME_BYTES_MAX {
                return Err(S3Error::argument(
                    "field",
                    name,
                    "a field may have the file's name once, with at most 1024 bytes",
                ));
            }
            *value = value.replace(FILE_NAME, &file);
        }
        let form = Self { fields };
        if form.field("key").is_none() {
            return Err(S3Error::argument("key", "", "the form needs a field named key, before its file"));
        }
        if form.field("key") == Some("") {
            Err(S3Code::UserKeyMustBeSpecified.into())
        } else {
            Ok(Some(form))
        }
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Its signature. `None` if it has no part of one.
    pub fn signed(&self) -> Result<Option<Signed<'_>>> {
        let [policy, algorithm, credential, signature, key, old] = [
            "policy",
            "x-amz-algorithm",
            "x-amz-credential",
            "x-amz-signature",
            "awsaccesskeyid",
            "signature",
        ]
        .map(|name| self.field(name));
        let token = self.field("x-amz-security-token");
        match (policy, algorithm, credential.zip(signature), key.zip(old)) {
            (Some(policy), Some("AWS4-HMAC-SHA256"), Some((credential, signature)), None) => {
                Ok(Some(Signed { policy, credential, signature, is_version_2: false, token }))
            }
            (Some(policy), None, None, Some((credential, signature))) => {
                Ok(Some(Signed { policy, credential, signature, is_version_2: true, token }))
            }
            _ if policy.or(credential).or(signature).or(key).or(old).is_none() => Ok(None),
            _ => {
                let text = "a signed form needs the fields policy, x-amz-algorithm, x-amz-credential and x-amz-signature";
                Err(S3Error::argument("policy", "", text))
            }
        }
    }

    /// Checks the fields against the policy, if there is one. Returns the sizes that the file may have, in bytes.
    pub fn check(&self, now: u64) -> Result<RangeInclusive<u64>> {
        let Some(policy) = self.field("policy") else { return Ok(0..=OBJECT_BYTES_MAX) };
        let terms = terms::Terms::parse(policy)?;
        terms.check(self, now)?;
        Ok(*terms.sizes.start()..=OBJECT_BYTES_MAX.min(*terms.sizes.end()))
    }

    /// The path of the PUT, for a form that was sent to `path`.
    pub fn path(&self, path: &str) -> String {
        format!(
            "{}/{}",
            path.trim_end_matches('/'),
            utf8_percent_encode(self.field("key").unwrap_or_default(), KEY_ENCODED)
        )
    }

    /// The header fields of the PUT.
    pub fn headers(&self) -> Result<Vec<(&str, String)>> {
        let mut headers = Vec::new();
        for (name, value) in &self.fields {
            match name.as_str() {
                "acl" | "x-amz-acl" => headers.push(("x-amz-acl", value.clone())),
                "tagging" => headers
                    .push(("x-amz-tagging", parse_tagging(value.as_bytes(), OBJECT_TAGS_MAX)?.to_text())),
                name if ContentHeaders::NAMES.contains(&name)
                    || name == "content-md5"
                    || is_beside_signature(name) =>
                {
                    headers.push((name, value.clone()));
                }
                _ => {}
            }
        }
        Ok(headers)
    }

    /// The answer that the form asks for, as the text that [`success`] reads. `location` is the object's URL.
    pub fn wanted(&self, location: &str) -> String {
        let is_url = |url: &&str| {
            ["http://", "https://"].iter().any(|scheme| url.starts_with(scheme))
                && url.bytes().all(|b| b.is_ascii_graphic())
        };
        let redirect = self.field("success_action_redirect").or(self.field("redirect")).filter(is_url);
        match (redirect, self.field("success_action_status")) {
            (Some(url), _) => format!("303 {url}"),
            (None, Some(status @ ("200" | "201"))) => format!("{status} {location}"),
            _ => format!("204 {location}"),
        }
    }
}

/// The status, the `Location` and the XML body of the answer to a stored form. `wanted` is from [`Form::wanted`].
pub fn success(wanted: &str, bucket: &str, key: &str, etag: &str) -> Option<(u16, String, Vec<u8>)> {
    let ((status, url), etag) = (wanted.split_once(' ')?, quoted(etag));
    Some(match status {
        "200" => (200, url.to_owned(), Vec::new()),
        "201" => {
            let mut w = Writer::bare("PostResponse");
            [("Location", url), ("Bucket", bucket), ("Key", key), ("ETag", &etag)]
                .iter()
                .for_each(|(name, text)| w.text(name, text));
            (201, url.to_owned(), w.finish())
        }
        "303" => {
            let [key, etag] = [key, &etag].map(|text| utf8_percent_encode(text, URL_ENCODED).to_string());
            let (page, anchor) = url.split_at(url.find('#').unwrap_or(url.len()));
            let mark = if page.contains('?') { '&' } else { '?' };
            (303, format!("{page}{mark}bucket={bucket}&key={key}&etag={etag}{anchor}"), Vec::new())
        }
        _ => (204, url.to_owned(), Vec::new()),
    })
}
