//! Programs in the mount of a prefix while another host replaces that prefix.

use super::bucket::Fault;
use super::host::Machine;
use super::kernel::Kernel;
use super::site;
use crate::{Cluster as _, Errno, ROOT};

const FILES: [&str; 3] = ["a", "b", "sub/c"];
const STALE: Loaded = Err(Errno::ESTALE);

type Loaded = Result<&'static str, Errno>;

/// A writable mount, a read-only one, or one that sees no `chdir`.
fn mounted(kind: u32) -> Kernel {
    let (is_read_only, hides_chdir) = (kind > 0, kind > 1);
    let machine =
        Machine { has_prefix: true, has_node: true, is_read_only, hides_chdir, ..Machine::default() };
    Kernel::on(&site(false).0, machine)
}

fn publish(host: &Kernel, text: &str) {
    for dir in ["sub", ""] {
        host.link.report_removal(dir).unwrap();
    }
    let mut bucket = host.link.0.lock();
    FILES.iter().for_each(|name| drop(bucket.put(name, text.into(), None)));
    bucket.clock += 60_000_000_000;
}

fn rename_away(host: &Kernel) {
    let mut bucket = host.link.0.lock();
    bucket.renames.push((String::new(), "../old/".into()));
    for (key, (bytes, _)) in std::mem::take(&mut bucket.objects) {
        bucket.put(&format!("../old/{key}"), bytes, None);
    }
}

fn run_as(host: &mut Kernel, process: u32) -> &mut Kernel {
    (host.thread, *host.link.1.caller.lock()) = (process, Some(process));
    host
}

fn load(host: &mut Kernel, process: u32, path: &str) -> Loaded {
    let bytes = run_as(host, process).load(path).map_err(|failure| failure.errno)?;
    Ok(["old", "new", "third"].into_iter().find(|text| text.as_bytes() == bytes).unwrap())
}

fn enter(host: &mut Kernel, process: u32, dir: &str) {
    let node = run_as(host, process).node(dir).unwrap();
    if host.link.1.hides_chdir {
        host.files.stat(ROOT, process).unwrap();
    } else {
        host.files.change_dir(node, process).unwrap();
    }
    host.link.1.inside.lock().push(process);
}

fn leave(host: &mut Kernel, process: u32) {
    host.files.close_dir(process.into());
    host.link.1.inside.lock().retain(|other| *other != process);
}

#[test]
fn only_the_holders_of_a_replaced_prefix_fail_and_only_until_they_leave() {
    let events: [fn(&mut Kernel); 5] = [
        |host| host.idle(1),
        |host| host.idle(61),
        Kernel::restart_worker,
        |host| (0..2).for_each(|_| host.files.poll_renames()),
        |host| assert_eq!(load(host, 2, "b"), Ok("new")),
    ];
    for (case, event) in (0..24).flat_map(|case| events.map(|event| (case, event))) {
        for name in FILES {
            let (mut host, dir) = (mounted(case / 8), if case & 1 == 0 { "" } else { "sub" });
            publish(&host, "old");
            if case & 2 == 0 {
                enter(&mut host, 1, dir);
            } else {
                host.files.open_dir((host.node(dir).unwrap(), 1), 1).unwrap();
            }
            assert_eq!(load(&mut host, 1, "a"), Ok("old"));
            publish(&host, "new");
            event(&mut host);
            assert_eq!(load(&mut host, 1, name), STALE, "{case} {name}");
            (case & 4 != 0).then(|| host.restart_worker());
            assert_eq!(FILES.map(|name| load(&mut host, 2, name)), [Ok("new"); 3]);
            host.idle(1);
            // The kernel has the new directory's name now.
            let sub = host.node("sub").unwrap();
            assert!(run_as(&mut host, 1).files.look_up((sub, b"c"), 1).is_err() && host.list("").is_err());
            assert!(host.send(|files, request| files.unlink((ROOT, b"a"), request)).is_err());
            leave(&mut host, 1);
            assert_eq!(FILES.map(|name| load(&mut host, 1, name)), [Ok("new"); 3]);
        }
    }
}

