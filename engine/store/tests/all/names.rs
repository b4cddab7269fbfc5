//! The index of names on the disk: listings after a restart, merges, builds, and mountpaths that an earlier
//! version used meanwhile.

use std::collections::BTreeSet;

use crate::common::*;
use weir_store::sim::{Crash, Fault, Faulty, Random, SimDisk, block_on};
use weir_store::{
    CountQuery, Disk as _, DiskPath, Durability, ListQuery, MountpathOptions, Sizes, StoreError,
};

/// Without an index in memory, a listing reads directories unless the index on the disk answers it.
fn kept() -> MountpathOptions {
    MountpathOptions { keeps_names: true, index_bytes_max: 0, ..journaled(1) }
}

fn fresh() -> Node {
    start(SimDisk::new(), kept())
}

fn start(disk: SimDisk, options: MountpathOptions) -> Node {
    Node::start_with(Faulty::new(disk, 0, Fault::NoSpace), options).unwrap()
}

/// Options that imitate an older version of Weir, which keeps no index and does not know the index's files.
fn earlier_version() -> MountpathOptions {
    MountpathOptions { keeps_names: false, ..kept() }
}

fn files_of_index(node: &Node) -> BTreeSet<String> {
    node.disk.inner().paths().into_iter().filter(|path| path.starts_with(".weir/names/")).collect()
}

/// Names of all kinds: in directories, escaped, and in several buckets.
fn fill(node: &mut Node, random: &mut Random, names: &mut BTreeSet<(String, String)>, changes: u64) {
    for i in 0..changes {
        let b = format!("b{}", random.below(3));
        let n = match random.below(4) {
            0 => format!("d/{}/o", random.below(40)),
            1 => format!("d/{}", random.below(40)),
            2 => format!("/{}/", random.below(20)),
            _ => format!("o{:03}", random.below(200)),
        };
        let key = (b, n);
        let size = if random.below(5) == 0 { 20_000 } else { random.below(300) as usize };
        if random.below(3) == 0 {
            let gone = node.delete(&key.0, &key.1).is_ok();
            assert_eq!(names.remove(&key), gone);
        } else {
            let durability = if random.below(4) == 0 { Durability::Relaxed } else { Durability::Durable };
            let change = node.put_change(&key.0, &key.1, &bytes(i, size), durability).unwrap();
            committed(node.one(change)).unwrap();
            names.insert(key);
        }
        node.pass_time(i as usize);
    }
}

fn check(node: &Node, names: &BTreeSet<(String, String)>) {
    for b in ["b0", "b1", "b2"] {
        let expected: Vec<&String> = names.iter().filter(|(of, _)| of == b).map(|(_, name)| name).collect();
        assert_eq!(node.list_all(b).iter().collect::<Vec<_>>(), expected, "{b}");
    }
}

/// Whether a listing reads the directories of the bucket.
fn walks(node: &Node) -> bool {
    let before = node.disk.inner().entries_read();
    node.list_all("b0");
    node.disk.inner().entries_read() > before
}

#[test]
fn a_restart_needs_no_walk() {
    let mut random = Random::new(1);
    let (mut node, mut names) = (fresh(), BTreeSet::new());
    let mut boot = 1;
    for round in 0..12 {
        fill(&mut node, &mut random, &mut names, 150);
        check(&node, &names);
        if round % 4 == 3 {
            block_on(node.committer.close(|| true)).unwrap();
        }
        // The process dies. After every third death the host loses power too; all data had reached the disk.
        let power_loss = round % 3 == 2;
        boot += u8::from(power_loss);
        node = node.restart(if power_loss { Crash::Flushed } else { Crash::Kept }, boot);
        if !power_loss {
            assert!(!walks(&node), "round {round}");
        }
        check(&node, &names);
        node.settle();
        assert!(!walks(&node), "round {round}");
        check(&node, &names);
    }
    let runs = files_of_index(&node).iter().filter(|path| path.contains("/run-")).count();
    assert!((1..=9).contains(&runs), "{runs} runs");
}

