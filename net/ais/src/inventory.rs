//! The messages about inventories of remote buckets (AIS: native bucket inventory).

use serde::Serialize;
use serde_json::Value;
use weir_types::Bucket;

use crate::json_fields::Fields;
use crate::{AisError, LsoFlags};

/// The header that asks for a listing from the bucket's inventory, with the value `true`.
pub const INVENTORY_HEADER: &str = "Ais-Bucket-Inventory";
/// The header with the name of the inventory to list.
pub const INVENTORY_NAME_HEADER: &str = "Ais-Inv-Name";

/// Longest name of an inventory, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// The values of `names_per_chunk` that AIS accepts besides 0.
const NAMES_PER_CHUNK: std::ops::RangeInclusive<u64> = 2..=640_000;

/// A request to create an inventory. An inventory has every property that its origin lists, in the origin's pages. So
/// the message's `props` and `names_per_chunk` have no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InventoryMsg {
    /// The inventory's name; empty to have one made.
    pub name: String,
    /// Only names with this prefix.
    pub prefix: String,
    /// Whether to delete the bucket's inventory first.
    pub force: bool,
}

impl InventoryMsg {
    /// Reads the value of a `create-inventory` action for `bucket`.
    pub(crate) fn read(value: &Value, bucket: &Bucket) -> Result<Self, AisError> {
        if !bucket.is_remote() {
            return Err(AisError::NotRemote { action: "create-inventory", bucket: bucket.clone() });
        }
        let fields = Fields::of(value, "message of create-inventory")?;
        let bad = |what: String| Err(AisError::Bad(format!("create-inventory: {what}")));
        let (name, prefix) = (fields.text("name")?, fields.text("prefix")?);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.len() > NAME_BYTES_MAX || !name.bytes().all(is_plain) {
            return bad(format!(
                "expected a name of at most {NAME_BYTES_MAX} letters, digits, '-', '_' and '.'"
            ));
        }
        let per_chunk = fields.number("names_per_chunk")?;
        if per_chunk != 0 && !NAMES_PER_CHUNK.contains(&per_chunk) {
            return bad(format!("expected names_per_chunk in {NAMES_PER_CHUNK:?}, got {per_chunk}"));
        }
        let selects = LsoFlags(LsoFlags::NOT_OF_INVENTORY.0 | LsoFlags::CACHED.0 | LsoFlags::NO_RECURSION.0);
        let starts =
            !fields.text("start_after")?.is_empty() || !fields.text("continuation_token")?.is_empty();
        if starts || LsoFlags(fields.number("flags")?).has(selects) {
            return bad(
                "an inventory has all names below its prefix: expected no start and no selecting flag".into(),
            );
        }
        let prefix = prefix.strip_suffix('*').unwrap_or(prefix);
        if prefix.len() > weir_types::limits::OBJECT_NAME_BYTES_MAX || !bucket.is_listed_by_origin(prefix) {
            return bad(format!("the origin of {bucket} cannot list this prefix"));
        }
        Ok(Self { name: name.into(), prefix: prefix.into(), force: fields.flag("force")?.unwrap_or(false) })
    }
}

/// The description of an inventory in the answer to `show-inventory`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct InventoryInfo {
    /// The bucket, as `s3://NAME`.
    pub bucket: String,
    /// The inventory's name.
    pub name: String,
    /// The name of the object in which AIS would keep it. It is also the key in the answer.
    pub obj_name: String,
    /// Size in bytes.
    pub size: u64,
    /// The prefix of its names.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// Start of its creation, nanoseconds since 1970.
    pub started: u64,
    /// End of its creation.
    pub finished: u64,
    /// Number of names.
    pub ntotal: u64,
    /// Version of the cluster map at its creation.
    pub smap_ver: u64,
    /// Number of its pages.
    pub chunks: u64,
    /// Number of targets that keep it.
    pub nat: u32,
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_types::{BucketName, Provider};

    use super::*;

    #[test]
    fn messages() {
        let bucket = |provider| Bucket::global(provider, BucketName::new("b").unwrap());
        let read = |value: Value| InventoryMsg::read(&value, &bucket(Provider::Aws)).map_err(|e| e.status());
        let full =
            json!({"name": "i-1", "prefix": "d/*", "force": true, "names_per_chunk": 2, "flags": "8192"});
        assert_eq!(read(full), Ok(InventoryMsg { name: "i-1".into(), prefix: "d/".into(), force: true }));
        assert!(
            read(Value::Null).is_ok() && InventoryMsg::read(&Value::Null, &bucket(Provider::Ais)).is_err()
        );
        for bad in [
            json!({"name": "a/b"}),
            json!({"names_per_chunk": 1}),
            json!({"start_after": "a"}),
            json!({"flags": "2048"}),
            json!({"prefix": "p".repeat(1025)}),
        ] {
            assert_eq!(read(bad.clone()), Err(400), "{bad}");
        }
    }
}
