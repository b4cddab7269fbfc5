//! Jobs that sort the samples of shards (AIS: dSort).

use std::collections::BTreeMap;

use serde_json::json;
use weir_ais::{BckJson, SortInfo};

use crate::{Client, Method, Request, Result, Uri};

const PATH: &str = "/v1/sort";

/// A sort. The node checks its texts, and takes the default for an empty one.
#[derive(Debug)]
pub struct SortJob<'a> {
    /// The shards, as a template or a prefix.
    pub from: &'a Uri,
    /// A template for the new shards.
    pub to: &'a Uri,
    /// The size of each new shard, as in `1GiB`.
    pub shard_size: &'a str,
    /// `alphanumeric`, `md5`, `shuffle`, `none` or `content`.
    pub kind: &'a str,
    /// For `content`: the extension of the member with the sort key, and the key's type.
    pub content: Option<(&'a str, &'a str)>,
    /// Whether the order is descending.
    pub decreasing: bool,
    /// For `shuffle`.
    pub seed: Option<u64>,
    /// The URL of a map from samples to shards.
    pub key_map: &'a str,
    /// Kinds of faulty input, each with `ignore`, `warn` or `abort`.
    pub reactions: BTreeMap<&'a str, &'a str>,
    /// Whether to only plan the new shards.
    pub dry_run: bool,
}

impl Client {
    /// Starts a sort, and returns its ID.
    pub fn start_sort(&self, job: &SortJob<'_>) -> Result<String> {
        let (extension, key_type) = job.content.unzip();
        self.job(&Request::new(Method::Post, PATH).json(&json!({
            "input_bck": BckJson::from(&job.from.bucket),
            "input_format": { "template": job.from.name },
            "output_bck": BckJson::from(&job.to.bucket),
            "output_format": job.to.name,
            "output_shard_size": job.shard_size,
            "algorithm": {
                "kind": job.kind,
                "extension": extension,
                "content_key_type": key_type,
                "decreasing": job.decreasing,
                "seed": job.seed.map(|seed| seed.to_string()),
            },
            "ekm_file": job.key_map,
            "dry_run": job.dry_run,
            "Config": job.reactions,
            "description": format!("{}/{}", job.from.bucket, job.from.name),
        })))
    }

    /// The progress of a sort, by target.
    pub fn sort_status(&self, id: &str) -> Result<BTreeMap<String, SortInfo>> {
        self.json(&Request::new(Method::Get, PATH).query("uuid", id))
    }
}
