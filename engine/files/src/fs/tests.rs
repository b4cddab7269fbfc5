//! The real calls of two mounts, with the bucket, the hosts and their kernels in memory.

mod bucket;
mod dirs;
mod host;
mod kernel;
mod listings;
mod locks;
mod prefix;
mod round_trips;
mod seeded;
mod swaps;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::{Errno, OpenFlags, Request};
use bucket::{Bucket, Fault};
use kernel::Kernel;

fn site(is_remote: bool) -> (Arc<Mutex<Bucket>>, [Kernel; 2]) {
    let bucket = Arc::<Mutex<Bucket>>::default();
    bucket.lock().is_remote = is_remote;
    (bucket.clone(), [1, 2].map(|number| Kernel::new(&bucket, number)))
}

/// The contents of the files that were set aside in a directory.
fn aside(host: &mut Kernel, dir: &str) -> Vec<Vec<u8>> {
    let names = host.list(dir).unwrap().into_iter().filter(|name| name.starts_with("unsaved-"));
    names.map(|name| host.load(&crate::path::join(dir, &name)).unwrap()).collect()
}

#[test]
fn a_log_that_is_reopened_for_each_event_costs_its_origin_few_uploads() {
    let (bucket, [mut writer, mut reader]) = site(true);
    bucket.lock().put("events", vec![0; 10_000], None);
    let tail = reader.open("events", "r").unwrap();
    for _ in 0..60 {
        writer.idle(1);
        (0..10).for_each(|_| writer.save("events", "a", b"e").unwrap());
    }
    writer.save("done", "w", b"!").unwrap();
    let (uploads, bytes) = bucket.lock().traffic;
    assert!(uploads <= 16 + 60 / 5 + 3 && bytes == 601, "{uploads} {bytes}");
    reader.idle(2);
    assert_eq!(reader.read(tail, 10_000).unwrap(), [b'e'; 600]);
}

#[test]
fn a_refused_file_can_be_removed_and_its_late_retry_replaces_no_newer_object() {
    let (bucket, [mut host, _]) = site(false);
    ["previous", "b"].into_iter().for_each(|name| host.save(name, "w", b"0").unwrap());
    let handles = ["a", "b", "c", "train.log"].map(|name| host.open(name, "w").unwrap());
    handles.into_iter().for_each(|handle| host.write(handle, Some(0), b"mine").unwrap());
    bucket.lock().quota = Some(0);
    handles.into_iter().for_each(|handle| _ = host.close(handle).unwrap_err());
    host.reboot();
    host.idle(10);
    assert_eq!((host.files.unsaved().len(), host.remove("previous").unwrap_err().errno), (4, Errno::EDQUOT));
    ["b", "c"].into_iter().for_each(|name| host.remove(name).unwrap());
    bucket.lock().quota = None;
    bucket.lock().put("a", b"newer".into(), None);
    host.remove("previous").unwrap();
    host.idle(3);
    assert_eq!(["a", "b"].map(|name| host.load(name).unwrap()), [&b"newer"[..], b"0"]);
    assert_eq!((aside(&mut host, ""), host.files.notices().len()), (vec![b"mine".into()], 1));
}

#[test]
fn neither_a_log_nor_a_file_whose_write_has_failed_blocks_anything() {
    for (name, mode, more) in [("run/events", "a", 0), ("run/train.log", "w", 0), ("run/new", "w", 200)] {
        let (bucket, [mut host, _]) = site(false);
        host.make_dir("run").and(host.save("run/old", "w", &[0; 60])).unwrap();
        bucket.lock().quota = Some(100);
        let handle = host.open(name, mode).unwrap();
        host.write(handle, (mode != "a").then_some(0), b"line").unwrap();
        assert!(more == 0 || host.write(handle, Some(4), &vec![0; more]).is_err());
        bucket.lock().quota = Some(60);
        host.close(handle).unwrap_err();
        host.remove("run/old").unwrap();
        host.idle(3);
        assert_eq!(bucket.lock().get(name).unwrap(), b"line");
    }
}

