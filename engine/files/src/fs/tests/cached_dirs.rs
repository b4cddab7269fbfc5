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
fn published(is_remote: bool, hides_chdir: bool) -> (Arc<Mutex<Bucket>>, Kernel, Kernel) {
    let (bucket, [peer, _]) = site(is_remote);
    fill(&bucket, "run", b"old");
    let machine = Machine { is_read_only: true, has_node: true, hides_chdir, ..Machine::default() };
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

/// `openat`, with the kernel's one retry.
fn load_at(host: &mut Kernel, dir: u64, path: &str) -> std::result::Result<Vec<u8>, Errno> {
    let link = host.link.clone();
    let mut attempt = || -> Result<_> {
        let step =
            |dir, name: &str| host.files.look_up((dir, name.as_bytes()), host.thread).map(|named| named.node);
        let node = path.split('/').try_fold(dir, step)?;
        let handle =
            host.send(|files, request| files.open_to_read(node, request, &mut &*link).map(|_| request.id))?;
        host.read(handle, 0).and_then(|bytes| host.close(handle).map(|()| bytes))
    };
    attempt().or_else(|_| attempt()).map_err(|failure| failure.errno)
}

#[test]
fn a_held_directory_gives_no_file_of_its_successor() {
    let events: [fn(&mut Kernel); 5] = [
        |host| host.idle(1),
        |host| host.idle(61),
        Kernel::restart_worker,
        |host| host.files.poll_renames(),
        |host| assert_eq!(host.load("run/b").unwrap(), b"new"),
    ];
    for (case, event) in (0..16).flat_map(|case| events.map(|event| (case, event))) {
        for name in FILES {
            let (bucket, mut host, mut peer) = published(case & 1 != 0, case & 8 != 0);
            let dir = host.node("run").unwrap();
            match case & 10 {
                0 => host.files.change_dir(dir, 1).unwrap(),
                8 => {}
                _ => host.files.open_dir((dir, 1), 1).unwrap(),
            }
            assert_eq!(load_at(&mut host, dir, "a").unwrap(), b"old");
            swap(&bucket, &mut peer, case & 4 != 0);
            event(&mut host);
            assert_eq!(load_at(&mut host, dir, name), Err(Errno::ESTALE), "{case} {name}");
            assert_eq!(FILES.map(|name| host.load(&format!("run/{name}")).unwrap()), [b"new"; 3]);
        }
    }
}

#[test]
fn an_unreported_chdir_enters_the_successor() {
    for is_restarted in [false, true] {
        let (bucket, mut host, mut peer) = published(false, true);
        host.load("run/a").unwrap();
        is_restarted.then(|| host.restart_worker());
        swap(&bucket, &mut peer, true);
        host.idle(1);
        let dir = host.files.look_up((crate::ROOT, b"run"), 1).unwrap().node;
        assert_eq!(FILES.map(|name| load_at(&mut host, dir, name).unwrap()), [b"new"; 3]);
    }
}

#[test]
fn a_program_that_starts_after_a_swap_gets_only_the_new_directory() {
    for (case, first) in
        (0..8).flat_map(|case| ["run", "run/a", "run/b", "run/sub/c"].map(|first| (case, first)))
    {
        let (bucket, mut host, mut peer) = published(case & 1 != 0, false);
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
        let (_, mut host, mut peer) = published(false, false);
        let dir = host.node("run").unwrap();
        is_listed.then(|| host.list("run").unwrap());
        peer.rename("run", "old").unwrap();
        host.idle(1);
        assert_eq!(host.files.open_dir((dir, 1), 1).unwrap_err().errno, Errno::ESTALE);
        assert_eq!(host.list("run").unwrap_err().errno, Errno::ENOENT);
    }
}

#[test]
fn a_held_directory_outlasts_the_replacement_of_all_its_entries() {
    let (bucket, mut host, mut peer) = published(false, false);
    let dir = host.node("run").unwrap();
    host.files.change_dir(dir, 1).unwrap();
    assert_eq!(FILES.map(|name| load_at(&mut host, dir, name).unwrap()), [b"old"; 3]);
    peer.rename("run/sub", "old").unwrap();
    fill(&bucket, "run", b"new");
    host.idle(61);
    assert_eq!(FILES.map(|name| load_at(&mut host, dir, name).unwrap()), [b"new"; 3]);
}

#[test]
fn a_scan_costs_no_check_and_cached_opens_one_for_each_directory() {
    let (bucket, mut host, _) = published(false, false);
    (0..100).for_each(|number| fill(&bucket, &format!("run/{number}"), b"old"));
    host.files.change_dir(host.node("run").unwrap(), 1).unwrap();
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
        [100, 102, 100, 100]
    );
    assert_eq!(requests(20, |host, _| host.open("run/0/a", "r").and_then(|file| host.close(file))), 1);
}

#[test]
fn a_new_directory_without_files_can_be_held() {
    let (bucket, mut host, mut peer) = published(false, false);
    ["run/a", "run/b"].iter().for_each(|path| peer.remove(path).unwrap());
    host.list("run").unwrap();
    ["run/sub/c", "run/sub", "run"].iter().for_each(|path| peer.remove(path).unwrap());
    fill(&bucket, "run/sub", b"new");
    host.idle(61);
    let dir = host.node("run").unwrap();
    host.files.open_dir((dir, 1), 1).unwrap();
    assert_eq!(load_at(&mut host, dir, "sub/a").unwrap(), b"new");
}

#[test]
fn the_parent_of_a_working_directory_is_held_too() {
    for case in 0..4 {
        let (bucket, reader, mut peer) = published(false, false);
        let mut host = if case & 1 != 0 { reader } else { Kernel::new(&bucket, 3) };
        let [parent, dir] = ["run", "run/sub"].map(|dir| host.node(dir).unwrap());
        host.files.change_dir(dir, 1).unwrap();
        swap(&bucket, &mut peer, case & 2 != 0);
        assert_eq!(load_at(&mut host, parent, "a"), Err(Errno::ESTALE));
    }
}

#[test]
fn neither_an_outage_nor_a_busy_thread_hides_a_swap() {
    for (before, after) in [(Some(Fault::Outage), None), (None, Some(Fault::MarkerOwnerDown)), (None, None)] {
        let (bucket, mut host, mut peer) = published(false, false);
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
    let (_, mut host, mut peer) = published(false, false);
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
    for hides_chdir in [false, true] {
        let (bucket, mut host, mut peer) = published(false, hides_chdir);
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
    let (bucket, mut host, mut peer) = published(false, false);
    host.load("run/a").unwrap();
    peer.make_dir("x").and_then(|()| peer.rename("x", "y")).unwrap();
    host.idle(6);
    host.list("y").unwrap();
    bucket.lock().renames.clear();
    let before = bucket.lock().requests;
    (0..50).for_each(|_| host.open("run/a", "r").and_then(|file| host.close(file)).unwrap());
    assert_eq!(bucket.lock().requests - before, 1);
}

#[test]
fn a_cached_open_that_cannot_be_checked_asks_for_its_file() {
    let (bucket, mut host, mut peer) = published(false, false);
    FILES.iter().for_each(|name| drop(host.load(&format!("run/{name}")).unwrap()));
    bucket.lock().fault = Some(Fault::MarkerOwnerDown);
    swap(&bucket, &mut peer, false);
    assert_eq!(FILES.map(|name| host.load(&format!("run/{name}")).unwrap()), [b"new"; 3]);
}
