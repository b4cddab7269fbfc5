//! The outcome of acknowledged changes. A change without an entry has arrived, unless the cluster state says otherwise:
//!
//! | outcome | in the cluster state | a flush |
//! |---|---|---|
//! | discarded | [`WriteBack::dropped_at`] | fails if it began before the discard |
//! | possibly lost | [`WriteBack::may_have_lost`] | fails, as do reads, and no change is sent |
//! | lost, and accepted by an operator | [`WriteBack::dropped_at`] | fails if it began before the acceptance |

use serde::{Deserialize, Serialize};
use weir_cluster::{ClusterError, ClusterView, WriteBack};
use weir_types::limits::PENDING_SHOWN_MAX;
use weir_types::{Bucket, Error, Keys, ObjectName};
use weir_work::EntryCall;

use super::{Amount, Entry};
use crate::injected::{Bug, injected};

/// Identifies the changes for which a flush waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Flush {
    /// Their greatest stamp.
    pub until: u64,
    /// The log index at which the flush began.
    pub since: u64,
}

impl Flush {
    /// Fails if a change under this prefix may have ended without arriving. The view must be newer than the sums.
    pub fn expect_complete(self, view: &ClusterView, bucket: &Bucket, prefix: &str) -> Result<(), Error> {
        let rules = || view.write_back.rules(bucket).iter().filter(|rule| rule.overlaps(prefix));
        let has_dropped = view.write_back.has_dropped(bucket, prefix, self.since);
        let what = match rules().try_for_each(|rule| expect_no_loss(bucket, rule)) {
            Err(loss) => loss.message,
            Ok(()) if !has_dropped || injected(Bug::DiscardCountsAsArrived) => return Ok(()),
            Ok(()) => format!(
                "pending changes were discarded, or their loss was accepted, while this flush waited: the origin may never get some changes of {bucket}/{prefix}"
            ),
        };
        Err(ClusterError::Conflict { what }.into())
    }
}

/// The problem of a rule that may have lost changes, and its remedy.
pub fn describe_loss(bucket: &Bucket, rule: &WriteBack) -> (String, String) {
    let place = Keys::uri_of(bucket, &rule.prefix);
    let problem = format!(
        "acknowledged changes of {place} may be lost with a disk, a target or a damaged file, so its origin may be stale"
    );
    let action = format!(
        "Bring missing disks back if you can, and check the origin. Then run `weir flush {place} --accept-loss`, which holds pending deletions and overwrites until you confirm them with --resume"
    );
    (problem, action)
}

pub(super) fn is_halted(rule: &WriteBack) -> bool {
    rule.may_have_lost() && !injected(Bug::LossIgnored)
}

/// Fails while a rule may have lost changes.
pub fn expect_no_loss(bucket: &Bucket, rule: &WriteBack) -> Result<(), Error> {
    let loss = is_halted(rule).then(|| describe_loss(bucket, rule));
    loss.map_or(Ok(()), |(problem, action)| Err(Error::unavailable(format_args!("{problem}. {action}"))))
}

/// Fails if a prefix covers only some of the rules that may have lost changes. The rules of a bucket share its entries'
/// disks, so their loss is accepted together.
pub fn expect_whole_loss(view: &ClusterView, bucket: &Bucket, prefix: &str) -> Result<(), Error> {
    let lost = || view.write_back.rules(bucket).iter().filter(|rule| rule.may_have_lost());
    if lost().any(|rule| rule.overlaps(prefix)) && !lost().all(|rule| rule.overlaps(prefix)) {
        let why = format!("other rules of {bucket} share this loss: run `weir flush {bucket} --accept-loss`");
        return Err(Error::invalid(why));
    }
    Ok(())
}

/// Whether the rule lets a change go to the origin. Otherwise it is discarded, or waits for an operator.
pub fn is_released(rule: &WriteBack, change: &EntryCall) -> bool {
    let is_held = change.is_deletion && rule.holds_deletion(change.stamp) && !injected(Bug::DeletionReleased);
    !is_halted(rule) && !is_held && !rule.discards(change.name.as_str(), change.stamp)
}

/// Some pending changes, for an operator who decides about them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Changes {
    /// Their number and size.
    pub amount: Amount,
    /// The smallest stamp of a write among them.
    pub first_write: Option<u64>,
    /// The first of them, in order.
    pub first: Vec<Change>,
}

/// One of [`Changes`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Change {
    /// Its stamp.
    pub stamp: u64,
    /// Its key.
    pub name: ObjectName,
    /// The size of the new object. `None` for a deletion.
    pub size: Option<u64>,
}

impl Changes {
    pub(super) fn of<'e>(entries: impl Iterator<Item = &'e Entry>) -> Self {
        let mut all = Self::default();
        for entry in entries {
            let (stamp, size) = (entry.stamp, entry.object.as_ref().map(|object| object.size));
            all.amount += Amount::of(entry.bytes());
            all.first_write = all.first_write.or(size.map(|_| stamp));
            if all.first.len() < PENDING_SHOWN_MAX {
                all.first.push(Change { stamp, name: entry.name.clone(), size });
            }
        }
        all
    }

    /// Adds the changes of another owner.
    #[must_use]
    pub fn with(mut self, other: Self) -> Self {
        self.amount += other.amount;
        self.first.extend(other.first);
        self.first.sort_unstable();
        self.first.truncate(PENDING_SHOWN_MAX);
        Self { first_write: self.first_write.into_iter().chain(other.first_write).min(), ..self }
    }
}
