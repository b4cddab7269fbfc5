//! Programs that hold a directory while another host replaces it.

use super::bucket::Fault;
use super::kernel::Kernel;
use super::site;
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

fn look_up(host: &Kernel, dir: u64) -> std::result::Result<bool, Errno> {
    host.files.look_up((dir, b"a"), 1).map(|named| named.node != 0).map_err(|failure| failure.errno)
}

#[test]
fn a_held_directory_never_becomes_its_successor() {
    let ways_to_notice: [fn(&mut Kernel); 4] = [
        |_| (),
        Kernel::restart_worker,
        |host| host.files.poll_renames(),
        |host| assert_eq!(host.load("run/a").unwrap(), b"new"),
    ];
    for (held, is_open) in [("run", false), ("run", true), ("run/sub", false), ("run/sub", true)] {
        for notice in ways_to_notice {
            let (_, [mut host, mut peer]) = site(false);
            fill(&mut peer, b"old");
            let [dir, below] = [held, "run/sub"].map(|dir| host.node(dir).unwrap());
            if is_open { host.files.open_dir((dir, 1), 1) } else { host.files.change_dir(dir, 1) }.unwrap();
            peer.rename("run", "old").unwrap();
            fill(&mut peer, b"new");
            notice(&mut host);
            assert_eq!([look_up(&host, below), look_up(&host, dir)], [Err(Errno::ESTALE); 2]);
            let listed = host.files.read_dir((dir, 0), 1, 0, &mut Vec::new());
            assert!(
                listed.is_err() && host.files.stat(dir, 1).is_err() && host.files.change_dir(dir, 1).is_err()
            );
            assert_eq!(host.load("run/sub/a").unwrap(), b"new");
        }
    }
}

#[test]
fn a_descriptor_holds_the_ancestors_until_it_is_closed() {
    for is_closed in [false, true] {
        let (_, [mut host, mut peer]) = site(false);
        fill(&mut peer, b"old");
        let [parent, dir] = ["run", "run/sub"].map(|dir| host.node(dir).unwrap());
        for _resent in 0..2 {
            host.files.open_dir((dir, 1), 1).unwrap();
            host.restart_worker();
        }
        is_closed.then(|| host.files.close_dir(1));
        replace(&mut peer, "run", "old");
        assert_eq!(host.files.open_dir((parent, 2), 1).is_ok(), is_closed);
    }
}

#[test]
fn a_held_directory_outlasts_its_files_but_not_its_removal() {
    for is_renamed in [false, true] {
        let (bucket, [host, mut peer]) = site(false);
        ["run/a", "tmp/a"].into_iter().for_each(|key| drop(bucket.lock().put(key, vec![1], None)));
        let dir = host.node("run").unwrap();
        host.files.change_dir(dir, 1).unwrap();
        peer.remove("run/a").unwrap();
        assert_eq!(look_up(&host, dir), Ok(false));
        peer.remove("run").unwrap();
        if is_renamed { peer.rename("tmp", "run") } else { peer.make_dir("run") }.unwrap();
        assert_eq!(look_up(&host, dir), Err(Errno::ESTALE));
    }
}

