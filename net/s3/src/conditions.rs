//! Conditional requests (RFC 9110, 13.1 and 13.2.2), and S3's additional conditions for writes.

use crate::dates::{http_date, parse_any_date, parse_http_date, whole_seconds};
use crate::error::{Result, S3Code, S3Error};
use crate::request::RequestHead;

/// The value of `If-Match` or `If-None-Match`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EtagMatch {
    /// `*` matches any object.
    Any,
    /// A list of tags without quotes. Weak tags are marked.
    List(Vec<Etag>),
}

/// An entity tag as a client sent it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Etag {
    /// The tag without quotes.
    pub tag: String,
    /// Whether the client sent it as `W/"…"`.
    pub weak: bool,
}

impl EtagMatch {
    /// Reads a header value. Quotes are optional, because many S3 clients omit them.
    pub fn parse(value: &str) -> Self {
        if value.trim() == "*" {
            return Self::Any;
        }
        let tag = |part: &str| {
            let part = part.trim();
            let (part, weak) = part.strip_prefix("W/").map_or((part, false), |p| (p, true));
            Etag { tag: unquoted(part).to_owned(), weak }
        };
        Self::List(value.split(',').map(tag).filter(|e| !e.tag.is_empty()).collect())
    }

    /// Compares strongly with an object's unquoted tag: a weak tag never matches.
    pub fn matches(&self, etag: &str) -> bool {
        match self {
            Self::Any => true,
            Self::List(tags) => tags.iter().any(|t| !t.weak && t.tag == etag),
        }
    }

    /// Compares weakly: a weak tag can match, too.
    pub fn matches_weakly(&self, etag: &str) -> bool {
        match self {
            Self::Any => true,
            Self::List(tags) => tags.iter().any(|t| t.tag == etag.strip_prefix("W/").map_or(etag, unquoted)),
        }
    }
}

/// The tag without its quotes, if it has any.
pub(crate) fn unquoted(etag: &str) -> &str {
    etag.strip_prefix('"').and_then(|e| e.strip_suffix('"')).unwrap_or(etag)
}

/// Conditions on a read, or on the source of a copy. Dates are in whole seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReadConditions {
    /// `If-Match`.
    pub if_match: Option<EtagMatch>,
    /// `If-None-Match`.
    pub if_none_match: Option<EtagMatch>,
    /// `If-Modified-Since`.
    pub if_modified_since: Option<u64>,
    /// `If-Unmodified-Since`.
    pub if_unmodified_since: Option<u64>,
    /// `If-Range`. `Range` applies if this header is absent or its condition holds.
    pub if_range: Option<IfRange>,
}

/// The value of `If-Range`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IfRange {
    /// A strong entity tag without quotes. `None` stands for a weak tag, which never matches.
    Etag(Option<String>),
    /// A date in whole seconds since 1970.
    Date(u64),
}

