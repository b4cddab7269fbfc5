//! The one list of problems, each with its remedy. `weir top`, the console, the health check and the alerts all read it.

use weir_ais::live::{Kind, Problem, Severity};

use super::live::Live;

/// Most mounts with unsaved files that are named.
const MOUNTS_MAX: usize = 20;
/// Seconds after which a pending change shows that write-back does not keep up.
const PENDING_SECONDS_MAX: u64 = 3600;

pub(super) fn critical(kind: Kind, problem: String, action: impl Into<String>) -> Problem {
    Problem { severity: Severity::Critical, ..warning(kind, problem, action) }
}

pub(super) fn warning(kind: Kind, problem: String, action: impl Into<String>) -> Problem {
    let (severity, action) = (Severity::Warning, action.into());
    Problem { severity, kind, host: None, problem, action, redacted: None }
}

/// All problems, the critical ones first.
pub(super) fn find(live: &Live) -> Vec<Problem> {
    let hosts = weir_ais::hosts::hosts(&live.nodes);
    let mut found = super::faults::find(live, &hosts);
    found.extend(super::hosts::find(live, &hosts));
    found.extend(super::issuers::find(live));
    found.extend(super::disks::find(live, &hosts));
    found.extend(super::drift::find(&live.nodes));
    found.extend(live.write_back.iter().filter_map(pending));
    found.extend(super::requests::find(live));
    unsaved(live, &mut found);
    found.extend(live.hidden.iter().map(|remote| {
        let own = format!("ais://{}", remote.name);
        warning(
            Kind::Configuration,
            format!("{own} hides {remote} from S3 clients, so their writes do not reach the origin"),
            format!("If its objects belong there, copy them with weir cp {own} {remote}. Then rename it with weir mv, or remove it"),
        )
    }));
    found.extend(live.doubts.iter().map(|(bucket, doubt)| {
        warning(
            Kind::Configuration,
            format!("In {bucket}, {doubt}"),
            "Show the bucket configuration with weir bucket, correct it, and set it again",
        )
    }));
    found.extend(live.domain_risk.clone());
    found.extend(super::jobs::find(live));
    super::clock::explain(live, &mut found);
    super::hosts::add_unready(live, &hosts, &mut found);
    found.sort_by_key(|problem| problem.severity != Severity::Critical);
    found
}

/// The reason why the origin does not get the pending changes of a rule.
fn pending(rule: &weir_ais::WriteBackJson) -> Option<Problem> {
    let place = weir_ais::bucket_named(&rule.bucket).map_or_else(
        || format!("{}/{}", rule.bucket, rule.prefix),
        |bucket| weir_types::Keys::uri_of(&bucket, &rule.prefix),
    );
    if let Some(loss) = &rule.loss {
        return Some(critical(
            Kind::WriteBackBlocked,
            format!("Write-back has stopped: {}", loss.problem),
            &loss.action,
        ));
    }
    let Some(pending) = &rule.pending else {
        return Some(critical(
            Kind::WriteBackBlocked,
            format!("Write-back of {place} has stopped, because a target is unreachable"),
            "Bring the targets back",
        ));
    };
    match &pending.stuck {
        Some(stuck) => {
            let problem = format!("Write-back of {place} is blocked: {}", stuck.problem);
            Some(if stuck.lasting {
                critical(Kind::WriteBackBlocked, problem, &stuck.action)
            } else {
                warning(Kind::WriteBackBehind, problem, &stuck.action)
            })
        }
        None if pending.bytes >= rule.max_pending / 10 * 9 && pending.bytes > 0
            || pending.changes * 10 >= rule.max_pending_changes * 9 =>
        {
            Some(warning(
                Kind::WriteBackBehind,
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
                Kind::WriteBackBehind,
                format!(
                    "Write-back of {place} is near the cluster's limit for all rules, at which writers are throttled"
                ),
                "Write less often, or add disks",
            ))
        }
        None if pending.oldest_seconds > PENDING_SECONDS_MAX => Some(warning(
            Kind::WriteBackBehind,
            format!("A change of {place} has been waiting for write-back for more than an hour"),
            "The origin is slower than the writers: write less often. weir cache shows the pending bytes",
        )),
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
        let of_user = if user.is_empty() { String::new() } else { format!(" of {user}") };
        if *unsaved > 0 {
            found.push(critical(
                Kind::MountUnsaved,
                format!("The mount {dir:?}{of_user} on {host:?} cannot save {file:?}{}: {cause:?}", others(*unsaved)),
                "Fix the cause, and the mount retries. Or mv the file to another name, or rm it to drop the unsaved changes",
            ).redacted("A mount cannot save a file. An administrator sees which"));
        }
        if *notices > 0 {
            found.push(warning(
                Kind::MountUnsaved,
                format!("The mount {dir:?}{of_user} on {host:?} reports {notice:?}{}", others(*notices)),
                "Check the job that wrote the file. This warning ends after an hour, or when the file is rewritten or removed",
            ).redacted("A mount has not saved a file as it was written. An administrator sees which"));
        }
    }
    if let Some((_, next)) = mounts.get(MOUNTS_MAX) {
        let problem = format!("{} more mounts have unsaved files", mounts.len() - MOUNTS_MAX);
        found.push(if next.unsaved > 0 { critical } else { warning }(
            Kind::MountUnsaved,
            problem,
            "The log of each mount names its files",
        ));
    }
}

