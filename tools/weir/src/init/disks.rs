//! The directories of a new node's disks, in the forms in which people write a list of them.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use crate::error::ToolError;

/// The directories that a node makes on each of its disks at its first start.
pub(super) const OF_NODE: [&str; 2] = [".weir", "%wk"];

/// The words of a typed line, as a shell splits them.
pub(super) fn in_line(line: &str) -> Result<Vec<PathBuf>, ToolError> {
    let words =
        shlex::split(line).ok_or_else(|| ToolError::Usage("a quotation mark lacks its partner".into()))?;
    Ok(words.into_iter().map(PathBuf::from).collect())
}

/// The absolute paths of disks that exist and belong to no node.
pub(super) fn checked(words: &[PathBuf]) -> Result<Vec<PathBuf>, ToolError> {
    let mut seen = HashSet::new();
    let check = |disk: PathBuf| {
        let refused = |why: &str| Err(ToolError::Usage(format!("--disk {}: {why}", disk.display())));
        if !disk.is_dir() {
            return refused("expected a directory: mount the disk first");
        }
        if OF_NODE.iter().any(|name| disk.join(name).exists()) {
            return refused("it is a disk of a node already");
        }
        // The node's own check finds other paths to one disk, and names both.
        let path = std::path::absolute(&disk).map_err(ToolError::file(&disk))?;
        if seen.insert(path.clone()) { Ok(path) } else { refused("the list has this directory twice") }
    };
    match words.iter().flat_map(|word| expanded(word)).map(check).collect::<Result<Vec<_>, _>>()? {
        disks if disks.is_empty() => Err(ToolError::Call("expected at least one --disk".into())),
        disks => Ok(disks),
    }
}

/// A word that names no directory may have commas, `~` or a pattern.
fn expanded(word: &Path) -> Vec<PathBuf> {
    let Some(text) = word.to_str().filter(|_| !word.is_dir()) else { return vec![word.into()] };
    let matches = |part: &str| {
        let below_home = Path::new(part).strip_prefix("~").ok().zip(std::env::home_dir());
        let path = below_home.map_or_else(|| part.into(), |(rest, home)| home.join(rest));
        let all = glob::glob(&path.to_string_lossy()).into_iter().flatten().flatten();
        let found = Vec::from_iter(all.filter(|found| found.is_dir()));
        if found.is_empty() { vec![path] } else { found }
    };
    text.split(',').filter(|part| !part.is_empty()).flat_map(matches).collect()
}
