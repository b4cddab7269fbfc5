//! `/metrics` shows acknowledged changes that are only in the journal, until write-back has written their
//! files.

use std::time::{Duration, Instant};

use crate::support::{Running, start};

/// Time limit for an expected event. After it, the test fails.
const WAIT_MAX: Duration = Duration::from_secs(180);

/// `weir_disk_unfiled` and `weir_disk_unfiled_bytes` of the only disk.
fn pending_write_back(node: &Running) -> (u64, u64) {
    let (status, text) = node.ask("GET /metrics", b"");
    assert_eq!(status, 200, "{text}");
    let of = |name: &str| {
        let line = text.lines().find(|line| line.starts_with(&format!("{name}{{mountpath=")));
        let line = line.unwrap_or_else(|| panic!("{name} in {text}"));
        line.rsplit_once(' ').unwrap().1.parse().unwrap()
    };
    (of("weir_disk_unfiled"), of("weir_disk_unfiled_bytes"))
}

#[test]
fn journaled_objects_without_a_file_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &["mp1"], |_| {}).unwrap();
    assert_eq!(node.ask("PUT /kept", b"").0, 200);
    let begun = Instant::now();
    // Write-back starts 50 ms after the last change. One reading of the metrics may come too late, so retry.
    let seen = (0u32..).find_map(|n| {
        assert!(begun.elapsed() < WAIT_MAX, "nothing was ever seen");
        assert_eq!(node.ask(&format!("PUT /kept/{n}"), &[7; 1000]).0, 200);
        Some(pending_write_back(&node)).filter(|(names, bytes)| *names > 0 && *bytes > 0)
    });
    // The node samples the byte count after the name count, and write-back may finish some objects in between.
    let (names, bytes) = seen.unwrap();
    assert!(bytes <= 1000 * names && bytes.is_multiple_of(1000), "{bytes} bytes of {names} names");
    while pending_write_back(&node) != (0, 0) {
        assert!(begun.elapsed() < WAIT_MAX, "{:?} are not filed", pending_write_back(&node));
    }
}
