//! The caches of a read-only mount.

use super::host::Machine;
use super::*;

/// A listed mount of 300 keys, each of one byte.
fn mounted(suffix: &str) -> (Arc<Mutex<Bucket>>, Kernel, Vec<String>) {
    let (bucket, names) =
        (Arc::<Mutex<Bucket>>::default(), Vec::from_iter((100..400).map(|n| n.to_string())));
    for name in &names {
        bucket.lock().put(&format!("{name}{suffix}"), vec![0], None);
    }
    let host = Kernel::on(&bucket, Machine { is_read_only: true, ..Machine::default() });
    assert_eq!(host.list("").unwrap(), names);
    bucket.lock().requests = 0;
    (bucket, host, names)
}

fn archive(host: &mut Kernel, name: &str) -> Result<usize, Errno> {
    let size = host.stat(name).unwrap().size as usize;
    assert_eq!(host.load(name).map_err(|failure| failure.errno)?.len(), size, "{name}");
    Ok(size)
}

#[test]
fn stat_and_open_agree_or_the_open_fails() {
    let (bucket, mut host, names) = mounted("");
    let outcomes = Vec::from_iter(names.iter().map(|name| {
        bucket.lock().put(name, vec![0; 2], None);
        archive(&mut host, name)
    }));
    assert_eq!((&outcomes[..30], outcomes[299]), (&[Ok(2); 30][..], Err(Errno::EAGAIN)));
    assert!(names.iter().all(|name| archive(&mut host, name) == Ok(2)));
}

#[test]
fn polling_files_never_fails() {
    let (bucket, mut host, names) = mounted("");
    for (size, name) in (2..1000).zip(names[..3].iter().cycle()) {
        bucket.lock().put(name, vec![0; size], None);
        assert_eq!(archive(&mut host, name), Ok(size));
    }
}

#[test]
fn a_scan_stays_cached() {
    let (bucket, host, names) = mounted("");
    assert!(names.iter().all(|name| host.stat(name).unwrap().size == 1));
    assert_eq!(bucket.lock().requests, 4);
}

#[test]
fn short_epochs_stay_within_the_budget() {
    let (bucket, mut host, names) = mounted("");
    for name in names.iter().cycle().take(900) {
        archive(&mut host, name).unwrap();
    }
    assert_eq!(bucket.lock().requests, 2 * 900 + 31, "each open and each read takes one");
}

#[test]
fn a_walk_waits_once_for_many_directories() {
    let (bucket, host, names) = mounted("/shard/weights");
    let mut waits = 0;
    for (time, name) in (1..).zip(&names) {
        let before = bucket.lock().requests;
        assert_eq!(host.stat(name).unwrap().modified_ns, time);
        waits += u32::from(bucket.lock().requests > before);
    }
    assert_eq!((waits, bucket.lock().requests), (11, 600));
}
