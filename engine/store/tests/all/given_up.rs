//! Unreliable file systems: one that has given up but still reports successful syncs, and some that cannot
//! store the metadata of objects.

use crate::common::*;
use weir_store::sim::{Crash, Fault, Faulty, SimDisk, block_on};
use weir_store::{Attrs, Durability, IdentityError, StoreError, WriteOptions};

/// A node whose objects are written back, but not synced. Without the journal, a power loss would lose them.
fn written_back() -> Node {
    let mut node = Node::fresh_journaled();
    (0..5).for_each(|n| drop(node.put("b", &format!("o{n}"), &bytes(n, 1000)).unwrap()));
    while block_on(node.committer.write_back_some(64)) {}
    assert_eq!(node.mountpath.stats().pending_write_back, 0);
    node
}

/// Makes the file system give up, lets the node do `work`, and then cuts the power. No object may be lost.
fn keeps_all(work: impl Fn(&mut Node)) {
    let mut node = written_back();
    node.disk.inner().give_up();
    work(&mut node);
    assert!(node.mountpath.poisoned().is_some(), "nobody noticed");
    let node = node.restart(Crash::Dropped, 2);
    for n in 0..5 {
        assert_eq!(node.content("b", &format!("o{n}")), Some(bytes(n, 1000)), "o{n}");
    }
}

#[test]
fn the_journal_is_not_emptied_by_a_sync_that_wrote_nothing() {
    keeps_all(|node| while block_on(node.committer.tick()) {});
}

#[test]
fn nor_is_it_at_the_end_of_the_node() {
    keeps_all(|node| drop(block_on(node.committer.close(|| true)).unwrap_err()));
}

#[test]
fn a_file_system_that_became_read_only_is_a_failed_disk() {
    for (size, durability) in
        [(200_000, Durability::Durable), (200_000, Durability::Relaxed), (10, Durability::Durable)]
    {
        let mut node = Node::fresh_journaled();
        node.put("b", "before", b"x").unwrap();
        node.settle();
        node.disk.inner().give_up();
        let refused =
            node.put_change("b", "o", &bytes(1, size), durability).and_then(|change| node.one(change));
        assert!(refused.is_err());
        assert!(node.mountpath.poisoned().is_some(), "{size} bytes, {durability:?}: {:?}", refused.err());
        assert_eq!(node.content("b", "before").as_deref(), Some(&b"x"[..]), "reads go on");
    }
}

fn disk_with_attributes(bytes: usize) -> SimDisk {
    let disk = SimDisk::new();
    disk.set_attribute_bytes_max(bytes);
    disk
}

fn start(disk: &SimDisk) -> Got<Node> {
    Node::start(Faulty::new(disk.clone(), 0, Fault::NoSpace), 1)
}

#[test]
fn a_new_mountpath_must_keep_every_record() {
    for (attribute, expected) in [(0, "errno 95"), (100, "0 bytes"), (970, "900"), (2000, "1900")] {
        let disk = disk_with_attributes(attribute);
        match start(&disk).err() {
            Some(StoreError::Identity(IdentityError::Attributes { got })) => {
                assert!(got.contains(expected), "{attribute}: {got}");
            }
            other => panic!("{attribute}: {other:?}"),
        }
        disk.set_attribute_bytes_max(3900);
        assert!(start(&disk).is_ok(), "nothing stays that is in the way");
    }
}

#[test]
fn a_mountpath_in_use_goes_on_with_small_blocks_and_says_what_is_too_large() {
    let disk = SimDisk::new();
    let mut node = start(&disk).unwrap();
    node.put("b", "before", b"x").unwrap();
    disk.set_attribute_bytes_max(970);
    let mut node = node.restart(Crash::Kept, 1);
    assert_eq!(node.mountpath.record_bytes_max(), 900);
    assert_eq!(node.content("b", "before").as_deref(), Some(&b"x"[..]));
    node.put("b", "small", b"y").unwrap();
    let prepared = node.prepare_as(b"z", &WriteOptions::default()).unwrap();
    let custom = pairs(&[("k", &"v".repeat(1000))]);
    let large = node.one(put("b", "large", prepared, Attrs { custom, ..Attrs::default() }));
    assert!(matches!(large.err(), Some(StoreError::RecordTooLarge { max: 900, .. })));
    disk.set_attribute_bytes_max(0);
    assert!(start(&disk).is_err(), "without attributes no object can be read");
}

#[test]
fn a_full_disk_starts_whatever_it_says_of_attributes() {
    let disk = SimDisk::new();
    let mut node = start(&disk).unwrap();
    node.put("b", "large", &bytes(1, 100_000)).unwrap();
    disk.set_capacity(101_000);
    disk.set_attribute_bytes_max(970);
    let mut node = node.restart(Crash::Kept, 1);
    assert_eq!(node.mountpath.record_bytes_max(), weir_store::RECORD_BYTES_MAX);
    node.delete("b", "large").unwrap();
}
