//! `cargo xtask`: the project's checks, the same on a laptop and in CI.
//!
//! A check is a step: a command or a function that reports how many things it tested. After a failure the
//! other steps still run. The last line has the totals, and the exit status is 1 if anything failed.

mod arrows;
mod browser;
mod chaos;
mod clients;
mod crash;
mod flags;
mod fuzz;
mod language;
mod linters;
mod machine;
mod package;
mod python;
mod room;
mod skips;
mod steps;
mod tidy;
mod together;
mod upgrade;
mod watch;

use std::process::ExitCode;
use steps::{Steps, cargo};

const HELP: &str = "usage: cargo xtask COMMAND

  check                 format, lints, and the rules of this source tree. If cargo-deny, ruff and shellcheck are
                        installed: licences, Python programs and shell scripts
  test [--complete] [PART...]
                        check, all tests, clients, power loss on 60 images, and a few chaos rounds, several at a time.
                        With PARTs: only the tests whose names contain one of them, such as engine/store or boto3.
                        With --complete: a test that this host cannot run is a failure
  night [--complete]    the same tests in full: death at every disk call, more seeds, both client generations on one and
                        on four shards, the tests marked big, power loss on 200 images, injected bugs of the reactor,
                        loom, fuzz, upgrades from each release, and machine
  clients [-- ARGS]     real clients against a real node. ARGS go to pytest (for example -m big)
  kill9 [--rounds N]    kill a node with SIGKILL under load, restart it, compare its objects. Default: 50 rounds
  crash [--images N] [--seed S]
                        power loss: check N crash images of the real store on XFS and ext4. Default: 20000. Above 1000
                        it uses an optimised build. Runs with seeds 1, 101, 201, ... test different histories
  linearize [--operations N]
                        read and change names over many connections on four shards, and check that the operations could
                        have happened one after the other. Default: 1000000 operations
  chaos [--rounds N] [--seed S] [--kinds A,B,...] [--operations N] [--overlap] [--protection replicas|slices]
                        faults in a cluster of real processes under load: nodes die, join and leave, disks fail, the
                        network is partitioned. N rounds of each kind in random order. Default: 20. Above 2 it uses a
                        release build
  simulate [--seeds N] [--from S]
                        simulate the Raft group of several processes with N seeds from S on. Default: 10000 from 1 on
  fuzz [--seconds N] [TARGET...]
                        fuzz the parsers of requests, shards and records, each for N seconds. Default: 60. Needs a C++
                        compiler. An input that fails is saved in target/fuzz
  browser               open the live page in Chromium, and take pictures of it
  hostile               use hostile object names, and check with strace every system call that has a path
  asan                  the reactor's tests under AddressSanitizer (needs a nightly toolchain)
  loom                  test all interleavings of the mailbox
  injected              check that the tests find each injected bug
  upgrade [--from REV] [--program FILE] [--record]
                        upgrade an older cluster node by node under load, then downgrade it. Default for REV: the
                        first release. Without FILE it builds the older version. With --record the older version stores
                        data for the test that later versions open it
  package archive|deb|image|helm [--out DIR] [--binary FILE] [--fast]
                        make a package: an archive for every Linux, a package for Debian, a container image, a Helm
                        chart. Without FILE it builds the program, statically linked, for release. --fast compresses less
  package check         make all packages from a debug build, and run them. Compare the chart with the schema of Kubernetes
  machine [--binary FILE] [-- ARGS]
                        in a virtual machine with a clean Debian: the .deb under systemd, the image under podman, and
                        TLS in two kernels. Needs root, qemu and mmdebstrap. ARGS go to pytest";

/// Seeds of the simulation in a night.
const NIGHT_SEEDS: &str = "200";
/// Time for each fuzz target in a night.
const NIGHT_FUZZ_SECONDS: u64 = 60;

fn main() -> ExitCode {
    let (complete, arguments): (Vec<_>, Vec<_>) =
        std::env::args().skip(1).partition(|word| word == "--complete");
    let number = |flag: &str, otherwise: u64| -> u64 {
        flags::value(&arguments, flag).and_then(|n| n.parse().ok()).unwrap_or(otherwise)
    };
    let mut steps = Steps::new();
    match arguments.first().map(String::as_str) {
        Some("check") => check(&mut steps),
        Some("test") => test(&mut steps, &arguments[1..]),
        Some("night") => night(&mut steps),
        Some("clients") => {
            clients::build(&mut steps);
            clients::run(&mut steps, "1", flags::after(&arguments, "--"));
        }
        Some("kill9") => {
            clients::build(&mut steps);
            let rounds = number("--rounds", 50).to_string();
            clients::one(&mut steps, "test_kill9.py::test_kill_9_under_load", &["--rounds", &rounds]);
        }
        Some("hostile") => {
            clients::build(&mut steps);
            clients::one(
                &mut steps,
                "test_hostile_names.py::test_strace_sees_no_name_outside_the_mountpaths",
                &["-s"],
            );
        }
        Some("crash") => crash::store(&mut steps, number("--images", 20_000), number("--seed", 1)),
        Some("linearize") => linearize(&mut steps, number("--operations", 1_000_000)),
        Some("chaos") => {
            chaos::run(&mut steps, &arguments[1..], number("--rounds", 20), number("--operations", 0));
        }
        Some("simulate") => simulate(&mut steps, number("--seeds", 10_000), number("--from", 1)),
        Some("fuzz") => fuzz::run(&mut steps, &arguments[1..], number("--seconds", 60)),
        Some("asan") => asan(&mut steps),
        Some("loom") => loom(&mut steps),
        Some("injected") => injected(&mut steps),
        Some("browser") => browser::run(&mut steps),
        Some("machine") => machine::run(&mut steps, &arguments[1..]),
        Some("upgrade") => upgrade::run(&mut steps, &arguments[1..]),
        Some("package") if arguments.get(1).is_some_and(|kind| kind == "check") => package::check(&mut steps),
        Some("package") => package::run(&mut steps, &arguments[1..]),
        _ => {
            steps::say(HELP);
            return ExitCode::from(2);
        }
    }
    steps.close(!complete.is_empty())
}

