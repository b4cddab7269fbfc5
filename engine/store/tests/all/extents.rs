//! Small cached objects as extents: what readers and listings see, their space, and crashes.

use std::collections::{BTreeMap, BTreeSet};

use weir_store::sim::{Crash, Fault, Faulty, Random, SimDisk, block_on};
use weir_store::{
    Change, CountQuery, CustomChange, DiskPath, Durability, Expected, ListQuery, MountpathOptions, Put, Terms,
};
use weir_types::{Bucket, BucketName, Provider};

use crate::common::{F, Got, Node, bytes, journaled, name, pairs, stride};

const SEGMENT_BYTES: usize = 64 << 10;
/// The last one is too large for such a segment.
const SIZES: [usize; 7] = [0, 1, 1000, 4096, 16 << 10, 20_000, 40_000];

fn remote() -> Bucket {
    Bucket::global(Provider::Aws, BucketName::new("r").unwrap())
}

fn options(boot: u8) -> MountpathOptions {
    MountpathOptions { segment_bytes: SEGMENT_BYTES, ..journaled(boot) }
}

fn start(disk: SimDisk, boot: u8) -> Node {
    Node::start_with(Faulty::new(disk, 0, Fault::NoSpace), options(boot)).unwrap()
}

fn fill(node: &Node, key: &str, content: &[u8]) -> Got<Change<F>> {
    let prepared = block_on(node.volume().writer_with(content.into(), &[])?.finish(&Expected::default()))?;
    let (terms, attrs, flight, upload) = Default::default();
    Ok(Change::Put(Box::new(Put {
        bucket: remote(),
        name: name(key),
        prepared,
        terms,
        attrs,
        flight,
        upload,
    })))
}

fn store(node: &mut Node, key: &str, content: &[u8]) {
    node.one(fill(node, key, content).unwrap()).unwrap();
}

fn delete(key: &str) -> Change<F> {
    Change::Delete {
        bucket: remote(),
        name: name(key),
        terms: Terms::default(),
        durability: Durability::Durable,
    }
}

fn read(node: &Node, key: &str) -> Option<Vec<u8>> {
    match block_on(node.volume().open(&remote(), &name(key))) {
        Err(error) if error.is_not_found() => None,
        object => Some(block_on(object.unwrap().bytes()).unwrap().to_vec()),
    }
}

/// All names and common prefixes, from pages of three.
fn list(node: &Node, delimiter: &str) -> Vec<String> {
    let (mut all, mut after) = (Vec::new(), Some(String::new()));
    while let Some(start_after) = after {
        let query = ListQuery { start_after, delimiter: delimiter.into(), limit: 3, ..ListQuery::default() };
        let page = block_on(node.volume().list(&remote(), &query)).unwrap();
        let names = page.rows.iter().map(|row| row.name.to_owned()).chain(page.common_prefixes.clone());
        all.extend(BTreeSet::from_iter(names));
        after = page.next;
    }
    all
}

/// Lets enough time pass for checkpoints and compactions.
fn rest(node: &mut Node) {
    for _ in 0..4 {
        block_on(node.committer.tick());
        node.settle();
    }
}

/// The segments that have any bytes.
fn segments(node: &Node) -> usize {
    let files = node.disk.inner().files();
    let own = files
        .iter()
        .filter(|(path, _)| path.split_once("extents.").is_some_and(|(_, end)| end.parse::<u32>().is_ok()));
    own.flat_map(|(_, file)| file.chunks(SEGMENT_BYTES))
        .filter(|slot| slot.iter().any(|byte| *byte != 0))
        .count()
}

fn has_file(node: &Node, key: &str) -> bool {
    node.disk.inner().paths().contains(&format!("@aws/r/%ob/{key}"))
}

#[test]
fn extents_and_files_are_read_listed_counted_and_walked_together() {
    let mut node = start(SimDisk::new(), 1);
    let objects =
        BTreeMap::from_iter((0..21).map(|n| (format!("d{}/{n:02}", n % 5), bytes(n, SIZES[n as usize % 7]))));
    let changes = objects.iter().map(|(key, content)| fill(&node, key, content).unwrap()).collect();
    assert!(node.execute(changes).iter().all(Result::is_ok));
    for (key, content) in &objects {
        assert_eq!(
            (read(&node, key).as_ref(), has_file(&node, key)),
            (Some(content), content.len() == 40_000)
        );
    }
    assert!(list(&node, "").iter().eq(objects.keys()));
    assert_eq!(list(&node, "/"), ["d0/", "d1/", "d2/", "d3/", "d4/"]);
    let query = CountQuery { names_max: u64::MAX, ..CountQuery::default() };
    assert_eq!(block_on(node.volume().count(&remote(), &query, |_, _| true)).unwrap().0.objects, 21);
    let mut walk = block_on(node.volume().names(&remote())).unwrap();
    assert_eq!(std::iter::from_fn(|| block_on(walk.next()).unwrap()).count(), 21);
}