#[test]
fn a_failed_write_leaves_the_object_unless_the_program_repeats_it() {
    for (length, expected) in [(10, &b"old"[..]), (200, &[1; 204])] {
        let (bucket, [mut host, _]) = site(false);
        bucket.lock().quota = Some(100);
        let handle = host.save("a", "w", b"old").and_then(|()| host.open("a", "w")).unwrap();
        host.write(handle, Some(0), &[1; 4])
            .and_then(|()| host.write(handle, Some(4), &[1; 200]))
            .unwrap_err();
        host.idle(3);
        bucket.lock().quota = None;
        host.write(handle, Some(4), &vec![1; length]).unwrap();
        assert_eq!((host.close(handle).is_ok(), &*host.load("a").unwrap()), (length == 200, expected));
    }
}

#[test]
fn unsaved_files_share_the_quota() {
    let (bucket, [mut host, _]) = site(false);
    bucket.lock().quota = Some(100);
    let [first, second] = ["a", "b"].map(|name| host.open(name, "w").unwrap());
    host.write(first, Some(0), &[0; 60]).unwrap();
    assert_eq!(host.write(second, Some(0), &[0; 60]).unwrap_err().errno, Errno::EDQUOT);
}

#[test]
fn open_files_follow_their_directory() {
    let (bucket, [mut host, _]) = site(false);
    host.make_dir("d").and(host.save("d/old", "w", b"1")).unwrap();
    let handles = [("d/old", "r+"), ("d/new", "w")].map(|(path, mode)| host.open(path, mode).unwrap());
    host.rename("d", "e").unwrap();
    handles.into_iter().for_each(|handle| host.write(handle, Some(0), b"2").and(host.close(handle)).unwrap());
    assert!(bucket.lock().objects.keys().eq(["e/new", "e/old"]));
}

#[test]
fn without_listings_files_open_by_name_and_no_listing_is_short() {
    let (bucket, [mut host, mut other]) = site(false);
    host.list("").unwrap();
    other.make_dir("d").and(other.save("d/a", "w", b"1")).unwrap();
    bucket.lock().fault = Some(Fault::Unlisted);
    assert_eq!(host.load("d/a").unwrap(), b"1");
    host.make_dir("new").and(host.save("new/b", "w", b"2")).unwrap();
    assert_eq!(host.list("").unwrap_err().errno, Errno::EIO);
}

#[test]
fn a_late_recovery_leaves_a_rewritten_name_alone() {
    let (bucket, [mut old, mut new]) = site(false);
    let handle = old.open("tmp", "w").unwrap();
    old.write(handle, Some(0), b"old").unwrap();
    bucket.lock().fault = Some(Fault::Outage);
    old.close(handle).unwrap_err();
    bucket.lock().fault = None;
    new.save("tmp", "w", b"new").unwrap();
    new.link.1.files.lock().append(&mut old.link.1.files.lock());
    old.link.1.manifests.lock().values().for_each(|manifest| new.files.recover(manifest).unwrap());
    new.rename("tmp", "model").unwrap();
    new.idle(1);
    assert!(bucket.lock().objects.values().map(|(bytes, _)| bytes).eq([b"new", b"old"]));
}

#[test]
fn a_reader_beside_one_of_two_appenders_gets_the_stored_order() {
    let (bucket, [mut host, mut other]) = site(false);
    host.save("log", "a", &vec![0; 1 << 20]).unwrap();
    let (writer, reader, mut seen) =
        (host.open("log", "a").unwrap(), host.open("log", "r").unwrap(), Vec::new());
    for record in [vec![1; 1 << 20], vec![2], vec![3]] {
        host.write(writer, None, &record).and(other.save("log", "a", b"theirs")).unwrap();
        seen.extend(host.read(reader, seen.len() as u64).unwrap());
    }
    assert!(Some(seen) == bucket.lock().get("log"));
    assert!(host.link.1.files.lock().values().eq([&[2, 3]]), "uploaded bytes leave the staging disk");
}

#[test]
fn a_killed_writer_replaces_any_file_but_a_binary_one() {
    let cases: [(&[u8], &[u8], bool); 5] = [
        (b"old", b"new", true),
        (b"old\0", b"new", true),
        (b"old", b"", true),
        (b"old", b"new\0", false),
        (b"old\0", b"", false),
    ];
    for (old, new, is_stored) in cases {
        let (_, [mut host, mut other]) = site(false);
        let handle = host.save("a", "w", old).and_then(|()| host.open("a", "w")).unwrap();
        host.write(handle, Some(0), new).unwrap();
        host.kill(handle);
        assert_eq!(other.load("a").unwrap(), if is_stored { new } else { old });
        assert_eq!(host.files.notices().is_empty(), is_stored);
    }
}

