//! Buckets, their properties and their sizes.

use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value, json};
use weir_ais::headers::names::BUCKET_PROPS;
use weir_ais::{BckJson, BucketSummary};
use weir_types::{Bucket, Provider};

use super::action;
use crate::{Client, Error, Method, Request, Result, Tries};

const PATH: &str = "/v1/buckets";
/// The first and the longest interval for polling a summary. Most buckets are small.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(1);

impl Client {
    /// The buckets of one provider, or of all.
    pub fn buckets(&self, provider: Option<Provider>) -> Result<Vec<Bucket>> {
        let mut request = Request::new(Method::Get, PATH).json(&action("list", Value::Null));
        if let Some(provider) = provider {
            request = request.query("provider", provider.as_str());
        }
        self.json::<Vec<BckJson>>(&request)?.iter().map(parsed).collect()
    }

    /// The buckets that are directories of the nodes' hosts.
    pub fn directories(&self) -> Result<Vec<Bucket>> {
        let request = Request::new(Method::Get, PATH).query("provider", "ais").query("namespace", "@dir");
        self.json::<Vec<BckJson>>(&request.json(&action("list", Value::Null)))?.iter().map(parsed).collect()
    }

    /// Creates a bucket. `props` has the properties that differ from the defaults, or is null.
    pub fn create_bucket(&self, bucket: &Bucket, props: &Value) -> Result<()> {
        self.execute(&Request::bucket(Method::Post, bucket).json(&action("create-bck", props.clone())))
    }

    /// Deletes a bucket with all its objects. The origin of a remote bucket keeps them.
    pub fn destroy_bucket(&self, bucket: &Bucket) -> Result<()> {
        let name = if bucket.is_remote() { "evict-remote-bck" } else { "destroy-bck" };
        self.execute(&Request::bucket(Method::Delete, bucket).json(&action(name, Value::Null)))
    }

    /// All properties of a bucket, as nested objects. Each release has its own set of names.
    pub fn bucket_props(&self, bucket: &Bucket) -> Result<Value> {
        let response = self.send(&Request::bucket(Method::Head, bucket))?;
        serde_json::from_str(response.headers.get(BUCKET_PROPS).unwrap_or_default())
            .map_err(|error| unreadable(bucket, &error))
    }

    /// The remote bucket behind a bucket, if it has one.
    pub fn backend_of(&self, bucket: &Bucket) -> Result<Option<Bucket>> {
        let backend = BckJson::deserialize(&self.bucket_props(bucket)?["backend_bck"])
            .map_err(|error| unreadable(bucket, &error))?;
        (!backend.name.is_empty()).then(|| parsed(&backend)).transpose()
    }

    /// Changes properties. Returns the ID of the job that a new number of copies starts.
    pub fn set_bucket_props(&self, bucket: &Bucket, props: Value) -> Result<Option<String>> {
        self.maybe_job(&Request::bucket(Method::Patch, bucket).json(&action("set-bprops", props)))
    }

    /// Resets all properties to the defaults. This too may start a job.
    pub fn reset_bucket_props(&self, bucket: &Bucket) -> Result<Option<String>> {
        self.maybe_job(&Request::bucket(Method::Patch, bucket).json(&action("reset-bprops", Value::Null)))
    }

    /// The bucket that has the objects of this one, which may have a `backend_bck`.
    pub fn backing_bucket(&self, bucket: &Bucket) -> Result<Bucket> {
        Ok(self.fetch_map(&self.gateway()?, bucket, &[])?.bucket.unwrap_or_else(|| bucket.clone()))
    }

    /// The URI of the bucket that has this name in the S3 API. `None` if the node does not say so at the first attempt.
    pub fn bucket_in_s3(&self, name: &str) -> Option<String> {
        match self.send_with(&Request::new(Method::Head, format!("/s3/{name}")), &mut Tries::single()) {
            Ok(response) => response.headers.parsed("Weir-Bucket"),
            Err(_) => None,
        }
    }

    /// Counts the objects with a prefix in one bucket or in all, and waits for the result. `at_origin` also counts those
    /// that are not cached.
    pub fn summaries(
        &self,
        bucket: Option<&Bucket>,
        prefix: &str,
        at_origin: bool,
    ) -> Result<Vec<BucketSummary>> {
        let request = |id: &str| {
            let message = json!({ "uuid": id, "prefix": prefix, "cached": !at_origin, "present": true });
            let request =
                bucket.map_or(Request::new(Method::Get, PATH), |bucket| Request::bucket(Method::Get, bucket));
            request.json(&action("summary-bck", message))
        };
        let (poll, mut pause) = (request(&self.job(&request(""))?), POLL_MIN);
        loop {
            std::thread::sleep(pause);
            let mut response = self.send(&poll)?;
            if response.status == 200 {
                return response.json();
            }
            response.bytes()?;
            pause = (pause * 2).min(POLL_MAX);
        }
    }
}

fn parsed(bucket: &BckJson) -> Result<Bucket> {
    bucket.parse().filter(|_| !bucket.provider.is_empty()).ok_or_else(|| Error::Protocol {
        what: PATH.into(),
        expected: "a valid bucket",
        got: format!("{:?} of provider {:?}", bucket.name, bucket.provider),
    })
}

fn unreadable(bucket: &Bucket, error: &serde_json::Error) -> Error {
    Error::Protocol {
        what: format!("properties of {bucket}"),
        expected: "JSON in Ais-Bucket-Props",
        got: error.to_string(),
    }
}
