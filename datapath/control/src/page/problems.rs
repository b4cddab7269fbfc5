//! Problems that the state of the cluster shows, and what to do about them.

use weir_ais::live::{CertificateState, DiskState, JobState, NodeRole, NodeState, Problem, Severity};
use weir_types::Bucket;
use weir_work::BY_COMMAND;

use super::live::Live;

/// Percentage of failed requests at which the page reports a problem.
const ERRORS_PERCENT: u64 = 1;
/// Steps of the history in which errors are counted: five minutes.
const ERROR_STEPS: usize = 30;
/// With fewer requests than this, the percentage of failures is not meaningful.
const REQUESTS_MIN: u64 = 100;
/// Most mounts with unsaved files that are named.
const MOUNTS_MAX: usize = 20;

pub(super) fn critical(problem: String, action: impl Into<String>) -> Problem {
    Problem { severity: Severity::Critical, problem, action: action.into() }
}

pub(super) fn warning(problem: String, action: impl Into<String>) -> Problem {
    Problem { severity: Severity::Warning, problem, action: action.into() }
}

/// All problems, the critical ones first.
pub(super) fn find(live: &Live) -> Vec<Problem> {
    let mut found = super::faults::find(live);
    if live.cluster.needs_finalize {
        found.push(warning(
            "The upgrade is not finalized: a rollback is possible, but some features and fixes are inactive"
                .into(),
            "When every node runs the new release and you will not roll back: weir cluster finalize",
        ));
    }
    nodes(live, &mut found);
    found.extend(super::issuers::find(live));
    disks(live, &mut found);
    found.extend(super::drift::find(&live.nodes));
    found.extend(live.write_back.iter().filter_map(pending));
    found.extend(super::requests::find(live));
    unsaved(live, &mut found);
    found.extend(live.hidden.iter().map(|remote| {
        let own = format!("ais://{}", remote.name);
        warning(
            format!("{own} hides {remote} from S3 clients, so their writes do not reach the origin"),
            format!("If its objects belong there, copy them with weir cp {own} {remote}. Then rename it with weir mv, or remove it"),
        )
    }));
    found.extend(live.doubts.iter().map(|(bucket, doubt)| {
        warning(
            format!("In {bucket}, {doubt}"),
            "Show the bucket configuration with weir bucket, correct it, and set it again",
        )
    }));
    found.extend(emptied_together(live));
    found.extend(live.domain_risk.clone());
    found.extend(room_for_loss(live));
    jobs(live, &mut found);
    errors(live, &mut found);
    found.sort_by_key(|problem| problem.severity != Severity::Critical);
    found
}

/// The reason why the origin does not get the pending changes of a rule.
fn pending(rule: &weir_ais::WriteBackJson) -> Option<Problem> {
    let place = format!("{}/{}", rule.bucket, rule.prefix);
    if let Some(loss) = &rule.loss {
        return Some(critical(format!("Write-back has stopped: {}", loss.problem), &loss.action));
    }
    let Some(pending) = &rule.pending else {
        return Some(critical(
            format!("Write-back of {place} has stopped, because a target is unreachable"),
            "Bring the targets back",
        ));
    };
    match &pending.stuck {
        Some(stuck) => {
            let problem = format!("Write-back of {place} is blocked: {}", stuck.problem);
            Some(if stuck.lasting {
                critical(problem, &stuck.action)
            } else {
                warning(problem, &stuck.action)
            })
        }
        None if pending.bytes >= rule.max_pending / 10 * 9 && pending.bytes > 0
            || pending.changes * 10 >= rule.max_pending_changes * 9 =>
        {
            Some(warning(
                format!("Write-back of {place} is near its limit, at which writers are throttled"),
                format!(
                    "Write less often, or raise it: weir cache set {place} --max-pending SIZE --max-pending-changes NUMBER"
                ),
            ))
        }
        None if pending.bytes > 0
            && pending.cluster_bytes > pending.cluster_max_bytes.map(|most| most / 10 * 9) =>
        {
            Some(warning(
                format!(
                    "Write-back of {place} is near the cluster's limit for all rules, at which writers are throttled"
                ),
                "Write less often, or add disks",
            ))
        }
        None => None,
    }
}

