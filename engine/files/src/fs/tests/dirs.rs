//! Programs in a writable mount while another host replaces their directory.

use std::sync::atomic::Ordering::Relaxed;

use super::bucket::Fault;
use super::kernel::Kernel;
use super::{aside, site};
use crate::{Errno, OpenFlags, ROOT, Result};

fn fill(host: &mut Kernel, text: &[u8]) {
    ["run", "run/sub"].into_iter().for_each(|dir| host.make_dir(dir).unwrap());
    ["run/a", "run/sub/a"].into_iter().for_each(|file| host.save(file, "w", text).unwrap());
}

fn replace(host: &mut Kernel, from: &str, to: &str) {
    host.rename(from, to).unwrap();
    host.make_dir(from).unwrap();
    host.save(&format!("{from}/a"), "w", b"new").unwrap();
}

/// `unlinkat` of `a` or of a path to it, with the kernel's one retry.
fn unlink_at(host: &mut Kernel, dir: u64, through: &[&str]) -> std::result::Result<(), Errno> {
    let mut attempt = || {
        let step = |dir, name: &&str| host.files.look_up((dir, name.as_bytes()), 1).map(|named| named.node);
        let parent = through.iter().try_fold(dir, step)?;
        step(parent, &"a").and_then(|_| host.send(|files, request| files.unlink((parent, b"a"), request)))
    };
    attempt().or_else(|_| attempt()).map_err(|failure| failure.errno)
}

#[test]
fn only_a_program_inside_a_replaced_directory_cannot_change_its_successor() {
    // The program's way into the mount, and whether that is inside.
    type Way = fn(&mut Kernel);
    let ways: [(Way, bool); 7] = [
        (|host| _ = host.enter("run"), true),
        (|host| _ = host.enter("run/sub"), true),
        (|host| host.files.open_dir((host.node("run/sub").unwrap(), 1), 1).unwrap(), true),
        (
            |host| {
                host.enter("run");
                host.link.1.working_dir.store(0, Relaxed);
            },
            true,
        ),
        (|host| _ = ["run", ""].map(|dir| host.enter(dir)), false),
        (|host| host.list("run").map(drop).unwrap(), false),
        (|_| (), false),
    ];
    for (case, (way, is_inside)) in (0..8).flat_map(|case| ways.map(|way| (case, way))) {
        let (_, [mut host, mut peer]) = site(false);
        fill(&mut peer, b"old");
        let (dir, through) = (host.node("run").unwrap(), &["sub"][..case & 1]);
        way(&mut host);
        match case & 2 {
            0 => peer.rename("run", "old").unwrap(),
            _ => ["run/a", "run/sub/a", "run/sub", "run"].iter().for_each(|path| peer.remove(path).unwrap()),
        }
        fill(&mut peer, b"new");
        (case & 4 != 0).then(|| host.restart_worker());
        assert_eq!(
            unlink_at(&mut host, dir, through),
            if is_inside { Err(Errno::ESTALE) } else { Ok(()) },
            "{case}"
        );
        assert_eq!(peer.load(["run/a", "run/sub/a"][case & 1]).is_ok(), is_inside);
        host.save("run/sub/b", "w", b"by path").unwrap();
    }
}

#[test]
fn a_directory_outlasts_its_files_other_renames_an_outage_and_a_failover() {
    let events: [fn(&mut Kernel, &mut Kernel); 5] = [
        |_, peer| ["run/a", "run/sub/a", "run/sub"].iter().for_each(|path| peer.remove(path).unwrap()),
        |_, peer| replace(peer, "run/sub", "moved"),
        |host, _| host.rename("run", "own").and_then(|()| host.rename("own", "run")).unwrap(),
        |host, _| host.link.0.lock().fault = Some(Fault::MarkerOwnerDown),
        |host, _| host.link.0.lock().fail_over(),
    ];
    for event in events {
        let (bucket, [mut host, mut peer]) = site(false);
        fill(&mut peer, b"old");
        let dir = host.enter("run");
        event(&mut host, &mut peer);
        peer.save("run/a", "w", b"later").unwrap();
        assert_eq!(unlink_at(&mut host, dir, &[]), Ok(()));
        bucket.lock().fault = None;
        replace(&mut peer, "run", "old");
        assert_eq!(unlink_at(&mut host, dir, &[]), Err(Errno::ESTALE));
        assert_eq!(host.files.take_moved_dirs(), [(ROOT, "run".to_owned())]);
    }
}

#[test]
fn no_kind_of_change_reaches_the_successor() {
    type Call = fn(&mut Kernel, u64, u64) -> Result<()>;
    let calls: [Call; 8] = [
        |host, dir, _| host.send(|files, request| files.rename((dir, b"a"), (ROOT, b"out"), false, request)),
        |host, dir, _| host.send(|files, request| files.rename((ROOT, b"in"), (dir, b"a"), false, request)),
        |host, dir, _| host.send(|files, request| files.rename((ROOT, b"open"), (dir, b"a"), false, request)),
        |host, dir, _| {
            host.send(|files, request| files.rename((ROOT, b"tmp"), (dir, b"new"), false, request))
        },
        |host, _, file| host.send(|files, request| files.link(file, (ROOT, b"out"), request).map(drop)),
        |host, dir, _| host.send(|files, request| files.unlink((dir, b"a"), request)),
        |host, dir, _| {
            host.send(|files, request| files.create((dir, b"b"), OpenFlags::default(), request).map(drop))
        },
        |host, _, file| {
            let flags = OpenFlags { truncates: true, ..OpenFlags::default() };
            host.send(|files, request| files.open_to_write(file, flags, request))
        },
    ];
    for call in calls {
        let (_, [mut host, mut peer]) = site(false);
        fill(&mut peer, b"old");
        let dir = host.enter("run");
        host.make_dir("tmp").and_then(|()| host.save("in", "w", b"in")).unwrap();
        host.open("open", "w").unwrap();
        let file = host.node("run/a").unwrap();
        replace(&mut peer, "run", "old");
        assert_eq!(call(&mut host, dir, file).unwrap_err().errno, Errno::ESTALE);
        assert_eq!(peer.load("run/a").unwrap(), b"new");
        assert_eq!(peer.list("run").unwrap(), ["a"]);
    }
}

