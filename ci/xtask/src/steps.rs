//! Runs steps, prints their output, and counts the things that they tested.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use crate::schedule::{Kind, Test};
use crate::skips::Skips;
use crate::tiers::Tier;
use crate::watch::Watch;

/// The results of all steps so far.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    count: Count,
    failed: Vec<Failed>,
    skips: Skips,
    /// Whether the tests of the whole workspace have been built. If so, programs come from that build:
    /// building single packages selects other features of the dependencies, and would compile these again.
    pub(crate) all_built: bool,
    /// Tests that [`Steps::collect`] collects.
    pub(crate) collected: Option<Vec<Test>>,
}

/// A failed step, and the lines of its output that explain the failure.
#[derive(Debug)]
struct Failed {
    what: String,
    why: Vec<String>,
}

/// Numbers of things that were tested.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Count {
    passed: u64,
    failed: u64,
    skipped: u64,
}

impl Count {
    fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }
}

#[expect(clippy::print_stdout, reason = "a check's results go to standard output")]
pub(crate) fn say(line: &str) {
    println!("{line}");
}

/// The root of the workspace.
pub(crate) fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).unwrap_or(here).to_owned()
}

/// The directory for cargo's output.
pub(crate) fn target() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// The files of the work tree that match one of git's patterns, or all of them. New files count, ignored ones do not.
pub(crate) fn tracked(patterns: &[&str]) -> Vec<String> {
    let listed = program("git", &["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .args(patterns)
        .output();
    let listed = listed.map(|output| output.stdout).unwrap_or_default();
    let listed = String::from_utf8_lossy(&listed);
    listed.split_terminator('\0').filter(|file| root().join(file).exists()).map(str::to_owned).collect()
}

/// The kind of build for the programs under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Build {
    /// A debug build, shared with the tests.
    Debug,
    /// An optimised build with the assertions and injected bugs of a debug build.
    Checked,
    /// A release build whose control core is not optimised.
    Daily,
    /// A release build.
    Release,
    /// The build of the packages.
    Dist,
}

impl Build {
    /// The build that the environment variable `WEIR_PROFILE` names. The default is a checked build if there is one to
    /// update, because a new one costs more than it saves in one run. Otherwise it is a debug build.
    pub(crate) fn asked() -> Self {
        let asked = std::env::var("WEIR_PROFILE").unwrap_or_default();
        let default = if Self::Checked.binary("weir").exists() { Self::Checked } else { Self::Debug };
        let all = [Self::Debug, Self::Checked, Self::Daily, Self::Release, Self::Dist];
        all.into_iter().find(|build| build.profile() == asked).unwrap_or(default)
    }

    /// The `weir` that the Python suites start. `WEIR_SUITE_BIN` names another one, such as that of a release.
    pub(crate) fn tested_binary() -> PathBuf {
        std::env::var_os("WEIR_SUITE_BIN")
            .map_or_else(|| Self::asked().binary("weir"), |path| root().join(path))
    }

    fn profile(self) -> &'static str {
        match self {
            Self::Debug => "dev",
            Self::Checked => "checked",
            Self::Dist => "dist",
            Self::Daily => "daily",
            Self::Release => "release",
        }
    }

    /// Builds the programs of these packages. Returns whether that succeeded.
    pub(crate) fn make(self, steps: &mut Steps, packages: &[&str]) -> bool {
        if self == Self::Debug && steps.all_built {
            return true;
        }
        // One run asks for each of these. Separate builds would differ in the features of their dependencies.
        let packages =
            if self == Self::Checked { &["weir", "weir-chaos", "weir-faultdisk"] } else { packages };
        let mut arguments = vec!["build", "--quiet", "--profile", self.profile()];
        arguments.extend(packages.iter().flat_map(|package| ["-p", package]));
        steps.command("programs under test", cargo(&arguments))
    }

    /// Path of a program that [`Build::make`] has built.
    pub(crate) fn binary(self, name: &str) -> PathBuf {
        target().join(if self == Self::Debug { "debug" } else { self.profile() }).join(name)
    }
}

/// The compiler's host triple.
pub(crate) fn host() -> String {
    let version = Command::new("rustc").arg("-vV").output().map(|o| o.stdout).unwrap_or_default();
    let version = String::from_utf8_lossy(&version).into_owned();
    version.lines().find_map(|l| l.strip_prefix("host: ")).unwrap_or("x86_64-unknown-linux-gnu").to_owned()
}

