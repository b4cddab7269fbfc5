//! Fuzzes the parsers of `ci/fuzz` with libFuzzer, on the pinned toolchain.

use crate::steps::{Steps, cargo, host, program, target};

/// The instrumentation that tells libFuzzer which branches an input took, and which values it compared. The parsers
/// have no `unsafe` code, so they need no sanitizer.
const FLAGS: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
                     -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
                     -Cllvm-args=-sanitizer-coverage-trace-compares";
/// An input of 8 KiB that takes 5 s, or lets the process grow to 512 MiB, is a finding too.
const LIMITS: [&str; 3] = ["-max_len=8192", "-timeout=5", "-rss_limit_mb=512"];
const QUIET: [&str; 3] = ["-verbosity=0", "-print_funcs=0", "-print_final_stats=1"];

/// Runs each target for `seconds`, or only those that `arguments` name. Inputs stay below `target/fuzz`, and the next
/// run goes on with them.
pub(crate) fn run(steps: &mut Steps, arguments: &[String], seconds: u64) {
    let (host, dir) = (host(), target().join("fuzz"));
    // With an explicit target, macros and build scripts are not instrumented.
    let mut build =
        cargo(&["build", "--quiet", "-p", "weir-fuzz", "--features", "engine", "--target", &host]);
    build.env("RUSTFLAGS", FLAGS).env("CARGO_TARGET_DIR", &dir).env("CARGO_PROFILE_DEV_OPT_LEVEL", "1");
    if !steps.command("instrumented parsers", build) {
        return;
    }
    let fuzzer = dir.join(host).join("debug/weir-fuzz");
    let listed = program(&fuzzer, &[]).output().map(|output| output.stdout).unwrap_or_default();
    let listed = String::from_utf8_lossy(&listed);
    let named: Vec<&str> =
        listed.lines().filter(|name| arguments.iter().any(|given| given == name)).collect();
    // Skip flags and numbers. A number is the value of `--seconds`, never the name of a fuzz target.
    let is_name = |given: &&String| !given.starts_with('-') && given.parse::<u64>().is_err();
    if let Some(unknown) = arguments.iter().filter(is_name).find(|given| !named.contains(&given.as_str())) {
        let why = format!(
            "there is no target {unknown}: expected one of {}",
            Vec::from_iter(listed.lines()).join(", ")
        );
        steps.function("the names of the targets", || vec![why]);
        return;
    }
    for name in if named.is_empty() { listed.lines().collect() } else { named } {
        let corpus = dir.join("corpus").join(name);
        // If this fails, the fuzzer reports that it cannot write its seeds.
        let _ = std::fs::create_dir_all(&corpus);
        let mut fuzz = program(&fuzzer, &LIMITS);
        fuzz.arg(format!("-max_total_time={seconds}")).args(QUIET);
        fuzz.arg(format!("-artifact_prefix={}/{name}-", dir.display())).arg(&corpus);
        fuzz.env("WEIR_FUZZ", name).env("WEIR_FUZZ_CORPUS", &corpus);
        steps.command(&format!("fuzz {name}"), fuzz);
    }
}