#[cfg(test)]
mod tests {
    use weir_ais::Vitals;
    use weir_ais::live::{
        CertificateState, ClusterRow, DiskRow, DiskState, JobRow, JobState, NodeRole, NodeRow, NodeState,
    };
    use weir_types::{Bucket, BucketName, Provider};
    use weir_work::BY_COMMAND;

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
        check(nodes(vec![node(NodeRole::Target, NodeState::Silent)]), "warning", "in time", "its log");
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
                .map(|n| NodeRow {
                    emptied_disks: 1,
                    host: format!("h{n}"),
                    ..node(NodeRole::Target, NodeState::Ok)
                })
                .collect(),
            protected: vec![(Bucket::global(Provider::Ais, BucketName::new("kept").unwrap()), 1)],
            too_wide: Vec::new(),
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
            let disk = DiskRow { node: "n1".into(), path: "/d".into(), state, why, ..DiskRow::default() };
            Live { disks: vec![disk], ..nodes(vec![node(NodeRole::Target, NodeState::Ok)]) }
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
        assert_eq!(find(&Live { queued_jobs: ["j1".into()].into(), ..job(JobState::Running, "queued") }), []);
        let drained = NodeRow { is_drained: true, ..node(NodeRole::Target, NodeState::Away) };
        check(nodes(vec![drained]), "warning", "in maintenance", "maintenance --stop");
        let too_wide = vec![Bucket::global(Provider::Ais, BucketName::new("kept").unwrap())];
        check(Live { too_wide, ..well() }, "critical", "ais://kept", "add a host");
        let mut past = job(JobState::Failed, "no disk");
        past.jobs[0].is_history = true;
        assert_eq!(find(&past), []);
        let both = |change: &dyn Fn(&mut NodeRow)| {
            let mut rows = [NodeRole::Gateway, NodeRole::Target].map(|role| NodeRow {
                id: role.as_str().into(),
                host: "h1".into(),
                ..node(role, NodeState::Ok)
            });
            rows.iter_mut().for_each(change);
            nodes(rows.into())
        };
        check(both(&|row| row.state = NodeState::Away), "critical", "Host h1 is offline", "--lost h1");
        check(
            both(&|row| row.certificate = Some(CertificateState::Expired)),
            "critical",
            "of h1 has",
            "[tls]",
        );
        let vitals = |vitals: Vitals| both(&|row| row.vitals = vitals.clone());
        let none = Vitals::default;
        check(vitals(Vitals { has_panicked: true, ..none() }), "warning", "panicked on h1", "weir logs h1");
        check(
            vitals(Vitals { damaged_disks: vec!["/d".into()], ..none() }),
            "critical",
            "/d of h1",
            "weir scrub",
        );
        check(vitals(Vitals { underprotected_objects: 3, ..none() }), "critical", "3 objects", "ec-encode");
        check(
            vitals(Vitals { unready: Some("why".into()), ..none() }),
            "critical",
            "health check: why",
            "logs h1",
        );
        let mut stopped = vitals(Vitals { is_unsettled: true, ..none() });
        assert_eq!(find(&stopped), []);
        stopped.jobs =
            vec![JobRow { kind: "resilver".into(), state: JobState::Stopped, ..JobRow::default() }];
        check(stopped, "warning", "resilver of h1", "resilver");
    }
}
