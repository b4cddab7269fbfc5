//! The Helm chart of `docs/deploy/helm/weir` as a package.

use std::path::{Path, PathBuf};

use flate2::Compression;

use super::files::{Files, below, save_in};
use super::{bytes, text};

const CHART: &str = "docs/deploy/helm/weir";

pub(super) fn expect_version(version: &str) -> Result<(), String> {
    for line in [format!("version: {version}"), format!("appVersion: \"{version}\"")] {
        if !text(&format!("{CHART}/Chart.yaml"))?.lines().any(|l| l == line) {
            return Err(format!("{CHART}/Chart.yaml: expected {line:?}, as in Cargo.toml"));
        }
    }
    Ok(())
}

pub(super) fn make(version: &str, out: &Path) -> Result<PathBuf, String> {
    expect_version(version)?;
    let mut files = Files::new();
    for path in below(CHART)? {
        files.file(&format!("weir/{path}"), 0o644, &bytes(&format!("{CHART}/{path}"))?)?;
    }
    save_in(out, &format!("weir-{version}.tgz"), &files.gzip(Compression::best())?)
}
