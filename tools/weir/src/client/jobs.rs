//! Jobs (AIS: xactions): the part of each target, and the state of the whole.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use ureq::http::Method;

use super::{Client, Payload};
use crate::error::ToolError;

/// A target's part of a job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) id: String,
    pub(crate) kind: String,
    #[serde(rename(deserialize = "start-time"))]
    pub(crate) started: String,
    #[serde(rename(deserialize = "end-time"))]
    ended: String,
    #[serde(rename(deserialize = "src-bck"))]
    from: PartBucket,
    #[serde(rename(deserialize = "dst-bck"))]
    to: PartBucket,
    bck: PartBucket,
    pub(crate) err: String,
    /// Work that the target could not do yet, with the reason.
    #[serde(default, rename(deserialize = "ctlmsg"))]
    pub(crate) left: String,
    pub(crate) aborted: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) left_out: Option<LeftOut>,
    stats: Stats,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct PartBucket {
    name: String,
    provider: String,
}

/// Counts of objects and bytes. AIS sends them as strings.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Stats {
    #[serde(rename(deserialize = "loc-objs"))]
    objects: String,
    #[serde(rename(deserialize = "loc-bytes"))]
    bytes: String,
    #[serde(default, rename(deserialize = "out-objs"))]
    sent_objects: String,
    #[serde(default, rename(deserialize = "out-bytes"))]
    sent_bytes: String,
    #[serde(default, rename(deserialize = "in-objs"))]
    received_objects: String,
    #[serde(default, rename(deserialize = "in-bytes"))]
    received_bytes: String,
}

/// A number of objects, and of their bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
}

impl Tally {
    fn read(objects: &str, bytes: &str) -> Self {
        Self { objects: objects.parse().unwrap_or(0), bytes: bytes.parse().unwrap_or(0) }
    }
}

impl std::ops::Add for Tally {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self { objects: self.objects + other.objects, bytes: self.bytes + other.bytes }
    }
}

impl std::iter::Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), |all, one| all + one)
    }
}

impl Part {
    /// Whether the part has ended.
    pub(crate) fn is_over(&self) -> bool {
        !self.ended.starts_with("0001-")
    }

    /// When the part ended, if it has.
    pub(crate) fn ended(&self) -> Option<&str> {
        self.is_over().then_some(&self.ended)
    }

    /// Objects that the target processed locally or sent to another target. Received objects are counted by their
    /// sender.
    pub(crate) fn done(&self) -> Tally {
        Tally::read(&self.stats.objects, &self.stats.bytes) + self.sent()
    }

    /// Objects that the target sent to other targets.
    pub(crate) fn sent(&self) -> Tally {
        Tally::read(&self.stats.sent_objects, &self.stats.sent_bytes)
    }

    /// Objects that the target received from other targets.
    pub(crate) fn received(&self) -> Tally {
        Tally::read(&self.stats.received_objects, &self.stats.received_bytes)
    }

    /// The job's buckets as text; empty if it has none.
    pub(crate) fn buckets(&self) -> String {
        let text = |bucket: &PartBucket| {
            let scheme = if bucket.provider == "aws" { "s3" } else { &bucket.provider };
            format!("{scheme}://{}", bucket.name)
        };
        match (self.from.name.is_empty(), self.bck.name.is_empty()) {
            (false, _) => format!("{} -> {}", text(&self.from), text(&self.to)),
            (true, false) => text(&self.bck),
            (true, true) => String::new(),
        }
    }
}

/// The state of a job in the whole cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) kind: String,
    #[serde(rename(deserialize = "uuid"))]
    pub(crate) id: String,
    pub(crate) err: String,
    #[serde(rename(deserialize = "end_time"))]
    pub(crate) ended_ns: u64,
    pub(crate) aborted: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) left_out: Option<LeftOut>,
}

/// The input that a job left out.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LeftOut {
    pub(crate) count: u64,
    /// The first names, with their reasons.
    first: Value,
    /// Both as a sentence.
    pub(crate) text: String,
}

impl Status {
    /// Fails if the job was stopped or had an error that is more than a gap.
    pub(crate) fn expect_no_error(&self) -> Result<(), ToolError> {
        let gaps = self.left_out.as_ref().map(|left_out| &left_out.text);
        if !self.aborted && (self.err.is_empty() || gaps == Some(&self.err)) {
            return Ok(());
        }
        let state = gaps.map_or_else(|| self.err.clone(), |gaps| format!("{}; {gaps}", self.err));
        Err(ToolError::Job { id: self.id.clone(), state })
    }

    /// Fails if the job left input out, unless that is allowed.
    pub(crate) fn expect_no_gaps(&self, are_allowed: bool) -> Result<(), ToolError> {
        let Some(left_out) = self.left_out.as_ref().filter(|_| !are_allowed) else { return Ok(()) };
        let state = format!("{} (--allow-gaps accepts an incomplete result)", left_out.text);
        Err(ToolError::Job { id: self.id.clone(), state })
    }
}

/// Selects jobs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Which<'w> {
    /// The job with this ID.
    Id(&'w str),
    /// The jobs of a kind, given as the kind's name or its display name.
    Kind(&'w str),
    /// All jobs.
    All,
}

impl Which<'_> {
    fn body(self) -> Value {
        match self {
            Self::Id(id) => json!({ "ID": id }),
            Self::Kind(kind) => json!({ "Kind": kind }),
            Self::All => json!({}),
        }
    }
}

impl Client {
    /// Sends a request that may begin a job. Returns the job's ID if one began.
    pub(crate) fn begin(
        &self,
        method: Method,
        target: &str,
        body: &Value,
    ) -> Result<Option<String>, ToolError> {
        let what = format!("{method} {target}");
        let mut answer = self.send(method, target, &[], Payload::Json(body))?;
        let id = answer.body_mut().read_to_string();
        let id =
            id.map_err(|e| ToolError::Protocol { what, expected: "the ID of a job", got: e.to_string() })?;
        let id = id.trim().trim_matches('"');
        Ok((!id.is_empty()).then(|| id.to_owned()))
    }

    /// The parts of jobs, by target.
    pub(crate) fn job_parts(&self, which: Which<'_>) -> Result<BTreeMap<String, Vec<Part>>, ToolError> {
        self.about_jobs("qryxstats", which)
    }

    /// The state of one job.
    pub(crate) fn job_status(&self, id: &str) -> Result<Status, ToolError> {
        self.about_jobs("status", Which::Id(id))
    }

    fn about_jobs<T: serde::de::DeserializeOwned>(
        &self,
        what: &str,
        which: Which<'_>,
    ) -> Result<T, ToolError> {
        let target = format!("/v1/cluster?what={what}");
        let answer = self.json(Method::GET, &target, Payload::Json(&which.body()))?;
        serde_json::from_value(answer).map_err(|e| ToolError::Protocol {
            what: target,
            expected: "jobs",
            got: e.to_string(),
        })
    }
}
