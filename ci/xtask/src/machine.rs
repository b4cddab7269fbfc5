//! Runs the tests that need a virtual machine: the packages under systemd and podman, and TLS in the kernel.

use crate::steps::{Build, Steps, program, runs, target};
use crate::{flags, package, programs, python};

const SUITE: &str = "ci/xtask/machine";

/// Runs the suite with the program of the packages, or with the one that `--binary` names. Arguments after `--` go to
/// pytest.
pub(crate) fn run(steps: &mut Steps, arguments: &[String]) {
    let is_installed = |name| runs(name, &["--version"]);
    if std::env::consts::ARCH != "x86_64"
        || !["qemu-system-x86_64", "mmdebstrap"].into_iter().all(is_installed)
    {
        return steps.skip("a virtual machine: expected x86_64, qemu-system-x86 and mmdebstrap");
    }
    let Some(pytest) = python::pytest(steps, "packages", package::REQUIREMENTS) else { return };
    let Some(binary) = package::binary(steps, arguments) else { return };
    let tests = programs::build(steps);
    let mut command = program(pytest, &["-p", "no:cacheprovider", "-s", SUITE]);
    command.args(flags::after(arguments, "--"));
    for (variable, name) in
        [("WEIR_CONN_TESTS", "datapath/conn: tls"), ("WEIR_NODE_TESTS", "tools/weir: all")]
    {
        command.envs(tests.iter().filter(|test| test.name() == name).map(|test| (variable, &test.path)));
    }
    command.env("WEIR_BIN", binary).env("WEIR_BUILT", Build::Debug.binary("weir"));
    command.env("WEIR_XTASK", Build::Debug.binary("xtask")).env("WEIR_MACHINE", target().join("machine"));
    steps.command("a virtual machine", command);
}
