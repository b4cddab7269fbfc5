//! Runs tests beside each other. Most of them wait for disks, leases and timeouts, and leave the processors idle.

use std::collections::VecDeque;
use std::process::Command;
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use crate::room::Room;
use crate::steps::{Outcome, Steps, cargo, root, say};

/// Most tests that run at a time. [`Room`] starts fewer while the processors are busy.
const AT_ONCE: usize = 4;
/// A test runs alone if its name contains one of these texts. The first test empties the page cache, and
/// the second needs its objects to stay cached. The third compiles WebAssembly in a sandbox, which gets only the
/// processor time that other programs leave.
const ALONE: [&str; 3] = ["test_slow_disk", "datapath/node: allocations", "test_etl_guide"];
/// Texts that match the names of the longest tests, longest first. These tests start first, so that the
/// run does not end with a long test.
const LONG: [&str; 14] = [
    "lints",
    "tools/weir: rebalance",
    "weir_sim",
    "weir_control",
    "tools/weir: answers",
    "test_crossings",
    "test_recovery",
    "test_training_guide",
    "tools/weir: dsort",
    "test_hostile_names",
    "test_cluster",
    "test_awscli",
    "test_protection",
    "test_etl.py",
];
/// A test that runs for longer hangs. It is killed, so that the run ends and names it.
const TEST_TIME_MAX: Option<Duration> = Some(Duration::from_secs(20 * 60));
/// The number of tests whose times are printed at the end.
const TIMES_SHOWN: usize = 15;

impl Steps {
    /// Collects the tests that `collect` would run, and runs several at a time. The output of each is printed when it
    /// ends. If `parts` is not empty, a test runs only if its name contains one of the parts.
    pub(crate) fn together(&mut self, parts: &[String], collect: impl FnOnce(&mut Self)) {
        self.collected = Some(Vec::new());
        collect(self);
        let mut tests = self.collected.take().unwrap_or_default();
        tests.retain(|(what, _)| parts.is_empty() || parts.iter().any(|part| what.contains(part.as_str())));
        tests.sort_by_key(|(what, _)| LONG.iter().position(|part| what.contains(part)).unwrap_or(LONG.len()));
        let is_alone = |(what, _): &(String, Command)| ALONE.iter().any(|part| what.contains(part));
        let (alone, tests): (Vec<_>, Vec<_>) = tests.into_iter().partition(is_alone);
        let (queue, room) = (Mutex::new(VecDeque::from(tests)), Room::default());
        let mut times = Vec::new();
        thread::scope(|scope| {
            let (ended, outcomes) = mpsc::channel();
            for lane in 0..AT_ONCE {
                let (ended, queue, room) = (ended.clone(), &queue, &room);
                scope.spawn(move || {
                    // The lock is given back before the test runs.
                    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
                    let run = |(what, mut command): (String, Command)| {
                        // pytest keeps its directories under this name. Two runs that clean up one place fail at times.
                        command.env("LOGNAME", format!("run{lane}"));
                        let mut lines = Vec::new();
                        let outcome =
                            Outcome::of(command, TEST_TIME_MAX, &mut |line| lines.push(line.to_owned()));
                        (what, lines, outcome)
                    };
                    while room.run(next, run).is_some_and(|result| ended.send(result).is_ok()) {}
                });
            }
            drop(ended);
            for (what, lines, outcome) in outcomes {
                say(&format!("== {what}"));
                lines.iter().for_each(|line| say(line));
                times.push((outcome.took.as_secs(), what.clone()));
                self.end(&what, outcome);
            }
        });
        for (what, command) in alone {
            say(&format!("== {what}"));
            self.end(&what, Outcome::of(command, TEST_TIME_MAX, &mut say));
        }
        times.sort_unstable_by(|a, b| b.cmp(a));
        say("the longest tests:");
        times.iter().take(TIMES_SHOWN).for_each(|(seconds, what)| say(&format!("{seconds:5} s  {what}")));
    }

    /// Builds the tests of the workspace, and runs each program with tests.
    pub(crate) fn workspace(&mut self) {
        self.build_tests().into_iter().for_each(|(name, program)| self.test(&name, program));
    }

    /// Builds the tests of the workspace. Returns their programs with names, or none if the build fails.
    pub(crate) fn build_tests(&mut self) -> Vec<(String, Command)> {
        // One build is enough: the ordinary tests also cover the injected bugs of the store and of the caches.
        let mut build = cargo(&["test", "--workspace", "--no-run", "--lib", "--bins", "--tests"]);
        build.args(["--message-format", "json-render-diagnostics"]);
        say("== build of all tests");
        let mut programs = Vec::new();
        let outcome = Outcome::of(build, None, &mut |message| programs.extend(program_with_tests(message)));
        if !self.end("build of all tests", outcome) {
            return Vec::new();
        }
        assert!(!programs.is_empty(), "cargo has built no program with tests");
        programs
    }
}

/// Reads one message of cargo. Returns the program that it built, and a name for it.
fn program_with_tests(message: &str) -> Option<(String, Command)> {
    let message: serde_json::Value = serde_json::from_str(message).ok()?;
    let is_test = message["profile"]["test"].as_bool()?;
    let package = std::path::Path::new(message["manifest_path"].as_str()?).parent()?;
    let program = message["executable"].as_str().filter(|_| is_test)?;
    let mut command = Command::new(program);
    // As cargo does.
    command.current_dir(package).env("CARGO_MANIFEST_DIR", package);
    // Every run tests the same cases. `cargo test` and `cargo xtask night` draw new ones.
    command.env("PROPTEST_RNG_SEED", "1");
    let package = package.strip_prefix(root()).unwrap_or(package).display();
    Some((format!("{package}: {}", message["target"]["name"].as_str()?), command))
}
