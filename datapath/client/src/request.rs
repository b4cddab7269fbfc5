//! A request, which can be sent any number of times.

use std::borrow::Cow;
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::time::Duration;

use percent_encoding::{AsciiSet, utf8_percent_encode};
use serde::Serialize;
use weir_types::Bucket;

use crate::{Error, Method, Node, Result};

/// The characters to escape in a query.
pub const QUERY: &AsciiSet = weir_types::URL_ENCODED;
/// The characters to escape in a path.
pub const PATH: &AsciiSet = &QUERY.remove(b'/');

/// The node for a request's first attempt. After a failure any gateway will do, because it finds the owner or fails over.
#[derive(Clone, Debug)]
pub enum To<'a> {
    /// The endpoint.
    Gateway,
    /// The owner of an object.
    Owner(&'a Bucket, Cow<'a, str>),
    /// An owner that [`crate::Owners::of`] has named.
    Routed(Node),
    /// A node with a replica of an object, or its owner if that node is down.
    Near(Node, &'a Bucket, Cow<'a, str>),
    /// This node, without failover.
    Only(Node),
}

/// The body of a request.
#[derive(Clone)]
pub enum Body<'a> {
    /// Bytes in memory.
    Bytes(Cow<'a, [u8]>),
    /// A range of a file.
    File(&'a File, Range<u64>),
    /// A function that opens the body for each attempt, and the length if it is known.
    Stream(&'a dyn Fn() -> io::Result<Box<dyn Read + 'a>>, Option<u64>),
}

impl Body<'_> {
    pub(crate) fn length(&self) -> Option<u64> {
        match self {
            Self::Bytes(bytes) => Some(bytes.len() as u64),
            Self::File(_, range) => Some(range.end - range.start),
            Self::Stream(_, length) => *length,
        }
    }
}

/// A request.
#[derive(Clone)]
#[must_use]
pub struct Request<'a> {
    pub(crate) method: Method,
    pub(crate) target: String,
    pub(crate) headers: Vec<(&'a str, String)>,
    pub(crate) body: Body<'a>,
    pub(crate) to: To<'a>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) is_idempotent: bool,
}

impl<'a> Request<'a> {
    /// A request to a gateway. `target` is the escaped path, with or without a query.
    pub fn new(method: Method, target: impl Into<String>) -> Self {
        Self {
            method,
            target: target.into(),
            headers: Vec::new(),
            body: Body::Bytes(Cow::Borrowed(&[])),
            to: To::Gateway,
            timeout: None,
            is_idempotent: matches!(method, Method::Get | Method::Head),
        }
    }

    /// A request about a bucket.
    pub fn bucket(method: Method, bucket: &Bucket) -> Self {
        Self::new(method, format!("/v1/buckets/{}", bucket.name)).in_bucket(bucket)
    }

    /// A request about an object, to its owner.
    pub fn object(method: Method, bucket: &'a Bucket, key: impl Into<Cow<'a, str>>) -> Self {
        let key = key.into();
        let path = format!("/v1/objects/{}/{}", bucket.name, utf8_percent_encode(&key, PATH));
        Self::new(method, path).in_bucket(bucket).to(To::Owner(bucket, key))
    }

    /// Adds a bucket's provider and namespace to the query.
    pub fn in_bucket(self, bucket: &Bucket) -> Self {
        let (request, namespace) = (self.query("provider", bucket.provider.as_str()), &bucket.namespace);
        match namespace.is_global() {
            true => request,
            false => request.query("namespace", format!("@{}#{}", namespace.uuid, namespace.name)),
        }
    }

    /// Adds a query parameter, and escapes its value.
    pub fn query(mut self, name: &str, value: impl ToString) -> Self {
        let separator = if self.target.contains('?') { "&" } else { "?" };
        self.target.extend([separator, name, "="]);
        self.target.extend(utf8_percent_encode(&value.to_string(), QUERY));
        self
    }

    /// Adds a header.
    pub fn header(self, name: &'a str, value: impl ToString) -> Self {
        self.headers([(name, value.to_string())])
    }

    /// Adds headers.
    pub fn headers<'n: 'a>(mut self, headers: impl IntoIterator<Item = (&'n str, String)>) -> Self {
        headers.into_iter().for_each(|header| self.headers.push(header));
        self
    }

    /// Sets the body.
    pub fn body(self, body: Body<'a>) -> Self {
        Self { body, ..self }
    }

    /// Sets a JSON body.
    pub fn json(self, value: &impl Serialize) -> Self {
        self.header("Content-Type", "application/json").body(Body::Bytes(weir_ais::json(value).into()))
    }

    /// Sets the node.
    pub fn to(self, to: To<'a>) -> Self {
        Self { to, ..self }
    }

    /// Overrides [`crate::Options::timeout`].
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Allows a retry although an earlier attempt may have taken effect. GET and HEAD always allow it.
    pub fn idempotent(self) -> Self {
        Self { is_idempotent: true, ..self }
    }

    /// Refuses text that would change the structure of the request.
    pub(crate) fn check(&self) -> Result<()> {
        let is_word = |text: &str| !text.bytes().any(|byte| byte.is_ascii_control() || byte == b' ');
        if !is_word(&self.target) {
            return Err(Error::Config(format!(
                "{:?}: a URL cannot contain spaces or control characters",
                self.target
            )));
        }
        let is_valid = |(name, value): &(&str, String)| {
            is_word(name) && !name.contains(':') && value.split([' ', '\t']).all(is_word)
        };
        match self.headers.iter().find(|header| !is_valid(header)) {
            Some((name, _)) => {
                Err(Error::Config(format!("header {name:?} contains a character that HTTP forbids")))
            }
            None => Ok(()),
        }
    }
}

impl fmt::Display for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.target)
    }
}
