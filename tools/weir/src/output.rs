//! Standard output, for people or as JSON. Progress and errors go to standard error.

use std::io::{self, BufWriter, IsTerminal, Write};

use comfy_table::{ContentArrangement, Table, presets};
use serde::Serialize;
use serde_json::{Value, json};
pub(crate) use weir_types::{controls_terminal, shell_word};

use crate::error::ToolError;

/// Most notes of one kind that are printed. Further ones are only counted.
const NOTES_MAX: usize = 20;

/// Where a command prints.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    pub(crate) json: bool,
}

impl Output {
    /// Prints one result: `value` with `--json`, and otherwise the text that `people` writes.
    pub(crate) fn result(
        self,
        value: &impl Serialize,
        people: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), ToolError> {
        let mut out = BufWriter::new(io::stdout().lock());
        let written = if self.json {
            serde_json::to_writer_pretty(&mut out, value)
                .map_err(io::Error::from)
                .and_then(|()| writeln!(out))
        } else {
            people(&mut out)
        };
        written.and_then(|()| out.flush()).map_err(ToolError::Output)
    }

    /// A remark that is neither result nor failure: one line on standard error.
    pub(crate) fn note(self, text: &str) {
        let label = if text.starts_with("warning: ") { "" } else { "note: " };
        let line = if self.json { json!({ "note": text }).to_string() } else { format!("{label}{text}") };
        // If standard error is closed, there is nowhere to report that.
        drop(writeln!(io::stderr(), "{line}"));
    }

    /// Prints the first [`NOTES_MAX`] notes, and the number of the remaining ones.
    pub(crate) fn notes(self, texts: &[String]) {
        texts.iter().take(NOTES_MAX).for_each(|text| self.note(text));
        match texts.len().saturating_sub(NOTES_MAX) {
            0 => {}
            more => self.note(&format!("and {more} more like these")),
        }
    }

    /// Asks a person whether to go on. `None` where no person would see the question or could answer it: without a
    /// terminal on both ends, and with `--json`.
    pub(crate) fn ask(self, question: &str) -> Result<Option<bool>, ToolError> {
        while self.has_person() {
            match self.line(&format!("{question} [y/n]"))?.unwrap_or_default().to_ascii_lowercase().as_str() {
                "y" | "yes" => return Ok(Some(true)),
                "n" | "no" => return Ok(Some(false)),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Asks a person for one line. `None` if the line is empty, and where [`Output::ask`] would not ask.
    pub(crate) fn line(self, question: &str) -> Result<Option<String>, ToolError> {
        if !self.has_person() {
            return Ok(None);
        }
        let mut answer = String::new();
        match write!(io::stderr(), "{question} ").and_then(|()| io::stdin().read_line(&mut answer)) {
            Ok(0) | Err(_) => Err(ToolError::Usage("no answer came: nothing was done".into())),
            Ok(_) => Ok(Some(answer.trim().to_owned()).filter(|answer| !answer.is_empty())),
        }
    }

    fn has_person(self) -> bool {
        !self.json && io::stdin().is_terminal() && io::stderr().is_terminal()
    }

    /// Starts a list that is printed entry by entry.
    pub(crate) fn list(self) -> Lines {
        Lines { out: BufWriter::new(io::stdout()), json: self.json, some: false }
    }
}

/// A list that is being printed: an array in JSON, and otherwise one line for each entry.
pub(crate) struct Lines {
    out: BufWriter<io::Stdout>,
    json: bool,
    some: bool,
}

impl Lines {
    /// One entry.
    pub(crate) fn entry(
        &mut self,
        value: &impl Serialize,
        line: impl FnOnce() -> String,
    ) -> Result<(), ToolError> {
        let written = if self.json {
            let open = if self.some { ",\n " } else { "[" };
            self.some = true;
            write!(self.out, "{open}")
                .and_then(|()| serde_json::to_writer(&mut self.out, value).map_err(io::Error::from))
        } else {
            writeln!(self.out, "{}", line())
        };
        written.map_err(ToolError::Output)
    }

    /// Writes the buffered lines.
    pub(crate) fn flush(&mut self) -> Result<(), ToolError> {
        self.out.flush().map_err(ToolError::Output)
    }

    /// The end of the list.
    pub(crate) fn end(mut self) -> Result<(), ToolError> {
        let close = match (self.json, self.some) {
            (true, true) => "]\n",
            (true, false) => "[]\n",
            (false, _) => "",
        };
        self.out.write_all(close.as_bytes()).and_then(|()| self.out.flush()).map_err(ToolError::Output)
    }
}

/// Prints an error with its hint. Does nothing if standard error is closed.
pub(crate) fn failure(error: &ToolError, json: bool) {
    let (hint, others) = (error.hint(), error.others());
    let text = if json {
        let mut value = json!({ "error": error.to_string() });
        if let (Value::Object(fields), Some(hint)) = (&mut value, hint) {
            fields.insert("hint".into(), hint.into());
        }
        if let (Value::Object(fields), false) = (&mut value, others.is_empty()) {
            fields.insert("others".into(), others.iter().map(ToString::to_string).collect());
        }
        value.to_string()
    } else {
        let more = others.iter().map(ToString::to_string).chain(hint.map(str::to_owned));
        more.fold(format!("error: {error}"), |text, line| text + "\n       " + &line)
    };
    drop(writeln!(io::stderr(), "{text}"));
}

/// A table with one line of headings and no borders, so that programs can parse it without a filter. On a terminal
/// that is too narrow, long cells continue in further lines.
pub(crate) fn table<const N: usize>(headings: [&str; N]) -> Table {
    let mut table = Table::new();
    table
        .load_preset(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_header(headings);
    table
}

/// Formats a size, as in `12.3 MiB`.
pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut value = bytes as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1023.95 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

/// The hit rate of these totals, rounded down so that 100 % means no miss.
pub(crate) fn hit_percent(totals: &weir_types::usage::Totals) -> String {
    let rate = weir_types::usage::hit_rate(totals.hit_bytes, totals.missed_bytes);
    rate.map_or("-".into(), |rate| format!("{:.0} %", (rate * 100.0).floor()))
}

/// Formats a rate, as in `12.3 MiB/s`.
pub(crate) fn speed(bytes: u64, seconds: f64) -> String {
    let per_second = if seconds > 0.0 { bytes as f64 / seconds } else { 0.0 };
    format!("{}/s", size(per_second as u64))
}

/// Formats the time of a request, as in `12.3 ms`.
pub(crate) fn latency(micros: u64) -> String {
    match micros {
        0..1_000 => format!("{micros} us"),
        1_000..1_000_000 => format!("{:.1} ms", micros as f64 / 1e3),
        _ => format!("{:.1} s", micros as f64 / 1e6),
    }
}

/// Escapes control characters, so that a name from a node cannot control the terminal.
pub(crate) fn printable(name: &str) -> String {
    name.chars()
        .flat_map(|c| if controls_terminal(c) { c.escape_default().collect() } else { vec![c] })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_for_people() {
        let check = |bytes, text: &str| assert_eq!(size(bytes), text);
        check(0, "0 B");
        check(1023, "1023 B");
        check(1024, "1.0 KiB");
        check((1 << 20) - 1, "1.0 MiB");
        check(3 << 29, "1.5 GiB");
        check(u64::MAX, "16384.0 PiB");
        assert_eq!(speed(10 << 20, 2.0), "5.0 MiB/s");
        assert_eq!(speed(1, 0.0), "0 B/s");
        assert_eq!(printable("a\u{1b}[2Jé"), "a\\u{1b}[2Jé");
    }
}