#[test]
fn durable_names_survive_a_power_loss_without_a_walk() {
    let mut node = fresh();
    for i in 0..60 {
        node.put("b0", &format!("{i:02}/o"), &bytes(i, if i % 7 == 0 { 20_000 } else { 100 })).unwrap();
        node.pass_time(i as usize);
    }
    for i in 0..20 {
        node.delete("b0", &format!("{i:02}/o")).unwrap();
    }
    for crash in Crash::ALL {
        let node = node.restart(crash, if crash.is_power_loss() { 2 } else { 1 });
        assert!(!walks(&node), "{crash:?}");
        assert_eq!(node.list_all("b0"), (20..60).map(|i| format!("{i:02}/o")).collect::<Vec<_>>());
    }
}

#[test]
fn a_deleted_name_whose_file_was_lost_stays_deleted() {
    let mut node = fresh();
    for (name, size) in [("kept", 100), ("large", 20_000), ("d/small", 100)] {
        node.put("b0", name, &bytes(1, size)).unwrap();
    }
    // Now only the index has the names, and the journal does not.
    block_on(node.committer.close(|| true)).unwrap();
    let mut node = node.restart(Crash::Flushed, 2);
    for name in ["large", "d/small"] {
        block_on(node.disk.unlink(&names_file(&node, &("b0".into(), name.into())))).unwrap();
        assert!(node.delete("b0", name).unwrap_err().is_not_found());
    }
    for (crash, boot) in [(Crash::Kept, 2), (Crash::Flushed, 3)] {
        let mut node = node.restart(crash, boot);
        assert_eq!(node.list_all("b0"), ["kept"], "{crash:?}");
        node.settle();
        assert_eq!(node.list_all("b0"), ["kept"], "{crash:?}");
    }
}

#[test]
fn an_earlier_version_may_use_the_disk_in_between() {
    let mut random = Random::new(2);
    let (mut node, mut names) = (fresh(), BTreeSet::new());
    for round in 0..6 {
        fill(&mut node, &mut random, &mut names, 60);
        if round % 2 == 0 {
            node.settle();
        }
        let options = if round % 2 == 0 { earlier_version() } else { kept() };
        node = start(node.disk.inner().crash(Crash::Kept, round), options);
        check(&node, &names);
    }
    node.settle();
    assert!(!walks(&node));
    check(&node, &names);
}

#[test]
fn damage_is_noticed_and_the_index_is_built_anew() {
    let mut random = Random::new(3);
    let (mut node, mut names) = (fresh(), BTreeSet::new());
    fill(&mut node, &mut random, &mut names, 300);
    block_on(node.committer.close(|| true)).unwrap();
    let files = files_of_index(&node);
    assert!(files.len() > 1, "{files:?}");
    for path in files {
        let disk = node.disk.inner().crash(Crash::Kept, 0);
        let length = disk.files()[&path].len();
        let at = path.split('/').fold(weir_store::DiskPath::root(), |dir, part| dir.join(part).unwrap());
        assert!(disk.flip_bit(&at, random.below(length as u64 - 4) as usize));
        let mut node = start(disk, kept());
        check(&node, &names);
        node.settle();
        assert!(!walks(&node), "{path}");
        check(&node, &names);
    }
}

