//! A package for Debian and Ubuntu: an `ar` archive with a version, the control files and the content (deb(5)).
//!
//! An upgrade replaces the program and does not restart the node: the nodes of a cluster are restarted one after the
//! other, when their operator says so.

use std::path::PathBuf;

use super::files::{Files, save, time};
use super::{DEPLOY, Parts, bytes, manual, text};

const AFTER_INSTALLATION: &str = r#"#!/bin/sh
set -e
if [ "$1" = configure ]; then
    if ! getent passwd weir > /dev/null; then
        useradd --system --user-group --home-dir /var/lib/weir --shell /usr/sbin/nologin weir
    fi
    # The configuration may hold keys.
    chgrp weir /etc/weir/weir.toml
    chmod 0640 /etc/weir/weir.toml
    install -d -m 0700 -o weir -g weir /var/lib/weir
    if [ -d /run/systemd/system ]; then
        systemctl daemon-reload
        if systemctl --quiet is-active weir; then
            echo 'weir: the node runs the old version until "systemctl restart weir"'
        fi
    fi
fi
"#;

const BEFORE_REMOVAL: &str = r#"#!/bin/sh
set -e
if [ "$1" = remove ] && command -v systemctl > /dev/null; then
    # The service can be enabled where systemd does not run, as in the image of a host.
    systemctl --quiet disable weir || true
    if [ -d /run/systemd/system ]; then
        systemctl stop weir || true
    fi
fi
"#;

const AFTER_REMOVAL: &str = r#"#!/bin/sh
set -e
if [ "$1" = purge ]; then
    # The state of the node, without which its disks belong to nobody. Their files stay.
    rm -rf /var/lib/weir /etc/weir
    if getent passwd weir > /dev/null; then
        userdel weir
    fi
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
"#;

pub(super) fn make(parts: &Parts) -> Result<PathBuf, String> {
    let mut files = Files::new();
    let service = text("docs/deploy/weir.service")?.replace("/usr/local/", "/usr/");
    files.file("./usr/bin/weir", 0o755, &parts.binary)?;
    // mount(8) calls this name for the type fuse.weir.
    files.directory("./usr/sbin", 0o755, 0)?;
    files.link("./usr/sbin/mount.fuse.weir", "../bin/weir")?;
    files.file("./usr/lib/systemd/system/weir.service", 0o644, service.as_bytes())?;
    files.file("./etc/weir/weir.toml", 0o640, &bytes("docs/deploy/weir.toml")?)?;
    for (shell, script) in &parts.completions {
        let path = match *shell {
            "bash" => "./usr/share/bash-completion/completions/weir",
            "zsh" => "./usr/share/zsh/vendor-completions/_weir",
            _ => "./usr/share/fish/vendor_completions.d/weir.fish",
        };
        files.file(path, 0o644, script)?;
    }
    files.file("./usr/share/doc/weir/copyright", 0o644, &super::copyright()?)?;
    files.file(&format!("./usr/share/doc/weir/{}", super::notices::FILE), 0o644, parts.notices.as_bytes())?;
    for (doc, content) in manual()? {
        files.file(&format!("./usr/share/doc/weir/{doc}"), 0o644, &content)?;
    }
    for file in DEPLOY {
        files.file(
            &format!("./usr/share/doc/weir/{file}"),
            0o644,
            &bytes(&format!("docs/deploy/{file}"))?,
        )?;
    }
    // Debian sorts `1.0~dev` before `1.0`, and `1.0-dev` after it.
    let version = parts.version.replace('-', "~");
    let control = format!(
        "Package: weir\nVersion: {}\nArchitecture: {}\nMaintainer: The Weir project <weir@localhost.invalid>\n\
         Installed-Size: {}\nDepends: passwd{}\nRecommends: ca-certificates\nSuggests: fuse3\nSection: net\nPriority: optional\n\
         Description: object store for AI datasets\n \
         A node of Weir serves objects over the S3 and AIStore APIs from local disks, and keeps copies of remote ones.\n",
        version,
        parts.debian,
        files.size.div_ceil(1024),
        if parts.is_static { "" } else { ", libc6" },
    );
    let mut scripts = Files::new();
    scripts.file("./control", 0o644, control.as_bytes())?;
    scripts.file("./conffiles", 0o644, b"/etc/weir/weir.toml\n")?;
    scripts.file("./postinst", 0o755, AFTER_INSTALLATION.as_bytes())?;
    scripts.file("./prerm", 0o755, BEFORE_REMOVAL.as_bytes())?;
    scripts.file("./postrm", 0o755, AFTER_REMOVAL.as_bytes())?;
    let members = [
        ("debian-binary", b"2.0\n".to_vec()),
        ("control.tar.gz", scripts.gzip(parts.level)?),
        ("data.tar.gz", files.gzip(parts.level)?),
    ];
    save(parts, &format!("weir_{version}_{}.deb", parts.debian), &ar(&members, time()))
}

/// Builds an `ar` archive. Each member has a header of 60 bytes and begins at an even offset.
fn ar(members: &[(&str, Vec<u8>)], time: u64) -> Vec<u8> {
    let mut out = b"!<arch>\n".to_vec();
    for (name, content) in members {
        let header = format!("{name:<16}{time:<12}{:<6}{:<6}{:<8}{:<10}`\n", 0, 0, 100_644, content.len());
        out.extend_from_slice(header.as_bytes());
        out.extend_from_slice(content);
        out.extend((content.len() % 2 == 1).then_some(b'\n'));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_begin_at_even_places() {
        let archive = ar(&[("a", b"xyz".to_vec()), ("b", b"12".to_vec())], 7);
        assert_eq!(archive.len(), 8 + 60 + 4 + 60 + 2);
        assert!(
            archive[8..].starts_with(b"a               7           0     0     100644  3         `\nxyz\nb ")
        );
    }
}
