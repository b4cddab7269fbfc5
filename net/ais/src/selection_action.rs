//! Reads the actions that start one job on several objects and folders.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_cluster::Entries;
use weir_types::limits::{OBJECT_NAME_BYTES_MAX, SELECTION_ENTRIES_MAX};
use weir_types::{Bucket, ObjectName};

use crate::AisError;

/// The work on each selected object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum SelectionAction {
    /// `delete-selection`: delete it, also at its origin.
    Delete,
    /// `evict-selection`: remove it from the cache.
    Evict,
    /// `prefetch-selection`: load it into the cache.
    Prefetch,
}

/// A request for such a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SelectionMsg {
    /// The work.
    pub action: SelectionAction,
    /// The client's idempotency token.
    pub token: String,
    /// At least one entry.
    pub entries: Entries,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Written {
    id: String,
    objnames: Vec<String>,
    prefixes: Vec<String>,
}

impl SelectionMsg {
    pub(crate) fn read(action: SelectionAction, value: Value, bucket: &Bucket) -> Result<Self, AisError> {
        let bad = |why: String| AisError::Bad(format!("invalid selection: {why}"));
        if action != SelectionAction::Delete && !bucket.is_remote() {
            return Err(AisError::NotRemote { action: "evict or prefetch", bucket: bucket.clone() });
        }
        let Written { id, objnames, prefixes } =
            serde_json::from_value(value).map_err(|error| bad(error.to_string()))?;
        if id.is_empty() {
            return Err(bad("expected a random idempotency token in id".into()));
        }
        let count = objnames.len() + prefixes.len();
        if !(1..=SELECTION_ENTRIES_MAX).contains(&count) {
            return Err(bad(format!("expected 1 to {SELECTION_ENTRIES_MAX} keys and prefixes, got {count}")));
        }
        if prefixes.iter().any(|prefix| prefix.len() > OBJECT_NAME_BYTES_MAX) {
            return Err(bad(format!("expected prefixes of at most {OBJECT_NAME_BYTES_MAX} bytes")));
        }
        for name in &objnames {
            ObjectName::new(name.as_str())?;
        }
        Ok(Self { action, token: id, entries: Entries::new(objnames, prefixes) })
    }
}