#[test]
fn a_change_that_waits_through_a_rename_spares_the_successor() {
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
        let dir = host.node("run").unwrap();
        host.files.change_dir(dir, 1).unwrap();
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
fn an_outage_of_the_check_withholds_only_the_files_of_a_possible_successor() {
    let (bucket, [mut host, mut peer]) = site(false);
    ["other", "run"].into_iter().for_each(|dir| peer.make_dir(dir).unwrap());
    let dirs = ["other", "run"].map(|dir| host.node(dir).unwrap());
    dirs.into_iter().for_each(|dir| host.files.change_dir(dir, 1).unwrap());
    peer.save("other/a", "w", b"old").unwrap();
    host.files.poll_renames();
    peer.remove("run").unwrap();
    fill(&mut peer, b"new");
    bucket.lock().fault = Some(Fault::MarkerOwnerDown);
    for mode in ["w", "a", "w"] {
        ["other/a", "other/b"].into_iter().for_each(|file| host.save(file, mode, b"own").unwrap());
    }
    host.rename("other/b", "other/a").and_then(|()| host.remove("other/a")).unwrap();
    let calls = [host.load("run/a").map(drop), host.save("run/a", "a", b"old"), host.remove("run/sub")];
    assert_eq!(calls.map(|call| call.unwrap_err().errno), [Errno::EIO; 3]);
    bucket.lock().fault = None;
    dirs.into_iter().for_each(|_| host.files.poll_renames());
    bucket.lock().fault = Some(Fault::MarkerOwnerDown);
    assert_eq!(dirs.map(|dir| look_up(&host, dir)), [Ok(false), Err(Errno::ESTALE)]);
}

#[test]
fn an_open_file_of_a_removed_directory_replaces_nothing() {
    for (name, mode, idle) in
        [("a", "w", 0), ("a", "a", 0), ("a", "a", 5), ("a", "r+", 0), ("unseen", "w", 0)]
    {
        let (bucket, [mut host, mut peer]) = site(false);
        peer.make_dir("run").and_then(|()| peer.save("run/a", "w", b"old")).unwrap();
        host.files.change_dir(host.node("run").unwrap(), 1).unwrap();
        let path = format!("run/{name}");
        let handles = [host.open(&path, mode).unwrap(), host.open("run/free", "w").unwrap()];
        handles
            .into_iter()
            .for_each(|handle| host.write(handle, (mode != "a").then_some(0), b"late").unwrap());
        peer.remove("run/a").and_then(|()| peer.remove("run")).unwrap();
        bucket.lock().fault = Some(Fault::MarkerOwnerDown);
        host.files.poll_renames();
        bucket.lock().fault = None;
        peer.make_dir("run").and_then(|()| peer.save(&path, "w", b"new")).unwrap();
        host.idle(idle);
        assert_eq!(
            handles.map(|handle| host.close(handle).map_err(|failure| failure.errno)),
            [Err(Errno::ESTALE), Ok(())]
        );
        host.idle(10);
        assert_eq!([&path, "run/free"].map(|path| peer.load(path).unwrap()), [&b"new"[..], b"late"]);
        assert_eq!(
            host.rename(&path, "kept").and_then(|()| peer.load("kept")).unwrap() == b"late",
            name == "unseen"
        );
    }
}

#[test]
fn a_new_file_of_a_removed_directory_is_stored_whole() {
    let (_, [mut host, mut peer]) = site(false);
    peer.make_dir("run").unwrap();
    host.files.change_dir(host.node("run").unwrap(), 1).unwrap();
    let handle = host.open("run/a", "w").unwrap();
    peer.remove("run").and_then(|()| peer.make_dir("run")).unwrap();
    for offset in 0..3 {
        host.write(handle, Some(offset), b"x").unwrap();
        host.idle(3);
    }
    assert_eq!(host.close(handle).and_then(|()| peer.load("run/a")).unwrap(), b"xxx");
}

#[test]
fn an_open_file_follows_its_directory_out_of_or_into_a_held_path() {
    let (_, [mut host, mut peer]) = site(false);
    fill(&mut peer, b"old");
    peer.make_dir("tmp").and_then(|()| peer.save("tmp/a", "w", b"tmp")).unwrap();
    let handles = ["run", "tmp"].map(|dir| {
        host.files.change_dir(host.node(dir).unwrap(), 1).unwrap();
        host.open(&format!("{dir}/a"), "a").unwrap()
    });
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
        host.files.change_dir(dir, 1).unwrap();
        peer.remove("run").unwrap();
        assert_eq!(call(&mut host, (dir, b"new")).unwrap_err().errno, Errno::ESTALE);
        assert_eq!(peer.list("").unwrap(), ["in"]);
    }
}

