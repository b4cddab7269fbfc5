//! `flock` and `fcntl` on two hosts.

use weir_types::ByteLock;

use super::bucket::Fault;
use super::kernel::Kernel;
use super::site;
use crate::{Errno, FileLock};

fn flock(handle: u64, is_exclusive: bool) -> FileLock {
    FileLock { owner: handle, process: 0, bytes: ByteLock::whole(is_exclusive) }
}

fn take(host: &Kernel, handle: u64) -> bool {
    host.files.try_lock(handle, flock(handle, true)).unwrap()
}

#[test]
fn the_next_holder_reads_what_the_last_one_wrote_although_it_opened_the_file_earlier() {
    for (is_remote, mode) in [(false, "r+"), (true, "r+"), (false, "a"), (true, "a")] {
        let (bucket, mut hosts) = site(is_remote);
        if mode == "r+" {
            bucket.lock().put("count", Vec::new(), None);
        }
        let handles = hosts.each_mut().map(|host| host.open("count", mode).unwrap());
        for (count, (own, other)) in [(0, 1), (1, 0)].repeat(3).into_iter().enumerate() {
            assert!(take(&hosts[own], handles[own]) && !take(&hosts[other], handles[other]));
            assert_eq!(hosts[own].read(handles[own], 0).unwrap(), vec![count as u8; count]);
            hosts[own].write(handles[own], Some(0), &vec![count as u8 + 1; count + 1]).unwrap();
            hosts[own].files.unlock(handles[own], flock(handles[own], false)).unwrap();
        }
    }
}

#[test]
fn ranges_conflict_among_hosts_and_end_with_any_close_of_their_process() {
    let (bucket, mut hosts) = site(false);
    bucket.lock().put("db", vec![0], None);
    let handles = hosts.each_mut().map(|host| host.open("db", "r+").unwrap());
    let range = |text| FileLock { owner: 1, process: 7, bytes: ByteLock::parse(text).unwrap() };
    for (at, text, is_free) in
        [(0, "r0-9", true), (1, "r5-19", true), (0, "w0-4", true), (0, "w5-5", false), (1, "r4-4", false)]
    {
        assert_eq!(hosts[at].files.test_lock(handles[at], range(text)).unwrap().is_none(), is_free, "{text}");
        assert_eq!(hosts[at].files.try_lock(handles[at], range(text)).unwrap(), is_free, "{text}");
    }
    hosts[0].open("db", "r+").and_then(|second| hosts[0].close(second)).unwrap();
    assert!(hosts[1].files.try_lock(handles[1], range("w0-19")).unwrap());
}

#[test]
fn a_lease_follows_its_file_through_a_failover_a_crash_and_a_rename() {
    let (bucket, [mut host, _]) = site(false);
    let leased = || Vec::from_iter(bucket.lock().locks.keys().map(|(key, _)| key.clone()));
    let handle = host.open("a", "x").unwrap();
    assert!(take(&host, handle));
    for has_crashed in [false, true] {
        bucket.lock().locks.clear();
        has_crashed.then(|| host.restart_worker());
        host.idle(6);
        assert_eq!(leased(), ["a"]);
    }
    host.rename("a", "b").unwrap();
    host.idle(1);
    assert_eq!(leased(), ["b"]);
    host.remove("b").and(host.close(handle)).unwrap();
    assert!(leased().is_empty());
}

#[test]
fn a_lock_whose_response_was_lost_is_given_back() {
    let (bucket, [mut host, _]) = site(false);
    let handle = host.open("a", "x").unwrap();
    bucket.lock().fault = Some(Fault::LostResponse);
    host.files.try_lock(handle, flock(handle, true)).unwrap_err();
    host.idle(2);
    bucket.lock().fault = None;
    host.idle(1);
    assert!(bucket.lock().locks.is_empty());
}

#[test]
fn polling_a_lock_uploads_nothing() {
    let (bucket, [mut holder, mut waiter]) = site(true);
    let held = holder.open("a.lock", "x").unwrap();
    assert!(take(&holder, held));
    for _ in 0..3 {
        let handle = waiter.open("a.lock", "w").unwrap();
        assert!(!take(&waiter, handle));
        waiter.close(handle).unwrap();
    }
    assert_eq!(bucket.lock().traffic.0, 0);
}

#[test]
fn hosts_update_different_records_of_one_file() {
    for is_remote in [false, true] {
        let (bucket, mut hosts) = site(is_remote);
        bucket.lock().put("table", b"....".to_vec(), None);
        let handles = hosts.each_mut().map(|host| host.open("table", "r+").unwrap());
        let record = |at| FileLock {
            owner: 1,
            process: 7,
            bytes: ByteLock { first: at, last: at, is_exclusive: true },
        };
        for (own, at, byte) in [(0, 0, b"a"), (1, 1, b"b"), (0, 5, b"c"), (1, 2, b"d")] {
            assert!(hosts[own].files.try_lock(handles[own], record(at)).unwrap());
            hosts[own].write(handles[own], Some(at), byte).unwrap();
        }
        hosts[1].files.unlock(handles[1], record(1)).unwrap();
        assert!(hosts[0].files.try_lock(handles[0], record(1)).unwrap());
        assert_eq!(hosts[0].read(handles[0], 0).unwrap(), b"abd.\0c");
        hosts[1].write(handles[1], Some(2), b"e").and(hosts[1].close(handles[1])).unwrap();
        hosts[0].close(handles[0]).unwrap();
        assert_eq!(hosts[1].load("table").unwrap(), b"abe.\0c");
    }
}

#[test]
fn updates_of_the_same_bytes_or_of_a_shortened_file_conflict() {
    for (mode, theirs) in [("r+", &b".x"[..]), ("w", b"..."), ("w", b"xxxx")] {
        let (bucket, [mut host, mut other]) = site(false);
        bucket.lock().put("table", b"....".to_vec(), None);
        let handle = host.open("table", "r+").unwrap();
        host.write(handle, Some(1), b"a").and(other.save("table", mode, theirs)).unwrap();
        assert_eq!(host.close(handle).unwrap_err().errno, Errno::ESTALE);
        assert!(other.load("table").unwrap().starts_with(theirs));
    }
}

#[test]
fn a_writer_begins_with_the_version_that_another_host_has_updated_since_its_open() {
    let (bucket, mut hosts) = site(false);
    bucket.lock().put("table", b"...".to_vec(), None);
    let handles = hosts.each_mut().map(|host| host.open("table", "r+").unwrap());
    hosts[0].write(handles[0], Some(0), b"a").and(hosts[0].close(handles[0])).unwrap();
    hosts[1].write(handles[1], Some(1), b"b").and(hosts[1].close(handles[1])).unwrap();
    assert_eq!(hosts[0].load("table").unwrap(), b"ab.");
}