fn unsaved(live: &Live, found: &mut Vec<Problem>) {
    // A process may have two roles, and a mount may have failed over to another node.
    let reports = live.nodes.iter().flat_map(|node| &node.unsaved);
    let mounts =
        std::collections::BTreeMap::from_iter(reports.map(|(user, report)| ((&report.mount, user), report)));
    let mut mounts = Vec::from_iter(mounts);
    mounts.sort_by_key(|(_, report)| report.unsaved == 0);
    for ((_, user), report) in mounts.iter().take(MOUNTS_MAX) {
        let weir_ais::mount::Unsaved { unsaved, host, dir, file, cause, notices, notice, .. } = report;
        let others = |count: u64| if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
        if *unsaved > 0 {
            found.push(critical(
                format!("The mount {dir:?} of {user} on {host:?} cannot save {file:?}{}: {cause:?}", others(*unsaved)),
                "Fix the cause, and the mount retries. Or mv the file to another name, or rm it to drop the unsaved changes",
            ));
        }
        if *notices > 0 {
            found.push(warning(
                format!("The mount {dir:?} of {user} on {host:?} reports {notice:?}{}", others(*notices)),
                "Check the job that wrote the file. This warning ends after an hour, or when the file is rewritten or removed",
            ));
        }
    }
    if let Some((_, next)) = mounts.get(MOUNTS_MAX) {
        let problem = format!("{} more mounts have unsaved files", mounts.len() - MOUNTS_MAX);
        found.push(if next.unsaved > 0 { critical } else { warning }(
            problem,
            "The log of each mount names its files",
        ));
    }
}

fn nodes(live: &Live, found: &mut Vec<Problem>) {
    for node in &live.nodes {
        let (id, since) = (&node.id, node.away_since.as_deref().unwrap_or("a moment ago"));
        let named = format!("{id} on {}", node.host);
        match (node.state, node.role) {
            // The module `faults` has the cause, and another remedy.
            (NodeState::Away, _) if node.fault.is_some() => {}
            (NodeState::Away, NodeRole::Target) => found.push(critical(
                format!(
                    "Target {named} is offline since {since}: its objects in local buckets return 503 unless they are replicated or erasure-coded. Reads of remote objects fail over to other targets"
                ),
                format!("Start its process, or bring its pod back. If it runs, check its network and the disk of its `dir`. Only if its disks are lost for good: weir cluster remove --lost {id}"),
            )),
            (NodeState::Away, _) => found.push(warning(
                format!("Gateway {named} is offline since {since}"),
                format!("Start its process. If the host is lost: weir cluster remove --lost {id}"),
            )),
            (NodeState::Silent, _) => found.push(warning(
                format!("Node {named} does not respond in time"),
                format!("Check its host, the network path to {}, and its log: weir logs {id}", node.control),
            )),
            _ => {}
        }
        if node.emptied_disks > 0 && !live.unprotected.is_empty() {
            let buckets = Bucket::listed(&live.unprotected);
            found.push(critical(
                format!("Target {named} has found a disk empty: the objects of {buckets} that were only on it are gone"),
                "Write them again from their source. This notice clears at the node's next restart",
            ));
        }
        let replace =
            "Run weir certificate renew there, or replace the files that [tls] names. It needs no restart";
        found.extend(node.certificate.map(|state| match state {
            CertificateState::Expired => {
                critical(format!("The certificate of {named} has expired: clients refuse it"), replace)
            }
            CertificateState::Refused => warning(
                format!("Node {named} refuses the files of its certificate, or they are not valid yet"),
                format!("weir logs {id} --errors"),
            ),
            _ => warning(format!("The certificate of {named} expires within two weeks"), replace),
        }));
    }
    let gateways = live.nodes.iter().filter(|node| node.role == NodeRole::Gateway && !node.is_cache).count();
    if gateways == 2 {
        found.push(warning(
            "Two gateways: if either goes offline, the cluster loses quorum and becomes read-only".into(),
            "Add a third one: weir cluster add --role gateway",
        ));
    }
}