#[test]
fn a_held_directory_outlasts_other_renames_and_its_own() {
    let (bucket, [mut host, mut peer]) = site(false);
    fill(&mut peer, b"old");
    let dir = host.node("run").unwrap();
    replace(&mut peer, "run", "earlier");
    host.files.change_dir(dir, 1).unwrap();
    peer.make_dir("run/sub").unwrap();
    replace(&mut peer, "run/sub", "moved");
    assert_eq!(look_up(&host, dir), Ok(true));
    host.remove("run/sub/a").unwrap();
    host.rename("run", "own").unwrap();
    bucket.lock().fault = Some(Fault::Unlisted);
    assert_eq!(host.load("own/a").unwrap(), b"new");
    bucket.lock().fault = None;
    assert_eq!(look_up(&host, dir), Ok(true));
    replace(&mut peer, "own", "later");
    host.files.poll_renames();
    assert_eq!(host.files.take_moved_dirs(), [(ROOT, "own".to_owned())]);
    assert_eq!(look_up(&host, dir), Err(Errno::ESTALE));
}

#[test]
fn only_a_held_directory_costs_requests() {
    let (bucket, [host, mut peer]) = site(false);
    fill(&mut peer, b"old");
    let dirs = ["run", "run/sub"].map(|dir| host.node(dir).unwrap());
    let requests = || {
        let before = bucket.lock().requests;
        host.files.poll_renames();
        look_up(&host, dirs[1]).unwrap();
        bucket.lock().requests - before
    };
    host.list("run").unwrap();
    assert_eq!(requests(), 1);
    dirs.into_iter().for_each(|dir| host.files.change_dir(dir, 1).unwrap());
    assert_eq!(requests(), 3);
}

#[test]
fn a_directory_that_has_replaced_one_with_a_marker_outlasts_its_last_file() {
    for (had_file, seconds) in [(false, 0), (true, 1)] {
        let (_, [mut host, mut peer]) = site(false);
        ["c", "t"].into_iter().for_each(|dir| peer.make_dir(dir).unwrap());
        peer.save("t/a", "w", b"1").unwrap();
        had_file.then(|| peer.save("c/a", "w", b"0").unwrap());
        let dir = host.node("c").unwrap();
        had_file.then(|| peer.remove("c/a").unwrap());
        peer.remove("c").and_then(|()| peer.rename("t", "c")).unwrap();
        host.idle(seconds);
        look_up(&host, dir).unwrap();
        host.send(|files, request| files.unlink((dir, b"a"), request)).unwrap();
        assert_eq!(peer.list("c").unwrap(), [""; 0]);
    }
}

#[test]
fn a_removal_is_noticed_whoever_makes_the_successor() {
    for (key, fails_over) in [("run/a", false), ("run/a", true), ("run/sub/a", true)] {
        let (bucket, [host, mut peer]) = site(true);
        bucket.lock().put("run/a", vec![1], None);
        let dir = host.node("run").unwrap();
        host.files.change_dir(dir, 1).and_then(|()| host.node("run/a")).unwrap();
        peer.remove("run/a").and_then(|()| peer.remove("run")).unwrap();
        bucket.lock().put(key, vec![1], None);
        fails_over.then(|| bucket.lock().fail_over());
        assert_eq!(look_up(&host, dir), Err(Errno::ESTALE));
    }
}

#[test]
fn a_held_directory_outlasts_a_failover_with_any_survivor() {
    for (survivor, mode) in [(Some("run/b"), "w"), (Some("run/sub/deep/b"), "w"), (None, "a")] {
        for fault in [None, Some(Fault::Unlisted)] {
            let (bucket, [mut host, mut peer]) = site(false);
            survivor.into_iter().chain(["run/a"]).for_each(|key| drop(bucket.lock().put(key, vec![1], None)));
            let dir = host.node("run").unwrap();
            host.files.change_dir(dir, 1).and_then(|()| host.node("run/a")).unwrap();
            peer.save("run/a", mode, b"later").unwrap();
            bucket.lock().fail_over();
            for fault in [fault, None] {
                bucket.lock().fault = fault;
                assert_eq!(look_up(&host, dir), Ok(true));
                host.idle(31);
            }
            let before = bucket.lock().requests;
            host.files.poll_renames();
            assert_eq!(bucket.lock().requests - before, 1);
        }
    }
}