pub(crate) fn program(name: impl AsRef<std::ffi::OsStr>, arguments: &[&str]) -> Command {
    let mut command = Command::new(name);
    command.args(arguments).current_dir(root());
    // Many container images set this. Each start of a Python client would then compile its packages again.
    command.env_remove("PYTHONDONTWRITEBYTECODE");
    // pytest names the reasons of skipped tests only if it is asked to.
    command.env("PYTEST_ADDOPTS", "-rfEs");
    let given = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::split_paths(&given)
        .chain(["tools/bin", "more-tools/bin", "typescript/node_modules/.bin"].map(|dir| target().join(dir)));
    // The programs that `ci/install.sh` has installed come last, so that they hide none of the system.
    command.envs(std::env::join_paths(path).map(|path| ("PATH", path)));
    command
}

/// Whether a program is installed and succeeds with these arguments.
pub(crate) fn runs(name: impl AsRef<std::ffi::OsStr>, arguments: &[&str]) -> bool {
    program(name, arguments).output().is_ok_and(|output| output.status.success())
}

pub(crate) fn cargo(arguments: &[&str]) -> Command {
    builder(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()), arguments)
}

/// Cargo, or a program that runs it.
pub(crate) fn builder(name: impl AsRef<std::ffi::OsStr>, arguments: &[&str]) -> Command {
    let mut command = program(name, arguments);
    // Remove the variables that `cargo xtask` sets for this program, because the build script of `ring` reads them.
    // Otherwise each switch between xtask and plain cargo would recompile half of the workspace.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
    command
}

impl Steps {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Runs a command until it ends. Returns whether it succeeded.
    pub(crate) fn command(&mut self, what: &str, command: Command) -> bool {
        say(&format!("== {what}"));
        let outcome = Outcome::of(command, &mut say);
        self.end(what, outcome)
    }

    /// Schedules a test that starts nodes or waits for disks.
    pub(crate) fn test(&mut self, what: &str, command: Command) {
        self.schedule(Test { name: what.to_owned(), command, kind: Kind::Waits, tier: Tier::of_suite(what) });
    }

    /// Runs a test at once, unless [`Steps::collect`] collects it.
    pub(crate) fn schedule(&mut self, test: Test) {
        match &mut self.collected {
            Some(collected) => collected.push(test),
            None => drop(self.command(&test.name, test.command)),
        }
    }

    /// Runs a check that is a function. It returns the errors that it found.
    pub(crate) fn function(&mut self, what: &str, check: impl FnOnce() -> Vec<String>) -> bool {
        say(&format!("== {what}"));
        let begin = Instant::now();
        let (count, findings) = (Count::default(), check());
        for finding in &findings {
            say(finding);
        }
        let why = (!findings.is_empty()).then_some(findings);
        self.end(
            what,
            Outcome { count, why, skips: Skips::default(), took: begin.elapsed(), cpu: Duration::ZERO },
        )
    }

    /// Reports a step that could not begin.
    pub(crate) fn fail(&mut self, what: &str, why: String) {
        self.function(what, || vec![why]);
    }

    pub(crate) fn skip(&mut self, line: &str) {
        say(&format!("skipped: {line}"));
        self.skip_many(line, 1);
    }

    pub(crate) fn skip_many(&mut self, reason: &str, count: usize) {
        self.skips.add(reason, count as u64);
        self.count.skipped += count as u64;
    }

    pub(crate) fn is_good(&self) -> bool {
        self.failed.is_empty()
    }

    pub(crate) fn passed(&self) -> u64 {
        self.count.passed
    }

    pub(crate) fn failed_steps(&self) -> usize {
        self.failed.len()
    }

    /// Adds a line to the reasons of each failed step after the first `known` ones.
    pub(crate) fn explain_failures(&mut self, known: usize, line: &str) {
        self.failed.iter_mut().skip(known).for_each(|failed| failed.why.push(line.to_owned()));
    }

    /// Adds the outcome of a step. Returns whether it succeeded.
    pub(crate) fn end(&mut self, what: &str, outcome: Outcome) -> bool {
        let Outcome { count, why, skips, took, .. } = outcome;
        self.skips.merge(&skips);
        let good = why.is_none();
        self.count.add(count);
        // Only tests count as passed, not builds or lints. A failed step is a failure even if none of its tests failed.
        self.count.failed += u64::from(!good && count.failed == 0);
        self.failed.extend(why.map(|why| Failed { what: what.to_owned(), why }));
        let verdict = if good { "good" } else { "FAILED" };
        say(&format!("== {what}: {verdict} ({:.0} s)", took.as_secs_f64()));
        good
    }