fn disks(live: &Live, found: &mut Vec<Problem>) {
    for disk in &live.disks {
        let (path, node) = (&disk.path, &disk.node);
        let named = format!("{node} on {}", disk.host);
        match (disk.state, disk.why.as_deref()) {
            (DiskState::Out, Some(BY_COMMAND)) => found.push(warning(
                format!("Disk {path} of {named} was taken out of service"),
                format!("weir mountpath enable {path} --node {node}"),
            )),
            (DiskState::Out, why) => found.push(critical(
                format!("Disk {path} of {named} has failed: {}", why.unwrap_or("unknown reason")),
                format!("If the disk is healthy: weir mountpath enable {path} --node {node}. Otherwise replace it"),
            )),
            (DiskState::Stalled, _) => found.push(critical(
                format!("Disk {path} of {named} hangs: it completes no I/O"),
                format!("Check the device and dmesg on that host. The disk returns by itself. Otherwise replace it: weir mountpath disable {path} --node {node}"),
            )),
            (DiskState::Full, _) => found.push(critical(
                format!("Disk {path} of {named} is full ({} %): it refuses writes", disk.used_percent),
                "Delete objects, evict remote ones (weir evict -r s3://BUCKET), or add a disk (weir mountpath attach)",
            )),
            (DiskState::High, _) => found.push(warning(
                format!("Disk {path} of {named} is nearly full ({} %)", disk.used_percent),
                "Delete objects, evict remote ones (weir evict -r s3://BUCKET), or add a disk (weir mountpath attach)",
            )),
            _ => {}
        }
    }
}

/// Warns if more targets have found a disk empty than a protected bucket may lose at one time.
fn emptied_together(live: &Live) -> Option<Problem> {
    let count = live.nodes.iter().filter(|node| node.emptied_disks > 0).count();
    let beyond =
        live.protected.iter().filter(|(_, spare)| usize::try_from(*spare).is_ok_and(|spare| spare < count));
    let beyond = Vec::from_iter(beyond.map(|(bucket, _)| bucket.clone()));
    (!beyond.is_empty()).then(|| {
        warning(
            format!(
                "{count} targets have found a disk empty. If that happened at one time, objects of {} may be gone",
                Bucket::listed(&beyond)
            ),
            "Compare a listing with your source. This notice clears at the next restart of these targets",
        )
    })
}

/// Warns if the other targets could not take the data of the largest one.
fn room_for_loss(live: &Live) -> Option<Problem> {
    let percent = u64::try_from(live.cluster.rebuild_percent_max?).ok()?;
    let (mut used, mut sizes) = (0, std::collections::BTreeMap::<&str, u64>::new());
    for disk in live.disks.iter().filter(|disk| disk.state != DiskState::Out) {
        used += disk.used_bytes;
        *sizes.entry(&disk.node).or_default() += disk.total_bytes;
    }
    let (largest, size) = sizes.iter().max_by_key(|(_, size)| **size)?;
    let problem = format!("If target {largest} is lost, the others lack the capacity to rebuild its objects");
    (used > (sizes.values().sum::<u64>() - size) / 100 * percent)
        .then(|| warning(problem, "Add a target or disks, or delete objects"))
}

fn jobs(live: &Live, found: &mut Vec<Problem>) {
    for job in &live.jobs {
        let (id, kind, message) = (&job.id, &job.kind, job.message.as_deref().unwrap_or_default());
        match job.state {
            JobState::Failed => {
                found
                    .push(warning(format!("Job {kind} {id} failed: {message}"), format!("weir job ls {id}")));
            }
            JobState::Running if !message.is_empty() && kind == "rename-prefix" => found.push(warning(
                format!("Job {kind} {id} cannot finish, and mounts wait for its directories: {message}"),
                format!(
                    "Fix the cause, and the job continues. To give up and unlock them: weir job stop {id}"
                ),
            )),
            JobState::Running if !message.is_empty() => found.push(warning(
                format!("Job {kind} {id} cannot finish: {message}"),
                format!("Objects that cannot be moved are retried. Follow them: weir job ls {id}"),
            )),
            _ => {}
        }
    }
}

