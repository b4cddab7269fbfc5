//! An archive for every Linux: unpack it, and run the program.

use std::path::PathBuf;

use super::files::{Files, save};
use super::{DEPLOY, Parts, bytes, manual, notices};

pub(super) fn make(parts: &Parts) -> Result<PathBuf, String> {
    let name = format!("weir-{}-linux-{}", parts.version, parts.machine);
    let at = |path: &str| format!("{name}/{path}");
    let mut files = Files::new();
    files.file(&at("bin/weir"), 0o755, &parts.binary)?;
    files.file(&at("LICENSE"), 0o644, &bytes("LICENSE")?)?;
    files.file(&at(notices::FILE), 0o644, parts.notices.as_bytes())?;
    for file in ["weir.toml", "weir.service"].into_iter().chain(DEPLOY) {
        files.file(&at(file), 0o644, &bytes(&format!("docs/deploy/{file}"))?)?;
    }
    for (shell, script) in &parts.completions {
        files.file(&at(&format!("completions/weir.{shell}")), 0o644, script)?;
    }
    for (doc, content) in manual()? {
        files.file(&at(&format!("docs/{doc}")), 0o644, &content)?;
    }
    save(parts, &format!("{name}.tar.gz"), &files.gzip(parts.level)?)
}
