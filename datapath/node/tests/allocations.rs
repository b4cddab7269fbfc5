//! Reading whole cached objects must not allocate memory.

mod http;

use std::alloc::System;

use http::{bytes, start};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static COUNTED: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Number of reads that are measured.
const READS: usize = 2_000;
/// Allocations that the node's other threads (Raft, clocks) may make meanwhile: far less than one per read.
const OTHERS_MAX: usize = READS / 10;
/// Number of attempts. Other threads allocate in bursts, such as after startup, and may spoil one attempt. An
/// allocation caused by the reads would show in every attempt.
const ATTEMPTS_MAX: usize = 5;

#[test]
fn reads_of_what_is_at_hand_allocate_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 1, 1);
    let mut client = node.client();
    client.make_bucket("b", "relaxed");
    for size in [0usize, 4096, 64 << 10, 200_000, 1 << 20] {
        let content = bytes(size as u64, size);
        assert_eq!(client.ask(&format!("PUT /v1/objects/b/o{size}?provider=ais"), "", &content), 200);
        for line in [format!("GET /v1/objects/b/o{size}?provider=ais"), format!("GET /b/o{size}")] {
            for _ in 0..20 {
                assert_eq!(client.ask(&line, "", b""), 200);
            }
            let mut counts = Vec::with_capacity(ATTEMPTS_MAX);
            let is_quiet = (0..ATTEMPTS_MAX).any(|_| {
                let counted = Region::new(COUNTED);
                for _ in 0..READS {
                    assert_eq!(client.ask(&line, "", b""), 200);
                }
                let made = counted.change();
                assert!(client.body == content);
                let made = made.allocations + made.reallocations;
                counts.push(made);
                made <= OTHERS_MAX
            });
            assert!(is_quiet, "{line}: {counts:?} allocations in {READS} reads");
        }
    }
}