/// Somebody saves the directory of the index, and puts it back after further changes.
#[test]
fn an_old_copy_of_the_index_is_not_trusted() {
    let path = |text: &str| text.split('/').fold(DiskPath::root(), |dir, part| dir.join(part).unwrap());
    for (stops, restarts_between) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut random = Random::new(5);
        let (mut node, mut names) = (fresh(), BTreeSet::new());
        fill(&mut node, &mut random, &mut names, 100);
        node.settle();
        let mut saved = node.disk.inner().files();
        saved.retain(|path, _| path.starts_with(".weir/names/"));
        if restarts_between {
            node = node.restart(Crash::Kept, 1);
        }
        fill(&mut node, &mut random, &mut names, 100);
        if stops {
            block_on(node.committer.close(|| true)).unwrap();
        }
        let disk = node.disk.inner().crash(Crash::Kept, 0);
        files_of_index(&node).iter().for_each(|file| block_on(disk.unlink(&path(file))).unwrap());
        for (file, content) in saved {
            let file = block_on(disk.create(&path(&file), false)).unwrap();
            block_on(disk.write(&file, 0, content)).1.unwrap();
        }
        let mut node = start(disk, kept());
        check(&node, &names);
        node.settle();
        assert!(node.mountpath.take_rebuilt());
        let node = node.restart(Crash::Kept, 1);
        assert!(!walks(&node));
        check(&node, &names);
    }
}

/// A build runs while names change.
#[test]
fn a_build_beside_changes_loses_nothing() {
    let mut random = Random::new(4);
    let mut node = start(SimDisk::new(), earlier_version());
    let mut names = BTreeSet::new();
    fill(&mut node, &mut random, &mut names, 400);
    node = start(node.disk.inner().crash(Crash::Kept, 0), kept());
    let mut steps = 0;
    while walks(&node) {
        fill(&mut node, &mut random, &mut names, 3);
        check(&node, &names);
        block_on(node.committer.do_housekeeping(|| false));
        steps += 1;
        assert!(steps < 10_000, "the build does not end");
    }
    assert!(steps > 3, "{steps}");
    check(&node, &names);
    node.settle();
    node = node.restart(Crash::Kept, 1);
    assert!(!walks(&node));
    check(&node, &names);
}

/// The disk is full for a moment, with more or less room for the index. Listings stay right meanwhile, and the
/// index is complete again once there is room.
#[test]
fn a_disk_that_was_full_gets_its_index_back() {
    let mut lost = 0;
    for room in [0, 300, 1000, 2000, 4000, 7000, 10_000, 14_000, 20_000, 30_000, 45_000, 60_000] {
        let (mut node, mut names) = (fresh(), BTreeSet::new());
        fill(&mut node, &mut Random::new(room), &mut names, 100);
        let disk = node.disk.inner().clone();
        disk.set_capacity(block_on(disk.space()).unwrap().used + room);
        let mut refused = 0;
        for i in 0..150u64 {
            let key = ("b0".to_owned(), format!("full/{i:03}"));
            match node.put(&key.0, &key.1, &bytes(i, if i % 5 == 0 { 9000 } else { 300 })) {
                Ok(_) => drop(names.insert(key)),
                Err(StoreError::NoSpace(_)) => refused += 1,
                Err(error) => panic!("{room}, {i}: {error}"),
            }
            node.pass_time(i as usize);
            block_on(node.committer.do_housekeeping(|| false));
        }
        assert!(refused > 0, "{room}");
        check(&node, &names);
        lost += u32::from(walks(&node));
        disk.set_capacity(u64::MAX);
        node.settle();
        node.settle();
        assert!(!walks(&node), "{room}");
        check(&node, &names);
        let node = node.restart(Crash::Kept, 1);
        assert!(!walks(&node), "{room}");
        check(&node, &names);
    }
    assert!(lost > 0, "no disk was too full for its index");
}

