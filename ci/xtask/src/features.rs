//! Checks that `cargo playground` and the tests compile each shared dependency with the same features, and that
//! neither it nor `cargo test` builds the Python package.

use std::collections::BTreeSet;

use crate::steps::cargo;

/// Returns the errors.
pub(crate) fn run() -> Vec<String> {
    let compare = || {
        let (playground, tests) = (packages(&["--edges=no-dev"])?, packages(&["--workspace"])?);
        if packages(&[])?.iter().any(|package| package.starts_with("pyo3")) {
            return Err(
                "a default member uses pyo3: the README's commands must not build the Python package".into(),
            );
        }
        let differs = |package| {
            format!(
                "the tests need more features than {package}, and would build it again: add them to ci/features/Cargo.toml"
            )
        };
        Ok(playground.difference(&tests).map(differs).collect())
    };
    compare().unwrap_or_else(|error| vec![error])
}

/// The packages of a build, each with its features.
fn packages(selection: &[&str]) -> Result<BTreeSet<String>, String> {
    let output = cargo(&["tree", "--locked", "--prefix=none", "--format={p} [{f}]"]).args(selection).output();
    let output = output.map_err(|error| format!("cargo tree: {error}"))?;
    if !output.status.success() {
        return Err(format!("cargo tree: {}", String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect())
}
