//! The parts of a release besides its packages: the check of its tag, its notes and its checksums.

use std::path::{Path, PathBuf};

use super::files::{save_in, sha256};
use super::{helm, text, version};

const CHANGELOG: &str = "docs/reference/changelog.md";
const CHECKSUMS: &str = "SHA256SUMS";

/// Fails unless the workspace, the chart and the changelog all have the tag's version.
pub(super) fn check_tag(tag: &str) -> Result<(), String> {
    let version = version()?;
    expect_release(tag, &version, &text(CHANGELOG)?)?;
    helm::expect_version(&version)
}

fn expect_release(tag: &str, version: &str, changelog: &str) -> Result<(), String> {
    if version.contains('-') {
        return Err(format!(
            "Cargo.toml: expected the version of a release, got {version}: remove its suffix"
        ));
    }
    if tag != format!("v{version}") {
        return Err(format!("expected the tag v{version}, as in Cargo.toml, got {tag:?}"));
    }
    section(changelog, version).map(drop)
}

/// Writes this version's section of the changelog. Its links lead below `tree`, the URL of the source tree.
pub(super) fn notes(tree: Option<&str>, out: &Path) -> Result<PathBuf, String> {
    let changelog = text(CHANGELOG)?;
    let notes = with_links_below(tree.unwrap_or("."), section(&changelog, &version()?)?);
    save_in(out, "notes.md", format!("{notes}\n").as_bytes())
}

fn section<'a>(changelog: &'a str, version: &str) -> Result<&'a str, String> {
    let expected = if version.contains('-') { "Unreleased" } else { version };
    match changelog.split("\n## ").nth(1).and_then(|section| section.split_once('\n')) {
        Some((heading, body)) if heading == expected && !body.trim().is_empty() => Ok(body.trim()),
        _ => Err(format!("{CHANGELOG}: expected \"## {expected}\" with its changes as the first section")),
    }
}

fn with_links_below(tree: &str, section: &str) -> String {
    let page = format!("{}/{CHANGELOG}", tree.trim_end_matches('/'));
    let directory = page.trim_end_matches(|c| c != '/');
    let mut pieces = section.split("](");
    let first = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(first, |done, piece| {
        let base = match piece.split(')').next() {
            Some(target) if target.contains("://") => "",
            Some(target) if target.starts_with('#') => &page,
            _ => directory,
        };
        done + "](" + base + piece
    })
}

/// Lists the packages in `out`, in the format of `sha256sum`.
pub(super) fn checksums(out: &Path) -> Result<PathBuf, String> {
    let failed = |error| format!("{}: {error}", out.display());
    let mut sums = std::collections::BTreeMap::new();
    for entry in std::fs::read_dir(out).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
        if name.starts_with("weir") {
            let content = std::fs::read(out.join(&name)).map_err(|e| format!("{name}: {e}"))?;
            sums.insert(name, sha256(&content));
        }
    }
    if sums.is_empty() {
        return Err(format!("{}: expected packages, found none", out.display()));
    }
    let lines: String = sums.iter().map(|(name, sum)| format!("{sum}  {name}\n")).collect();
    save_in(out, CHECKSUMS, lines.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_needs_its_version_and_its_changes() {
        let released = "# Changelog\n\n## 1.2.0\n\n### New\n\n## 1.1.0\n\nOld\n";
        let unreleased = released.replace("1.2.0", "Unreleased");
        assert_eq!(expect_release("v1.2.0", "1.2.0", released), Ok(()));
        assert_eq!(section(released, "1.2.0"), Ok("### New"));
        for (tag, version, changelog) in [
            ("v1.2.1", "1.2.0", released),
            ("v1.1.0", "1.1.0", released),
            ("v1.2.0", "1.2.0", &unreleased),
            ("v1.2.0-dev", "1.2.0-dev", &unreleased),
            ("v1.2.0", "1.2.0", &released.replace("### New", "")),
        ] {
            assert!(expect_release(tag, version, changelog).is_err(), "{tag} {version} {changelog}");
        }
    }

    #[test]
    fn links_work_outside_the_manual() {
        assert_eq!(
            with_links_below("T/", "[a](../a) s3://b [c](#c) [d](https://d)"),
            format!("[a](T/docs/reference/../a) s3://b [c](T/{CHANGELOG}#c) [d](https://d)")
        );
    }

    #[test]
    fn sha256sum_verifies_the_packages() {
        let directory = tempfile::tempdir().unwrap();
        let out = directory.path();
        notes(None, out).unwrap();
        assert!(checksums(out).is_err());
        save_in(out, "weir.deb", b"content").unwrap();
        let mut check = std::process::Command::new("sha256sum");
        check.arg("--check").arg(checksums(out).unwrap()).current_dir(out).env("LC_ALL", "C");
        assert_eq!(check.output().unwrap().stdout, b"weir.deb: OK\n");
    }
}