    /// Prints all skipped and failed tests with their reasons, and the line of totals. Returns the exit status. With
    /// `must_be_complete`, a test that this host could not run is a failure.
    pub(crate) fn close(mut self, must_be_complete: bool) -> ExitCode {
        for (title, planned) in [("skipped by plan:", true), ("skipped on this host:", false)] {
            let lines = self.skips.lines(planned);
            if lines.is_empty() {
                continue;
            }
            say(title);
            lines.iter().for_each(|line| say(line));
            if must_be_complete && !planned {
                self.count.failed += 1;
                self.failed.push(Failed { what: "--complete: every test must run".into(), why: lines });
            }
        }
        for Failed { what, why } in &self.failed {
            say(&format!("FAILED: {what}"));
            why.iter().for_each(|line| say(&format!("    {line}")));
        }
        let Count { passed, failed, skipped } = self.count;
        say(&format!("{passed} passed, {failed} failed, {skipped} skipped"));
        ExitCode::from(u8::from(!self.failed.is_empty() || failed > 0))
    }
}

/// The result of one step.
#[derive(Debug)]
pub(crate) struct Outcome {
    count: Count,
    /// The reasons if the step failed.
    why: Option<Vec<String>>,
    skips: Skips,
    pub(crate) took: Duration,
    /// The processor time of the command, and of the processes that it started.
    pub(crate) cpu: Duration,
}

impl Outcome {
    /// Runs a command until it ends. `show` gets each line of its standard output.
    pub(crate) fn of(command: Command, show: &mut dyn FnMut(&str)) -> Self {
        Self::watched(command, Watch::default(), show)
    }

    /// Runs a command for `limit` at most. `show` gets each line of its standard output and of its standard error.
    pub(crate) fn with_errors(command: Command, limit: Duration, show: &mut dyn FnMut(&str)) -> Self {
        Self::watched(command, Watch { limit: Some(limit), reads_errors: true }, show)
    }

    pub(crate) fn is_good(&self) -> bool {
        self.why.is_none()
    }

    /// Adds a line to the reasons of a failure.
    pub(crate) fn with_reason(mut self, line: String) -> Self {
        self.why.iter_mut().for_each(|why| why.push(line.clone()));
        self
    }

    fn watched(command: Command, watch: Watch, show: &mut dyn FnMut(&str)) -> Self {
        let name = command.get_program().to_owned();
        let begin = Instant::now();
        let (mut why, mut skips) = (Reasons::default(), Skips::default());
        let mut read = |line: &str| {
            skips.read(line);
            show(line);
        };
        let (mut count, good, cpu) = run_and_count(command, watch, &mut why, &mut read).unwrap_or_else(|e| {
            why.add_line(&format!("cannot run {name:?}: {e}"));
            (Count::default(), false, Duration::ZERO)
        });
        count.passed = count.passed.saturating_sub(skips.returned);
        count.skipped += skips.returned;
        Self { count, why: (!good).then(|| why.into_lines()), skips, took: begin.elapsed(), cpu }
    }
}

/// Collects the lines of a step's output that explain a failure.
#[derive(Debug, Default)]
struct Reasons {
    named: Vec<String>,
    last: VecDeque<String>,
    /// Whether the current line is in the section of `cargo test` about failures.
    within: bool,
}

impl Reasons {
    const NAMED_MAX: usize = 200;
    const LAST_MAX: usize = 40;

    fn add_line(&mut self, line: &str) {
        if line.starts_with("{\"reason\":") {
            // Skip cargo's JSON messages. The compiler's errors also arrive as readable text, on standard error.
            return;
        }
        match line {
            "failures:" => self.within = true,
            _ if line.starts_with("test result: ") => self.within = false,
            _ => {}
        }
        let named = self.within
            || ["FAILED ", "ERROR ", "E  "].iter().any(|mark| line.starts_with(mark))
            || line.ends_with("has been running for over 60 seconds");
        if named && !is_backtrace(line) && !line.trim().is_empty() && self.named.len() < Self::NAMED_MAX {
            self.named.push(line.to_owned());
        }
        if self.last.len() == Self::LAST_MAX {
            self.last.pop_front();
        }
        self.last.push_back(line.to_owned());
    }

    /// The lines that the test runner marked as failures, or the last lines of the output if there are none.
    fn into_lines(self) -> Vec<String> {
        if self.named.is_empty() { self.last.into() } else { self.named }
    }
}

/// Whether a line belongs to a backtrace: `  12: name`, or `             at file:line`.
fn is_backtrace(line: &str) -> bool {
    let text = line.trim_start();
    let frame = text.split_once(": ").is_some_and(|(number, _)| number.parse::<u32>().is_ok());
    text.len() < line.len() && (frame || text.starts_with("at "))
}

