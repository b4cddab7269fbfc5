//! The problems of disks, and of the redundancy of their objects.

use std::collections::BTreeMap;

use weir_ais::hosts::Host;
use weir_ais::live::{DiskRow, DiskState, JobState, Kind, NodeRole, NodeRow, NodeState, Problem};
use weir_types::Bucket;
use weir_work::BY_COMMAND;

use super::live::Live;
use super::problems::{critical, warning};

const MAKE_ROOM: &str =
    "Delete objects, evict remote ones (weir evict -r s3://BUCKET), or add a disk (weir mountpath attach)";
const NOTICE_ENDS: &str = "This notice ends after a day, or at a restart";

pub(super) fn find(live: &Live, hosts: &[Host<'_>]) -> Vec<Problem> {
    let by_target = BTreeMap::from_iter(hosts.iter().map(|host| (host.main.id.as_str(), host)));
    let of_disk = |disk: &DiskRow| Some(state(disk, by_target.get(disk.node.as_str())?)?.on(&disk.host));
    let mut found = Vec::from_iter(live.disks.iter().filter_map(of_disk));
    for host in hosts {
        let others = [emptied(live, host), unfinished_resilver(live, host)].into_iter().flatten();
        found.extend(damage(host).chain(others).map(|problem| problem.on(&host.main.host)));
    }
    found.extend([underprotected(live), emptied_together(live), room_for_loss(live)].into_iter().flatten());
    found
}

fn state(disk: &DiskRow, host: &Host<'_>) -> Option<Problem> {
    let (path, node, percent) = (&disk.path, host.argument(), disk.used_percent);
    let named = format!("Disk {path} of {}", host.name());
    Some(match (disk.state, disk.why.as_deref()) {
        (DiskState::Out, Some(BY_COMMAND)) => warning(
            Kind::DiskOut,
            format!("{named} was taken out of service"),
            format!("weir mountpath enable {path} --node {node}"),
        ),
        (DiskState::Out, why) => critical(
            Kind::DiskOut,
            format!("{named} has failed: {}", why.unwrap_or("unknown reason")),
            format!(
                "If the disk is healthy: weir mountpath enable {path} --node {node}. Otherwise replace it"
            ),
        ),
        (DiskState::Stalled, _) => critical(
            Kind::DiskStalled,
            format!("{named} hangs: it completes no I/O"),
            format!(
                "Check the device and dmesg on that host. The disk returns by itself. Otherwise give it up, with the objects that have no other copy: weir mountpath disable --no-resilver {path} --node {node}"
            ),
        ),
        (DiskState::Full, _) => {
            critical(Kind::DiskFull, format!("{named} is full ({percent} %): it refuses writes"), MAKE_ROOM)
        }
        (DiskState::High, _) => {
            warning(Kind::DiskNearlyFull, format!("{named} is nearly full ({percent} %)"), MAKE_ROOM)
        }
        _ => return None,
    })
}

fn damage(host: &Host<'_>) -> impl Iterator<Item = Problem> {
    host.main.vitals.damaged_disks.iter().map(|path| {
        critical(
            Kind::DiskDamaged,
            format!("Disk {path} of {} has returned damaged blocks. No client received them", host.name()),
            format!("Find and repair the objects with weir scrub, and check the device. {NOTICE_ENDS}"),
        )
    })
}

fn was_emptied(node: &NodeRow) -> bool {
    node.emptied_disks > 0 && !node.vitals.is_emptying_old
}

fn emptied(live: &Live, host: &Host<'_>) -> Option<Problem> {
    (was_emptied(host.main) && !live.unprotected.is_empty()).then(|| {
        let (title, buckets) = (host.title(), Bucket::listed(&live.unprotected));
        critical(
            Kind::DiskEmptied,
            format!("{title} has found a disk empty: the objects of {buckets} that were only on it are gone"),
            format!("Write them again from their source. {NOTICE_ENDS}"),
        )
    })
}

fn unfinished_resilver(live: &Live, host: &Host<'_>) -> Option<Problem> {
    let has = |state| live.jobs.iter().any(|job| job.kind == "resilver" && job.state == state);
    (host.main.vitals.is_unsettled && has(JobState::Stopped) && !has(JobState::Running)).then(|| {
        warning(
            Kind::JobStuck,
            format!("The resilver of {} was stopped, so requests must search all its disks", host.name()),
            format!("Finish it: weir job start resilver --node {}", host.argument()),
        )
    })
}

/// An offline target has a problem of its own.
fn underprotected(live: &Live) -> Option<Problem> {
    if !live.too_wide.is_empty() {
        let buckets = Bucket::listed(&live.too_wide);
        let problem = format!("Too few hosts are in service for the redundancy of {buckets}");
        let remedy = "End a maintenance with weir cluster maintenance --stop HOST, or add a host with weir init --join";
        return Some(critical(Kind::Underprotected, problem, remedy));
    }
    let targets = || live.nodes.iter().filter(|node| node.role == NodeRole::Target);
    let objects = targets().fold(0, |sum, node| node.vitals.underprotected_objects.saturating_add(sum));
    (objects > 0 && targets().all(|node| node.state != NodeState::Away)).then(|| {
        critical(
            Kind::Underprotected,
            format!("{objects} objects have less redundancy than their buckets require: another loss may destroy them"),
            "Add a host, unless a repair is under way: weir job ls ec-encode",
        )
    })
}

/// Warns if more targets have found a disk empty than a protected bucket may lose at one time.
fn emptied_together(live: &Live) -> Option<Problem> {
    let count = live.nodes.iter().filter(|node| was_emptied(node)).count();
    let beyond =
        live.protected.iter().filter(|(_, spare)| usize::try_from(*spare).is_ok_and(|spare| spare < count));
    let beyond = Vec::from_iter(beyond.map(|(bucket, _)| bucket.clone()));
    (!beyond.is_empty()).then(|| {
        warning(
            Kind::DiskEmptied,
            format!(
                "{count} targets have found a disk empty. If that happened at one time, objects of {} may be gone",
                Bucket::listed(&beyond)
            ),
            format!("Compare a listing with your source. {NOTICE_ENDS}"),
        )
    })
}

/// Warns if the other targets could not take the data of the largest one.
fn room_for_loss(live: &Live) -> Option<Problem> {
    let percent = u64::try_from(live.cluster.rebuild_percent_max?).ok()?;
    let (mut used, mut sizes) = (0, BTreeMap::<_, u64>::new());
    for disk in live.disks.iter().filter(|disk| disk.state != DiskState::Out) {
        used += disk.used_bytes;
        *sizes.entry((&disk.node, &disk.host)).or_default() += disk.total_bytes;
    }
    // A single target has no others, and no deletion would end the warning.
    let ((_, largest), size) = sizes.iter().max_by_key(|(_, size)| **size).filter(|_| sizes.len() > 1)?;
    let problem = format!("If {largest} is lost, the other hosts lack the capacity to rebuild its objects");
    (used > (sizes.values().sum::<u64>() - size) / 100 * percent)
        .then(|| warning(Kind::RedundancyAtRisk, problem, "Add a target or disks, or delete objects"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_little_room_for_a_loss_is_a_problem() {
        let has_problem = |used_bytes, rebuild_percent_max| {
            let disk = |(node, total_bytes): (&str, u64)| DiskRow {
                node: node.into(),
                used_bytes,
                total_bytes,
                ..DiskRow::default()
            };
            let mut live =
                Live { disks: [("a", 1000), ("b", 1000), ("c", 5000)].map(disk).into(), ..Live::default() };
            live.cluster.rebuild_percent_max = rebuild_percent_max;
            room_for_loss(&live).is_some()
        };
        assert_eq!(
            [has_problem(600, Some(90)), has_problem(601, Some(90)), has_problem(601, None)],
            [false, true, false]
        );
    }
}
