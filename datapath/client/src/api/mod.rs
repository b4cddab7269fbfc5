//! Typed calls of Weir's API. Their responses have the types that the server serializes, from `weir-ais`.
//!
//! A response that lacks a required field is an [`Error::Protocol`], so no caller mistakes it for an empty list or a
//! zero. Fields that only a later release sends are ignored, and [`Json`] keeps them.

mod activity;
mod appends;
mod buckets;
mod bulk;
mod cache;
mod cluster;
mod documents;
mod downloads;
mod etl;
mod jobs;
mod json;
mod listing;
mod nodes;
mod object_props;
mod objects;
mod s3;
mod sorts;
mod uploads;
mod users;

#[cfg(test)]
mod admin_tests;
#[cfg(test)]
mod data_tests;

use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde::Serialize;
use serde_json::{Value, json};

pub use bulk::{ArchiveJob, CopyJob, TransformJob};
pub use cache::Backlog;
pub use cluster::Redundancy;
pub use jobs::Jobs;
pub use json::Json;
pub use listing::ListQuery;
pub use nodes::{LogLevel, MountpathAction};
pub use object_props::ObjectProps;
pub use sorts::SortJob;
pub use uploads::Upload;
pub use weir_ais::AppendHandle;

use crate::{Client, Error, Request, Result};

impl Client {
    /// Sends a request whose response has no content of interest.
    fn execute(&self, request: &Request<'_>) -> Result<()> {
        self.bytes(request).map(drop)
    }
}

/// A name as one segment of a path, or as part of a query.
fn escaped(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// AIS's action message.
fn action(name: &str, value: Value) -> Value {
    json!({ "action": name, "value": value })
}

/// A message without its unset fields, because a node of the previous release refuses fields that it does not know.
fn without_nulls(message: &impl Serialize) -> Value {
    let mut message = json!(message);
    if let Value::Object(fields) = &mut message {
        fields.retain(|_, value| !value.is_null());
    }
    message
}

/// Reads the response to a request that may start a job.
fn job_id(response: &str) -> Option<String> {
    Some(response.trim().trim_matches('"')).filter(|id| !id.is_empty()).map(str::to_owned)
}

/// The error for a response that lacks something.
fn missing(what: &str, expected: &'static str) -> Error {
    Error::Protocol { what: what.into(), expected, got: "none".into() }
}
