//! Runs the packages on a real Kubernetes, and on hosts with a real systemd. Both are in namespaces of this machine.

use crate::steps::{Build, Steps, program, root, runs, target};
use crate::{clients, upgrade};

const SUITE: &str = "ci/xtask/rigs";
/// The tests that begin with the chart and the program of a release.
const UPGRADES: [(&str, &str); 2] = [("test_life.py", "0621be4d"), ("test_upgrade.py", "0621be4d")];

/// One installation of the chart, with reads and writes.
pub(crate) fn short(steps: &mut Steps) {
    suite(steps, "test_install.py", "", &[]);
    suite(steps, "test_alerts.py", "", &[]);
}

/// Upgrades, changes of size and losses on Kubernetes, and the guide for hosts.
pub(crate) fn long(steps: &mut Steps) {
    suite(steps, "test_install.py", " with IPv6", &[("WEIR_RIG_IP", "6")]);
    suite(steps, "test_volumes.py", "", &[]);
    suite(steps, "test_csi.py", "", &[]);
    suite(steps, "test_hosts.py", "", &[]);
    suite(steps, "test_pure_cache.py", "", &[]);
    for (file, release) in UPGRADES {
        if let Some(older) = upgrade::build(steps, release, release) {
            suite(steps, file, "", &[("WEIR_OLD_BIN", &older.to_string_lossy())]);
        }
    }
}

fn suite(steps: &mut Steps, file: &str, manner: &str, variables: &[(&str, &str)]) {
    let has_programs =
        ["kubernetes/bin/kubelet", "rig-programs/packages"].iter().all(|path| target().join(path).exists());
    if !has_programs || !runs("unshare", &["--net", "--mount", "true"]) {
        return steps.skip(&format!("{SUITE}/{file}: expected root, and the programs of ci/install.sh"));
    }
    let Some(pytest) = clients::usual_pytest(steps) else { return };
    let (mut command, path) = (program(root().join(SUITE).join("enter.sh"), &[]), format!("{SUITE}/{file}"));
    command.arg(pytest).args(["-p", "no:cacheprovider", "--exitfirst", "-rP", &path]);
    command.env("WEIR_BIN", Build::tested_binary()).env("WEIR_XTASK", Build::Debug.binary("xtask"));
    command.env("WEIR_TARGET", target()).envs(variables.iter().copied());
    steps.test(&(path + manner), command);
}