#[test]
fn a_name_keeps_its_record_when_it_gets_new_metadata_or_a_file() {
    let mut node = start(SimDisk::new(), 1);
    for (key, content) in [("small", bytes(1, 100)), ("large", bytes(2, 20_000))] {
        store(&mut node, key, &content);
        let (change, terms) = (CustomChange::Merge(pairs(&[("k", "v")])), Terms::default());
        let durability = Durability::Durable;
        node.one(Change::SetCustom { bucket: remote(), name: name(key), change, terms, durability }).unwrap();
        let head = |node: &Node| block_on(node.volume().head(&remote(), &name(key))).unwrap();
        let before = head(&node);
        assert!(before.custom.get("k") == Some("v") && !has_file(&node, key));
        node.one(Change::MakeFile { bucket: remote(), name: name(key) }).unwrap();
        assert_eq!(
            (head(&node).commit, read(&node, key), has_file(&node, key)),
            (before.commit, Some(content), true)
        );
    }
    rest(&mut node);
    assert_eq!((list(&node, ""), segments(&node)), (vec!["large".into(), "small".into()], 0));
}

#[test]
fn removed_extents_give_their_space_back_once_no_reader_has_them_open() {
    let mut node = start(SimDisk::new(), 1);
    (0..300).for_each(|n| store(&mut node, &n.to_string(), &bytes(n, 1000)));
    store(&mut node, "open", &bytes(7, 20_000));
    assert!(segments(&node) <= 300 * 2000 / SEGMENT_BYTES + 1, "lone extents share their pages");
    let open = block_on(node.volume().open(&remote(), &name("open"))).unwrap();
    let removals = (0..300).filter(|n| n % 10 != 0).map(|n| n.to_string()).chain(["open".into()]);
    assert!(node.execute(removals.map(|key| delete(&key)).collect()).iter().all(Result::is_ok));
    rest(&mut node);
    assert!(segments(&node) <= 3, "{}", segments(&node));
    assert_eq!(*block_on(open.bytes()).unwrap(), bytes(7, 20_000));
    assert!((0..300).all(|n| read(&node, &n.to_string()) == (n % 10 == 0).then(|| bytes(n, 1000))));
    drop(open);
    node.one(Change::DestroyBucket { bucket: remote() }).unwrap();
    rest(&mut node);
    assert_eq!((read(&node, "0"), segments(&node)), (None, 0));
}

#[test]
fn a_removed_bucket_or_a_lost_index_of_names_takes_its_extents_along() {
    for loses_index in [false, true] {
        let mut node = start(SimDisk::new(), 1);
        store(&mut node, "old", b"old");
        rest(&mut node);
        if loses_index {
            let manifest =
                node.disk.inner().paths().into_iter().find(|path| path.contains("manifest-")).unwrap();
            assert!(node.disk.inner().flip_bit(&DiskPath::root().join_all(&manifest).unwrap(), 20));
            node = node.restart(Crash::Kept, 1);
        } else {
            node.one(Change::DestroyBucket { bucket: remote() }).unwrap();
        }
        store(&mut node, "new", b"new");
        block_on(node.committer.tick());
        let node = node.restart(Crash::Kept, 1);
        assert_eq!((read(&node, "old"), list(&node, "")), (None, vec!["new".into()]));
    }
}

#[test]
fn damage_costs_only_its_own_extent_or_segment() {
    let mut node = start(SimDisk::new(), 1);
    (0..12).for_each(|n| store(&mut node, &n.to_string(), &bytes(n, 14_000)));
    block_on(node.committer.close(|| true)).unwrap();
    let file = DiskPath::root().join_all("%wk/extents.0").unwrap();
    // The first header, the second extent's data, and the second footer.
    assert!([30, 20_000, 2 * SEGMENT_BYTES - 30].iter().all(|byte| node.disk.inner().flip_bit(&file, *byte)));
    let mut node = node.restart(Crash::Flushed, 2);
    assert_eq!(
        Vec::from_iter((0..12).filter(|n| read(&node, &n.to_string()) == Some(bytes(*n, 14_000)))),
        [2, 3, 8, 9, 10, 11]
    );
    node = node.restart(Crash::Kept, 2);
    assert!(read(&node, "0").or(read(&node, "1")).is_none());
    rest(&mut node);
    assert_eq!(list(&node, "").len(), 6);
}

