//! `flock` and `fcntl` on two hosts.

use weir_types::ByteLock;

use super::bucket::Fault;
use super::kernel::Kernel;
use super::site;
use crate::FileLock;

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
