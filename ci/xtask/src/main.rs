//! `cargo xtask`: the project's checks, the same on a laptop and in CI.
//!
//! A check is a step: a command or a function that reports how many things it tested. A failure of
//! `check` stops the run, and after a failed test the others still run. The last line has the totals, and the exit status is 1 if anything failed.

mod aarch64;
mod affected;
mod arrows;
mod browser;
mod chaos;
mod check;
mod clients;
mod crash;
mod features;
mod flags;
mod fuzz;
mod links;
mod linters;
mod load;
mod machine;
mod models;
mod night;
mod package;
mod programs;
mod python;
mod references;
mod rigs;
mod schedule;
mod scratch;
mod skips;
mod steps;
mod suite;
mod tidy;
mod tiers;
mod upgrade;
mod watch;
mod weights;

use std::process::ExitCode;
use steps::Steps;
use tiers::Tier;

const HELP: &str = "usage: cargo xtask COMMAND

  check                 the rules of this source tree, the budgets of the tests, links, format and lints. With
                        the programs of ci/install.sh: licences, Python, the console's types, scripts and workflows
  ci [--complete] [--weigh]
                        check, and the tests that .ci/run adds to cargo test: real clients for the main features
  quick [--since REV]   check, all tests of the changed crates and suites, and the shorter tests of everything that uses
                        them. Default for REV: the last commit that the upstream branch has too
  test [--complete] [--weigh] [--skip-ci] [PART...]
                        check, all tests, clients, power loss on 60 images, and a few chaos rounds, several at a time.
                        With PARTs: only the tests whose names contain one of them, such as engine/store or boto3.
                        With --skip-ci: without the tests and lints that `ci` runs.
                        With --complete: a test that this host cannot run is a failure.
                        With --weigh: write the time of each test to ci/weights.txt, by which later runs are scheduled.
                        The suites use optimised nodes once WEIR_PROFILE=checked has built them
  night [--complete] [--seed S] [--only TEXT] [PART...]
                        the tests in full, with new seeds. The PARTs are advisories, simulation, rust, builds, reactor,
                        clients, crash, chaos, fuzz, upgrades, soak, rigs and machine. A failure prints the command that repeats it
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
                        network is partitioned. N rounds of each kind in random order. Default: 20. Above 2 it uses an
                        optimised build
  simulate [--seeds N] [--from S] [--story NAME]
                        simulate the Raft group of several processes with N seeds from S on. Default: 10000 from 1 on
  fuzz [--seconds N] [TARGET...]
                        fuzz the parsers of requests, shards and records, each for N seconds. Default: 60. Needs a C++
                        compiler. An input that fails is saved in target/fuzz
  browser               use the console in Chromium, and take pictures of it
  hostile               use hostile object names, and check with strace every system call that has a path
  asan                  the reactor's tests under AddressSanitizer (needs a nightly toolchain)
  loom                  test all interleavings of the mailbox
  injected              check that the tests find each injected bug
  upgrade [--from REV] [--program FILE] [--record]
                        upgrade an older cluster node by node under load, and roll it back. Default for REV: the
                        previous release. Without FILE it builds the older version. With --record the older version stores
                        data for the test that later versions open it
  package archive|deb|image|helm [--out DIR] [--binary FILE] [--fast]
                        make a package: an archive for every Linux, a package for Debian, a container image, a Helm
                        chart. Without FILE it builds the program, statically linked, for release. --fast compresses less
  package wheel [--out DIR] [--fast]
                        make the Python package for every Linux with glibc, and install it as a test. --fast does not optimise
  package tag TAG       check that Cargo.toml, the chart and the changelog have the version of a release's tag
  package notes [--out DIR] [--tree URL]
                        write this version's section of the changelog, with links into the source tree at URL
  package checksums [--out DIR]
                        write SHA256SUMS for the packages in DIR. Default for DIR: target/package
  package check         make all packages from a debug build, and run them. Compare the chart with the schema of Kubernetes
  machine [--binary FILE] [-- ARGS]
                        in a virtual machine with a clean Debian: the .deb under systemd, the image under podman, and
                        TLS in two kernels. Needs root, qemu and mmdebstrap. ARGS go to pytest";

fn main() -> ExitCode {
    let (complete, arguments): (Vec<_>, Vec<_>) =
        std::env::args().skip(1).partition(|word| word == "--complete");
    let number = |flag: &str, otherwise: u64| flags::number(&arguments, flag, otherwise);
    let mut steps = Steps::new();
    match arguments.first().map(String::as_str) {
        Some("check") => {
            if check::sources(&mut steps, true) {
                check::lints(&mut steps);
            }
        }
        Some("quick") => suite::quick(&mut steps, &arguments[1..]),
        Some("ci") => suite::test(&mut steps, &[Tier::Ci], &arguments[1..]),
        Some("test") => suite::test(&mut steps, &Tier::ALL, &arguments[1..]),
        Some("night") => night::run(&mut steps, &arguments[1..]),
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
        Some("linearize") => models::linearize(&mut steps, number("--operations", 1_000_000)),
        Some("chaos") => {
            chaos::run(
                &mut steps,
                "chaos",
                &arguments[1..],
                number("--rounds", 20),
                number("--operations", 0),
            );
        }
        Some("simulate") => {
            let story = flags::value(&arguments, "--story");
            models::simulate(&mut steps, number("--seeds", 10_000), number("--from", 1), story);
        }
        Some("fuzz") => fuzz::run(&mut steps, &arguments[1..], number("--seconds", 60)),
        Some("asan") => models::asan(&mut steps),
        Some("loom") => models::loom(&mut steps),
        Some("injected") => models::injected(&mut steps),
        Some("browser") => browser::run(&mut steps, browser::Form::Long),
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
