//! Starts, stops and watches jobs (AIS: xactions).

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_ais::{BckJson, JobStatus, Snap, StartMsg};
use weir_types::Bucket;

use super::{action, job_id, missing};
use crate::{Client, Method, Request, Result};

const PATH: &str = "/v1/cluster";

/// Selects jobs.
#[derive(Clone, Copy, Debug)]
pub enum Jobs<'a> {
    /// The job with this ID.
    Id(&'a str),
    /// The jobs of a kind, given by its name or its display name.
    Kind(&'a str),
    /// All jobs.
    All,
}

impl Jobs<'_> {
    fn message(self) -> Value {
        match self {
            Self::Id(id) => json!({ "id": id }),
            Self::Kind(kind) => json!({ "kind": kind }),
            Self::All => json!({}),
        }
    }
}

impl Client {
    /// Starts a job of maintenance. Returns its ID, or `None` if there is nothing to do.
    pub fn start_job(&self, job: &StartMsg) -> Result<Option<String>> {
        let mut message = json!({ "kind": job.kind, "node": job.node });
        match &Vec::from_iter(job.buckets.iter().map(BckJson::from))[..] {
            [] => {}
            [one] => message["bck"] = json!(one),
            several => message["buckets"] = json!(several),
        }
        self.maybe_job(&Request::new(Method::Put, PATH).json(&action("start", message)))
    }

    /// Stops jobs, on one bucket or on any.
    pub fn stop_jobs(&self, jobs: Jobs<'_>, bucket: Option<&Bucket>) -> Result<()> {
        let mut message = jobs.message();
        message["bck"] = json!(bucket.map(BckJson::from));
        self.execute(&Request::new(Method::Put, PATH).json(&action("stop", message)))
    }

    /// The parts of jobs, by target.
    pub fn job_parts(&self, jobs: Jobs<'_>) -> Result<BTreeMap<String, Vec<Snap>>> {
        self.json(&Request::new(Method::Get, PATH).query("what", "qryxstats").json(&jobs.message()))
    }

    /// The state of a job in the whole cluster.
    pub fn job_status(&self, id: &str) -> Result<JobStatus> {
        self.json(&Request::new(Method::Get, PATH).query("what", "status").json(&Jobs::Id(id).message()))
    }

    /// Sends a request that may start a job, and returns the job's ID.
    pub(super) fn maybe_job(&self, request: &Request<'_>) -> Result<Option<String>> {
        Ok(job_id(&self.text(request)?))
    }

    /// The same for a request that always starts one.
    pub(super) fn job(&self, request: &Request<'_>) -> Result<String> {
        self.maybe_job(request)?.ok_or_else(|| missing(&request.to_string(), "the ID of a job"))
    }
}