#[test]
fn a_write_during_the_load_removes_an_extent_that_is_not_loaded_yet() {
    let mut node = start(SimDisk::new(), 1);
    (0..520).for_each(|n| store(&mut node, &n.to_string(), &bytes(n, 32_000)));
    block_on(node.committer.close(|| true)).unwrap();
    let mut node = node.restart(Crash::Flushed, 2);
    assert!(read(&node, "0").is_none() && read(&node, "519").is_some());
    node.one(delete("0")).unwrap();
    store(&mut node, "1", b"new");
    for _ in 0..2 {
        rest(&mut node);
        assert_eq!(
            ["0", "1", "2"].map(|key| read(&node, key)),
            [None, Some(b"new".into()), Some(bytes(2, 32_000))]
        );
        node = node.restart(Crash::Kept, 2);
    }
}

/// For each name, the contents that a restart may show. `None` is absence.
type Allowed = BTreeMap<String, Vec<Option<Vec<u8>>>>;

/// Makes random changes until one fails.
fn churn(node: &mut Node, random: &mut Random, allowed: &mut Allowed) -> Option<()> {
    for _ in 0..25 {
        let keys = BTreeSet::from_iter((0..=random.below(4)).map(|_| format!("k{}", random.below(10))));
        let new = |_| (random.below(3) > 0).then(|| bytes(random.any(), SIZES[random.below(6) as usize]));
        let states = Vec::from_iter(keys.iter().map(new));
        let mut changes = Vec::new();
        for (key, state) in keys.iter().zip(&states) {
            allowed.entry(key.clone()).or_default().extend([None, state.clone()]);
            changes.push(
                state.as_ref().map_or_else(|| Ok(delete(key)), |content| fill(node, key, content)).ok()?,
            );
        }
        for ((key, state), done) in keys.iter().zip(states).zip(node.execute(changes)) {
            done.err().is_none_or(|error| error.is_not_found()).then_some(())?;
            allowed.insert(key.clone(), vec![None, state]);
        }
        if random.coin() {
            block_on(node.committer.tick());
            block_on(node.committer.do_housekeeping(|| true));
        }
    }
    Some(())
}

#[test]
fn no_crash_revives_a_replaced_extent_or_hides_one_from_listings() {
    let faults = [Fault::Die { applied: false }, Fault::Die { applied: true }, Fault::Io { applied: true }];
    let mut survivors = 0;
    for at in (1..500).step_by(stride(3)) {
        let (mut random, mut allowed, mut disk, mut boot) =
            (Random::new(at), Allowed::new(), SimDisk::new(), 1);
        start(disk.clone(), boot);
        for life in 0..3 {
            let faulty = Faulty::new(
                disk.clone(),
                if life == 0 { at } else { 1 + random.below(500) },
                faults[random.below(3) as usize],
            );
            if let Ok(mut node) = Node::start_with(faulty, options(boot)) {
                churn(&mut node, &mut random, &mut allowed);
            }
            let crash = Crash::ALL[random.below(5) as usize];
            (disk, boot) = (disk.crash(crash, at), boot + u8::from(crash != Crash::Kept));
            // The checks run on a copy, so that the next life meets the crash too.
            let mut node = start(disk.crash(Crash::Kept, 0), boot);
            let listed = list(&node, "");
            let found = Vec::from_iter(allowed.iter().filter_map(|(key, states)| {
                let content = read(&node, key);
                assert!(states.contains(&content), "{key} after call {at}, life {life}, {crash:?}");
                content.map(|_| key.clone())
            }));
            assert!(found.iter().all(|key| listed.contains(key)), "call {at}, life {life}, {crash:?}");
            rest(&mut node);
            assert_eq!(list(&node, ""), found, "call {at}, life {life}, {crash:?}");
            survivors += found.len();
        }
    }
    assert!(survivors > 500, "{survivors}");
}

#[test]
fn extents_survive_the_process_at_once_and_a_power_loss_after_two_checkpoints() {
    for crash in Crash::ALL {
        let mut node = start(SimDisk::new(), 1);
        (0..40).for_each(|n| store(&mut node, &n.to_string(), &bytes(n, SIZES[n as usize % 6])));
        if crash == Crash::Kept {
            node = node.restart(crash, 1);
        } else {
            rest(&mut node);
        }
        let node = node.restart(crash, 1 + u8::from(crash != Crash::Kept));
        assert!(
            (0..40).all(|n| read(&node, &n.to_string()) == Some(bytes(n, SIZES[n as usize % 6]))),
            "{crash:?}"
        );
    }
}
