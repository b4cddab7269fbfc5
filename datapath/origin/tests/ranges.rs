//! Tests of large objects, which are read with several requests at a time.

use std::time::Duration;

use weir_origin::{OriginError, OriginsHandle};

use crate::support::origin::{Fault, FaultOrigin};
use crate::support::proxy::{self, Proxy};
use crate::support::{bucket, object, origins, origins_with, pattern, read, run, until};

/// Size of the object in bytes. It has more ranges than are requested at first.
const SIZE: usize = 72 << 20;
/// Bandwidth of each connection in bytes per second. Even a busy machine reads much faster, so the client opens further
/// connections.
const SLOW: proxy::Fault = proxy::Fault::Bandwidth(16 << 20);

/// Bytes in which each MiB is different.
fn large(seed: u64) -> Vec<u8> {
    let mut bytes = pattern(seed, 1 << 20).repeat(SIZE >> 20);
    bytes.chunks_mut(1 << 20).zip(0..).for_each(|(chunk, i)| chunk[i as usize] = i);
    bytes
}

fn slow() -> (FaultOrigin, Proxy, Vec<u8>) {
    let (origin, bytes) = (FaultOrigin::start(), large(7));
    origin.put_as("o", &bytes, "large");
    let proxy = Proxy::start(([127, 0, 0, 1], origin.port).into(), &[SLOW]);
    (origin, proxy, bytes)
}

fn get(handle: &OriginsHandle) -> (Vec<u8>, Result<(), OriginError>) {
    run(async { read(&mut handle.get(&bucket("b"), &object("o"), None, None).await.unwrap().chunks).await })
}

#[test]
fn ranges_of_one_version_arrive_in_order() {
    let (origin, proxy, bytes) = slow();
    let (_running, handle) = origins_with(&[&proxy.url()], |c| c.sizes.origin_threads = 3);
    let (got, end) = get(&handle);
    assert_eq!(end, Ok(()));
    assert!(got == bytes);
    let ranges = origin.count("RANGE");
    assert!(origin.count("GET") == 1 && ranges > 2, "{ranges}");
    let heads = proxy.seen.heads.lock().unwrap().to_lowercase();
    assert_eq!(heads.matches("if-match: \"").count(), ranges, "{heads}");
    assert_eq!(handle.stats().bytes, SIZE as u64);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn several_objects_share_the_memory() {
    let (origin, proxy, bytes) = slow();
    let (_running, handle) = origins_with(&[&proxy.url()], |c| c.sizes.origin_bytes = 64 << 20);
    // The origin cannot count this: it learns only later that a request has ended.
    let mut most = 0;
    std::thread::scope(|scope| {
        let readers = [(); 4].map(|()| scope.spawn(|| assert!(get(&handle).0 == bytes)));
        while !readers.iter().all(|reader| reader.is_finished()) {
            most = most.max(handle.stats().streams);
            std::thread::sleep(Duration::from_millis(1));
        }
    });
    // Each object has a request of its own, besides those that read ahead into three quarters of the memory.
    assert!(most <= 12 + 4 + handle.stats().repeats, "{most}");
    assert!(origin.count("RANGE") > 12, "the memory of a range is used again");
}

#[test]
fn the_ranges_in_flight_grow_while_the_reader_waits_for_them() {
    let origin = FaultOrigin::start();
    origin.put_as("o", &vec![0; 128 << 20], "large");
    origin.fail("RANGE", &[Fault::HoldBefore; 8]);
    // Each range takes a second, so that even a busy host sees them in flight together.
    let proxy = Proxy::start(([127, 0, 0, 1], origin.port).into(), &[proxy::Fault::Bandwidth(4 << 20)]);
    let (running, handle) = origins_with(&[&proxy.url()], |c| {
        (c.head_max, c.stall_max) = (Duration::from_secs(600), Duration::from_secs(600));
    });
    std::thread::scope(|scope| {
        scope.spawn(|| get(&handle));
        // The first request brings the bytes before the first range, and then the reader must wait.
        until(|| origin.count("RANGE") >= 8);
        let heads = proxy.seen.heads.lock().unwrap().clone();
        let start = |rest: &str| rest.split('-').next()?.parse::<u64>().ok();
        let first = heads.split("range: bytes=").skip(1).filter_map(start).min().unwrap();
        until(|| handle.stats().bytes >= first);
        (0..8).for_each(|_| origin.release());
        until(|| handle.stats().streams >= 16);
        drop(running);
    });
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_range_that_fails_does_not_end_the_stream() {
    for fault in [Fault::Refuse(403, "AccessDenied"), Fault::Lose] {
        let (origin, proxy, bytes) = slow();
        origin.fail("RANGE", &[fault]);
        let (_running, handle) = origins(&[&proxy.url()]);
        let (got, end) = get(&handle);
        assert_eq!(end, Ok(()), "{fault:?}");
        assert!(got == bytes, "{fault:?}");
    }
}

#[test]
fn a_download_ends_with_the_version_that_it_began_with() {
    let (origin, proxy, old) = slow();
    let (_running, handle) = origins_with(&[&proxy.url()], |c| c.stall_max = Duration::from_secs(600));
    // The object changes before the second range is read.
    origin.fail("RANGE", &[Fault::Serve, Fault::HoldBefore]);
    let (got, end) = std::thread::scope(|scope| {
        let reader = scope.spawn(|| get(&handle));
        origin.wait_for_held();
        origin.put("o", b"new");
        origin.release();
        reader.join().unwrap()
    });
    assert_eq!(end, Ok(()));
    assert!(got == old);
}
