//! Tests of the packages. The tests unpack each package, run its program, and render the Helm chart.

use crate::python;
use crate::steps::{Build, Steps, program, runs};

/// The Python packages of the suites.
pub(crate) const REQUIREMENTS: &str = "ci/xtask/packages/requirements.txt";

/// Makes the packages from the program under test, and runs the suite. It needs Helm.
pub(crate) fn check(steps: &mut Steps) {
    if !runs("helm", &["version"]) {
        return steps.skip("packages: helm is not installed");
    }
    run(steps, "ci/xtask/packages");
}

/// Runs the container image in the ways that compose files run MinIO.
pub(crate) fn check_image(steps: &mut Steps) {
    if !(nix::unistd::geteuid().is_root() && runs("podman", &["--version"]) && runs("mc", &["--version"])) {
        return steps.skip("container image: needs root, podman and MinIO's mc");
    }
    run(steps, "ci/xtask/image");
}

fn run(steps: &mut Steps, suite: &str) {
    let Some(pytest) = python::pytest(steps, "packages", REQUIREMENTS) else { return };
    if Build::asked().make(steps, &["weir"]) {
        let mut command = program(pytest, &["-p", "no:cacheprovider", suite]);
        command.env("WEIR_BIN", Build::tested_binary());
        command.env("WEIR_XTASK", Build::Debug.binary("xtask"));
        steps.test(suite, command);
    }
}
