//! The committer's work during a write of the journal: it plans the next group, and writes names back.

use std::sync::{Arc, Mutex};

use weir_store::Durability::{Durable, Relaxed};
use weir_store::sim::{Crash, Fault, Faulty, SimDisk, block_on};
use weir_store::{Change, MountpathOptions, Outcome, Request, StoreError, WriteOptions};

use crate::common::oracle::{Op, Oracle};
use crate::common::*;

fn small(node: &Node, name: &str) -> Change<F> {
    node.put_change("b", name, name.as_bytes(), Durable).unwrap()
}

/// A request whose successful answer stores the result of `look`.
fn watched<T: Send + 'static>(
    change: Change<F>,
    look: impl FnOnce() -> T + Send + 'static,
) -> (Request<F>, Arc<Mutex<Option<T>>>) {
    let seen = Arc::new(Mutex::new(None));
    let tell = seen.clone();
    let reply = Box::new(move |done: Got<Outcome<F>>| *tell.lock().unwrap() = done.is_ok().then(look));
    (Request { change, combined: None, now_ns: 1, reply }, seen)
}

/// Makes all waiting names due for write-back.
fn age(node: &mut Node) {
    for _ in 0..2 {
        block_on(node.committer.tick());
    }
}

#[test]
fn the_next_group_is_planned_during_the_write_and_visible_after_its_own() {
    let mut n = Node::fresh_journaled();
    let (mountpath, start) = (n.mountpath.clone(), n.mountpath.next_commit().sequence);
    // Each plan draws a commit ID.
    let look = move || (mountpath.next_commit().sequence - start - 1, mountpath.acknowledged().len());
    let (first, at_first) = watched(small(&n, "x"), look);
    let (second, at_second) = watched(small(&n, "y"), || ());
    let mut batches = [Vec::new(), vec![second]].into_iter();
    block_on(n.committer.execute_with(vec![first], || batches.next().unwrap_or_default()));
    assert_eq!(*at_first.lock().unwrap(), Some((2, 1)), "changes that are planned, and visible");
    assert!(at_second.lock().unwrap().is_some());
    assert_eq!(n.restart(Crash::Dropped, 2).list_all("b"), ["x", "y"]);
}

#[test]
fn a_failed_write_fails_the_group_that_was_planned_on_top_of_it() {
    let start = |at| {
        let options = MountpathOptions { ready_files: 0, ..journaled(1) };
        Node::start_with(Faulty::new(SimDisk::new(), at, Fault::Short), options).unwrap()
    };
    let mut n = start(start(0).disk.calls() + 1);
    n.trickles = true;
    let changes = ["x", "y", "x", "z"].map(|name| small(&n, name));
    let answers = n.execute(changes.into());
    assert_eq!(n.disk.fired(), Some("write_through"));
    assert!(answers.iter().all(|answer| matches!(answer, Err(StoreError::Disk(_)))));
    assert_eq!(n.put("b", "x", b"1").unwrap().record.version, 1);
    assert_eq!(n.list_all("b"), ["x"]);
    assert_eq!(n.restart(Crash::Dropped, 2).list_all("b"), ["x"]);
}

#[test]
fn a_name_that_is_written_back_during_its_removal_is_removed() {
    let mut n = Node::fresh_journaled();
    n.put("b", "x", b"1").unwrap();
    age(&mut n);
    let disk = n.disk.inner().clone();
    let has_file = move || disk.paths().contains("@ais/b/%ob/x");
    let (removal, had_file) = watched(delete("b", "x", Durable), has_file.clone());
    block_on(n.committer.execute(vec![removal]));
    assert_eq!(*had_file.lock().unwrap(), Some(true), "written back during the write");
    n.settle();
    assert!(!has_file());
    assert_eq!(n.content("b", "x"), None);
}

#[test]
fn the_files_of_a_batch_are_looked_up_in_parallel() {
    let mut n = Node::fresh_journaled();
    let puts = |n: &Node| (0..16).map(|i| small(n, &format!("o{i}"))).collect();
    assert!(n.execute(puts(&n)).iter().all(Result::is_ok));
    n.settle();
    n.disk.take_opens_most();
    assert!(n.execute(puts(&n)).iter().all(Result::is_ok));
    assert_eq!(n.disk.take_opens_most(), 16);
}

#[test]
fn objects_bypass_a_full_journal_only_if_many_wait() {
    for (at_once, bypasses) in [(16, false), (32, true)] {
        let options = MountpathOptions { journal_bytes: 256 << 10, ..journaled(1) };
        let mut n = Node::start_with(Faulty::new(SimDisk::new(), 0, Fault::NoSpace), options).unwrap();
        let content = bytes(1, 64 << 10);
        for _ in 0..2 {
            let put = |i| n.put_change("b", &format!("o{i}"), &content, Durable).unwrap();
            let puts = (0..at_once).map(put).collect();
            assert!(n.execute(puts).iter().all(Result::is_ok));
        }
        let options = WriteOptions { size_hint: Some(64 << 10), small_in_memory: true, ..Default::default() };
        let writer = block_on(n.volume().writer(&options)).unwrap();
        assert_eq!(writer.file().is_some(), bypasses, "{at_once}");
    }
}

/// Changes few names again and again, while their earlier changes are written or written back. The segments fill
/// several times.
fn churn(at: u64, fault: Fault) -> Option<(Node, Oracle)> {
    use Op::{Custom, Delete, Put};
    let mut node = Node::start_with(Faulty::new(SimDisk::new(), at, fault), journaled(1)).ok()?;
    node.trickles = true;
    let mut oracle = Oracle::new();
    let put = |name, size| Put("b", name, size, Durable);
    let delete = |name| Delete("b", name, Durable);
    let script = [
        vec![put("a", 10), put("d/e", 3000), put("a", 20), put("c", 30), delete("a"), put("d", 40)],
        vec![delete("d/e"), put("c", 5000), delete("d"), delete("c"), put("d", 50), put("a", 60)],
        vec![Put("b", "a", 70, Relaxed), delete("d"), put("d/e", 80), put("a", 90), put("a", 20_000)],
        vec![
            put("c", 11),
            put("a", 12),
            Custom("b", "c", "1", Durable),
            put("d", 13),
            delete("c"),
            delete("a"),
        ],
    ];
    for batch in script.iter().cycle().take(2 * script.len()) {
        oracle.run(&mut node, batch);
        age(&mut node);
    }
    Some((node, oracle))
}

#[test]
fn changes_that_arrive_during_writes_survive_a_fault_at_every_call() {
    let (node, oracle) = churn(0, Fault::NoSpace).unwrap();
    assert_eq!(oracle.acked, 46);
    oracle.check(&node, None).unwrap();
    let faults = [
        Fault::Die { applied: true },
        Fault::Die { applied: false },
        Fault::Io { applied: true },
        Fault::Short,
    ];
    for (at, fault) in
        (1..=node.disk.calls()).flat_map(|at| faults.map(|fault| (at, fault))).step_by(stride(13))
    {
        let Some((mut node, oracle)) = churn(at, fault) else { continue };
        let check = |node: &Node, crash| {
            oracle.check(node, crash).unwrap_or_else(|wrong| panic!("{fault:?} at {at}, {crash:?}: {wrong}"));
        };
        for crash in Crash::ALL {
            let mut node = node.restart(crash, if crash.is_power_loss() { 2 } else { 1 });
            node.settle();
            check(&node, Some(crash));
        }
        node.settle();
        if !node.disk.is_dead() {
            check(&node, None);
        }
    }
}
