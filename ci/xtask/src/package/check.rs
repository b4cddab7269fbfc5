//! Tests of the packages. The tests unpack each package, run its program, and render the Helm chart.

use crate::python;
use crate::steps::{Build, Steps, program, runs};

const SUITE: &str = "ci/xtask/packages";
/// The Python packages of that suite.
pub(crate) const REQUIREMENTS: &str = "ci/xtask/packages/requirements.txt";

/// Makes the packages from the program under test, and runs the suite. It needs Helm.
pub(crate) fn check(steps: &mut Steps) {
    if !runs("helm", &["version"]) {
        return steps.skip("packages: helm is not installed");
    }
    let Some(pytest) = python::pytest(steps, "packages", REQUIREMENTS) else { return };
    if Build::asked().make(steps, &["weir"]) {
        let mut command = program(pytest, &["-p", "no:cacheprovider", SUITE]);
        command.env("WEIR_BIN", Build::asked().binary("weir"));
        command.env("WEIR_XTASK", Build::Debug.binary("xtask"));
        steps.test(SUITE, command);
    }
}