/// Runs `command`, shows its output, and sums the totals that test runners print in it.
fn run_and_count(
    mut command: Command,
    watch: Watch,
    why: &mut Reasons,
    show: &mut dyn FnMut(&str),
) -> std::io::Result<(Count, bool, Duration)> {
    /// Exit status of pytest if it ran no test.
    const NOTHING_RAN: i32 = 5;
    // Without bytecode, each start of Python compiles its libraries again, which takes seconds.
    command.env_remove("PYTHONDONTWRITEBYTECODE");
    let (mut count, mut deselected) = (Count::default(), false);
    let (status, cpu) = watch.lines(command, &mut |line| {
        show(line);
        why.add_line(line);
        deselected |= line.contains(" deselected in ");
        count.add(closing_line(line).unwrap_or_default());
    })?;
    let skipped_all = status.code() == Some(NOTHING_RAN) && (count.skipped > 0 || deselected);
    Ok((count, status.success() || skipped_all, cpu))
}

/// Parses the line of totals that a test runner prints: that of `cargo test`, of pytest, or plain `N passed,
/// N failed`.
fn closing_line(line: &str) -> Option<Count> {
    let line = line.trim().trim_matches('=').trim();
    let cargo = line
        .strip_prefix("test result: ")
        .map(|rest| rest.split_once(". ").map_or(rest, |(_, counts)| counts));
    let pytest = (line.contains(" in ") && line.ends_with('s') || line.ends_with(')'))
        && (line.contains(" passed") || line.contains(" skipped"));
    let plain = line
        .split(", ")
        .all(|part| part.ends_with(" passed") || part.ends_with(" failed") || part.ends_with(" skipped"));
    let counts = match cargo {
        Some(counts) => counts,
        None if pytest || plain || (line.contains(" failed") && line.contains(" in ")) => {
            line.split(" in ").next()?
        }
        None => return None,
    };
    let mut count = Count::default();
    let mut seen = false;
    for part in counts.split([',', ';']) {
        let mut words = part.split_whitespace();
        let (Some(Ok(number)), Some(kind)) = (words.next().map(str::parse::<u64>), words.next()) else {
            continue;
        };
        match kind {
            "passed" => count.passed += number,
            "failed" | "errors" | "error" => count.failed += number,
            "skipped" | "ignored" => count.skipped += number,
            _ => continue,
        }
        seen = true;
    }
    seen.then_some(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reasons_of_a_failure_are_collected() {
        let into_lines = |output: &str| {
            let mut why = Reasons::default();
            output.lines().for_each(|line| why.add_line(line));
            why.into_lines()
        };
        let cargo = "test a ... ok\n\nfailures:\n\n---- b stdout ----\nit is 2\n   0: std::panic\n             at lib.rs:1\n\
                     failures:\n    b\n\ntest result: FAILED. 1 passed; 1 failed\ntest c ... ok";
        assert_eq!(into_lines(cargo), ["failures:", "---- b stdout ----", "it is 2", "failures:", "    b"]);
        let pytest =
            "....F\n    assert 1 == 2\nE   assert 1 == 2\nFAILED t.py::t - assert 1 == 2\n1 failed in 0.1s";
        assert_eq!(into_lines(pytest), ["E   assert 1 == 2", "FAILED t.py::t - assert 1 == 2"]);
        assert_eq!(into_lines("one\ntwo"), ["one", "two"]);
        let long: Vec<String> = (0..100).map(|n| n.to_string()).collect();
        assert_eq!(into_lines(&long.join("\n")), long[60..]);
    }

    #[test]
    fn totals_of_test_runners_are_parsed() {
        let check = |line: &str, expected: Option<(u64, u64, u64)>| {
            let expected = expected.map(|(passed, failed, skipped)| Count { passed, failed, skipped });
            assert_eq!(closing_line(line), expected, "{line}");
        };
        check(
            "test result: ok. 16 passed; 0 failed; 2 ignored; 0 measured; 0 filtered out; finished in 0.00s",
            Some((16, 0, 2)),
        );
        check(
            "test result: FAILED. 3 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out; finished in 1.5s",
            Some((3, 1, 0)),
        );
        check("6 failed, 63 passed, 75 skipped in 112.95s (0:01:52)", Some((63, 6, 75)));
        check("===== 1 failed, 22 passed, 4 errors in 3.72s =====", Some((22, 5, 0)));
        check("2 failed in 0.10s", Some((0, 2, 0)));
        check("1 skipped in 0.19s", Some((0, 0, 1)));
        check("8 passed, 0 failed, 0 skipped", Some((8, 0, 0)));
        check("a test that passed in 3s", None);
        check("error: 3 things", None);
        check("", None);
    }
}