/// The four conditional headers as S3 writes them in the `Condition` of an error. Requests may use any case.
struct Names([&'static str; 4]);

const OWN: Names = Names(["If-Match", "If-None-Match", "If-Modified-Since", "If-Unmodified-Since"]);
const SOURCE: Names = Names([
    "x-amz-copy-source-If-Match",
    "x-amz-copy-source-If-None-Match",
    "x-amz-copy-source-If-Modified-Since",
    "x-amz-copy-source-If-Unmodified-Since",
]);

impl ReadConditions {
    /// Reads the conditions of GET and HEAD.
    pub fn parse<H: RequestHead + ?Sized>(head: &H) -> Self {
        let mut conditions = Self::read(head, &OWN);
        conditions.if_range = head.header("if-range").map(|value| match parse_http_date(value) {
            Some(date) => IfRange::Date(date),
            None if value.trim().starts_with("W/") => IfRange::Etag(None),
            None => IfRange::Etag(Some(unquoted(value.trim()).to_owned())),
        });
        conditions
    }

    /// Reads the conditions on the source of a copy.
    pub fn parse_source<H: RequestHead + ?Sized>(head: &H) -> Self {
        Self::read(head, &SOURCE)
    }

    fn read<H: RequestHead + ?Sized>(head: &H, names: &Names) -> Self {
        let Names([m, n, modified, unmodified]) = names;
        Self {
            if_match: head.header(m).map(EtagMatch::parse),
            if_none_match: head.header(n).map(EtagMatch::parse),
            if_modified_since: head.header(modified).and_then(parse_http_date),
            if_unmodified_since: head.header(unmodified).and_then(parse_http_date),
            if_range: None,
        }
    }

    /// Checks the conditions for an object. The error is `PreconditionFailed`, or `NotModified` with the
    /// headers that a 304 must repeat.
    pub fn check(&self, etag: &str, mtime_ns: u64) -> Result<()> {
        match self.failed(etag, mtime_ns, &OWN) {
            None => Ok(()),
            Some(Failed::Differs(name)) => Err(precondition_failed(name)),
            Some(Failed::Unchanged(_)) => Err(S3Error::from(S3Code::NotModified)
                .with_header("etag", crate::render::quoted(etag))
                .with_header("last-modified", http_date(mtime_ns))),
        }
    }

    /// Checks the conditions on the source of a copy. Here an unchanged source is `PreconditionFailed` as
    /// well.
    pub fn check_source(&self, etag: &str, mtime_ns: u64) -> Result<()> {
        match self.failed(etag, mtime_ns, &SOURCE) {
            None => Ok(()),
            Some(Failed::Differs(name) | Failed::Unchanged(name)) => Err(precondition_failed(name)),
        }
    }

    /// The first condition that fails, in the order of RFC 9110, 13.2.2.
    fn failed(&self, etag: &str, mtime_ns: u64, names: &Names) -> Option<Failed> {
        let Names([matches, none_match, modified, unmodified]) = names;
        let seconds = whole_seconds(mtime_ns);
        match (&self.if_match, self.if_unmodified_since) {
            (Some(tags), _) if !tags.matches(etag) => return Some(Failed::Differs(matches)),
            (None, Some(date)) if seconds > date => return Some(Failed::Differs(unmodified)),
            _ => {}
        }
        match (&self.if_none_match, self.if_modified_since) {
            (Some(tags), _) if tags.matches_weakly(etag) => Some(Failed::Unchanged(none_match)),
            (None, Some(date)) if seconds <= date => Some(Failed::Unchanged(modified)),
            _ => None,
        }
    }

    /// Whether `If-Range` allows the request's `Range` to apply.
    pub fn range_applies(&self, etag: &str, mtime_ns: u64) -> bool {
        match &self.if_range {
            None => true,
            Some(IfRange::Etag(tag)) => tag.as_deref() == Some(etag),
            Some(IfRange::Date(date)) => whole_seconds(mtime_ns) == *date,
        }
    }
}

/// Conditions on a write or a delete. The committer checks them when it makes the change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WriteConditions {
    /// `If-Match`: the object must exist and have one of these tags.
    pub if_match: Option<EtagMatch>,
    /// `If-None-Match`: the object must not exist, or must have none of these tags.
    pub if_none_match: Option<EtagMatch>,
    /// `x-amz-if-match-last-modified-time`, only for deletes: whole seconds since 1970.
    pub if_match_mtime: Option<u64>,
    /// `x-amz-if-match-size`, only for deletes: size in bytes.
    pub if_match_size: Option<u64>,
}

impl WriteConditions {
    /// Reads the conditions of PUT and of CompleteMultipartUpload.
    pub fn parse<H: RequestHead + ?Sized>(head: &H) -> Self {
        Self {
            if_match: head.header("if-match").map(EtagMatch::parse),
            if_none_match: head.header("if-none-match").map(EtagMatch::parse),
            ..Self::default()
        }
    }

    /// Whether a condition names an ETag. The outcome of the request then tells whether the object has it.
    pub fn names_etag(&self) -> bool {
        [&self.if_match, &self.if_none_match].iter().any(|tags| matches!(tags, Some(EtagMatch::List(_))))
    }

    /// Reads the conditions of a delete.
    pub fn parse_delete<H: RequestHead + ?Sized>(head: &H) -> Result<Self> {
        let invalid = |name, value: &str| S3Error::argument(name, value, "the condition cannot be read");
        let mut conditions =
            Self { if_match: head.header("if-match").map(EtagMatch::parse), ..Self::default() };
        const MTIME: &str = "x-amz-if-match-last-modified-time";
        if let Some(text) = head.header(MTIME) {
            conditions.if_match_mtime = Some(parse_any_date(text).ok_or_else(|| invalid(MTIME, text))?);
        }
        const SIZE: &str = "x-amz-if-match-size";
        if let Some(text) = head.header(SIZE) {
            conditions.if_match_size = Some(text.trim().parse().map_err(|_| invalid(SIZE, text))?);
        }
        Ok(conditions)
    }

    /// Whether there are no conditions.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A failed condition of a read, with its name.
enum Failed {
    /// The object is not the one that the client expects.
    Differs(&'static str),
    /// The client already has this object.
    Unchanged(&'static str),
}

/// The error for a write that the store refused because of the condition `what`. The conditions of a delete on time
/// and size are reported under the names of their S3 headers. `message` is the store's text. It has the object's ETag,
/// which a writer may have no right to know, so it is not used for a client's own condition.
pub fn refused_write(what: &str, message: String) -> S3Error {
    let condition = match what {
        "If-Match" | "If-None-Match" => what,
        "If-Modified-Since" | "If-Unmodified-Since" => "x-amz-if-match-last-modified-time",
        "size condition" => "x-amz-if-match-size",
        // Clients cannot set this condition.
        _ => return S3Error::new(S3Code::PreconditionFailed, message),
    };
    precondition_failed(condition)
}

/// `PreconditionFailed` with the condition's name. Clients use the name: s3fs raises FileExistsError for
/// `If-None-Match`.
pub fn precondition_failed(condition: &str) -> S3Error {
    S3Error::from(S3Code::PreconditionFailed).with("Condition", condition)
}

#[cfg(test)]
#[path = "conditions_tests.rs"]
mod tests;
