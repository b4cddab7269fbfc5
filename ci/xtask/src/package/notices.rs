//! The copyright notices and licences of the code that is linked into a program.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::files::below;
use crate::steps::{cargo, host, program};

/// The name of the file in each package.
pub(super) const FILE: &str = "THIRD-PARTY-NOTICES";
/// The beginnings of the names of a crate's notices. Those of bundled C libraries are in subdirectories.
const NAMES: [&str; 6] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE", "UNLICENSE"];
/// A static program contains the build host's C library.
const GLIBC: [&str; 2] = ["/usr/share/doc/libc6/copyright", "/usr/share/common-licenses/LGPL-2.1"];

/// The notices for the program of this package of the workspace. Each text stands once, below the crates that have it.
pub(super) fn of(package: &str, is_static: bool) -> Result<String, String> {
    let mut list = "Weir is under the MIT licence. It contains this code of others, whose source is at the given place.\n\n\
                    The Rust standard library: MIT OR Apache-2.0, https://github.com/rust-lang/rust\n"
        .to_owned();
    let mut texts = BTreeMap::<String, BTreeSet<String>>::new();
    for (name, about) in crates(package)? {
        let field = |key: &str| about[key].as_str().unwrap_or_default();
        let dir = Path::new(field("manifest_path")).with_file_name("");
        let notices = notices_in(&dir)?;
        _ = write!(list, "{name}: {}, {}", field("license"), field("repository"));
        // Without a file, the authors stand for its copyright line. Other crates supply the licence's text.
        let authors = about["authors"].as_array().filter(|_| notices.is_empty()).into_iter().flatten();
        authors.filter_map(Value::as_str).for_each(|author| _ = write!(list, ", copyright {author}"));
        list.push('\n');
        for path in notices {
            texts.entry(read(&path)?).or_default().insert(name.clone());
        }
    }
    if is_static {
        let mut query = program(
            "dpkg-query",
            &["--show", "--showformat=${source:Package}=${source:Version}", "libc6-dev"],
        );
        let source = output(&mut query)
            .map_err(|why| format!("a static program needs the notices of Debian's glibc: {why}"))?;
        _ = writeln!(
            list,
            "The GNU C Library: LGPL-2.1-or-later, apt-get source {source}. It is linked statically: to use another \
             version, build Weir from its source with `cargo xtask package`"
        );
        for path in GLIBC {
            texts.entry(read(Path::new(path))?).or_default().insert("The GNU C Library".into());
        }
    }
    let sections = texts.iter().map(|(text, names)| {
        format!("\n{}\n{}\n\n{text}\n", "=".repeat(80), Vec::from_iter(names.iter().cloned()).join("\n"))
    });
    Ok(list + &String::from_iter(sections))
}

/// The metadata of the other makers' crates that the package links, by their names and versions.
fn crates(package: &str) -> Result<BTreeMap<String, Value>, String> {
    let tree =
        ["tree", "--locked", "--package", package, "--edges", "normal,no-proc-macro", "--prefix", "none"];
    let tree = output(&mut cargo(&tree))?;
    let linked = BTreeSet::from_iter(tree.lines().map(|line| line.trim_end_matches(" (*)")));
    let all =
        output(&mut cargo(&["metadata", "--locked", "--format-version", "1", "--filter-platform", &host()]))?;
    let all: Value = serde_json::from_str(&all).map_err(|error| format!("cargo metadata: {error}"))?;
    // The lines of the workspace's own crates end with their paths, so they do not match.
    let named =
        |one: &Value| Some((format!("{} v{}", one["name"].as_str()?, one["version"].as_str()?), one.clone()));
    let all = all["packages"].as_array().into_iter().flatten().filter_map(named);
    Ok(all.filter(|(name, _)| linked.contains(name.as_str())).collect())
}

fn notices_in(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let is_notice = |path: &String| {
        let name = path.rsplit('/').next().unwrap_or_default().to_uppercase();
        NAMES.iter().any(|start| name.starts_with(start)) && !name.ends_with(".RS")
    };
    Ok(below(&dir.to_string_lossy())?.into_iter().filter(is_notice).map(|path| dir.join(path)).collect())
}

fn read(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
}

fn output(command: &mut std::process::Command) -> Result<String, String> {
    match command.output() {
        Ok(done) if done.status.success() => Ok(String::from_utf8_lossy(&done.stdout).into_owned()),
        Ok(done) => Err(format!("{command:?}: {}", String::from_utf8_lossy(&done.stderr))),
        Err(error) => Err(format!("{command:?}: {error}")),
    }
}
