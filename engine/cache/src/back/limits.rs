//! The limits of pending data: for a rule, and for the whole cluster.

use weir_cluster::{ClusterView, Size, WriteBack};
use weir_types::limits::{PENDING_CHANGES_MAX, PENDING_SHARE_OF_CLUSTER};
use weir_types::{Bucket, Class, Error};

use super::sums::{Amount, Sums};

/// An amount of a rule's entries, with the bytes of their replicas or mirrors.
pub(super) fn with_replicas(view: &ClusterView, rule: &WriteBack, amount: Amount) -> Amount {
    let replicas = view.bmd.get(&rule.entries).map_or(1, |info| info.props.replicas());
    Amount { bytes: amount.bytes.saturating_mul(replicas.into()), ..amount }
}

/// The pending data of all rules with its replicas, and the bytes at which `rule` takes no more. A rule may have a
/// greater limit than the cluster's. `None` until its sums are known.
pub fn of_cluster(view: &ClusterView, rule: &WriteBack, sums: &Sums) -> Option<(Amount, u64)> {
    let mut all = with_replicas(view, rule, sums.stored);
    all += sums.other_rules;
    let of_rule = with_replicas(view, rule, Amount::of(rule.bytes_max)).bytes;
    (sums.capacity > 0).then_some((all, of_rule.max(sums.capacity / PENDING_SHARE_OF_CLUSTER)))
}

/// Refuses a change of this size if it exceeds a limit. A larger object waits until nothing else is pending.
pub(super) fn expect_room(
    view: &ClusterView,
    bucket: &Bucket,
    rule: &WriteBack,
    sums: &Sums,
    bytes: u64,
) -> Result<(), Error> {
    let exceeds = |stored: Amount, more: u64, most| {
        more > 0 && stored.bytes > 0 && stored.bytes.saturating_add(more) > most
    };
    let (stored, on_disks) = (sums.stored, with_replicas(view, rule, Amount::of(bytes)).bytes);
    let why = if rule.is_ending {
        "has just stopped writing back: try again".to_owned()
    } else if stored.changes >= rule.changes_max {
        format!("has {stored} pending, and allows {} changes (max-pending-changes)", rule.changes_max)
    } else if exceeds(stored, bytes, rule.bytes_max) {
        format!("has {stored} pending, and allows {} (max-pending)", Size(rule.bytes_max))
    } else if let Some((all, most)) = of_cluster(view, rule, sums)
        && (all.changes >= PENDING_CHANGES_MAX || exceeds(all, on_disks, most))
    {
        format!(
            "must wait: all rules together have {all} pending, including replicas, and the cluster allows {PENDING_CHANGES_MAX} with {}",
            Size(most)
        )
    } else {
        return Ok(());
    };
    Err(Error::new(Class::Limited { retry_s: 1 }, format_args!("{bucket}/{} {why}", rule.prefix)))
}
