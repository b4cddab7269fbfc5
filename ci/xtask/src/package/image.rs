//! A container image as an archive in the OCI layout, which container engines load. It has Weir, its user, the certificates
//! of public authorities, and the few programs that compose files for MinIO call, with their libraries. The scripts in
//! `docs/deploy/image` define how it starts, as they do for the image of `docs/deploy/Containerfile`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::files::{Files, below, gzip, save, sha256};
use super::{Parts, bytes, is_static, libraries, licences, notices};

/// The user of the node, as in `docs/deploy/Containerfile`.
const USER: u64 = 988;
/// The CA certificates of the build machine. The image includes them, because nodes reach origins over HTTPS.
const CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// Programs in `/bin` of the build machine, for the commands and health checks of compose files.
const TOOLS: [&str; 9] = ["bash", "cat", "curl", "grep", "ls", "mkdir", "sleep", "timeout", "wget"];
const SCRIPTS: &str = "docs/deploy/image";
/// The setuid program that gives an empty volume to the node's user.
pub(super) const VOLUME: &str = "weir-volume";

/// The image's file system, as a tar archive.
fn layer(parts: &Parts, volume: &Path) -> Result<Vec<u8>, String> {
    let certificates = std::fs::read(CERTIFICATES)
        .map_err(|e| format!("{CERTIFICATES}: {e}: install the package ca-certificates on this machine"))?;
    let mut files = Files::new();
    for directory in ["etc", "etc/weir", "var", "var/lib"] {
        files.directory(directory, 0o755, 0)?;
    }
    for directory in ["data", "export", "tmp"] {
        files.directory(directory, 0o1777, 0)?;
    }
    files.directory("var/lib/weir", 0o700, USER)?;
    files.file(
        "etc/passwd",
        0o644,
        format!("root:x:0:0::/:\nweir:x:{USER}:{USER}::/var/lib/weir:\n").as_bytes(),
    )?;
    files.file("etc/group", 0o644, format!("root:x:0:\nweir:x:{USER}:\n").as_bytes())?;
    files.file("etc/ssl/certs/ca-certificates.crt", 0o644, &certificates)?;
    files.file("usr/bin/weir", 0o755, &parts.binary)?;
    for script in below(SCRIPTS)? {
        files.file(&script, 0o755, &bytes(&format!("{SCRIPTS}/{script}"))?)?;
    }
    let read = |path: &Path| {
        std::fs::read(path).map_err(|e| format!("{}: {e}: the image needs this file", path.display()))
    };
    let mut needed = BTreeSet::from_iter(parts.libraries.iter().cloned());
    let tools = TOOLS.map(|name| (name, Path::new("/bin").join(name), 0o755));
    for (name, path, mode) in tools.iter().cloned().chain([(VOLUME, volume.to_owned(), 0o4755)]) {
        let content = read(&path)?;
        files.file(&format!("usr/bin/{name}"), mode, &content)?;
        if !is_static(&content) {
            needed.extend(libraries(&path)?);
        }
    }
    for library in &needed {
        files.file(library.to_string_lossy().trim_start_matches('/'), 0o755, &read(library)?)?;
    }
    files.file("usr/share/doc/weir/copyright", 0o644, &super::copyright()?)?;
    files.file(&format!("usr/share/doc/weir/{}", notices::FILE), 0o644, parts.notices.as_bytes())?;
    licences::add(&mut files, tools.into_iter().map(|(_, path, _)| path).chain(needed))?;
    files.link("bin", "usr/bin")?;
    files.link("usr/bin/sh", "bash")?;
    files.tar()
}

/// Writes the image. `volume` is the path of [`VOLUME`].
pub(super) fn make(parts: &Parts, volume: &Path) -> Result<PathBuf, String> {
    if parts.machine != std::env::consts::ARCH {
        return Err(format!("the image has tools of the build host, so make it on {}", parts.machine));
    }
    let layer = layer(parts, volume)?;
    let config = json!({
        "architecture": parts.debian,
        "os": "linux",
        "config": {
            "User": format!("{USER}:{USER}"),
            "Env": ["PATH=/usr/local/bin:/usr/bin"],
            "Entrypoint": ["/usr/bin/docker-entrypoint.sh"],
            "Cmd": ["serve", "--config", "/etc/weir/weir.toml"],
            "ExposedPorts": { "8080/tcp": {}, "9000/tcp": {} },
            "Volumes": { "/var/lib/weir": {}, "/data": {} },
            "WorkingDir": "/var/lib/weir",
            "StopSignal": "SIGTERM",
            "Labels": { "org.opencontainers.image.version": parts.version },
        },
        "rootfs": { "type": "layers", "diff_ids": [digest(&layer)] },
    });
    let mut image = Files::new();
    let mut blob = |content: &[u8], kind: &str| -> Result<Value, String> {
        let digest = digest(content);
        image.file(&format!("blobs/{}", digest.replace(':', "/")), 0o644, content)?;
        Ok(
            json!({ "mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": content.len() }),
        )
    };
    let config = blob(config.to_string().as_bytes(), "config.v1+json")?;
    let layer = blob(&gzip(&layer, parts.level)?, "layer.v1.tar+gzip")?;
    let path =
        |blob: &Value| format!("blobs/{}", blob["digest"].as_str().unwrap_or_default().replace(':', "/"));
    // Docker's classic image store reads only this list.
    let classic = json!([{ "Config": path(&config), "RepoTags": [format!("weir:{}", parts.version)], "Layers": [path(&layer)] }]);
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": config,
        "layers": [layer],
    });
    let mut manifest = blob(manifest.to_string().as_bytes(), "manifest.v1+json")?;
    manifest["annotations"] = json!({
        "org.opencontainers.image.ref.name": parts.version,
        "io.containerd.image.name": format!("docker.io/library/weir:{}", parts.version),
    });
    let index = json!({ "schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": [manifest] });
    image.file("index.json", 0o644, index.to_string().as_bytes())?;
    image.file("manifest.json", 0o644, classic.to_string().as_bytes())?;
    image.file("oci-layout", 0o644, br#"{"imageLayoutVersion":"1.0.0"}"#)?;
    save(parts, &format!("weir-{}-image-{}.tar", parts.version, parts.debian), &image.tar()?)
}

fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", sha256(bytes))
}
