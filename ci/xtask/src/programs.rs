//! Builds the Rust tests of the workspace, and divides them into the processes that the scheduler runs.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::schedule::{Kind, Test};
use crate::steps::{Outcome, Steps, cargo, program, root, say};

/// The tests of these crates use no socket, no disk and no real clock. Each of their programs runs as one process.
const COMPUTING: [&str; 10] = [
    "engine/types",
    "engine/cluster",
    "engine/store",
    "engine/replicas",
    "engine/archive",
    "engine/dsort",
    "net/",
    "tools/lincheck",
    "ci/sim",
    "ci/fuzz",
];

/// A program with tests.
#[derive(Debug)]
pub(crate) struct Program {
    /// The directory of its crate in the tree.
    package: String,
    /// The name of its target: the crate for unit tests, and otherwise mostly `all`.
    target: String,
    pub(crate) path: PathBuf,
}

/// Builds the tests of the workspace. Returns their programs, or none if the build fails.
pub(crate) fn build(steps: &mut Steps) -> Vec<Program> {
    // One build is enough: the ordinary tests also cover the injected bugs of the store and of the caches.
    // Cargo adds the programs of the crates that have integration tests. The chaos tool has none.
    let mut build = cargo(&["build", "--workspace", "--tests", "--bin", "weir-chaos"]);
    build.args(["--message-format", "json-render-diagnostics"]);
    say("== build of all tests");
    let mut programs = Vec::new();
    let outcome = Outcome::of(build, &mut |message| programs.extend(Program::of_message(message)));
    if !steps.end("build of all tests", outcome) {
        return Vec::new();
    }
    assert!(!programs.is_empty(), "cargo has built no program with tests");
    steps.all_built = true;
    programs
}

/// Runs the tests that `filter` selects; it has arguments of Rust's test runner. Each gets these variables.
pub(crate) fn run(steps: &mut Steps, programs: &[Program], filter: &[&str], variables: &[(&str, &str)]) {
    for program in programs {
        match program.tests(filter) {
            Ok(tests) => tests.into_iter().for_each(|mut test| {
                test.command.envs(variables.iter().copied());
                steps.schedule(test);
            }),
            Err(error) => steps.fail(&program.name(), error),
        }
    }
}

impl Program {
    /// Reads one message of cargo. Returns the program that it built.
    fn of_message(message: &str) -> Option<Self> {
        let message: serde_json::Value = serde_json::from_str(message).ok()?;
        let is_test = message["profile"]["test"].as_bool()?;
        let path = message["executable"].as_str().filter(|_| is_test)?.into();
        let package = Path::new(message["manifest_path"].as_str()?).parent()?;
        let package = package.strip_prefix(root()).unwrap_or(package).display().to_string();
        Some(Self { package, target: message["target"]["name"].as_str()?.to_owned(), path })
    }

    pub(crate) fn name(&self) -> String {
        format!("{}: {}", self.package, self.target)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let (mut command, package) = (program(&self.path, arguments), root().join(&self.package));
        // As cargo does.
        command.current_dir(&package).env("CARGO_MANIFEST_DIR", package);
        command
    }

    /// Each test that may wait gets a process, and so a weight, of its own.
    fn tests(&self, filter: &[&str]) -> Result<Vec<Test>, String> {
        let listed = self.command(&["--list", "--format=terse"]).args(filter).output();
        let listed = listed.ok().filter(|output| output.status.success());
        let listed =
            listed.ok_or_else(|| format!("{}: expected a list of its tests", self.path.display()))?;
        let listed = String::from_utf8_lossy(&listed.stdout);
        let names: Vec<&str> = listed.lines().filter_map(|line| line.strip_suffix(": test")).collect();
        let flags: Vec<&str> = filter.iter().copied().filter(|word| word.starts_with('-')).collect();
        if !names.is_empty() && COMPUTING.iter().any(|place| self.package.starts_with(place)) {
            let name = [&[self.name().as_str()], flags.as_slice()].concat().join(" ");
            let command = self.command(&[filter, &["--test-threads=1"]].concat());
            return Ok(vec![Test { name, command, kind: Kind::Computes }]);
        }
        let single = |test: &str| {
            let command = self.command(&[&["--exact", test], flags.as_slice()].concat());
            Test { name: format!("{} {test}", self.name()), command, kind: Kind::Waits }
        };
        Ok(names.into_iter().map(single).collect())
    }
}
