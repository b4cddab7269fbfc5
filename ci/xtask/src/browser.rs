//! Uses the console of a real cluster in a real browser.

use crate::python;
use crate::steps::{Build, Steps, program, runs, target};

const SUITE: &str = "ci/xtask/browser";
/// The checker of accessibility, and an OpenID provider in the last version that runs on Debian's Node.js.
const PACKAGES: [&str; 2] = ["axe-core@4.14.1", "oidc-provider@8.8.1"];
/// The first of these that is installed runs. The shell has no windows of its own to draw, and takes much less time.
const BROWSERS: [&str; 2] = ["chromium-headless-shell", "chromium"];

/// The files that CI runs.
const BASICS: [&str; 2] = ["test_login.py", "test_administration.py"];
/// These run apart from the rest, which together would come near the timeout of a test on slow cores.
const DATA_VIEWS: [&str; 3] = ["test_cache.py", "test_datasets.py", "test_jobs.py"];

/// The extent of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// Checks each screen in one look, and lists thousands of names.
    Short,
    /// Checks each screen in light, dark and narrow, and lists a million names.
    Long,
}

/// Runs the suite, where a browser is installed. Its screenshots go to `target/page`.
pub(crate) fn run(steps: &mut Steps, form: Form) {
    let is_installed = |name: &&str| runs(name, &["--version"]);
    let Some(browser) = BROWSERS.into_iter().find(is_installed) else {
        return steps.skip("the console in a browser: chromium is not installed");
    };
    if !is_installed(&"npm") {
        return steps.skip("the console in a browser: npm is not installed");
    }
    let requirements = format!("{SUITE}/requirements.txt");
    let Some(pytest) = python::pytest(steps, "browser", requirements) else { return };
    let packages = target().join("npm-browser");
    let mut npm =
        program("npm", &["install", "--silent", "--ignore-scripts", "--prefer-offline", "--prefix"]);
    npm.arg(&packages).args(PACKAGES);
    if !steps.command("packages of the browser's tests", npm) || !Build::asked().make(steps, &["weir"]) {
        return;
    }
    let paths = |files: &[&str]| Vec::from_iter(files.iter().map(|file| format!("{SUITE}/{file}")));
    let (basics, data_views) = (paths(&BASICS), paths(&DATA_VIEWS));
    let ignored = basics.iter().chain(&data_views).map(|file| format!("--ignore={file}"));
    let others = ignored.chain([SUITE.into()]).collect();
    for (what, files) in [
        ("logins and administration", basics),
        ("cache, datasets and jobs", data_views),
        ("the other views", others),
    ] {
        let mut command = program(&pytest, &["-p", "no:cacheprovider"]);
        command.args(files);
        command.env("PYTHONPATH", "ci/clients").env("NODE_PATH", packages.join("node_modules"));
        command.env("WEIR_BIN", Build::tested_binary()).env("WEIR_SHOTS", target().join("page"));
        command.env("WEIR_BROWSER", browser);
        command.envs((form == Form::Short).then_some(("WEIR_SHORT", "1")));
        steps.test(&format!("{SUITE}: {what}"), command);
    }
}