#[test]
fn a_child_inherits_a_stale_working_directory_until_it_leaves() {
    for kind in 0..2 {
        let mut host = mounted(kind);
        publish(&host, "old");
        enter(&mut host, 1, "");
        assert_eq!(load(&mut host, 1, "a"), Ok("old"));
        publish(&host, "new");
        host.idle(1);
        // Process 2 is the first to meet the successor.
        enter(&mut host, 2, "");
        host.link.1.inside.lock().extend([10, 100, 110, 20]);
        enter(&mut host, 11, "");
        let loaded = [1, 100, 10, 12, 11, 110, 2, 20].map(|process| load(&mut host, process, "a").is_ok());
        assert_eq!(loaded, [false, false, false, true, true, true, true, true]);
        assert!(run_as(&mut host, 1).files.change_dir(ROOT, 1).is_err());
        leave(&mut host, 1);
        enter(&mut host, 1, "");
        assert_eq!([1, 10].map(|process| load(&mut host, process, "b")), [Ok("new"), STALE]);
        publish(&host, "third");
        host.idle(1);
        assert_eq!([1, 2, 3].map(|process| load(&mut host, process, "b")), [STALE, STALE, Ok("third")]);
    }
}

#[test]
fn a_child_that_starts_after_the_replacement_stays_stale_without_its_parent() {
    // Process 3 has a session of its own. After another process has entered, it could be a child of that one.
    for (child, has_entrant) in [(10, false), (10, true), (3, false)] {
        for case in 0..12 {
            let mut host = mounted(case / 4);
            publish(&host, "old");
            enter(&mut host, 1, "");
            assert_eq!(load(&mut host, 1, "a"), Ok("old"));
            publish(&host, "new");
            host.files.poll_renames();
            has_entrant.then(|| enter(&mut host, 2, ""));
            host.link.1.inside.lock().push(child);
            leave(&mut host, 1);
            if case & 2 == 0 {
                enter(&mut host, 1, "")
            } else {
                host.link.1.ended.lock().push(1)
            }
            (case & 1 != 0).then(|| (0..2).for_each(|_| host.files.poll_renames()));
            assert_eq!(load(&mut host, child, "a"), STALE, "{child} {case}");
            leave(&mut host, child);
            host.files.poll_renames();
            assert!(!host.files.tree().holders.has_scopes());
        }
    }
}

#[test]
fn the_daemon_of_a_new_program_gets_the_successor() {
    for kind in 0..3 {
        let mut host = mounted(kind);
        publish(&host, "old");
        enter(&mut host, 1, "");
        assert_eq!(load(&mut host, 1, "a"), Ok("old"));
        publish(&host, "new");
        host.files.poll_renames();
        enter(&mut host, 2, "");
        host.link.1.inside.lock().extend([20, 3]);
        leave(&mut host, 2);
        host.link.1.ended.lock().push(2);
        assert_eq!([20, 3, 1].map(|process| load(&mut host, process, "a")), [Ok("new"), Ok("new"), STALE]);
    }
}

#[test]
fn a_prefix_that_was_renamed_away_is_not_shown_as_empty() {
    for kind in 0..3 {
        let mut host = mounted(kind);
        publish(&host, "old");
        host.list("").and_then(|_| host.load("a")).unwrap();
        rename_away(&host);
        host.idle(1);
        host.load("a").unwrap_err();
        for _ in 0..2 {
            assert_eq!(host.list("").unwrap_err().errno, Errno::ESTALE);
            host.files.stat(ROOT, 1).unwrap();
            host.restart_worker();
        }
        publish(&host, "new");
        assert_eq!(host.list("").unwrap(), ["a", "b", "sub"]);
        host.link.0.lock().objects.clear();
        host.idle(61);
        assert_eq!(host.list("").unwrap(), [""; 0]);
    }
    let mut host = mounted(0);
    publish(&host, "old");
    host.list("").unwrap();
    rename_away(&host);
    host.save("a", "w", b"new").and_then(|()| host.remove("a")).unwrap();
    assert_eq!(host.list("").unwrap(), [""; 0]);
}

