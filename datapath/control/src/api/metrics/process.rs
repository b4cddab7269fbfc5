//! Metrics of the process, under the names that Prometheus's client libraries use.

use nix::sys::resource::{Resource, getrlimit};
use procfs::process::Process;
use weir_http::prometheus::{Kind, Metrics};

/// Call this on a thread that may block. A figure that the kernel does not tell is absent.
pub(super) fn figures() -> String {
    let mut out = Metrics::default();
    out.begin("weir_build_info", Kind::Gauge, "The release of this node.");
    out.sample(&[("version", &env!("CARGO_PKG_VERSION"))], 1);
    let resident =
        Process::myself().and_then(|own| own.status()).ok().and_then(|status| Some(status.vmrss? << 10));
    let open = Process::myself().and_then(|own| own.fd_count()).ok().map(|count| count as u64);
    let open_max = getrlimit(Resource::RLIMIT_NOFILE).ok().map(|(soft, _)| soft);
    let figures = [
        ("process_resident_memory_bytes", "Resident memory.", resident),
        ("process_open_fds", "Open files and sockets.", open),
        ("process_max_fds", "The limit of open files.", open_max),
    ];
    for (name, help, value) in figures {
        value.into_iter().for_each(|value| out.gauge(name, help, value));
    }
    out.into_text()
}
