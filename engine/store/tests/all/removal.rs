//! The removal of a bucket takes work in proportion to its entries. It runs in small steps, and continues
//! after a restart.

use crate::common::*;
use weir_store::Change;
use weir_store::sim::{Crash, block_on};

/// A node with `count` directories, each with one object.
fn with_dirs(count: u64) -> Node {
    let mut node = Node::fresh();
    (0..count).for_each(|n| drop(node.put_relaxed("b", &format!("train/{n}/img.jpg"), b"x").unwrap()));
    node
}

fn destroy(node: &mut Node) {
    node.one(Change::DestroyBucket { bucket: bucket("b") }).unwrap();
}

/// Directory entries read and disk calls made by the removal of a bucket with `dirs` directories.
fn cost(dirs: u64) -> (u64, u64) {
    let mut node = with_dirs(dirs);
    destroy(&mut node);
    let before = (node.disk.inner().entries_read(), node.disk.calls());
    node.settle();
    assert!(node.disk.inner().paths().iter().all(|path| !path.contains("img.jpg")), "removed");
    (node.disk.inner().entries_read() - before.0, node.disk.calls() - before.1)
}

#[test]
fn removing_a_bucket_reads_each_entry_once() {
    let dirs = 2000;
    let (entries, calls) = cost(dirs);
    // Each directory accounts for two entries: itself and its object. A few parent directories add the rest.
    assert!(entries <= 2 * dirs + 20, "{entries} entries read for {dirs} directories");
    let (_, half) = cost(dirs / 2);
    assert!(calls <= 2 * half + 20, "{half} calls for half of them, {calls} for all");
}

#[test]
fn a_tree_that_is_deeper_than_what_is_kept_open_goes_as_well() {
    let mut node = Node::fresh();
    for wide in 0..20 {
        let name = format!("{wide}/{}o", "d/".repeat(100));
        node.put("b", &name, b"x").unwrap();
    }
    destroy(&mut node);
    let before = node.disk.inner().entries_read();
    node.settle();
    let entries = node.disk.inner().entries_read() - before;
    assert!(entries <= 2 * 20 * 102, "{entries} entries read for 2040");
    assert!(node.disk.inner().paths().iter().all(|path| !path.ends_with("/o")), "removed");
}

#[test]
fn housekeeping_stops_after_a_call_or_two_and_a_restart_goes_on() {
    let mut node = with_dirs(100);
    destroy(&mut node);
    let mut left = usize::MAX;
    for crash in [Crash::Kept, Crash::Flushed, Crash::Kept] {
        let mut steps = 0..80;
        let before = node.disk.calls();
        assert!(block_on(node.committer.do_housekeeping(|| steps.next().is_some())), "there is more to do");
        assert!(node.disk.calls() - before < 200, "it stops when it is told to");
        let images = node.disk.inner().paths().iter().filter(|path| path.ends_with("img.jpg")).count();
        assert!(images > 0 && images < left, "{images} after {left}");
        left = images;
        node = node.restart(crash, 1);
    }
    node.settle();
    assert!(node.disk.inner().paths().iter().all(|path| !path.ends_with("img.jpg")), "removed");
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn going_over_a_bucket_reads_each_entry_once_however_large_it_is() {
    let objects = 6000;
    let options = weir_store::MountpathOptions { index_bytes_max: 1000, ..journaled(1) };
    let mut node = Node::start_with(Node::fresh().disk, options).unwrap();
    for n in 0..objects {
        let name = if n % 1000 == 0 { format!("d//{n}") } else { format!("d{}/{n}", n % 3) };
        node.put("b", &name, b"x").unwrap();
    }
    assert!(node.mountpath.stats().pending_write_back > 0, "some are not in their files yet");
    let volume = node.volume();
    let before = node.disk.inner().entries_read();
    let mut found = block_on(async {
        let (mut names, mut found) = (volume.names(&bucket("b")).await.unwrap(), Vec::new());
        while let Some(name) = names.next().await.unwrap() {
            found.push(name);
        }
        found
    });
    let read = node.disk.inner().entries_read() - before;
    found.sort();
    found.dedup();
    assert_eq!(found.len(), objects);
    assert!(read <= objects as u64 + 50, "{read} entries read for {objects} objects");
}