#[test]
fn an_open_file_follows_its_prefix_or_is_stored_aside() {
    for (mode, is_denied) in ["w", "a"].into_iter().flat_map(|mode| [(mode, false), (mode, true)]) {
        let mut host = mounted(0);
        publish(&host, "old");
        let handle = host.open("a", mode).unwrap();
        host.write(handle, (mode != "a").then_some(0), b"late").unwrap();
        rename_away(&host);
        host.link.0.lock().fault = is_denied.then_some(Fault::DenialOutside);
        assert_eq!(load(&mut host, 1, "a"), Err(Errno::ENOENT));
        assert_eq!(host.close(handle).is_err(), is_denied);
        host.reboot();
        host.idle(5);
        assert!(host.link.0.lock().objects.keys().all(|key| key.starts_with("../")));
        publish(&host, "new");
        host.idle(5);
        host.remove("b").unwrap();
        let names = host.list("").unwrap();
        let aside =
            names.iter().find(|name| name.starts_with("unsaved-")).map(|name| host.load(name).unwrap());
        let moved = String::from_utf8(host.link.0.lock().get("../old/a").unwrap()).unwrap();
        let expected = if mode == "a" { "oldlate" } else { "late" };
        assert_eq!(
            (&*moved, aside),
            if is_denied { ("old", Some(b"late".into())) } else { (expected, None) }
        );
        assert_eq!(load(&mut host, 1, "a"), Ok("new"));
    }
}

#[test]
fn a_program_may_wait_in_a_prefix_for_its_creation() {
    for kind in 0..3 {
        let mut host = mounted(kind);
        enter(&mut host, 1, "");
        assert_eq!(load(&mut host, 1, "a"), Err(Errno::ENOENT));
        publish(&host, "new");
        host.idle(6);
        assert_eq!(FILES.map(|name| load(&mut host, 1, name)), [Ok("new"); 3]);
    }
}

#[test]
fn invisible_processes_fail_together_if_one_may_be_in_the_old_prefix() {
    for (kind, has_entered) in (0..3).flat_map(|kind| [(kind, false), (kind, true)]) {
        let mut host = mounted(kind);
        publish(&host, "old");
        enter(&mut host, u32::from(!has_entered), "");
        assert_eq!(load(&mut host, 0, "a"), Ok("old"));
        publish(&host, "new");
        host.idle(1);
        let expected = if has_entered || kind == 2 { STALE } else { Ok("new") };
        assert_eq!([0, 2].map(|process| load(&mut host, process, "a")), [expected, Ok("new")]);
        drop(run_as(&mut host, 0).files.change_dir(ROOT, 0));
        assert_eq!(load(&mut host, 0, "a"), expected);
    }
}

#[test]
fn an_open_file_of_a_removed_prefix_replaces_nothing() {
    for mode in ["w", "a", "r+"] {
        let mut host = mounted(0);
        publish(&host, "old");
        enter(&mut host, 1, "");
        let handle = host.open("a", mode).unwrap();
        host.write(handle, (mode != "a").then_some(0), b"late").unwrap();
        publish(&host, "new");
        assert_eq!(host.close(handle).unwrap_err().errno, Errno::ESTALE);
        host.idle(10);
        assert_eq!(load(&mut host, 2, "a"), Ok("new"));
    }
}

#[test]
fn a_prefix_costs_checks_only_while_it_is_held() {
    let mut host = mounted(0);
    publish(&host, "old");
    host.load("a").and_then(|_| host.list("sub")).unwrap();
    let requests = |host: &Kernel| {
        let before = host.link.0.lock().requests;
        host.files.poll_renames();
        host.node("a").unwrap();
        host.link.0.lock().requests - before
    };
    assert_eq!(requests(&host), 1);
    enter(&mut host, 1, "");
    assert_eq!(requests(&host), 3);
    host.link.0.lock().fault = Some(Fault::MarkerOwnerDown);
    assert_eq!(FILES.map(|name| load(&mut host, 1, name)), [Ok("old"); 3]);
}
