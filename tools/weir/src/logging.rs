//! Sends a node's log to standard error, and to the memory buffer that `weir logs` reads.

use std::io::{self, IsTerminal};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::{MakeWriter, layer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, registry};
use weir_node::LogLine;

/// Starts the log at `level` unless `WEIR_LOG` says otherwise (`info`, `weir_store=debug,warn`).
pub(crate) fn start(level: &str) {
    let filter = EnvFilter::try_from_env("WEIR_LOG")
        // openraft logs every retry, so its log is off. The control core logs the events that matter.
        .unwrap_or_else(|_| EnvFilter::new(format!("{level},openraft=off")));
    let shown = layer().with_writer(io::stderr).with_ansi(io::stderr().is_terminal());
    let kept = layer().with_writer(Kept).with_ansi(false);
    // A second start, in tests, changes nothing.
    drop(registry().with(filter).with(shown).with(kept).try_init());
}

/// Writes log lines to this process's memory buffer.
struct Kept;

impl<'a> MakeWriter<'a> for Kept {
    type Writer = LogLine;

    fn make_writer(&'a self) -> LogLine {
        LogLine::new(false)
    }

    fn make_writer_for(&'a self, meta: &Metadata<'_>) -> LogLine {
        LogLine::new(*meta.level() <= Level::WARN)
    }
}
