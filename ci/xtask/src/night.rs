//! `cargo xtask night`: the tests that `cargo xtask test` shortens or leaves out, in full and with new seeds.

use std::time::{Duration, SystemTime};

use crate::schedule::Run;
use crate::scratch::Scratch;
use crate::steps::{Build, Steps, cargo, program, root, say, target};
use crate::tidy::Members;
use crate::tiers::Tier;
use crate::{
    aarch64, browser, chaos, clients, crash, flags, fuzz, linters, machine, models, programs, python, rigs,
    upgrade,
};

/// New seeds for each random story of the simulation.
const SIMULATION_SEEDS: u64 = 1000;
/// Time for each fuzz target.
const FUZZ_SECONDS: u64 = 60;
const CRASH_IMAGES: u64 = 200;
/// The long form of `test_protection.py` takes more than an hour on two slow cores.
const TEST_TIME_MAX: Duration = Duration::from_secs(2 * 60 * 60);

/// Parts of the names of the tests that also run without io_uring.
const WITH_FALLBACK: [&str; 6] =
    ["power loss", "test_boto3", "test_mount.py", "test_kill9", "all load::", "all end_to_end::"];

/// Further rounds of the gray failures, because each round draws one of several nodes and parts.
const GRAY_FAILURES: &str = "--protection replicas --kinds hang,full,slow,one-way,port,stutter --rounds 4";

/// The work of one part, for the seed of the night.
type Part = fn(&mut Steps, u64);

/// The parts. Each can run without the others, and `.github/workflows/night.yml` gives each a job.
const PARTS: [(&str, Part); 15] = [
    ("advisories", |steps, _| linters::advisories(steps)),
    ("simulation", |steps, seed| models::simulate(steps, SIMULATION_SEEDS, seed, None)),
    ("rust", rust),
    ("builds", builds),
    ("reactor", reactor),
    ("fallback", fallback),
    ("aarch64", |steps, _| aarch64::run(steps)),
    ("clients", real_clients),
    ("crash", power_loss),
    ("chaos", faults),
    ("fuzz", |steps, _| fuzz::run(steps, &[], FUZZ_SECONDS)),
    ("upgrades", upgrades),
    ("soak", soak),
    ("rigs", real_platforms),
    ("machine", |steps, _| machine::run(steps, &[])),
];

/// Runs the parts that `arguments` name, or all.
pub(crate) fn run(steps: &mut Steps, arguments: &[String]) {
    let named = flags::words(arguments, &["--seed", "--only"]);
    if let Some(unknown) = named.iter().find(|word| PARTS.iter().all(|(name, _)| name != *word)) {
        let why =
            format!("there is no part {unknown}: expected one of {}", PARTS.map(|(name, _)| name).join(", "));
        return steps.fail("the parts of the night", why);
    }
    let seed = flags::number(arguments, "--seed", new_seed());
    let only = flags::value(arguments, "--only").unwrap_or_default();
    let mut chosen = 0;
    for (name, part) in PARTS.iter().filter(|(name, _)| named.is_empty() || named.contains(name)) {
        let again = format!("cargo xtask night {name} --seed {seed}");
        say(&format!("== {again}"));
        let failed_before = steps.failed_steps();
        let mut tests = steps.collect(|steps| part(steps, seed));
        steps.explain_failures(failed_before, &format!("to repeat it: {again}"));
        tests.retain(|test| test.name.contains(only));
        chosen += tests.len();
        if !tests.is_empty() {
            let run = Run { again: &format!("{again} --only"), test_time_max: TEST_TIME_MAX };
            Scratch::with(steps, tests, |steps, tests| steps.together(tests, &run));
        }
    }
    if chosen == 0 && !only.is_empty() {
        steps.fail("the choice of tests", format!("no test has {only:?} in its name"));
    }
}

/// The first seed of a night. It grows with the clock, so that no night repeats the seeds of an earlier one.
fn new_seed() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() * SIMULATION_SEEDS
}

fn rust(steps: &mut Steps, seed: u64) {
    let (programs, seed) = (programs::build(steps), seed.to_string());
    let variables = [("WEIR_NIGHT", "1"), ("PROPTEST_RNG_SEED", seed.as_str())];
    programs::run(steps, &programs, &variables);
    // These tests look for the injected bugs that take long to find.
    programs::run_nightly(steps, &programs, &variables);
}

fn builds(steps: &mut Steps, _seed: u64) {
    // A crate that relies on a feature which another one asks for builds only with that one.
    for name in Members::read(&root()).into_iter().flat_map(|members| members.dirs.into_keys()) {
        let command = cargo(&["check", "--quiet", "--all-targets", "--package", &name]);
        steps.command(&format!("{name} builds alone"), command);
    }
    steps.command("examples in comments", cargo(&["test", "--quiet", "--workspace", "--doc"]));
}

fn reactor(steps: &mut Steps, _seed: u64) {
    models::bugs_in_the_reactor(steps);
    models::loom(steps);
}

/// The suites that depend most on the reactor, on its backend for hosts without io_uring.
fn fallback(steps: &mut Steps, seed: u64) {
    let programs = programs::build(steps);
    let tests = steps.collect(|steps| {
        programs::run(steps, &programs, &[]);
        crash::store(steps, CRASH_IMAGES, seed);
        clients::short(steps, &[Tier::Ci]);
    });
    for mut test in tests {
        if WITH_FALLBACK.iter().any(|part| test.name.contains(part)) {
            test.command.env("WEIR_IO_BACKEND", "epoll");
            steps.schedule(test);
        }
    }
}

fn real_clients(steps: &mut Steps, _seed: u64) {
    programs::build(steps);
    clients::long(steps);
    browser::run(steps, browser::Form::Long);
}

fn power_loss(steps: &mut Steps, seed: u64) {
    programs::build(steps);
    crash::self_test(steps);
    crash::store(steps, CRASH_IMAGES, seed);
}

fn faults(steps: &mut Steps, seed: u64) {
    programs::build(steps);
    chaos::short(steps);
    let seed = seed.to_string();
    for manner in ["--shards 8", "--hot", "--protection replicas", "--protection slices", GRAY_FAILURES] {
        let arguments = manner.split(' ').chain(["--seed", &seed]).map(String::from);
        chaos::run(steps, &format!("tools/chaos: {manner}"), &Vec::from_iter(arguments), 1, 0);
    }
}

/// Runs outside the scheduler, which would hold back an hour's output. The logs stay in `target/soak`.
fn soak(steps: &mut Steps, seed: u64) {
    programs::build(steps);
    clients::build(steps);
    let Some(pytest) = clients::usual_pytest(steps) else { return };
    let mut command = program(pytest, &["ci/clients/soak_self_test.py", "ci/clients/soak.py", "-s"]);
    command.args(["-o", "tmp_path_retention_policy=all", "--basetemp"]).arg(target().join("soak"));
    command.env("WEIR_BIN", Build::tested_binary()).env("PYTHONPATH", python::package());
    command.env("WEIR_SHARDS", "2").env("WEIR_SOAK_SEED", seed.to_string());
    steps.command("the soak test", command);
}

fn real_platforms(steps: &mut Steps, _seed: u64) {
    programs::build(steps);
    rigs::long(steps);
}

fn upgrades(steps: &mut Steps, _seed: u64) {
    upgrade::run(steps, &[]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_workflow_runs_every_part() {
        let workflow = include_str!("../../../.github/workflows/night.yml");
        assert!(workflow.contains(&format!("part: [{}]\n", PARTS.map(|(name, _)| name).join(", "))));
    }
}
