//! Reports: text with tables and plots, all figures as data, and the commands that were run.

pub(crate) mod plot;
pub(crate) mod table;

use std::path::PathBuf;

use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::error::{PerfError, Result};
use crate::options::Common;
use crate::rig::command;
use crate::rig::machine::Machine;

/// A report that is being written. Its directory is `<reports>/<name>`. The name ends with `-quick` after a run with `--quick`.
#[derive(Debug)]
pub(crate) struct Report {
    name: &'static str,
    title: &'static str,
    dir: PathBuf,
    /// Paths of this host, and the words that stand for them in the report.
    paths: Vec<(String, &'static str)>,
    quick: bool,
    started: OffsetDateTime,
    begin: std::time::Instant,
    parts: Vec<String>,
    plots: Vec<(String, String)>,
    data: Vec<Value>,
}

impl Report {
    pub(crate) fn new(name: &'static str, title: &'static str, common: &Common) -> Self {
        // Discard the commands that were recorded so far: they belong to another report.
        command::take_record();
        let paths = [(common.weir().ok(), "weir"), (Some(common.base.clone()), "$BASE")];
        Self {
            paths: paths
                .into_iter()
                .filter_map(|(path, word)| Some((path?.display().to_string(), word)))
                .collect(),
            name,
            title,
            dir: common.report_dir(name),
            quick: common.quick,
            started: OffsetDateTime::now_utc(),
            begin: std::time::Instant::now(),
            parts: Vec::new(),
            plots: Vec::new(),
            data: Vec::new(),
        }
    }

    /// Adds a paragraph, a heading or a table.
    pub(crate) fn text(&mut self, text: impl Into<String>) {
        self.parts.push(text.into());
    }

    /// Adds a plot. The report shows it at this place.
    pub(crate) fn plot(&mut self, file: &str, alt: &str, svg: String) {
        self.parts.push(format!("![{alt}]({file}.svg)"));
        self.plots.push((format!("{file}.svg"), svg));
    }

    /// Adds a row to data.json.
    pub(crate) fn row(&mut self, row: Value) {
        self.data.push(row);
    }

    /// Writes a report that has only data, from which the performance page makes its tables.
    pub(crate) fn write_rows(
        mut self,
        rows: impl IntoIterator<Item = impl serde::Serialize>,
    ) -> Result<PathBuf> {
        rows.into_iter().for_each(|row| self.row(json!(row)));
        self.write()
    }

    /// Writes report.md, data.json, commands.txt and the plots. Returns the directory.
    pub(crate) fn write(self) -> Result<PathBuf> {
        let dir = self.dir.clone();
        // Removes the plots of earlier runs, because readers would take them for plots of this run.
        if dir.is_dir() {
            for entry in std::fs::read_dir(&dir).map_err(PerfError::io(dir.display().to_string()))?.flatten()
            {
                if entry.path().extension().is_some_and(|e| e == "svg") {
                    std::fs::remove_file(entry.path()).map_err(PerfError::io("old plot"))?;
                }
            }
        }
        std::fs::create_dir_all(&dir).map_err(PerfError::io(dir.display().to_string()))?;
        let put = |name: &str, text: &str| {
            let path = dir.join(name);
            let text = self.paths.iter().fold(text.to_owned(), |text, (path, word)| text.replace(path, word));
            std::fs::write(&path, text).map_err(PerfError::io(path.display().to_string()))
        };
        let commands = commands(&command::take_record());
        let head = self.head();
        put("commands.txt", &commands)?;
        put("report.md", &format!("{}\n{}\n", head.text(self.title), self.parts.join("\n\n")))?;
        let data =
            json!({ "report": self.name, "quick": self.quick, "head": head.json(), "rows": self.data });
        put("data.json", &format!("{data}\n"))?;
        for (name, svg) in &self.plots {
            put(name, svg)?;
        }
        Ok(dir)
    }

    fn head(&self) -> Head {
        Head {
            quick: self.quick,
            machine: Machine::here(),
            date: self.started.format(&Rfc3339).unwrap_or_default(),
            minutes: self.begin.elapsed().as_secs_f64() / 60.0,
            commit: commit(),
            invoked: invoked(),
            tools: tools(),
        }
    }
}

/// Where, when and how a report was made.
#[derive(Debug)]
struct Head {
    quick: bool,
    machine: Machine,
    date: String,
    minutes: f64,
    commit: String,
    invoked: String,
    tools: String,
}

impl Head {
    fn text(&self, title: &str) -> String {
        let quick = if self.quick {
            "> **Quick run**: few and short runs, to test the measurement. Do not draw conclusions from its figures.\n\n"
        } else {
            ""
        };
        format!(
            "# {title}\n\n{quick}| | |\n|---|---|\n| machine | {} |\n| date | {}, took {:.0} minutes |\n| commit | {} |\n\
             | command | `{}`; all others are in [commands.txt](commands.txt) |\n| tools | {} |\n",
            self.machine, self.date, self.minutes, self.commit, self.invoked, self.tools
        )
    }

