//! The long tests that search for a wrong order of events, and the tests of those tests.

use crate::chaos;
use crate::steps::{self, Steps, cargo};

/// From this number of seeds on, an optimised build of the simulation is worth its compile time.
const OPTIMISED_SEEDS_MIN: u64 = 1000;
/// The random stories of the simulation, and their tests.
const STORIES: [(&str, &str); 10] = [
    ("agreement", "tests::nothing"),
    ("cache-nodes", "tests::cache_nodes_with"),
    ("losses", "tests::losing"),
    ("cache", "tests::programs"),
    ("exact-reads", "tests::with_default_settings"),
    ("migration", "tests::no_migrated"),
    ("write-through", "tests::no_acknowledged_write"),
    ("write-back", "tests::the_origin_gets"),
    ("gray", "tests::gray_failure_of_one"),
    ("gray-mix", "tests::gray_failures_of_several"),
];

pub(crate) fn injected(steps: &mut Steps) {
    bugs_in_the_reactor(steps);
    let all = ["test", "--workspace", "--no-fail-fast", "finds_", "--", "--include-ignored"];
    steps.command("injected bugs of the store, the caches and the agreement", cargo(&all));
    chaos::injected(steps);
}

/// Tests the reactor's injected bugs. They are compiled in, so each of them needs its own build.
pub(crate) fn bugs_in_the_reactor(steps: &mut Steps) {
    steps.command("injected bugs of the reactor", steps::program("sh", &["datapath/ring/tests/injected.sh"]));
}

pub(crate) fn linearize(steps: &mut Steps, operations: u64) {
    let test = [
        "test",
        "-p",
        "weir-node",
        "--test",
        "all",
        "linearize::linearizable",
        "--",
        "--exact",
        "--include-ignored",
        "--nocapture",
    ];
    let mut command = cargo(&test);
    command.env("WEIR_LINEARIZE_OPERATIONS", operations.to_string());
    steps.command(&format!("linearizable: {operations} operations"), command);
}

/// Runs the simulation. The ordinary tests run the seeds 1 to 10.
pub(crate) fn simulate(steps: &mut Steps, seeds: u64, from: u64, story: Option<&str>) {
    let speed: &[&str] = if seeds >= OPTIMISED_SEEDS_MIN { &["--profile", "simulate"] } else { &[] };
    let chosen = STORIES.iter().filter(|(name, _)| story.is_none_or(|story| story == *name));
    let mut test = Vec::from_iter(chosen.map(|(_, test)| *test));
    if test.is_empty() {
        steps::say(&format!("--story: expected one of {:?}", STORIES.map(|(name, _)| name)));
        std::process::exit(2);
    }
    test.splice(..0, ["--lib", "--", "--include-ignored", "--nocapture"]);
    let mut command = cargo(&[&["test", "-p", "weir-sim"], speed, &test].concat());
    command.env("WEIR_SIMULATE_SEEDS", seeds.to_string()).env("WEIR_SIMULATE_FROM", from.to_string());
    steps.command(&format!("simulation: {seeds} seeds from {from} on"), command);
}

pub(crate) fn loom(steps: &mut Steps) {
    let mut command = cargo(&["test", "-p", "weir-ring", "--release", "--test", "loom_mailbox"]);
    command.env("RUSTFLAGS", "--cfg loom").env("CARGO_TARGET_DIR", steps::target().join("loom"));
    steps.command("every interleaving of the mailbox", command);
}

pub(crate) fn asan(steps: &mut Steps) {
    let host = steps::host();
    let mut command =
        steps::program("rustup", &["run", "nightly", "cargo", "test", "-p", "weir-ring", "--target", &host]);
    // rustup's proxies choose the toolchain by this variable, which has priority over the pinned one.
    command.env("RUSTUP_TOOLCHAIN", "nightly").env("RUSTFLAGS", "-Zsanitizer=address");
    command.env("CARGO_TARGET_DIR", steps::target().join("asan"));
    steps.command("the reactor under AddressSanitizer", command);
}
