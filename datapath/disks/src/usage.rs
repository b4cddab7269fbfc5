//! Counts changes of objects for the quotas of their buckets.

use weir_cluster::Usage;
use weir_store::Outcome;
use weir_types::Bucket;

use crate::state::DiskState;
use crate::uring::RingFile;

/// Notes the result of a change in the ledger of this process, if the bucket has a quota.
pub(crate) fn note(state: &DiskState, bucket: &Bucket, outcome: &Outcome<RingFile>) {
    let Some(view) = state.views().load() else { return };
    let Some(info) = view.budgets.quota(bucket).and_then(|_| view.bmd.get(bucket)) else { return };
    let bytes = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
    let change = match outcome {
        Outcome::Committed(done) => Usage {
            objects: i64::from(done.replaced_bytes.is_none()),
            bytes: bytes(done.record.size) - bytes(done.replaced_bytes.unwrap_or(0)),
        },
        Outcome::Deleted(Some(record)) => Usage { objects: -1, bytes: -bytes(record.size) },
        _ => return,
    };
    view.ledger.note(info.bid, change);
}