    fn json(&self) -> Value {
        json!({
            "machine": self.machine, "date": self.date, "minutes": self.minutes, "commit": self.commit,
            "command": self.invoked, "tools": self.tools,
        })
    }
}

/// The current commit, and whether the source tree differs from it.
pub(crate) fn commit() -> String {
    let git = |arguments: &str| {
        let mut command = std::process::Command::new("git");
        command.arg("-C").arg(env!("CARGO_MANIFEST_DIR")).args(arguments.split(' '));
        let said = command.output().ok().filter(|o| o.status.success()).map(|o| o.stdout);
        said.map(|s| String::from_utf8_lossy(&s).trim().to_owned())
    };
    match (
        git("rev-parse --short=12 HEAD"),
        git("status --porcelain --untracked-files=no -- :/ :!/perf/reports"),
    ) {
        (Some(commit), Some(changes)) if changes.is_empty() => commit,
        (Some(commit), _) => format!("{commit} with changes"),
        _ => "unknown".into(),
    }
}

fn invoked() -> String {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // Cargo names the directory of a program after its profile.
    let program = std::env::current_exe().unwrap_or_default();
    let build = match program.parent().and_then(|dir| dir.file_name()?.to_str()) {
        Some("daily") => "--profile daily ",
        Some("dist") => "--profile dist ",
        Some("debug") => "",
        _ => "--release ",
    };
    format!("cargo run {build}-p weir-perf -- {}", arguments.join(" "))
}

fn tools() -> String {
    let version = |program: &str, flag: &str| {
        let path = crate::rig::place::find(program)?;
        let output = std::process::Command::new(path).arg(flag).output().ok()?;
        let said = [output.stdout, output.stderr].concat();
        Some(String::from_utf8_lossy(&said).lines().next()?.trim().replace("nginx version: ", ""))
    };
    let all = [("fio", "--version"), ("nginx", "-v"), ("mkfs.xfs", "-V")];
    all.iter().filter_map(|(program, flag)| version(program, flag)).collect::<Vec<_>>().join(", ")
}

/// The recorded commands, one per line. Repeated ones appear once, with their number.
fn commands(record: &[String]) -> String {
    let mut lines: Vec<(&str, usize)> = Vec::new();
    for line in record {
        match lines.iter_mut().find(|(known, _)| known == line) {
            Some((_, count)) => *count += 1,
            None => lines.push((line, 1)),
        }
    }
    let lines = lines.iter().map(|(line, count)| match count {
        1 => format!("{line}\n"),
        _ => format!("{line}   # {count} times\n"),
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_commands_appear_once() {
        let record = ["a", "b", "a"].map(str::to_owned);
        assert_eq!(commands(&record), "a   # 2 times\nb\n");
    }

    #[test]
    fn a_report_is_written_completely() {
        let dir = tempfile::tempdir().unwrap();
        let common = Common {
            quick: true,
            reports: dir.path().to_owned(),
            base: dir.path().to_owned(),
            weir: None,
            server_cpu: 0,
            load_cpu: 1,
        };
        let mut report = Report::new("x", "X", &common);
        report.text(format!("words in {}/run", dir.path().display()));
        report.plot("p", "a plot", "<svg/>".into());
        report.row(json!({"a": 1}));
        std::fs::create_dir(dir.path().join("x-quick")).unwrap();
        std::fs::write(dir.path().join("x-quick/old.svg"), "").unwrap();
        let at = report.write().unwrap();
        assert_eq!(at, dir.path().join("x-quick"));
        let text = std::fs::read_to_string(at.join("report.md")).unwrap();
        for word in
            ["# X", "Quick run", "words in $BASE/run", "![a plot](p.svg)", "| commit |", "| machine |"]
        {
            assert!(text.contains(word), "{word}: {text}");
        }
        let data: Value = serde_json::from_slice(&std::fs::read(at.join("data.json")).unwrap()).unwrap();
        assert_eq!(data["rows"][0]["a"], 1);
        assert!(at.join("p.svg").exists() && !at.join("old.svg").exists());
    }
}
