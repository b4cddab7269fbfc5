//! Headers that the server stores with an object and returns when it is read.

use std::borrow::Cow;
use std::fmt;

use weir_types::{CustomMeta, CustomMetaError};

use crate::dates::shown_date;
use crate::encryption::Encryption;
use crate::error::{Result, S3Code, S3Error};
use crate::flexible::StoredChecksum;
use crate::lock::Lock;
use crate::mime::header_value;
use crate::op::GetObject;
use crate::request::{Query, RequestHead};
use crate::storage::{self, StorageClass};
use crate::tags::Tags;

/// Prefix of user metadata in headers. Keys are stored without it, so both APIs show the same keys. A stored
/// key that has the prefix anyway is shown unchanged.
pub const USER_META_PREFIX: &str = "x-amz-meta-";
/// The content type of an object if its writer named none.
pub const DEFAULT_CONTENT_TYPE: &str = "binary/octet-stream";
/// Upper limit for all content headers of one object together, in bytes.
const CONTENT_BYTES_MAX: usize = 4096;

/// Everything that a write stores with the object, except its data.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObjectAttrs {
    /// Content headers.
    pub content: ContentHeaders,
    /// User metadata: at most 2 KiB. Keys are in lower case and without [`USER_META_PREFIX`].
    pub user: CustomMeta,
    /// Tags.
    pub tags: Tags,
    /// Storage class; `None` if the request names none.
    pub storage_class: Option<StorageClass>,
    /// Encryption at the origin of a remote bucket.
    pub encryption: Encryption,
    /// The object lock at the origin of a remote bucket.
    pub lock: Lock,
    /// The canned ACL. Only the origin of a remote bucket may act on it: see [`Acl::for_origin`].
    pub acl: Acl,
}

/// The content headers of an object. An absent header is not sent, except the content type, which has a
/// default.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContentHeaders([Option<String>; NAMES.len()]);

const NAMES: [&str; 6] = [
    "content-type",
    "content-encoding",
    "cache-control",
    "content-disposition",
    "content-language",
    "expires",
];

impl ContentHeaders {
    /// The names of the stored headers, in lower case.
    pub const NAMES: [&'static str; 6] = NAMES;

    /// The value of a header. The name must be in lower case.
    pub fn value(&self, name: &str) -> Option<&str> {
        NAMES.iter().zip(&self.0).find(|(n, _)| **n == name).and_then(|(_, v)| v.as_deref())
    }

    /// Sets a value. Returns false if the name is not in [`ContentHeaders::NAMES`].
    pub fn set(&mut self, name: &str, value: impl Into<String>) -> bool {
        match NAMES.iter().zip(&mut self.0).find(|(n, _)| **n == name) {
            Some((_, slot)) => {
                *slot = Some(value.into());
                true
            }
            None => false,
        }
    }

    /// All headers that are set, as (name in lower case, value).
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        NAMES.iter().zip(&self.0).filter_map(|(n, v)| v.as_deref().map(|v| (*n, v)))
    }

    fn parse<H: RequestHead + ?Sized>(head: &H) -> Result<Self> {
        let mut content = Self::default();
        for name in NAMES {
            let Some(value) = head.header(name).map(str::trim).filter(|v| !v.is_empty()) else { continue };
            match name {
                // `aws-chunked` describes the request's framing, not the object, so it is not stored.
                "content-encoding" => without_aws_chunked(value).is_some_and(|v| content.set(name, v)),
                _ => content.set(name, value),
            };
        }
        let bytes: usize = content.iter().map(|(_, v)| v.len()).sum();
        if bytes > CONTENT_BYTES_MAX {
            let text = format!("content headers have {bytes} bytes: expected at most {CONTENT_BYTES_MAX}");
            return Err(S3Error::new(S3Code::InvalidRequest, text));
        }
        Ok(content)
    }
}

/// A `Content-Encoding` without `aws-chunked`; `None` if nothing else was in it.
fn without_aws_chunked(value: &str) -> Option<String> {
    let kept: Vec<_> = value
        .split(',')
        .map(str::trim)
        .filter(|c| !c.is_empty() && !c.eq_ignore_ascii_case("aws-chunked"))
        .collect();
    (!kept.is_empty()).then(|| kept.join(", "))
}

impl ObjectAttrs {
    /// Reads the headers of a PUT, of a copy that replaces metadata, or of a new upload.
    pub fn parse<H: RequestHead + ?Sized>(head: &H) -> Result<Self> {
        let acl = Acl::parse(head)?;
        let storage_class = StorageClass::parse(head)?;
        let tags = head.header("x-amz-tagging").map(Tags::parse_header).transpose()?.unwrap_or_default();
        let (content, user) = (ContentHeaders::parse(head)?, user_metadata(head)?);
        let (encryption, lock) = (Encryption::parse(head)?, Lock::parse(head));
        Ok(Self { content, user, tags, storage_class, encryption, lock, acl })
    }
}