#[test]
fn a_killed_writer_keeps_its_updates_in_place() {
    for mode in ["r+", "w"] {
        let (_, [mut host, mut other]) = site(false);
        let handle = host.save("a", "w", &[0; 4]).and_then(|()| host.open("a", mode)).unwrap();
        if mode == "w" {
            host.write(handle, Some(0), &[0; 4]).and(host.files.sync(handle)).unwrap();
        }
        host.write(handle, Some(1), &[1, 0]).unwrap();
        host.kill(handle);
        assert_eq!(other.load("a").unwrap(), [0, 1, 0, 0], "{mode}");
    }
}

#[test]
fn a_writer_and_a_follower_go_on_after_another_host_has_rotated_their_log() {
    for is_remote in [false, true] {
        let (bucket, [mut host, mut other]) = site(is_remote);
        let (writer, mut third) = (host.open("log", "a").unwrap(), Kernel::new(&bucket, 3));
        host.write(writer, None, b"1").and(host.files.sync(writer)).unwrap();
        let tail = third.open("log", "r").unwrap();
        other.rename("log", "log.1").and(other.save("log", "w", b"new")).unwrap();
        host.write(writer, None, b"2").and(host.close(writer)).unwrap();
        assert_eq!(["log", "log.1"].map(|name| other.load(name).unwrap()), [&b"new"[..], b"12"]);
        let polls = [0, 1].map(|_| (third.idle(2), third.read(tail, 1).unwrap()).1);
        assert_eq!(polls[1], b"2");
    }
}

#[test]
fn a_scan_takes_few_requests_and_an_open_after_it_finds_the_present_version() {
    for is_read_only in [false, true] {
        let (bucket, names) = (site(false).0, Vec::from_iter((0..300).map(|number| number.to_string())));
        let mut host = Kernel::on(
            &bucket,
            host::Machine { is_read_only, has_node: !is_read_only, ..Default::default() },
        );
        for size in 1..3 {
            names.iter().for_each(|name| drop(bucket.lock().put(name, vec![0; size], None)));
            host.list("").and_then(|_| host.load("0")).unwrap();
            host.idle(20);
            let before = bucket.lock().requests;
            assert!(names.iter().all(|name| host.size(name).unwrap() == size as u64));
            assert!(bucket.lock().requests - before < 80);
        }
        bucket.lock().put("299", b"new".into(), None);
        assert_eq!(host.load("299").unwrap(), b"new");
    }
}

#[test]
fn another_host_never_opens_a_log_without_its_deferred_appends() {
    let (bucket, [mut writer, mut reader]) = site(true);
    (0..40).for_each(|_| writer.save("events", "a", b"e").unwrap());
    assert!(bucket.lock().get("events").unwrap().len() < 40);
    reader.load("events").expect_err("the lookup waits for the writer, whose time stands still");
    writer.files.upload_due(false);
    assert_eq!(reader.load("events").unwrap().len(), 40);
}

#[test]
fn stat_beside_unsent_appends_counts_those_of_other_hosts() {
    let (_, [mut host, mut other]) = site(false);
    let handle = host.open("log", "a").unwrap();
    host.write(handle, None, b"1").and(other.save("log", "a", b"22")).unwrap();
    assert_eq!(host.files.stat(host.node("log").unwrap(), 1).unwrap().size, 3);
}

