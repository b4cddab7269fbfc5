//! The questions of a program that shows a cluster to a person, such as the console. AIS has no such calls, so the paths
//! and the answers are Weir's. No request has a body, because a browser cannot send one with GET.

use serde::Serialize;
use weir_types::Bucket;
use weir_types::limits::S3_PAGE_MAX;

use crate::cache::bucket;
use crate::{AisError, Query};

/// A question. Its prefixes and names are plain text, with no wildcards and no templates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BrowseOp {
    /// `GET /v1/caller`: the caller's name, its rights on the cluster, and the prefixes that are open to it.
    Caller,
    /// `GET /v1/rights`: the actions that the caller may take on some objects.
    Rights(Bucket, Names),
    /// `GET /v1/entries`: one page of a listing, with the state of each object in the cache.
    Entries(EntriesQuery),
    /// `GET /v1/usage`: the size of the cluster's objects with a prefix.
    Usage {
        /// The bucket.
        bucket: Bucket,
        /// The beginning of the names.
        prefix: String,
        /// Whether to add up the first page of the origin's listing too.
        asks_origin: bool,
    },
    /// `GET /v1/jobs`: the jobs that the caller may watch.
    Jobs {
        /// The IDs of jobs to include even if many others have ended after them.
        include: Vec<String>,
    },
}

/// Some names of a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Names {
    /// All names with this prefix.
    Below(String),
    /// This name alone.
    One(String),
}

/// The parameters of [`BrowseOp::Entries`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntriesQuery {
    /// The bucket.
    pub bucket: Bucket,
    /// The beginning of the names.
    pub prefix: String,
    /// The page begins after this name.
    pub after: String,
    /// Most entries of the page, from 1 to [`S3_PAGE_MAX`].
    pub limit: usize,
    /// Whether the page has the objects of all folders, in place of the folders.
    pub is_recursive: bool,
    /// Whether to list the cluster's copies, without a request to the origin.
    pub only_cached: bool,
}

/// An object or a folder in the answer to [`BrowseOp::Entries`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct EntryJson {
    /// The whole name.
    pub name: String,
    /// Size in bytes. A folder has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The last change, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub modified: Option<String>,
    /// Set for the objects of a remote bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cached: Option<CachedPart>,
    /// The prefix of the rule that pins the entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pinned_by: Option<String>,
    /// Whether the origin lacks a change of the object, or of an object in the folder.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
}

/// The part of a remote object that the cluster has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CachedPart {
    /// All of it.
    Whole,
    /// Some blocks.
    Partial,
    /// Nothing.
    None,
    /// The object's owner did not answer.
    Unknown,
}

/// Recognises the question at `/v1/LEVEL`.
pub(crate) fn route(level: &str, query: &Query<'_>) -> Result<BrowseOp, AisError> {
    let text = |name| query.get(name).unwrap_or_default().into_owned();
    let named = || bucket(&text("bucket"));
    Ok(match level {
        "caller" => BrowseOp::Caller,
        "jobs" => BrowseOp::Jobs { include: text("include").split_terminator(',').map(Into::into).collect() },
        "rights" => match query.text("name") {
            Some(name) => BrowseOp::Rights(named()?, Names::One(name.into_owned())),
            None => BrowseOp::Rights(named()?, Names::Below(text("prefix"))),
        },
        "usage" => {
            BrowseOp::Usage { bucket: named()?, prefix: text("prefix"), asks_origin: query.flag("origin") }
        }
        "entries" => BrowseOp::Entries(EntriesQuery {
            bucket: named()?,
            prefix: text("prefix"),
            after: text("after"),
            limit: query.text("limit").map_or(Ok(S3_PAGE_MAX), |text| limit(&text))?,
            is_recursive: query.flag("recursive"),
            only_cached: query.flag("cached"),
        }),
        _ => return Err(AisError::Path { path: format!("/v1/{level}") }),
    })
}

fn limit(text: &str) -> Result<usize, AisError> {
    let limit = text.parse().ok().filter(|limit| (1..=S3_PAGE_MAX).contains(limit));
    limit.ok_or_else(|| AisError::Bad(format!("invalid limit {text:?}: expected 1 to {S3_PAGE_MAX}")))
}
