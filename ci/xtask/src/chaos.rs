//! Runs chaos tests on a cluster of real processes, and checks that they find injected bugs.

use crate::steps::{Build, Steps, program};

/// Above this number of rounds per kind, or of operations, an optimised build is worth its compile time.
const DEBUG_ROUNDS_MAX: u64 = 2;
const DEBUG_OPERATIONS_MAX: u64 = 50_000;
/// Arguments of the short run: kill each kind of process, and move objects between nodes and disks.
const SHORT: &[&str] =
    &["--kinds", "leader,target,all,moves", "--phase", "100", "--clients", "6", "--shards", "8"];
/// Bugs that can be injected into the processes of a cluster, and the kinds of rounds that show them.
const PLANTED: &[(&str, &[&str])] = &[
    ("MissKept", &["--kinds", "join"]),
    ("stale-map", &["--kinds", "join,leave"]),
    ("ClaimForEver", &["--kinds", "cut"]),
    ("VersionsMixed", &["--kinds", "target", "--hot"]),
];
/// Rounds of each kind within which an injected bug must be found.
const PLANTED_ROUNDS: &str = "4";

/// Runs the chaos tool with these arguments. Without `--rounds` it runs `rounds` rounds of each kind.
pub(crate) fn run(steps: &mut Steps, what: &str, arguments: &[String], rounds: u64, operations: u64) {
    let injected = arguments.iter().any(|argument| argument == "--injected");
    let long = rounds > DEBUG_ROUNDS_MAX || operations > DEBUG_OPERATIONS_MAX;
    let build = if long && !injected { Build::Daily } else { Build::asked() };
    let rounds = rounds.to_string();
    let mut all: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if !all.contains(&"--rounds") {
        all.extend(["--rounds", &rounds]);
    }
    run_tool(steps, what, build, &all);
}

/// Runs a few rounds, as a part of `cargo xtask test`.
pub(crate) fn short(steps: &mut Steps) {
    run_tool(steps, "tools/chaos: a few rounds", Build::asked(), SHORT);
}

/// Checks that each injected bug is found.
pub(crate) fn injected(steps: &mut Steps) {
    for (bug, rounds) in PLANTED {
        let arguments = [&["--must-find", "--injected", bug, "--rounds", PLANTED_ROUNDS], *rounds].concat();
        run_tool(steps, &format!("chaos with {bug}"), Build::Debug, &arguments);
    }
}

fn run_tool(steps: &mut Steps, what: &str, build: Build, arguments: &[&str]) {
    if build.make(steps, &["weir", "weir-chaos"]) {
        steps.test(what, program(build.binary("weir-chaos"), arguments));
    }
}
