//! Runs the test suites of real clients against a real node. There is a Python environment for each
//! generation of the SDK.

use crate::python;
use crate::steps::{Build, Steps, program, root};
use std::path::PathBuf;

/// Versions of the `aistore` SDK, one for each generation in use. The first environment also has boto3 and
/// aws.
const SDKS: [&str; 2] = ["2.0.0", "1.26.0"];

/// The suites that use the SDK alone.
const SDK_SUITES: [&str; 4] = [
    "ci/clients/test_aistore.py",
    "ci/clients/test_aistore_remote.py",
    "ci/clients/test_etl.py",
    "ci/clients/test_etl_guide.py",
];

/// Builds the programs that the suites start.
pub(crate) fn build(steps: &mut Steps) {
    Build::asked().make(steps, &["weir", "weir-faultdisk"]);
}

/// Creates the environments of both SDKs.
pub(crate) fn install(steps: &mut Steps) {
    SDKS.into_iter().for_each(|sdk| drop(pytest(steps, sdk)));
}

/// Runs the suites against nodes with `shards` shards, with both SDKs.
pub(crate) fn run(steps: &mut Steps, shards: &str, arguments: &[String]) {
    SDKS.into_iter().for_each(|sdk| run_with(steps, sdk, shards, arguments));
}

/// Runs each suite once, as a part of `cargo xtask test`. Nodes with several shards have more ways to fail.
pub(crate) fn short(steps: &mut Steps) {
    let Ok(files) = std::fs::read_dir(root().join("ci/clients")) else { return };
    let names = files.flatten().map(|file| file.file_name().to_string_lossy().into_owned());
    let mut suites: Vec<_> =
        names.filter(|name| name.starts_with("test_") && name.ends_with(".py")).collect();
    suites.sort();
    for suite in suites {
        run_suites(steps, SDKS[0], "4", &[&format!("ci/clients/{suite}")], &[]);
    }
    for suite in SDK_SUITES {
        run_suites(steps, SDKS[1], "1", &[suite], &[]);
    }
}

/// Runs all suites with the newer SDK, and only the SDK's own suites with the older one.
fn run_with(steps: &mut Steps, sdk: &str, shards: &str, arguments: &[String]) {
    let suites: &[&str] = if sdk == SDKS[0] { &["ci/clients"] } else { &SDK_SUITES };
    run_suites(steps, sdk, shards, suites, arguments);
}

fn run_suites(steps: &mut Steps, sdk: &str, shards: &str, suites: &[&str], arguments: &[String]) {
    let Some(pytest) = pytest(steps, sdk) else { return };
    let mut command = program(&pytest, suites);
    command.args(arguments).env("WEIR_BIN", Build::asked().binary("weir")).env("WEIR_SHARDS", shards);
    command.envs(steps.collected.is_some().then_some(("WEIR_SHORT", "1")));
    let suites = suites.join(" ");
    steps.test(&format!("{suites} with aistore {sdk}, {shards} shards"), command);
}

/// Runs one test of the suites by its name.
pub(crate) fn one(steps: &mut Steps, test: &str, arguments: &[&str]) {
    let Some(pytest) = pytest(steps, SDKS[0]) else { return };
    let mut command = program(&pytest, &[&format!("ci/clients/{test}"), "-s"]);
    command.args(arguments).env("WEIR_BIN", Build::asked().binary("weir"));
    steps.command(test, command);
}

/// The pytest program of the environment with this version of the SDK.
fn pytest(steps: &mut Steps, sdk: &str) -> Option<PathBuf> {
    let generation = if sdk == "2.0.0" { "2.0" } else { sdk.trim_end_matches(".0") };
    python::pytest(steps, sdk, format!("ci/clients/requirements-{generation}.txt"))
}
