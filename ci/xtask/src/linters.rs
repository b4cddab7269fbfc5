//! Checks the dependencies, the Python programs and the shell scripts with linters that not every machine has.

use crate::steps::{Steps, program, runs};

/// Each linter: its subject, its program, its arguments, and patterns of files to append to the arguments.
const LINTERS: [(&str, &str, &[&str], &[&str]); 4] = [
    ("licences, bans and sources", "cargo-deny", &["--locked", "check", "bans", "licenses", "sources"], &[]),
    ("Python programs", "ruff", &["check", "--no-cache", "--config", "ci/ruff.toml"], &["*.py"]),
    (
        "types of Python programs that ship",
        "mypy",
        &["--cache-dir=target/mypy", "--ignore-missing-imports"],
        &["datapath/*.py"],
    ),
    ("shell scripts", "shellcheck", &[], &["*.sh", ".ci/run"]),
];

/// Runs each linter that is installed.
pub(crate) fn run(steps: &mut Steps) {
    for (what, name, arguments, patterns) in LINTERS {
        if !runs(name, &["--version"]) {
            steps.skip(&format!("{what}: {name} is not installed"));
            continue;
        }
        let mut command = program(name, arguments);
        if !patterns.is_empty() {
            let listed = program("git", &["ls-files"]).args(patterns).output();
            command.args(String::from_utf8_lossy(&listed.map(|o| o.stdout).unwrap_or_default()).lines());
        }
        steps.command(what, command);
    }
}
