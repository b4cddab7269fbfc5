//! Progress of long transfers, on a terminal only.

use std::cell::Cell;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

/// Below this many bytes a transfer is over before anybody reads a bar.
const BYTES_MIN: u64 = 16 << 20;

/// A progress bar, or nothing if it would not be shown. Clones advance the same bar.
#[derive(Clone)]
pub(crate) struct Progress(Option<Arc<ProgressBar>>);

impl Progress {
    /// Starts a bar with this title for a transfer of `bytes`.
    pub(crate) fn start(title: &str, bytes: u64, wanted: bool) -> Self {
        if !wanted || bytes < BYTES_MIN || !io::stderr().is_terminal() {
            return Self(None);
        }
        let bar = ProgressBar::new(bytes);
        let form = "{msg} {wide_bar} {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec} {eta}";
        if let Ok(style) = ProgressStyle::with_template(form) {
            bar.set_style(style);
        }
        bar.set_message(title.to_owned());
        Self(Some(Arc::new(bar)))
    }

    /// Advances the bar by `bytes`.
    pub(crate) fn add(&self, bytes: usize) {
        if let Some(bar) = &self.0 {
            bar.inc(bytes as u64);
        }
    }

    /// The transfer is over.
    pub(crate) fn end(&self) {
        if let Some(bar) = &self.0 {
            bar.finish_and_clear();
        }
    }
}

/// Interval between two lines of progress if there is no terminal.
const LINES: Duration = Duration::from_secs(1);

/// A bar over the parts of a job or the objects of a download, on a terminal only.
pub(crate) struct Parts {
    bar: Option<ProgressBar>,
    /// Set if progress is printed as lines instead of a bar. It holds the time of the latest line.
    lines: Option<Cell<Option<Instant>>>,
    unit: String,
}

impl Parts {
    /// `unit` names the parts.
    pub(crate) fn start(wanted: bool, unit: &str) -> Self {
        if !wanted || !io::stderr().is_terminal() {
            return Self { bar: None, lines: None, unit: unit.to_owned() };
        }
        let bar = ProgressBar::new(0);
        if let Ok(style) =
            ProgressStyle::with_template(&format!("{{msg}} {{wide_bar}} {{pos}}/{{len}} {unit} {{elapsed}}"))
        {
            bar.set_style(style);
        }
        Self { bar: Some(bar), lines: None, unit: unit.to_owned() }
    }

    /// Prints lines if they are wanted and there is no bar.
    pub(crate) fn or_lines(self, wanted: bool) -> Self {
        let lines = (wanted && self.bar.is_none()).then(Cell::default);
        Self { lines, ..self }
    }

    /// Shows that `over` of `all` parts have ended.
    pub(crate) fn show(&self, over: usize, all: usize, text: String) {
        if let Some(latest) = &self.lines
            && latest.get().is_none_or(|latest| latest.elapsed() >= LINES)
        {
            latest.set(Some(Instant::now()));
            // If standard error is closed, there is nowhere to report that.
            drop(writeln!(io::stderr(), "{text}  {over}/{all} {}", self.unit));
        }
        if let Some(bar) = &self.bar {
            bar.set_length(all as u64);
            bar.set_position(over as u64);
            bar.set_message(text);
        }
    }

    /// Lets `print` write to the terminal without disturbing the bar.
    pub(crate) fn beside(&self, print: impl FnOnce()) {
        match &self.bar {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }

    /// The job is over.
    pub(crate) fn end(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
