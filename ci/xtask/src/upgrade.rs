//! `cargo xtask upgrade`: upgrades a cluster from the previous release node by node, rolls it back, and tries a wrong upgrade
//! path. With `--record` that release stores data for `tools/weir/tests/stored` instead.

use std::path::{Path, PathBuf};

use crate::flags;
use crate::steps::{Steps, cargo, program, root, target};

/// The release from which a cluster rolls forward.
pub(crate) const PREVIOUS: &str = "0621be4d";

/// Runs the test with the program of the older version, which it builds unless `--program` names one.
pub(crate) fn run(steps: &mut Steps, arguments: &[String]) {
    let value = |flag| flags::value(arguments, flag);
    let from = value("--from").unwrap_or(PREVIOUS);
    let name: String = from.chars().filter(char::is_ascii_alphanumeric).collect();
    let Some(older) = value("--program")
        .and_then(|path| std::path::absolute(path).ok())
        .or_else(|| build(steps, from, &name))
    else {
        return;
    };
    let (test, what) = if arguments.iter().any(|argument| argument == "--record") {
        ("stored::record::", format!("data of {from}"))
    } else {
        ("upgrade::", format!("upgrade from {from}, and rollback"))
    };
    let mut command = cargo(&[
        "test",
        "--workspace",
        "--test",
        "all",
        test,
        "--",
        "--ignored",
        "--nocapture",
        "--test-threads=1",
    ]);
    command.env("WEIR_OLD", older);
    command.env("WEIR_ARCHIVE", root().join(format!("tools/weir/tests/stored/{name}.tar.gz")));
    steps.command(&what, command);
}

/// Builds the program of the older version in a separate work tree, and removes the tree afterwards.
pub(crate) fn build(steps: &mut Steps, from: &str, name: &str) -> Option<PathBuf> {
    let (tree, build) = (target().join("upgrade").join(name), target().join("upgrade/target"));
    if !tree.exists() {
        let mut add = program("git", &["worktree", "add", "--detach"]);
        add.arg(&tree).arg(from);
        steps.command("work tree of the older version", add).then_some(())?;
    }
    let mut older = cargo(&["build", "--quiet", "--locked", "--package", "weir"]);
    older.current_dir(&tree).env("CARGO_TARGET_DIR", &build);
    let is_built = steps.command("program of the older version", older);
    remove(steps, &tree);
    is_built.then(|| build.join("debug/weir"))
}

fn remove(steps: &mut Steps, tree: &Path) {
    let mut remove = program("git", &["worktree", "remove", "--force"]);
    remove.arg(tree);
    steps.command("remove the work tree", remove);
}
