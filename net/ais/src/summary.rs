//! Counts and sizes of buckets in AIS's JSON shapes.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json_fields::Fields;
use crate::list::number_text;
use crate::{AisError, BckJson};

/// A request for summaries.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SummaryMsg {
    /// ID of the job that counts; empty starts one (answered 202 with its ID).
    pub uuid: String,
    /// Count only names with this prefix.
    pub prefix: String,
    /// Count only objects in the cluster.
    pub cached: bool,
    /// Include only buckets that the cluster knows.
    pub present: bool,
}

impl SummaryMsg {
    /// Reads the value of `summary-bck`.
    pub fn read(value: &Value) -> Result<Self, AisError> {
        let fields = Fields::of(value, "summary message")?;
        if fields.flag("per_target")? == Some(true) {
            return Err(crate::Unsupported::new("per_target", "a summary").into());
        }
        Ok(Self {
            uuid: fields.text("uuid")?.to_owned(),
            prefix: fields.text("prefix")?.to_owned(),
            cached: fields.flag("cached")?.unwrap_or(false),
            present: fields.flag("present")?.unwrap_or(false),
        })
    }
}

/// Counts the tar archives of a bucket, and among them those with an index, which AIS calls shards. In Weir an index is
/// never stale, and an invalid one counts as missing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ShardSummary {
    #[serde(with = "number_text")]
    tar_objs: u64,
    #[serde(with = "number_text")]
    tar_size: u64,
    #[serde(with = "number_text")]
    shards: u64,
    #[serde(with = "number_text")]
    shard_size: u64,
    #[serde(with = "number_text")]
    archived_objs: u64,
    #[serde(with = "number_text")]
    stale_indexes: u64,
    #[serde(with = "number_text")]
    invalid_indexes: u64,
}

impl ShardSummary {
    /// Counts a tar, with the number of files in its index if it has one.
    pub fn add(&mut self, bytes: u64, files: Option<u64>) {
        self.tar_objs += 1;
        self.tar_size += bytes;
        if let Some(files) = files {
            self.shards += 1;
            self.shard_size += bytes;
            self.archived_objs += files;
        }
    }
}

/// One bucket's summary. In JSON, the nested objects have the names of AIS's embedded Go structs, such as `ObjCount`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BucketSummary {
    /// The bucket.
    #[serde(flatten)]
    pub bucket: BckJson,
    /// Number of objects.
    #[serde(rename = "ObjCount")]
    pub objects: ObjectCount,
    /// Sizes of single objects.
    #[serde(rename = "ObjSize")]
    pub sizes: ObjectSize,
    /// Sums of sizes.
    #[serde(rename = "TotalSize")]
    pub total: TotalSize,
    /// Percent of the disks' capacity.
    pub used_pct: u64,
    /// Whether the cluster knows the bucket.
    pub is_present: bool,
}

/// Number of objects. JSON shows the numbers as strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ObjectCount {
    /// In the cluster.
    #[serde(rename = "obj_count_present", with = "number_text")]
    pub present: u64,
    /// Only at the origin.
    #[serde(rename = "obj_count_remote", with = "number_text")]
    pub remote: u64,
}

/// Sizes of single objects in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ObjectSize {
    /// The smallest size.
    #[serde(rename = "obj_min_size")]
    pub min: u64,
    /// The average size.
    #[serde(rename = "obj_avg_size")]
    pub avg: u64,
    /// The largest size.
    #[serde(rename = "obj_max_size")]
    pub max: u64,
}

/// Sums in bytes. JSON shows the numbers as strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TotalSize {
    /// Used on disk, copies included.
    #[serde(rename = "size_on_disk", with = "number_text")]
    pub on_disk: u64,
    /// Size of the objects in the cluster.
    #[serde(rename = "size_all_present_objs", with = "number_text")]
    pub present: u64,
    /// Size of the objects that are only at the origin.
    #[serde(rename = "size_all_remote_objs", with = "number_text")]
    pub remote: u64,
    /// Capacity of the disks.
    #[serde(rename = "total_disks_size", with = "number_text")]
    pub disks: u64,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn shapes() {
        let msg =
            SummaryMsg::read(&json!({"uuid": "", "prefix": "p", "cached": true, "present": null})).unwrap();
        assert_eq!(msg, SummaryMsg { prefix: "p".into(), cached: true, ..SummaryMsg::default() });
        assert_eq!(
            serde_json::to_value(BucketSummary::default()).unwrap(),
            json!({"name": "", "provider": "", "namespace": {"uuid": "", "name": ""},
                   "ObjCount": {"obj_count_present": "0", "obj_count_remote": "0"},
                   "ObjSize": {"obj_min_size": 0, "obj_avg_size": 0, "obj_max_size": 0},
                   "TotalSize": {"size_on_disk": "0", "size_all_present_objs": "0", "size_all_remote_objs": "0", "total_disks_size": "0"},
                   "used_pct": 0, "is_present": false})
        );
    }
}