/// A count must agree with the listing, with and without an index, and wherever the count pauses.
#[test]
fn counts_are_those_of_the_listing() {
    let mut random = Random::new(7);
    let (mut node, mut names) = (fresh(), BTreeSet::new());
    for round in 0..4 {
        fill(&mut node, &mut random, &mut names, 200);
        if round == 2 {
            node = start(node.disk.inner().crash(Crash::Kept, 0), earlier_version());
        }
        for (b, prefix, start_after) in [
            ("b0", "", ""),
            ("b1", "d/", ""),
            ("b1", "d/1", "d/12"),
            ("b2", "", "o1"),
            ("b2", "x", ""),
            ("no", "", ""),
        ] {
            let (prefix, start_after) = (prefix.to_owned(), start_after.to_owned());
            let page = ListQuery { prefix, start_after, limit: 10_000, ..ListQuery::default() };
            let page_of = |node: &Node| block_on(node.volume().list(&bucket(b), &page)).unwrap();
            let mut expected = Sizes::default();
            page_of(&node).rows.iter().for_each(|row| expected.add_object(row.object().unwrap().size, 1));
            for names_max in [1, 7, u64::MAX] {
                let (mut sizes, mut calls) = (Sizes::default(), 0);
                let (prefix, start_after) = (page.prefix.clone(), page.start_after.clone());
                let mut query = CountQuery { prefix, start_after, last: None, names_max };
                loop {
                    let (some, next) =
                        block_on(node.volume().count(&bucket(b), &query, |_, _| true)).unwrap();
                    sizes.add(&some);
                    calls += 1;
                    assert!(some.objects <= names_max && calls < 1000);
                    let Some(next) = next else { break };
                    query.start_after = next;
                }
                assert_eq!(sizes, expected, "{round}: {b}, {page:?}, {names_max}");
            }
            let upto = CountQuery { last: Some("d/3".into()), names_max: u64::MAX, ..CountQuery::default() };
            let (some, next) =
                block_on(node.volume().count(&bucket(b), &upto, |name, _| name > "d/2")).unwrap();
            let wanted = |(of, name): &&(String, String)| {
                of == b && *name.as_str() > *"d/2" && *name.as_str() <= *"d/3"
            };
            assert_eq!((some.objects, next), (names.iter().filter(wanted).count() as u64, None));
        }
    }
}

/// The index answers lookups of names that do not exist. Only a few such lookups may reach the disk.
#[test]
fn an_absent_name_needs_no_disk_call() {
    let mut random = Random::new(6);
    let (mut node, mut names) = (fresh(), BTreeSet::new());
    fill(&mut node, &mut random, &mut names, 600);
    let calls_of = |node: &Node, key: &(String, String)| {
        let before = node.disk.calls();
        assert_eq!(node.content(&key.0, &key.1).is_some(), names.contains(key), "{key:?}");
        node.disk.calls() - before
    };
    for restarted in [false, true] {
        let absent = |i: u64| (format!("b{}", i % 4), format!("d/{i}/absent"));
        let asked = (0..500).filter(|i| calls_of(&node, &absent(*i)) > 0).count();
        assert!(asked < 50, "{restarted}: {asked}");
        for i in 0..200 {
            // `calls_of` also asserts that removed names are absent, and that existing names can be read.
            calls_of(&node, &("b0".into(), format!("o{i:03}")));
        }
        node = node.restart(Crash::Kept, 1);
    }
    // A damaged file must not count as absent, even if it was already damaged when the index was built.
    let key = names.iter().find(|(_, name)| name.starts_with("o")).unwrap();
    block_on(node.committer.close(|| true)).unwrap();
    let file = names_file(&node, key);
    block_on(async {
        let file = node.disk.reopen(&file, false).await.unwrap();
        node.disk.truncate(&file, 1 << 20).await.unwrap();
    });
    let old = start(node.disk.inner().crash(Crash::Kept, 0), earlier_version());
    let mut node = start(old.disk.inner().crash(Crash::Kept, 0), kept());
    node.settle();
    assert!(!walks(&node));
    assert!(matches!(node.get(&key.0, &key.1), Err(StoreError::Truncated { .. })));
    assert!(!node.list_all(&key.0).contains(&key.1));
}

fn names_file(node: &Node, (bucket, name): &(String, String)) -> DiskPath {
    let path = format!("@ais/{bucket}/%ob/{name}");
    assert!(node.disk.inner().paths().contains(&path), "{path}");
    path.split('/').try_fold(DiskPath::root(), |dir, part| dir.join(part)).unwrap()
}
