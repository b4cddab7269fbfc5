//! The headers of a client's request that only an S3 origin can judge.

use std::sync::Arc;

/// Headers that go to an S3 origin with the requests that a node makes for one client's request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PassedHeaders(Option<Arc<[(&'static str, String)]>>);

impl PassedHeaders {
    /// The account that must own the bucket.
    pub const OWNER: &str = "x-amz-expected-bucket-owner";
    /// The account that must own the bucket of a copy's source.
    pub const SOURCE_OWNER: &str = "x-amz-source-expected-bucket-owner";
    /// The consent to pay for the request.
    pub const PAYER: &str = "x-amz-request-payer";
    /// Asks for requests without a signature. This one is Weir's own, and is not sent on.
    pub const UNSIGNED: &str = "weir-unsigned";

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the header with this name is among them.
    pub fn has(&self, name: &str) -> bool {
        self.iter().any(|(other, _)| *other == name)
    }

    /// Names in lower case, and values.
    pub fn iter(&self) -> impl Iterator<Item = &(&'static str, String)> {
        self.0.as_deref().unwrap_or_default().iter()
    }

    /// Those of the headers that have one of these names.
    #[must_use]
    pub fn only(&self, names: &[&str]) -> Self {
        self.iter().filter(|(name, _)| names.contains(name)).cloned().collect()
    }
}

impl FromIterator<(&'static str, String)> for PassedHeaders {
    fn from_iter<I: IntoIterator<Item = (&'static str, String)>>(headers: I) -> Self {
        let headers = Vec::from_iter(headers);
        Self((!headers.is_empty()).then(|| headers.into()))
    }
}
