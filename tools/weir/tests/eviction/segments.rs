//! A full disk whose cached objects are extents.

use serde_json::json;

use super::tier::{MIB, OBJECT, Tier, body, shuffled};
use crate::nodes::until;

#[test]
#[ignore = "slow: cargo xtask test"]
fn later_epochs_keep_their_hits_and_store_few_misses_until_a_new_dataset_comes() {
    let Some(tier) = Tier::medium() else { return };
    let old = tier.dataset("old", 2 * tier.size());
    tier.read(&shuffled(&old, 0));
    assert!(tier.files("/%ob/").is_empty());
    tier.read(&shuffled(&old, 1));
    let commits = tier.figure("weir_disk_commits_total");
    let misses = tier.read(&shuffled(&old, 2));
    let commits = tier.figure("weir_disk_commits_total") - commits;
    eprintln!("{misses} misses and {commits} commits for {} reads", old.len());
    // An eviction is a commit too.
    assert!(misses * 100 <= old.len() * 65 && commits * 5 <= 2 * misses);
    let new = tier.dataset("new", tier.size() / 2);
    assert_eq!(tier.read(&new), new.len());
    tier.evictor_is_done();
    assert!(tier.read(&shuffled(&new, 1)) <= new.len() / 32);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn pinned_extents_outlast_their_neighbours_and_all_space_comes_back() {
    let Some(tier) = Tier::medium() else { return };
    let (empty, pinned, scan) =
        (tier.used(), tier.dataset("pinned", tier.size() / 8), tier.dataset("scan", tier.size()));
    let mixed =
        pinned.iter().zip(scan.chunks(3)).flat_map(|(one, others)| others.iter().chain([one]).cloned());
    tier.read(&Vec::from_iter(mixed));
    tier.rule("pinned/", json!({"pin": true}));
    tier.read(&scan);
    let written = 0..tier.size() * 5 / 8 / (8 * MIB);
    for n in written.clone() {
        assert_eq!(tier.of(&format!("PUT /s3/own/{n}"), &[], &body("own", 8 * MIB)).status, 200, "{n}");
    }
    assert_eq!(tier.read(&pinned), 0);
    // A look at the files misses the extents that a compaction moves meanwhile.
    until("the disk has them all", || (tier.bytes("/pinned/") == pinned.len() * OBJECT).then_some(()));
    for n in written {
        assert_eq!(tier.of(&format!("DELETE /s3/own/{n}"), &[], b"").status, 204, "{n}");
    }
    tier.rule("pinned/", json!({"pin": false}));
    tier.weir(&["evict", "-r", "s3://b/pinned/"]);
    tier.weir(&["evict", "-r", "s3://b/scan/"]);
    until("the disk is empty", || (tier.used() <= empty + 2 * MIB).then_some(()));
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn an_object_of_1_kb_takes_at_most_2_kb_and_outlasts_a_kill() {
    let Some(mut tier) = Tier::medium() else { return };
    let names = Vec::from_iter((0..4000).map(|n| format!("train/{n:09}.json")));
    names.iter().for_each(|name| tier.origin.put(name, body(name, 1000), name));
    let read = |tier: &Tier| {
        let is_right =
            |name: &String| tier.of(&format!("GET /s3/b/{name}"), &[], b"").body == body(name, 1000);
        assert!(names.iter().all(is_right));
        assert_eq!(tier.origin.counts().gets, names.len());
    };
    let empty = tier.used();
    read(&tier);
    // The open segment has all its space.
    assert!(tier.used() - empty <= names.len() * 2000 + 2 * MIB, "{}", tier.used() - empty);
    tier.restart_without(&[]);
    read(&tier);
}