fn errors(live: &Live, found: &mut Vec<Problem>) {
    let (errors, requests) = live.history.errors_and_requests(ERROR_STEPS);
    if requests >= REQUESTS_MIN && errors * 100 >= requests * ERRORS_PERCENT {
        found.push(warning(
            format!("{errors} of {requests} requests failed in the last five minutes"),
            "weir trace --errors shows their users, objects and nodes. For the causes: weir logs --errors",
        ));
    }
}

#[cfg(test)]
mod tests {
    use weir_ais::live::{ClusterRow, DiskRow, JobRow, NodeRow};
    use weir_types::{BucketName, Provider};

    use super::*;

    fn well() -> Live {
        Live { cluster: ClusterRow { has_leader: true, ..ClusterRow::default() }, ..Live::default() }
    }

    #[test]
    fn each_problem_has_its_action() {
        let check = |live: Live, severity: &str, problem: &str, action: &str| {
            let found = find(&live);
            assert_eq!(found.len(), 1, "{found:?}");
            assert_eq!(found[0].severity.as_str(), severity);
            assert!(found[0].problem.contains(problem) && found[0].action.contains(action), "{found:?}");
        };
        assert_eq!(find(&well()), []);
        check(Live::default(), "critical", "quorum", "gateways");
        let node = |role, state| NodeRow { id: "n1".into(), role, state, ..NodeRow::default() };
        let nodes = |nodes| Live { nodes, ..well() };
        check(nodes(vec![node(NodeRole::Target, NodeState::Away)]), "critical", "503", "--lost n1");
        check(nodes(vec![node(NodeRole::Gateway, NodeState::Away)]), "warning", "Gateway n1", "--lost n1");
        check(nodes(vec![node(NodeRole::Target, NodeState::Silent)]), "warning", "in time", "weir logs n1");
        check(
            nodes(vec![node(NodeRole::Gateway, NodeState::Ok), node(NodeRole::Gateway, NodeState::Ok)]),
            "warning",
            "Two gateways",
            "--role gateway",
        );
        let cache = NodeRow { is_cache: true, ..node(NodeRole::Gateway, NodeState::Ok) };
        assert_eq!(find(&nodes(vec![node(NodeRole::Gateway, NodeState::Ok), cache])), []);
        let emptied = |count| Live {
            nodes: (0..count)
                .map(|_| NodeRow { emptied_disks: 1, ..node(NodeRole::Target, NodeState::Ok) })
                .collect(),
            protected: vec![(Bucket::global(Provider::Ais, BucketName::new("kept").unwrap()), 1)],
            ..well()
        };
        assert_eq!(find(&emptied(1)), []);
        check(emptied(2), "warning", "ais://kept may be gone", "Compare");
        let certified = |state| {
            nodes(vec![NodeRow { certificate: Some(state), ..node(NodeRole::Target, NodeState::Ok) }])
        };
        check(certified(CertificateState::Expired), "critical", "certificate of n1", "[tls]");
        check(certified(CertificateState::Refused), "warning", "refuses the files", "weir logs n1");
        check(certified(CertificateState::ExpiresSoon), "warning", "two weeks", "[tls]");
        let disk = |state, why: Option<&str>| {
            let why = why.map(str::to_owned);
            Live { disks: vec![DiskRow { path: "/d".into(), state, why, ..DiskRow::default() }], ..well() }
        };
        check(disk(DiskState::Out, Some("EIO")), "critical", "EIO", "replace");
        check(disk(DiskState::Out, Some(BY_COMMAND)), "warning", "taken out", "weir mountpath enable /d");
        check(disk(DiskState::Full, None), "critical", "refuses writes", "weir evict");
        check(disk(DiskState::High, None), "warning", "nearly full", "weir mountpath attach");
        let job = |state, message: &str| {
            let message = Some(message.to_owned());
            Live { jobs: vec![JobRow { id: "j1".into(), state, message, ..JobRow::default() }], ..well() }
        };
        check(job(JobState::Failed, "no disk"), "warning", "no disk", "weir job ls j1");
        check(job(JobState::Running, "2 left"), "warning", "2 left", "weir job ls j1");
    }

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