fn user_metadata<H: RequestHead + ?Sized>(head: &H) -> Result<CustomMeta> {
    let mut user = CustomMeta::default();
    let mut refused = None;
    head.each_header(&mut |name, value| {
        // Like S3, leave out a field without a name.
        let Some(key) = strip_prefix_ignore_case(name, USER_META_PREFIX).filter(|key| !key.is_empty()) else {
            return;
        };
        let key = key.to_ascii_lowercase();
        // A header that is sent twice is equal to one header with a list (RFC 9110, 5.2).
        let value = match user.get(&key) {
            Some(old) => format!("{old},{}", value.trim()),
            None => value.trim().to_owned(),
        };
        if let Err(e) = user.set(key, value) {
            refused.get_or_insert(e);
        }
    });
    match refused {
        None => Ok(user),
        Some(e @ CustomMetaError::TooLarge { .. }) => {
            Err(S3Error::new(S3Code::MetadataTooLarge, e.to_string()))
        }
        Some(e) => Err(S3Error::argument("x-amz-meta-", "", e.to_string())),
    }
}

fn strip_prefix_ignore_case<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let head = text.get(..prefix.len())?;
    if head.eq_ignore_ascii_case(prefix) { text.get(prefix.len()..) } else { None }
}

/// A canned ACL. The server accepts and returns it, but access always depends on this server's credentials
/// alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "each is named as on the wire")]
pub enum Acl {
    #[default]
    Private,
    PublicRead,
    PublicReadWrite,
    AuthenticatedRead,
    AwsExecRead,
    BucketOwnerRead,
    BucketOwnerFullControl,
    LogDeliveryWrite,
}

impl Acl {
    const ALL: [(Self, &'static str); 8] = [
        (Self::Private, "private"),
        (Self::PublicRead, "public-read"),
        (Self::PublicReadWrite, "public-read-write"),
        (Self::AuthenticatedRead, "authenticated-read"),
        (Self::AwsExecRead, "aws-exec-read"),
        (Self::BucketOwnerRead, "bucket-owner-read"),
        (Self::BucketOwnerFullControl, "bucket-owner-full-control"),
        (Self::LogDeliveryWrite, "log-delivery-write"),
    ];

    /// The name as S3 writes it.
    pub fn as_str(self) -> &'static str {
        Self::ALL.iter().find(|(acl, _)| *acl == self).map_or("private", |(_, name)| name)
    }

    /// The name of the ACL for an S3 origin. `private` is its default, and some services refuse the header.
    pub fn for_origin(self) -> Option<&'static str> {
        (self != Self::Private).then(|| self.as_str())
    }

    /// Whether the ACL gives access to others than the owners of the object and of its bucket.
    pub fn is_shared(self) -> bool {
        !matches!(self, Self::Private | Self::BucketOwnerRead | Self::BucketOwnerFullControl)
    }

    /// The ACL with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(_, n)| *n == name).map(|(acl, _)| *acl)
    }

    /// Reads `x-amz-acl`. Grants in headers are refused, because they would have no effect.
    pub(crate) fn parse<H: RequestHead + ?Sized>(head: &H) -> Result<Self> {
        const GRANTS: [&str; 5] = [
            "x-amz-grant-full-control",
            "x-amz-grant-read",
            "x-amz-grant-read-acp",
            "x-amz-grant-write",
            "x-amz-grant-write-acp",
        ];
        if GRANTS.iter().any(|name| head.header(name).is_some()) {
            return Err(S3Error::not_implemented("a grant by header"));
        }
        match head.header("x-amz-acl") {
            None | Some("") => Ok(Self::Private),
            Some(name) => Self::from_name(name.trim())
                .ok_or_else(|| S3Error::argument("x-amz-acl", name, "expected the name of a canned ACL")),
        }
    }
}

/// The `response-*` parameters, which replace headers of the answer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Overrides(ContentHeaders);

impl Overrides {
    pub(crate) fn parse(query: &Query) -> Result<Self> {
        let mut content = ContentHeaders::default();
        for name in NAMES {
            let Some(value) = query.filled_after("response-", name) else { continue };
            if value.chars().any(|c| c.is_control() && c != '\t') {
                return Err(S3Error::argument("response-*", value, "the value holds a control character"));
            }
            content.set(name, value);
        }
        Ok(Self(content))
    }
}

