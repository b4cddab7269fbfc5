//! Tests of the packages. The tests unpack each package and run its program. They run the pods of the Helm chart in
//! namespaces of this host, because not every machine has a container engine or a cluster.

use crate::python;
use crate::steps::{Build, Steps, program, runs};

const SUITE: &str = "ci/xtask/packages";
/// The Python packages of that suite.
pub(crate) const REQUIREMENTS: &str = "ci/xtask/packages/requirements.txt";

/// Makes the packages from the program under test, and runs the suite. It needs Helm, and root for its namespaces.
pub(crate) fn check(steps: &mut Steps) {
    if !runs("helm", &["version"]) {
        return steps.skip("packages: helm is not installed");
    }
    let isolated = || program("unshare", &["--net", "--mount"]);
    if !isolated().arg("true").output().is_ok_and(|output| output.status.success()) {
        return steps.skip("packages: expected the right to make namespaces, as root has it");
    }
    let Some(pytest) = python::pytest(steps, "packages", REQUIREMENTS) else { return };
    if Build::asked().make(steps, &["weir"]) {
        let mut command = isolated();
        command.arg(pytest).args(["-p", "no:cacheprovider", SUITE]);
        command.env("WEIR_BIN", Build::asked().binary("weir"));
        command.env("WEIR_XTASK", Build::Debug.binary("xtask"));
        steps.test(SUITE, command);
    }
}
