//! Listings of objects.

use serde_json::json;
use weir_ais::{LsoEntry, LsoFlags, LsoRes, RFC3339_LAYOUT};
use weir_types::Bucket;

use super::action;
use super::objects::no_cache;
use crate::{Client, Error, Headers, Method, Request, Result, Tries};

/// The part of a bucket to list.
#[derive(Clone, Debug, Default)]
pub struct ListQuery {
    /// Only keys with this prefix. The node drops one `*` at its end.
    pub prefix: String,
    /// Only keys that sort after this one.
    pub start_after: String,
    /// Names of properties, separated by commas; empty for the default ones.
    pub props: String,
    /// The flags.
    pub flags: LsoFlags,
    /// The layout of times in Go's notation; empty for the default.
    pub time_format: &'static str,
    /// The most entries in a page; 0 for the default.
    pub page_size: u64,
    /// Whether to bypass the cached listings of a remote bucket.
    pub is_fresh: bool,
}

impl ListQuery {
    /// Asks for names, sizes, and the properties that [`LsoEntry::modified`] and [`LsoEntry::origin_etag`] need.
    pub fn with_times() -> Self {
        Self { props: "name,size,atime,custom".into(), time_format: RFC3339_LAYOUT, ..Self::default() }
    }
}

impl Client {
    /// The page after a continuation token, which is empty for the first page.
    pub fn list_page(&self, bucket: &Bucket, query: &ListQuery, token: &str) -> Result<LsoRes> {
        self.list_page_with_headers(bucket, query, token).map(|(page, _)| page)
    }

    /// The same, with the headers of the response.
    pub fn list_page_with_headers(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
        token: &str,
    ) -> Result<(LsoRes, Headers)> {
        self.page_of("", bucket, query, token)
    }

    /// All entries in order. It fetches each page when it is needed, and ends after an error.
    pub fn objects(&self, bucket: &Bucket, query: ListQuery) -> impl Iterator<Item = Result<LsoEntry>> {
        let (mut entries, mut next) = (Vec::new().into_iter(), Some((String::new(), String::new())));
        std::iter::from_fn(move || {
            while entries.as_slice().is_empty() {
                let (id, token) = next.take()?;
                let page = match self.page_of(&id, bucket, &query, &token) {
                    Ok((page, _)) => page,
                    Err(error) => return Some(Err(error)),
                };
                entries = page.entries.into_iter();
                next = Some((page.uuid, page.continuation_token)).filter(|(_, token)| !token.is_empty());
            }
            entries.next().map(Ok)
        })
    }

    fn page_of(
        &self,
        listing: &str,
        bucket: &Bucket,
        query: &ListQuery,
        token: &str,
    ) -> Result<(LsoRes, Headers)> {
        let message = json!({
            "uuid": listing,
            "props": query.props,
            "prefix": query.prefix,
            "start_after": query.start_after,
            "continuation_token": token,
            "flags": query.flags.0.to_string(),
            "time_format": query.time_format,
            "pagesize": query.page_size,
        });
        let request = Request::bucket(Method::Get, bucket).headers(query.is_fresh.then(no_cache));
        let request = request.json(&action("list", message));
        let (page, headers): (LsoRes, _) =
            self.receive_with(&request, &mut Tries::default(), |response| {
                Ok((response.json()?, std::mem::take(&mut response.headers)))
            })?;
        if !token.is_empty() && page.continuation_token == token {
            let (what, got) = (format!("the listing of {bucket}"), format!("{token:?} again"));
            return Err(Error::Protocol { what, expected: "a new continuation token", got });
        }
        Ok((page, headers))
    }
}
