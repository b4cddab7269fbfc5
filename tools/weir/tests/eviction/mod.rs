//! Tiers that are too small for their data. The origin's count of requests tells what they have kept.

pub(crate) mod extents;
mod segments;
mod shards;
mod tier;

use serde_json::json;
use tier::{MIB, OBJECT, Tier, body, shuffled};

use crate::nodes::until;

#[test]
#[ignore = "slow: cargo xtask test"]
fn epochs_over_twice_the_tier_hit_and_a_new_dataset_displaces_them() {
    let Some(tier) = Tier::small() else { return };
    let old = tier.dataset("old", 2 * tier.size());
    assert_eq!(tier.read(&shuffled(&old, 0)), old.len());
    for epoch in 1..3 {
        let hits = 100 - tier.read(&shuffled(&old, epoch)) * 100 / old.len();
        eprintln!("epoch {epoch}: {hits} % hits");
        assert!(hits >= 35, "{hits} % hits in epoch {epoch}");
    }
    let new = tier.dataset("new", tier.size() / 2);
    assert_eq!(tier.read(&new), new.len());
    tier.evictor_is_done();
    assert_eq!(tier.files("/new/").len(), new.len(), "each read has left a copy");
    assert_eq!(tier.read(&shuffled(&new, 1)), 0);
    assert_eq!(tier.weir(&["job", "ls", "lru", "--all"]).matches("lru").count(), 0, "copies need no job");
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_scan_leaves_pinned_and_hot_copies_and_the_objects_of_users() {
    let Some(mut tier) = Tier::small() else { return };
    let (pinned, hot) = (tier.dataset("pinned", tier.size() / 5), tier.dataset("hot", tier.size() / 16));
    tier.rule("pinned/", json!({"pin": true}));
    assert_eq!(tier.of("PUT /s3/own/kept", &[], &body("kept", MIB)).status, 200);
    assert_eq!(tier.read(&pinned), pinned.len());
    tier.restart_without(&[]);
    assert_eq!((0..4).map(|_| tier.read(&hot)).sum::<usize>(), hot.len());
    let scan = tier.dataset("scan", 3 * tier.size());
    assert_eq!(tier.read(&scan), scan.len());
    assert_eq!((tier.read(&pinned), tier.read(&hot)), (0, 0));
    assert!(tier.of("GET /s3/own/kept", &[], b"").body == body("kept", MIB));
    // A user's job spares them too, and says so. An eviction by name does not.
    tier.configure(
        &json!({"space": {"cleanupwm": 1, "lowwm": 1, "highwm": 1}, "lru": {"dont_evict_time": "0s"}}),
    );
    let said = tier.weir(&["job", "start", "lru", "--wait"]);
    assert!(said.contains("stays above space.lowwm: its other data is pinned"), "{said}");
    assert_eq!((tier.bytes("/scan/"), tier.read(&pinned)), (0, 0));
    tier.weir(&["evict", "-r", "s3://b/pinned/"]);
    assert_eq!(tier.bytes("/pinned/"), 0);
}

/// Fills a tier with copies, and then with a user's objects until it refuses them.
fn copies_give_way_to_writes(is_enabled: bool) {
    let Some(tier) = Tier::small() else { return };
    tier.weir(&["bucket", "props", "set", "s3://b", &format!("lru.enabled={is_enabled}")]);
    let (size, copies) = (tier.size(), tier.dataset("copies", tier.size()));
    tier.read(&copies);
    // Without `lru.enabled`, reads evict nothing.
    assert_eq!(tier.files("/copies/0000").is_empty(), is_enabled);
    let put = |line: &str, bytes| tier.of(&format!("PUT /s3/own/{line}"), &[], &body("own", bytes));
    assert_eq!(put("large", size / 4).status, 200);
    let upload = tier.of("POST /s3/own/parts?uploads", &[], b"").text();
    let id = upload.split("UploadId>").nth(1).unwrap().trim_end_matches("</");
    let part = |number| {
        let answer = put(&format!("parts?uploadId={id}&partNumber={number}"), 5 * MIB);
        format!(
            "<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>",
            answer.field("etag").unwrap()
        )
    };
    let parts = format!("<CompleteMultipartUpload>{}{}</CompleteMultipartUpload>", part(1), part(2));
    let completed = tier.of(&format!("POST /s3/own/parts?uploadId={id}"), &[], parts.as_bytes());
    assert!(completed.text().contains("<ETag>"), "{completed:?}");
    let refused =
        (0..size / OBJECT).map(|n| put(&format!("o{n}"), OBJECT)).find(|answer| answer.status != 200);
    assert_eq!((refused.unwrap().status, tier.bytes("/copies/")), (507, 0));
    assert_eq!(tier.read(&copies[..8]), 8, "reads go on, at one request each");
    assert!(tier.of("GET /s3/own/large", &[], b"").body == body("own", size / 4));
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn copies_give_way_to_writes_by_default() {
    copies_give_way_to_writes(true);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn copies_give_way_to_writes_without_automatic_eviction() {
    copies_give_way_to_writes(false);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_prefetch_makes_room_and_fails_if_it_cannot_fit() {
    let Some(tier) = Tier::small() else { return };
    let (first, second) = (tier.dataset("first", tier.size() / 2), tier.dataset("second", tier.size()));
    tier.read(&first);
    tier.read(&second);
    // Clients come back to `first` after a long time. Their reads would not displace `second` at once.
    assert_eq!((tier.prefetch("first/"), tier.read(&first)), (String::new(), 0));
    let before = tier.origin.counts().gets;
    let huge = tier.dataset("huge", 2 * tier.size());
    let error = tier.prefetch("huge/");
    assert!(error.contains("no space in the cache"), "{error}");
    assert!(tier.origin.counts().gets - before < huge.len(), "the job has ended early");
    assert_eq!(tier.of("PUT /s3/own/o", &[], &body("own", 8 * MIB)).status, 200);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_budget_that_was_raised_or_removed_fails_no_prefetch() {
    let tier = Tier::large(1);
    let changes = [json!({"budget": 16 * MIB}), json!({"unset": ["budget"]})];
    for (round, change) in changes.iter().cycle().take(6).enumerate() {
        let prefix = format!("p{round}/");
        let names = tier.dataset(&format!("p{round}"), 4 * OBJECT);
        tier.rule(&prefix, json!({"budget": OBJECT / 2}));
        until("the budget is in force", || {
            tier.weir(&["evict", "-r", &format!("s3://b/{prefix}")]);
            tier.prefetch(&prefix).contains("no space in the cache").then_some(())
        });
        tier.rule(&prefix, change.clone());
        assert_eq!((tier.prefetch(&prefix), tier.read(&names)), (String::new(), 0), "{change}");
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_prefix_stays_within_its_budget_on_all_targets() {
    const BUDGET: usize = 24 * MIB;
    let tier = Tier::large(2);
    tier.attach("mp2");
    let (free, bound) = (tier.dataset("free", 2 * MIB), tier.dataset("bound", 2 * BUDGET));
    let is_within = |budget: usize| {
        let used = || tier.bytes("/bound/");
        until("the prefix is within its budget", || (used() <= budget).then_some(()));
        assert!(used() >= budget / 100 * 90, "{} of {budget}", used());
    };
    tier.read(&free);
    tier.read(&shuffled(&bound, 0));
    until("all copies are stored", || (tier.bytes("/bound/") == 2 * BUDGET).then_some(()));
    // The rule applies to the copies that are there already, and to later ones.
    tier.rule("bound/", json!({ "budget": BUDGET }));
    is_within(BUDGET);
    let misses = tier.read(&shuffled(&bound, 1));
    let used = tier.bytes("/bound/");
    assert!(used <= BUDGET / 100 * 105, "{used} of {BUDGET}");
    assert!(misses * 100 / bound.len() <= 70, "{misses} of {}", bound.len());
    is_within(BUDGET);
    assert_eq!(tier.read(&free), 0);
    // Blocks count too. They displace the idle copies.
    let large = body("large", 2 * BUDGET);
    tier.origin.put("bound/large", large.clone(), "large");
    tier.read_blocks("bound/large", &large, (0..16).rev().map(|n| 3 * n));
    until("blocks are kept", || (tier.bytes("/bound/large.") >= 8 * MIB).then_some(()));
    until("the prefix is within its budget", || (tier.bytes("/bound/") <= BUDGET).then_some(()));
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn blocks_are_evicted_like_copies_and_their_header_goes_last() {
    let Some(tier) = Tier::small() else { return };
    let content = body("partial", 12 * MIB);
    for name in ["idle", "pinned", "unwanted"] {
        tier.origin.put(&format!("{name}/p"), content.clone(), "e");
        tier.read_blocks(&format!("{name}/p"), &content, [9, 5, 1].into_iter());
        until("the blocks are stored", || (tier.bytes(&format!("/{name}/p.")) >= 3 * MIB).then_some(()));
    }
    tier.rule("pinned/", json!({"pin": true}));
    tier.rule("unwanted/", json!({"no_cache": true}));
    let scan = tier.dataset("scan", tier.size());
    let mut turns = scan.chunks(4);
    while tier.bytes("/unwanted/") >= 3 * MIB {
        assert!(tier.bytes("/idle/") >= 3 * MIB || tier.bytes("/unwanted/") == 0, "older blocks go later");
        tier.read(turns.next().unwrap());
    }
    turns.for_each(|names| assert_eq!(tier.read(names), names.len()));
    until("blocks and headers are gone", || {
        (tier.files("/idle/").is_empty() && tier.files("/unwanted/").is_empty()).then_some(())
    });
    assert_eq!(tier.read_blocks("pinned/p", &content, [9, 5, 1].into_iter()), 0);
    // A user's job covers blocks, but not those that were read lately.
    tier.weir(&["bucket", "props", "set", "s3://b", "lru.enabled=false"]);
    assert!(tier.weir(&["job", "start", "lru", "--wait"]).contains("no disk is above space.highwm"));
    tier.cluster.ok("PUT /v1/cache", &json!({"bucket": "s3://b", "prefix": "pinned/", "unset": ["pin"]}));
    tier.configure(&json!({"space": {"cleanupwm": 1, "lowwm": 1, "highwm": 1}}));
    let said = tier.weir(&["job", "start", "lru", "--wait"]);
    assert!(said.contains("worked on 0 objects") && said.contains("lru.dont_evict_time (7200 s)"), "{said}");
    tier.configure(&json!({"lru": {"dont_evict_time": "0s"}}));
    tier.weir(&["job", "start", "lru", "--wait"]);
    until("blocks and header are gone", || tier.files("/pinned/").is_empty().then_some(()));
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn blocks_without_a_header_go_first() {
    let Some(mut tier) = Tier::small() else { return };
    let (old, content) = (tier.dataset("old", MIB), body("partial", 12 * MIB));
    tier.read(&old);
    for name in ["orphans/p", "intact/p"] {
        tier.origin.put(name, content.clone(), "e");
        tier.read_blocks(name, &content, [9, 5, 1].into_iter());
        until("the blocks are stored", || (tier.bytes(&format!("/{name}.")) >= 3 * MIB).then_some(()));
    }
    let header = tier.files("/orphans/p").into_iter().filter(|(_, bytes)| *bytes == 0);
    tier.restart_without(&Vec::from_iter(header));
    let (before, scan) = (tier.bytes("/orphans/"), tier.dataset("scan", tier.size()));
    let mut turns = scan.chunks(1);
    while tier.bytes("/orphans/") == before {
        assert!(tier.bytes("/old/") == MIB || tier.bytes("/orphans/") < before, "older copies go later");
        tier.read(turns.next().unwrap());
    }
    assert_eq!(tier.read_blocks("intact/p", &content, [9, 5, 1].into_iter()), 0);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn all_disks_of_a_target_make_room() {
    let Some(mut tier) = Tier::small() else { return };
    tier.add_disk();
    let (old, new) = (tier.dataset("old", 2 * tier.size()), tier.dataset("new", tier.size() / 2));
    assert_eq!((tier.read(&old), tier.read(&new)), (old.len(), new.len()));
    tier.evictor_is_done();
    assert_eq!(tier.read(&new), 0);
    for disk in ["/mp1/", "/mp2/"] {
        assert!(tier.files("/new/").iter().any(|(path, _)| path.contains(disk)), "{disk}");
    }
}
