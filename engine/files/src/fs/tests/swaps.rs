//! Programs in a read-only mount while another host replaces a directory.

use std::sync::Arc;

use parking_lot::Mutex;

use super::bucket::{Bucket, Fault};
use super::host::Machine;
use super::kernel::Kernel;
use super::site;
use crate::{Errno, Result};

const FILES: [&str; 3] = ["a", "b", "sub/c"];
const MINUTE_NS: u64 = 60_000_000_000;

fn fill(bucket: &Mutex<Bucket>, dir: &str, text: &[u8]) {
    FILES.iter().for_each(|name| drop(bucket.lock().put(&format!("{dir}/{name}"), text.into(), None)));
    bucket.lock().clock += MINUTE_NS;
}

/// The bucket with the directory `run`, its reader, and a writer.
fn published(is_remote: bool) -> (Arc<Mutex<Bucket>>, Kernel, Kernel) {
    let (bucket, [peer, _]) = site(is_remote);
    fill(&bucket, "run", b"old");
    let machine = Machine { is_read_only: true, has_node: true, ..Machine::default() };
    (bucket.clone(), Kernel::on(&bucket, machine), peer)
}

fn swap(bucket: &Mutex<Bucket>, peer: &mut Kernel, is_renamed: bool) {
    if is_renamed {
        fill(bucket, "tmp", b"new");
        peer.rename("run", "old").and_then(|()| peer.rename("tmp", "run")).unwrap();
    } else {
        ["run/a", "run/b", "run/sub/c", "run/sub", "run"].iter().for_each(|path| peer.remove(path).unwrap());
        fill(bucket, "run", b"new");
    }
}

#[test]
fn a_program_that_starts_after_a_swap_gets_only_the_new_directory() {
    for (case, first) in
        (0..8).flat_map(|case| ["run", "run/a", "run/b", "run/sub/c"].map(|first| (case, first)))
    {
        let (bucket, mut host, mut peer) = published(case & 1 != 0);
        ["run/a", "run/sub/c", "run/a"].iter().for_each(|path| drop(host.load(path).unwrap()));
        swap(&bucket, &mut peer, case & 2 != 0);
        (case & 4 != 0).then(|| bucket.lock().fail_over());
        peer.save("run/added", "w", b"new").unwrap();
        host.idle(1);
        if first == "run" { host.list(first).map(drop) } else { host.load(first).map(drop) }.unwrap();
        assert_eq!(FILES.map(|name| host.load(&format!("run/{name}")).unwrap()), [b"new"; 3]);
        assert_eq!(host.list("run").unwrap(), ["a", "added", "b", "sub"]);
    }
}

#[test]
fn a_directory_that_was_renamed_away_is_not_shown_as_empty() {
    for is_listed in [false, true] {
        let (_, mut host, mut peer) = published(false);
        let dir = host.node("run").unwrap();
        is_listed.then(|| host.list("run").unwrap());
        peer.rename("run", "old").unwrap();
        host.idle(1);
        assert_eq!(host.files.open_dir((dir, 1), 1).unwrap_err().errno, Errno::ESTALE);
        assert_eq!(host.list("run").unwrap_err().errno, Errno::ENOENT);
    }
}

#[test]
fn a_scan_costs_no_check_and_each_open_one_request() {
    let (bucket, mut host, _) = published(false);
    (0..100).for_each(|number| fill(&bucket, &format!("run/{number}"), b"old"));
    let mut requests = |seconds, call: fn(&mut Kernel, u32) -> Result<()>| {
        host.idle(seconds);
        let before = bucket.lock().requests;
        (0..100).for_each(|number| call(&mut host, number).unwrap());
        bucket.lock().requests - before
    };
    let list = |host: &mut Kernel, number| host.list(&format!("run/{number}")).map(drop);
    let open = |host: &mut Kernel, number| {
        host.open(&format!("run/{number}/a"), "r").and_then(|file| host.close(file))
    };
    assert_eq!(
        [requests(0, list), requests(61, list), requests(0, open), requests(0, open)],
        [102, 102, 100, 100]
    );
    assert_eq!(requests(20, |host, _| host.open("run/0/a", "r").and_then(|file| host.close(file))), 100);
}

#[test]
fn neither_an_outage_nor_a_busy_thread_hides_a_swap() {
    for (before, after) in [(Some(Fault::Outage), None), (None, Some(Fault::MarkerOwnerDown)), (None, None)] {
        let (bucket, mut host, mut peer) = published(false);
        fill(&bucket, "data", b"");
        host.load("run/a").and_then(|_| host.load("data/a")).unwrap();
        bucket.lock().fault = before;
        for path in ["run/a", "data/a"].repeat(50) {
            assert_eq!(host.open(path, "r").and_then(|file| host.close(file)).is_ok(), before.is_none());
        }
        bucket.lock().fault = after;
        swap(&bucket, &mut peer, true);
        host.load("data/sub/c").unwrap();
        assert_eq!(host.load("run/a").unwrap(), b"new");
    }
}

#[test]
fn an_earlier_absence_hides_no_name_of_a_new_listing() {
    let (_, mut host, mut peer) = published(false);
    peer.save("a", "w", b"old").and_then(|()| host.list("")).unwrap();
    host.idle(30);
    peer.remove("a").unwrap();
    host.load("a").unwrap_err();
    assert_eq!(host.list("").unwrap(), ["run"]);
    peer.save("a", "w", b"new").unwrap();
    host.idle(31);
    assert_eq!(host.list("").unwrap(), ["a", "run"]);
}

#[test]
fn the_gap_between_two_renames_is_not_cached() {
    for is_remote in [false, true] {
        let (bucket, mut host, mut peer) = published(is_remote);
        host.load("run/a").unwrap();
        fill(&bucket, "tmp", b"new");
        peer.rename("run", "old").unwrap();
        assert!(host.load("run/b").is_err() && host.list("run").is_err());
        peer.rename("tmp", "run").unwrap();
        assert_eq!(host.load("run/b").unwrap(), b"new");
    }
}

#[test]
fn a_rename_that_the_cluster_has_forgotten_costs_one_check() {
    let (bucket, mut host, mut peer) = published(false);
    host.load("run/a").unwrap();
    peer.make_dir("x").and_then(|()| peer.rename("x", "y")).unwrap();
    host.idle(6);
    host.list("y").unwrap();
    bucket.lock().renames.clear();
    let before = bucket.lock().requests;
    (0..50).for_each(|_| drop(host.list("run").unwrap()));
    assert_eq!(bucket.lock().requests - before, 1);
}

#[test]
fn an_open_finds_the_new_file_although_its_directory_cannot_be_checked() {
    let (bucket, mut host, mut peer) = published(false);
    FILES.iter().for_each(|name| drop(host.load(&format!("run/{name}")).unwrap()));
    bucket.lock().fault = Some(Fault::MarkerOwnerDown);
    swap(&bucket, &mut peer, false);
    assert_eq!(FILES.map(|name| host.load(&format!("run/{name}")).unwrap()), [b"new"; 3]);
}

#[test]
fn each_open_of_a_read_only_mount_finds_the_latest_content() {
    let (_bucket, mut host, mut peer) = published(false);
    for content in [b"one", b"two", b"six"] {
        peer.save("run/a", "w", content).unwrap();
        (0..3).for_each(|_| assert_eq!(host.load("run/a").unwrap(), content));
    }
}
