//! Backups of the standalone node and of the cluster, and their restore after the loss of every node's state.

use std::fs;
use std::path::{Path, PathBuf};

use super::documents::{self, EXPIRING};
use super::{ENTRIES, cache};
use crate::nodes::{output_of, until};
use crate::stored::answers::Recorded;
use crate::stored::fourth;
use crate::stored::world::{ALONE, NODES, World};

/// The backup that this node gave.
pub(super) fn path(dir: &Path, node: usize) -> PathBuf {
    dir.join(format!("{}.backup", NODES[node]))
}

/// Saves the same bytes as `weir cluster backup`.
pub(super) fn store(world: &World, node: usize) {
    let backup = world.of(node, "GET /v1/cluster/backup", &[], b"");
    assert_eq!(backup.status, 200, "{}", backup.text());
    fs::write(path(&world.dir, node), backup.body).unwrap();
}

/// Restores the nodes of a newly unpacked archive, and checks their data.
pub(crate) fn check(dir: &Path, recorded: &[Recorded], has_pending: bool) {
    let mut world = World::of_archive(dir);
    restore(&world);
    world.run();
    until("the replicas are in sync, and no job runs", || {
        let jobs = world.of(1, "GET /v1/cluster?what=running_all", &[], b"{}").text();
        (jobs.trim() == "[]" && world.is_in_sync()).then_some(())
    });
    world.never_expire();
    if has_pending {
        fourth::resume_after_restore(&world);
    }
    // Answers of the AIS API also tell of gateways, jobs and inventories, which a restore does not bring back. It also
    // aborts replicated uploads, because it cannot tell which replicas were in sync.
    let is_kept = |answer: &&Recorded| {
        ![" /v1/", EXPIRING, "/replicas?uploads"].iter().any(|part| answer.line.contains(part))
    };
    let found = Vec::from_iter(recorded.iter().filter(is_kept).flat_map(|answer| answer.differences(&world)));
    assert!(found.is_empty(), "after the restore: {} differences:\n{}", found.len(), found.join("\n"));
    for node in ENTRIES {
        cache::check_blocks(&world, node);
        documents::confirm_policy(&world, node);
        documents::check_policies(&world, node);
        documents::check_disabled_lifecycle(&world, node);
    }
}

/// Removes the state of all nodes except for the key of tokens, and follows the steps of the manual.
fn restore(world: &World) {
    let salvage = |node: usize| world.dir.join(format!("{}.salvage", NODES[node]));
    for name in NODES {
        let state = fs::read_dir(world.dir.join(name).join("state")).unwrap();
        for path in state.map(|entry| entry.unwrap().path()).filter(|path| !path.ends_with("token.key")) {
            let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            removed.unwrap();
        }
    }
    for node in 1..NODES.len() {
        output_of(world.command(node, &["cluster", "salvage"]).arg(salvage(node)));
    }
    for node in ENTRIES {
        let salvages = (1..NODES.len()).filter(|_| node != ALONE).map(salvage);
        let mut restore = world.command(node, &["cluster", "restore"]);
        let report = output_of(restore.args(salvages).arg(path(&world.dir, node)));
        assert!(report.contains(&format!("ais://{EXPIRING} has these lifecycle rules disabled")), "{report}");
    }
}
