//! Opens the live page of a real cluster in a real browser.

use crate::python;
use crate::steps::{Build, Steps, program, runs, target};

const SUITE: &str = "ci/xtask/browser";

/// Runs the suite, where a browser is installed. Its screenshots go to `target/page`.
pub(crate) fn run(steps: &mut Steps) {
    if !runs("chromium", &["--version"]) {
        return steps.skip("the live page in a browser: chromium is not installed");
    }
    let requirements = format!("{SUITE}/requirements.txt");
    let Some(pytest) = python::pytest(steps, "browser", requirements) else { return };
    if Build::asked().make(steps, &["weir"]) {
        let mut command = program(pytest, &["-p", "no:cacheprovider", SUITE]);
        command.env("PYTHONPATH", "ci/clients");
        command.env("WEIR_BIN", Build::asked().binary("weir")).env("WEIR_SHOTS", target().join("page"));
        steps.test(&format!("{SUITE}: the live page"), command);
    }
}
