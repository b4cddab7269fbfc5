//! The licences of the programs and libraries that the image copies from the build host.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::bytes;
use super::files::{Files, below};
use crate::steps::{program, runs, say};

/// The full texts to which Debian's copyright files refer.
const COMMON: &str = "/usr/share/common-licenses";

/// Adds the copyright file of each package that owns one of the `copied` files, and the versions of their sources.
pub(super) fn add(files: &mut Files, copied: impl Iterator<Item = PathBuf>) -> Result<(), String> {
    if !runs("dpkg-query", &["--version"]) {
        say("this host has no dpkg, so the image lacks the licences of its tools: do not distribute it");
        return Ok(());
    }
    let owners = owners(copied)?;
    let owners = owners.lines().filter_map(|line| line.split([':', ',']).next());
    // A line about a diversion begins with several words.
    let packages: BTreeSet<_> =
        owners.filter(|name| !name.contains(' ')).chain(["ca-certificates"]).collect();
    let copyrights = packages.iter().map(|name| format!("/usr/share/doc/{name}/copyright"));
    for path in copyrights.chain(below(COMMON)?.iter().map(|name| format!("{COMMON}/{name}"))) {
        files.file(path.trim_start_matches('/'), 0o644, &bytes(&path)?)?;
    }
    let format = "--showformat=${Package}: apt-get source ${source:Package}=${source:Version}\n";
    files.file("usr/share/doc/sources", 0o644, query(&["--show", format], packages)?.as_bytes())
}

/// Lines of the form `PACKAGE: PATH`, at least one for each file.
fn owners(copied: impl Iterator<Item = PathBuf>) -> Result<String, String> {
    let real = copied.map(|path| path.canonicalize().unwrap_or(path));
    let paths: Vec<_> =
        real.map(|path| path.to_string_lossy().trim_start_matches("/usr").to_owned()).collect();
    // dpkg knows a file below either /lib or /usr/lib, which are one directory. A search by patterns takes seconds.
    let owners = query(&["--search"], paths.iter().flat_map(|path| [path.clone(), format!("/usr{path}")]))?;
    match paths.iter().find(|path| !owners.contains(&format!("{path}\n"))) {
        Some(path) => Err(format!("{path}: the image needs its licence, but no package owns the file")),
        None => Ok(owners),
    }
}

fn query(options: &[&str], names: impl IntoIterator<Item: AsRef<std::ffi::OsStr>>) -> Result<String, String> {
    let output =
        program("dpkg-query", options).args(names).output().map_err(|e| format!("dpkg-query: {e}"))?;
    // Status 1 means that some name was not found.
    if !matches!(output.status.code(), Some(0 | 1)) {
        return Err(format!(
            "cannot find a licence for the image: {}",
            String::from_utf8_lossy(&output.stderr)
        ));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