fn check(steps: &mut Steps) {
    steps.function("the rules of this tree", tidy::run);
    steps.function("plain English", language::run);
    steps.command("format", cargo(&["fmt", "--all", "--check"]));
    linters::run(steps);
    steps
        .test("lints", cargo(&["clippy", "--quiet", "--workspace", "--all-targets", "--", "-D", "warnings"]));
}

fn test(steps: &mut Steps, parts: &[String]) {
    steps.together(parts, |steps| {
        // The lints run beside the tests, and use the processors while the tests wait.
        if parts.is_empty() {
            check(steps);
        }
        // Download the clients during the build, because downloads leave the processors idle. If a
        // download fails here, its suite tries again and reports the error.
        std::thread::scope(|scope| {
            if parts.is_empty() {
                scope.spawn(|| clients::install(&mut Steps::new()));
            }
            steps.workspace();
        });
        steps.all_built = true;
        clients::build(steps);
        clients::short(steps);
        browser::run(steps);
        package::check(steps);
        crash::short(steps);
        chaos::short(steps);
    });
}

/// Runs in full the checks that [`test`] shortens or leaves out. Each step here has a shorter version in `test`, or
/// needs a build of its own.
fn night(steps: &mut Steps) {
    let mut all = cargo(&["test", "--workspace", "--no-fail-fast"]);
    all.env("WEIR_NIGHT", "1").env("WEIR_SIMULATE_SEEDS", NIGHT_SEEDS);
    steps.command("all tests in full", all);
    steps.all_built = true;
    let slow = ["test", "--workspace", "--no-fail-fast", "finds_", "--", "--ignored"];
    steps.command("injected bugs that take long to find", cargo(&slow));
    bugs_in_the_reactor(steps);
    loom(steps);
    clients::build(steps);
    clients::run(steps, "1", &[]);
    clients::run(steps, "4", &[]);
    clients::big(steps);
    crash::self_test(steps);
    crash::store(steps, 200, 1);
    chaos::short(steps);
    chaos::run(steps, &["--shards".into(), "8".into()], 1, 0);
    chaos::run(steps, &["--hot".into()], 1, 0);
    for scheme in ["replicas", "slices"] {
        chaos::run(steps, &["--protection".into(), scheme.into()], 1, 0);
    }
    fuzz::run(steps, &[], NIGHT_FUZZ_SECONDS);
    for release in upgrade::RELEASES {
        upgrade::run(steps, &["--from".into(), release.into()]);
    }
    machine::run(steps, &[]);
}

fn injected(steps: &mut Steps) {
    bugs_in_the_reactor(steps);
    let all = ["test", "--workspace", "--no-fail-fast", "finds_", "--", "--include-ignored"];
    steps.command("injected bugs of the store, the caches and the agreement", cargo(&all));
    chaos::injected(steps);
}

/// Tests the reactor's injected bugs. They are compiled in, so each of them needs its own build.
fn bugs_in_the_reactor(steps: &mut Steps) {
    steps.command("injected bugs of the reactor", steps::program("sh", &["datapath/ring/tests/injected.sh"]));
}

fn linearize(steps: &mut Steps, operations: u64) {
    let test =
        ["test", "-p", "weir-node", "--test", "linearize", "linearizable", "--", "--exact", "--nocapture"];
    let mut command = cargo(&test);
    command.env("WEIR_LINEARIZE_OPERATIONS", operations.to_string());
    steps.command(&format!("linearizable: {operations} operations"), command);
}

/// Runs the simulation. Above 1000 seeds it uses a release build. The ordinary tests run 10 seeds.
fn simulate(steps: &mut Steps, seeds: u64, from: u64) {
    let speed: &[&str] = if seeds > 1000 { &["--profile", "simulate"] } else { &[] };
    let test = ["--lib", "--", "tests::nothing", "tests::losing", "--nocapture"];
    let mut command = cargo(&[&["test", "-p", "weir-sim"], speed, &test].concat());
    command.env("WEIR_SIMULATE_SEEDS", seeds.to_string()).env("WEIR_SIMULATE_FROM", from.to_string());
    steps.command(&format!("simulation: {seeds} seeds"), command);
}

fn loom(steps: &mut Steps) {
    let mut command = cargo(&["test", "-p", "weir-ring", "--release", "--test", "loom_mailbox"]);
    command.env("RUSTFLAGS", "--cfg loom").env("CARGO_TARGET_DIR", steps::target().join("loom"));
    steps.command("every interleaving of the mailbox", command);
}

fn asan(steps: &mut Steps) {
    let host = steps::host();
    let mut command =
        steps::program("rustup", &["run", "nightly", "cargo", "test", "-p", "weir-ring", "--target", &host]);
    // rustup's proxies choose the toolchain by this variable, which has priority over the pinned one.
    command.env("RUSTUP_TOOLCHAIN", "nightly").env("RUSTFLAGS", "-Zsanitizer=address");
    command.env("CARGO_TARGET_DIR", steps::target().join("asan"));
    steps.command("the reactor under AddressSanitizer", command);
}
