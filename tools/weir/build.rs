//! Finds the commit that `weir --version` prints. A build without the history takes it from `WEIR_COMMIT`.

use std::path::Path;
use std::process::Command;

/// The place of this package in its repository.
const PLACE: &str = "tools/weir/";

fn main() {
    println!("cargo::rerun-if-env-changed=WEIR_COMMIT");
    let given = std::env::var("WEIR_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(checked_out).unwrap_or_else(|| "unknown commit".into());
    println!("cargo::rustc-env=WEIR_COMMIT={commit}");
}

fn checked_out() -> Option<String> {
    // Sources that were unpacked into another repository must not take its commit.
    rev_parse(&["--show-prefix"]).filter(|place| place == PLACE)?;
    for name in ["HEAD", "refs/heads"] {
        // Cargo would run this script for every build if it watched a missing file.
        if let Some(path) = rev_parse(&["--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    rev_parse(&["--short=8", "HEAD"])
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
