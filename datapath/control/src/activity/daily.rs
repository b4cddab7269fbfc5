//! The daily totals. Several nodes hold copies of each, so one round finds the newest copies, and in a second round
//! their holders add them up. Only sums cross the network.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use weir_agreement::runtime;
use weir_ais::activity::{Daily, Missing, ROWS_MAX, Row};
use weir_ais::rfc3339;
use weir_cluster::{ClusterView, Node};
use weir_types::DAY_SECONDS;
use weir_work::Records;

use super::table::{self, Table};
use super::{Question, round};
use crate::core::ControlCore;

const DAY_NS: u64 = DAY_SECONDS as u64 * 1_000_000_000;

/// The day, and the run of the process that has counted.
pub(crate) type Id = (u32, u64);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Sums {
    days: Table,
    users: Table,
    buckets: Table,
}

pub(super) fn versions(records: &dyn Records, days: &RangeInclusive<u32>) -> Vec<(Id, u64)> {
    let mut versions = Vec::new();
    records.select_days(&mut |totals| {
        versions.extend(days.contains(&totals.day).then_some(((totals.day, totals.run), totals.version)));
        false
    });
    versions
}

pub(super) fn sums(records: &dyn Records, ids: &BTreeSet<Id>) -> Sums {
    let mut sums = Sums::default();
    for totals in
        records.select_days(&mut |totals| !totals.users.is_empty() && ids.contains(&(totals.day, totals.run)))
    {
        let date = rfc3339(u64::from(totals.day).saturating_mul(DAY_NS)).chars().take(10).collect();
        let of_day = sums.days.entry(date).or_default();
        totals.users.values().for_each(|of_user| *of_day += *of_user);
        table::merge(&mut sums.users, totals.users);
        table::merge(&mut sums.buckets, totals.buckets);
    }
    let [users, buckets] = [sums.users, sums.buckets].map(|all| table::shortened(all, ROWS_MAX as usize));
    Sums { users, buckets, ..sums }
}

/// The totals of `days` days, the last of which was `ago` days before today. For a user in `only`, it leaves out the
/// other users.
pub(crate) async fn daily(
    core: &ControlCore,
    view: &ClusterView,
    days: u32,
    ago: u32,
    rows: usize,
    only: Option<&str>,
) -> Daily {
    let last = ((runtime::now_ns() / DAY_NS) as u32).saturating_sub(ago);
    let (questions, mut missing) = find_newest(core, view, (last + 1).saturating_sub(days)..=last).await;
    let mut all = Sums::default();
    let add = |_, sums: Sums| {
        table::merge(&mut all.days, sums.days);
        table::merge(&mut all.users, sums.users);
        table::merge(&mut all.buckets, sums.buckets);
    };
    missing.extend(round::ask(core, questions, add).await);
    if let Some(user) = only {
        table::keep_only(&mut all.users, user);
    }
    Daily {
        days: all.days.into_iter().map(|(name, totals)| Row { name, totals }).collect(),
        users: table::busiest(all.users, rows),
        buckets: table::busiest(all.buckets, rows),
        missing,
    }
}

/// The questions for the holders of the newest copies.
async fn find_newest<'v>(
    core: &ControlCore,
    view: &'v ClusterView,
    days: RangeInclusive<u32>,
) -> (Vec<(&'v Node, Question)>, Vec<Missing>) {
    let questions = round::to_each(round::processes(view, |_| true), &Question::Versions(days));
    let mut newest = BTreeMap::new();
    let missing = round::ask(core, questions, |node, versions: Vec<(Id, u64)>| {
        for (id, version) in versions {
            if newest.get(&id).is_none_or(|(known, _)| *known < version) {
                newest.insert(id, (version, node));
            }
        }
    })
    .await;
    let mut holders = BTreeMap::new();
    for (id, (_, node)) in newest {
        holders.entry(&node.id).or_insert((node, BTreeSet::new())).1.insert(id);
    }
    (holders.into_values().map(|(node, ids)| (node, Question::Sums(ids))).collect(), missing)
}
