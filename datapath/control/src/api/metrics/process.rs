//! Metrics of the process, under the names that Prometheus's client libraries use.

use std::fs;

use weir_http::prometheus::{Kind, Metrics};

/// Call this on a thread that may block. A figure that the kernel does not tell is absent.
pub(super) fn figures() -> String {
    let mut out = Metrics::default();
    out.begin("weir_build_info", Kind::Gauge, "The release of this node.");
    out.sample(&[("version", &env!("CARGO_PKG_VERSION"))], 1);
    let number = |file: &str, line: &str| -> Option<u64> {
        let text = fs::read_to_string(file).ok()?;
        text.lines().find_map(|one| one.strip_prefix(line))?.split_whitespace().next()?.parse().ok()
    };
    let resident = number("/proc/self/status", "VmRSS:").map(|kib| kib << 10);
    let figures = [
        ("process_resident_memory_bytes", "Resident memory.", resident),
        ("process_open_fds", "Open files and sockets.", open_files()),
        ("process_max_fds", "The limit of open files.", number("/proc/self/limits", "Max open files")),
    ];
    for (name, help, value) in figures {
        value.into_iter().for_each(|value| out.gauge(name, help, value));
    }
    out.into_text()
}

/// Since Linux 6.2 the size of the directory is the count, which saves reading it.
fn open_files() -> Option<u64> {
    let size = fs::metadata("/proc/self/fd").ok()?.len();
    if size > 0 { Some(size) } else { Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64) }
}
