//! The responses of `/v1/etl`.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A transformer, with the sums of all targets.
#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct EtlInfo {
    pub id: String,
    pub in_bytes: u64,
    pub obj_count: u64,
    pub out_bytes: u64,
    pub stage: String,
    pub xaction_id: String,
}

/// A transformer's definition and failures.
#[derive(Debug, Serialize, Deserialize)]
pub struct EtlDetails {
    /// The user's definition.
    pub init_msg: Value,
    /// The objects that it could not transform. AIS omits an empty list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub obj_errors: Vec<EtlObjectError>,
}

/// An object that could not be transformed.
#[derive(Debug, Serialize, Deserialize)]
pub struct EtlObjectError {
    /// The HTTP status.
    pub ecode: u16,
    /// The cause.
    pub msg: String,
    /// The object.
    pub obj_name: String,
}

/// The end of a transformer's log on one target.
#[derive(Debug, Serialize, Deserialize)]
pub struct EtlLog {
    /// The text, which is sent in base64.
    pub logs: String,
    /// The target.
    pub target_id: String,
}
