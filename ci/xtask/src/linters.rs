//! Checks the dependencies, the Python programs and the shell scripts with linters that not every machine has.

use std::path::PathBuf;

use crate::steps::{Steps, program, runs, target};

/// Each linter: its subject, its program, its arguments, and patterns of files to append to the arguments.
const LINTERS: [(&str, &str, &[&str], &[&str]); 3] = [
    ("licences, bans and sources", "cargo-deny", &["--locked", "check", "bans", "licenses", "sources"], &[]),
    ("Python programs", "ruff", &["check", "--no-cache", "ci"], &[]),
    ("shell scripts", "shellcheck", &[], &["*.sh", ".ci/run"]),
];

/// Runs each linter that is installed.
pub(crate) fn run(steps: &mut Steps) {
    for (what, name, arguments, patterns) in LINTERS {
        let Some(linter) = installed(name) else {
            steps.skip(&format!("{what}: {name} is not installed"));
            continue;
        };
        let mut command = program(linter, arguments);
        if !patterns.is_empty() {
            let listed = program("git", &["ls-files"]).args(patterns).output();
            command.args(String::from_utf8_lossy(&listed.map(|o| o.stdout).unwrap_or_default()).lines());
        }
        steps.command(what, command);
    }
}

/// A linter that `.ci/run` has installed, or that the system has.
fn installed(name: &str) -> Option<PathBuf> {
    let candidates = [target().join("linters/bin").join(name), name.into()];
    candidates.into_iter().find(|path| runs(path, &["--version"]))
}