#[test]
fn open_files_follow_the_renames_of_another_host_and_not_those_before_their_own() {
    let (bucket, [mut host, mut other]) = site(true);
    ["d", "tmp"].into_iter().for_each(|dir| host.make_dir(dir).unwrap());
    host.save("d/old", "w", b"1").and(host.save("d/log", "w", b"1")).unwrap();
    let [log, handles @ ..] =
        [("d/log", "a"), ("d/old", "r+"), ("d/new", "w"), ("d/claimed", "x"), ("tmp/next", "w")]
            .map(|(path, mode)| host.open(path, mode).unwrap());
    handles.into_iter().for_each(|handle| host.write(handle, Some(0), b"2").unwrap());
    other.rename("d", "e").and(other.rename("e", "f")).and(host.write(log, None, b"2")).unwrap();
    host.idle(7);
    handles[..3].iter().for_each(|handle| host.close(*handle).unwrap());
    host.rename("tmp", "d").and(host.write(handles[3], Some(1), b"3")).and(host.close(handles[3])).unwrap();
    let stored = Vec::from_iter(
        bucket.lock().objects.iter().map(|(key, (bytes, _))| format!("{key}={}", bytes.escape_ascii())),
    );
    assert_eq!(stored, ["d/next=23", "f/claimed=2", "f/log=12", "f/new=2", "f/old=2"]);
}

#[test]
fn a_write_that_a_link_would_miss_fails() {
    let (_, [mut host, _]) = site(false);
    let handle = host.open("tmp", "x").unwrap();
    host.write(handle, Some(0), b"1").and(host.link("tmp", "final")).unwrap();
    assert_eq!(host.write(handle, Some(1), b"2").unwrap_err().errno, Errno::EPERM);
}

#[test]
fn a_file_and_a_directory_do_not_both_get_a_name() {
    [false, true].into_iter().for_each(claim_both);
}

fn claim_both(is_remote: bool) {
    let (bucket, [host, mut other]) = site(is_remote);
    let [dir, file] = ["dir", "file"].map(|path| host.name(path).unwrap().0);
    other.make_dir("dir").and(other.save("file", "x", b"1")).unwrap();
    let (flags, request) = (
        OpenFlags { is_exclusive: true, ..OpenFlags::default() },
        Request { id: 1, thread: 1, is_resent: false },
    );
    for late in [host.files.create(dir, flags, request), host.files.make_dir(file, request)] {
        assert_eq!(late.unwrap_err().errno, Errno::EEXIST);
    }
    assert!(bucket.lock().objects.keys().eq(["dir/", "file"]));
}

#[test]
fn no_call_takes_a_moved_file_for_the_one_at_its_old_path() {
    type Call = fn(&mut Kernel) -> crate::Result<()>;
    let cases: [(Call, &str); 5] = [
        (|host| host.save("top/run/f", "w", b"new"), "top/old/f"),
        (|host| host.list("top/run").and_then(|_| host.remove("top/run")), "top/old/f"),
        (|host| host.rename("top/run", "top/next"), "top/old/f"),
        (|host| host.rename("top", "other"), "other/old/f"),
        (|host| host.rename("top/old/f", "top/old/g"), "top/old/g"),
    ];
    for (call, expected) in cases {
        let (bucket, [mut host, mut other]) = site(false);
        host.make_dir("top").and(host.make_dir("top/run")).unwrap();
        let handle = host.open("top/run/f", "x").unwrap();
        host.write(handle, Some(0), b"moved").and(other.rename("top/run", "top/old")).unwrap();
        other.make_dir("top/run").and(call(&mut host)).and(host.close(handle)).unwrap();
        let bucket = bucket.lock();
        let keys = bucket.objects.iter().filter(|(_, (bytes, _))| bytes == b"moved").map(|(key, _)| key);
        assert_eq!(Vec::from_iter(keys), [expected]);
    }
}

#[test]
fn a_walk_in_a_read_only_mount_waits_once_for_many_directories() {
    let (bucket, mut waits) = (Arc::<Mutex<Bucket>>::default(), 0);
    (100..400).for_each(|step| drop(bucket.lock().put(&format!("{step}/shard/weights"), vec![0], None)));
    // Files of the last seconds would cost a check of their directory.
    bucket.lock().clock += 60_000_000_000;
    let host = Kernel::on(&bucket, host::Machine { is_read_only: true, ..Default::default() });
    for (time, name) in (1..).zip(host.list("").unwrap()) {
        let before = bucket.lock().requests;
        assert_eq!(host.files.stat(host.node(&name).unwrap(), 1).unwrap().modified_ns, time);
        waits += u32::from(bucket.lock().requests > before);
    }
    assert_eq!((waits, bucket.lock().requests), (11, 601));
}
