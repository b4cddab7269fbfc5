//! Sends a node's log to standard error, and to the memory buffer that `weir logs` reads.

use std::fmt;
use std::io::{self, IsTerminal};

use tracing::{Level, Metadata};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FormatFields, MakeWriter, layer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, registry};
use weir_node::LogLine;

/// Starts the log at `level` unless `WEIR_LOG` says otherwise (`info`, `weir_store=debug,warn`).
pub(crate) fn start(level: &str) {
    let filter = EnvFilter::try_from_env("WEIR_LOG")
        // openraft logs every retry, so its log is off. The control core logs the events that matter.
        // AWS's crates do the same for each search for credentials, whose result the origin's client logs.
        .unwrap_or_else(|_| EnvFilter::new(format!("{level},openraft=off,aws_=off")));
    let shown = layer().fmt_fields(Escaped).with_writer(io::stderr).with_ansi(io::stderr().is_terminal());
    let kept = layer().fmt_fields(Escaped).with_writer(Kept).with_ansi(false);
    // A second start, in tests, changes nothing.
    drop(registry().with(filter).with(shown).with(kept).try_init());
}

/// Formats the message and the fields of a line. They may hold names and other texts of users, which must neither begin
/// a line of their own nor control a terminal.
struct Escaped;

impl<'w> FormatFields<'w> for Escaped {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'w>, fields: R) -> fmt::Result {
        DefaultFields::new().format_fields(Writer::new(&mut Escaping(writer)), fields)
    }
}

struct Escaping<'w>(Writer<'w>);

impl fmt::Write for Escaping<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|c| match c {
            // Unicode's line separators, and its marks that change the direction of text.
            '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => write!(self.0, "{}", c.escape_unicode()),
            _ if c.is_control() => write!(self.0, "{}", c.escape_debug()),
            _ => self.0.write_char(c),
        })
    }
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

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Seek as _};
    use std::sync::Arc;

    use super::*;

    #[test]
    fn texts_of_users_stay_on_their_line() {
        let file = Arc::new(tempfile::tempfile().unwrap());
        let log = registry().with(layer().fmt_fields(Escaped).with_writer(file.clone()).with_ansi(false));
        let name = "ü\nFORGED\r\u{1b}[2J\u{85}\u{2028}\u{202e}\0";
        tracing::subscriber::with_default(log, || {
            tracing::warn_span!("job", %name).in_scope(|| tracing::warn!(%name, "{name} is damaged"));
        });
        let mut text = String::new();
        (&*file).rewind().and_then(|()| (&*file).read_to_string(&mut text)).unwrap();
        assert_eq!(text.matches(r"ü\nFORGED\r").count(), 3, "{text}");
        assert!(text.trim_end().chars().all(|c| c == 'ü' || (' '..='~').contains(&c)), "{text}");
    }
}