/// The properties of an object that its headers show. All text is borrowed from its record.
#[derive(Debug, Clone)]
pub struct ObjectView<'a> {
    /// ETag without quotes.
    pub etag: &'a str,
    /// Last modification in nanoseconds since 1970.
    pub mtime_ns: u64,
    /// Stored content headers.
    pub content: &'a ContentHeaders,
    /// Stored user metadata, including custom properties from the AIS API.
    pub user: &'a CustomMeta,
    /// Number of tags.
    pub tags: usize,
    /// Checksums for the answer: of the whole object, or of the requested part.
    pub checksums: &'a [StoredChecksum],
    /// The type of the whole object's checksum, if `checksums` has that of a part.
    pub checksum_type: Option<crate::flexible::ChecksumType>,
    /// Number of parts in which the object was uploaded; 0 if it was uploaded in one piece.
    pub parts: u32,
    /// Version to show as `x-amz-version-id`, for example the version at the origin.
    pub version: Option<&'a str>,
    /// Storage class; `None` for STANDARD.
    pub storage_class: Option<&'a str>,
    /// Further header fields, as the origin of a remote object states them.
    pub of_origin: &'a [(&'static str, String)],
}

/// Name and value of a response header.
pub type Header = (Cow<'static, str>, String);

/// Calls `add` with each header of an answer to GET or HEAD, except the framing (`content-length`, `content-range`),
/// which the sender of the body adds. `whole` says that the answer is a whole object or a whole part, so its checksums
/// apply.
pub fn object_headers(
    view: &ObjectView<'_>,
    get: &GetObject,
    whole: bool,
    add: &mut dyn FnMut(&str, &dyn fmt::Display),
) {
    if !view.etag.is_empty() {
        add("etag", &crate::render::in_quotes(view.etag));
    }
    add("last-modified", &shown_date(view.mtime_ns));
    add("accept-ranges", &"bytes");
    for name in NAMES {
        let value = get.overrides.0.value(name).or(view.content.value(name));
        let fallback = (name == "content-type").then_some(DEFAULT_CONTENT_TYPE);
        if let Some(value) = value.or(fallback) {
            // Like S3, this returns the value as it was sent, even non-ASCII text. RFC 2047 applies only to
            // user metadata.
            add(name, &value);
            if name == "content-type" && may_run(value) {
                add("content-security-policy", &SANDBOX);
            }
        }
    }
    if let Some((name, class)) = storage::header(view.storage_class) {
        add(name, &class);
    }
    view.of_origin.iter().for_each(|(name, value)| add(name, value));
    if view.tags > 0 {
        add("x-amz-tagging-count", &view.tags);
    }
    if get.part.is_some() && view.parts > 0 {
        add("x-amz-mp-parts-count", &view.parts);
    }
    if let Some(version) = view.version {
        add("x-amz-version-id", &version);
    }
    if get.checksum_mode && whole {
        checksum_headers(view.checksums, view.checksum_type)
            .iter()
            .for_each(|(name, value)| add(name, value));
    }
    let is_token =
        |key: &str| key.bytes().all(|b| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b));
    let mut missing = 0;
    for (key, value) in view.user.iter() {
        if !is_token(key) {
            missing += 1;
            continue;
        }
        let prefix = if key.starts_with(USER_META_PREFIX) { "" } else { USER_META_PREFIX };
        add(&[prefix, key].concat(), &header_value(value));
    }
    if missing > 0 {
        // Like S3's HeadObject, report how many keys were left out. They were set through the AIS API and are not valid
        // in a header.
        add("x-amz-missing-meta", &missing);
    }
}

/// Gives a document an origin of its own in a browser. Its scripts run, but cannot reach the live page or other objects.
const SANDBOX: &str = "sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads";

/// Whether a browser may run scripts of an object with this content type. It guesses the type if it cannot read it.
fn may_run(content_type: &str) -> bool {
    const ACTIVE: [&str; 5] = ["html", "xml", "xsl", "multipart", "unknown"];
    let essence = content_type.split(';').next().unwrap_or_default().trim_end();
    let is_word = |word: &str| {
        !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-._".contains(&b))
    };
    let has = |word: &str| {
        essence.as_bytes().windows(word.len()).any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
    };
    content_type.contains(',')
        || !essence.split_once('/').is_some_and(|(a, b)| is_word(a) && is_word(b))
        || ACTIVE.into_iter().any(has)
}

/// The headers `x-amz-checksum-*` and `x-amz-checksum-type`. The type is `of_whole` if that is given, else the type of
/// the first checksum.
pub fn checksum_headers(
    sums: &[StoredChecksum],
    of_whole: Option<crate::flexible::ChecksumType>,
) -> Vec<Header> {
    let mut out: Vec<Header> = sums.iter().map(|s| (Cow::Borrowed(s.kind.header()), s.wire())).collect();
    if let Some(t) = of_whole.or(sums.first().map(StoredChecksum::checksum_type)).filter(|_| !sums.is_empty())
    {
        out.push((Cow::Borrowed("x-amz-checksum-type"), t.as_str().into()));
    }
    out
}

#[cfg(test)]
#[path = "attrs_tests.rs"]
mod tests;