#[test]
fn an_open_file_of_a_removed_directory_replaces_nothing() {
    for (name, mode, idle) in
        [("a", "w", 0), ("a", "a", 0), ("a", "a", 5), ("a", "r+", 0), ("unseen", "w", 0)]
    {
        let (_, [mut host, mut peer]) = site(false);
        peer.make_dir("run").and_then(|()| peer.save("run/a", "w", b"old")).unwrap();
        let path = format!("run/{name}");
        let handles = [host.open(&path, mode).unwrap(), host.open("run/free", "w").unwrap()];
        handles
            .into_iter()
            .for_each(|handle| host.write(handle, (mode != "a").then_some(0), b"late").unwrap());
        peer.remove("run/a").and_then(|()| peer.remove("run")).unwrap();
        peer.make_dir("run").and_then(|()| peer.save(&path, "w", b"new")).unwrap();
        host.idle(idle);
        assert_eq!(
            handles.map(|handle| host.close(handle).map_err(|failure| failure.errno)),
            [Err(Errno::ESTALE), Ok(())]
        );
        host.idle(10);
        assert_eq!([&path, "run/free"].map(|path| peer.load(path).unwrap()), [&b"new"[..], b"late"]);
        assert_eq!(aside(&mut peer, "run"), Vec::from_iter((name == "unseen").then_some(b"late")));
    }
}

#[test]
fn a_new_file_of_a_removed_directory_is_stored_whole() {
    let (_, [mut host, mut peer]) = site(false);
    peer.make_dir("run").unwrap();
    let handle = host.open("run/a", "w").unwrap();
    peer.remove("run").and_then(|()| peer.make_dir("run")).unwrap();
    for offset in 0..3 {
        host.write(handle, Some(offset), b"x").unwrap();
        host.idle(3);
    }
    assert_eq!(host.close(handle).and_then(|()| peer.load("run/a")).unwrap(), b"xxx");
}

#[test]
fn an_open_file_follows_its_directory_out_of_or_into_a_path() {
    let (_, [mut host, mut peer]) = site(false);
    fill(&mut peer, b"old");
    peer.make_dir("tmp").and_then(|()| peer.save("tmp/a", "w", b"tmp")).unwrap();
    let handles = ["run", "tmp"].map(|dir| host.open(&format!("{dir}/a"), "a").unwrap());
    peer.rename("run", "old").and_then(|()| peer.rename("tmp", "run")).unwrap();
    for handle in handles {
        host.write(handle, None, b"+").and_then(|()| host.close(handle)).unwrap();
    }
    assert_eq!(["old/a", "run/a"].map(|path| peer.load(path).unwrap()), [b"old+", b"tmp+"]);
}

#[test]
fn no_new_name_brings_a_removed_directory_back() {
    type Call = fn(&mut Kernel, (u64, &[u8])) -> Result<()>;
    let calls: [Call; 4] = [
        |host, name| host.send(|files, request| files.create(name, OpenFlags::default(), request).map(drop)),
        |host, name| host.send(|files, request| files.make_dir(name, request).map(drop)),
        |host, name| host.send(|files, request| files.rename((ROOT, b"in"), name, false, request)),
        |host, name| {
            let file = host.node("in")?;
            host.send(|files, request| files.link(file, name, request).map(drop))
        },
    ];
    for call in calls {
        let (_, [mut host, mut peer]) = site(false);
        host.make_dir("run").and_then(|()| host.save("in", "w", b"in")).unwrap();
        let dir = host.node("run").unwrap();
        peer.remove("run").unwrap();
        assert_eq!(call(&mut host, (dir, b"new")).unwrap_err().errno, Errno::ESTALE);
        assert_eq!(peer.list("").unwrap(), ["in"]);
    }
}

#[test]
fn a_directory_that_has_replaced_one_with_a_marker_outlasts_its_last_file() {
    for (had_file, seconds) in [(false, 0), (true, 1)] {
        let (_, [mut host, mut peer]) = site(false);
        ["c", "t"].into_iter().for_each(|dir| peer.make_dir(dir).unwrap());
        peer.save("t/a", "w", b"1").unwrap();
        had_file.then(|| peer.save("c/a", "w", b"0").unwrap());
        host.node("c").unwrap();
        had_file.then(|| peer.remove("c/a").unwrap());
        peer.remove("c").and_then(|()| peer.rename("t", "c")).unwrap();
        host.idle(seconds);
        host.remove("c/a").unwrap();
        assert_eq!(peer.list("c").unwrap(), [""; 0]);
    }
}
