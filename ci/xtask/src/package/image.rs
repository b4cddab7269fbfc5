//! A container image as an archive in the OCI layout, which container engines load. It has the program, its user and
//! the certificates of public authorities, and nothing else: no shell, and no package that needs updates. If the program
//! is not linked statically, its libraries are there too.

use std::path::PathBuf;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::Parts;
use super::files::{Files, gzip, save};

/// The user of the node, as in `docs/deploy/Containerfile`.
const USER: u64 = 988;
/// The CA certificates of the build machine. The image includes them, because nodes reach origins over HTTPS.
const CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";

pub(super) fn make(parts: &Parts) -> Result<PathBuf, String> {
    let certificates = std::fs::read(CERTIFICATES)
        .map_err(|e| format!("{CERTIFICATES}: {e}: install the package ca-certificates on this machine"))?;
    let mut files = Files::new();
    for directory in ["etc", "etc/weir", "var", "var/lib"] {
        files.directory(directory, 0o755, 0)?;
    }
    files.directory("tmp", 0o1777, 0)?;
    files.directory("var/lib/weir", 0o700, USER)?;
    files.file(
        "etc/passwd",
        0o644,
        format!("root:x:0:0::/:\nweir:x:{USER}:{USER}::/var/lib/weir:\n").as_bytes(),
    )?;
    files.file("etc/group", 0o644, format!("root:x:0:\nweir:x:{USER}:\n").as_bytes())?;
    files.file("etc/ssl/certs/ca-certificates.crt", 0o644, &certificates)?;
    files.file("usr/bin/weir", 0o755, &parts.binary)?;
    for library in &parts.libraries {
        let content = std::fs::read(library).map_err(|e| format!("{}: {e}", library.display()))?;
        files.file(library.to_string_lossy().trim_start_matches('/'), 0o755, &content)?;
    }
    let layer = files.tar()?;
    let config = json!({
        "architecture": parts.debian,
        "os": "linux",
        "config": {
            "User": format!("{USER}:{USER}"),
            "Env": ["PATH=/usr/bin"],
            "Entrypoint": ["/usr/bin/weir"],
            "Cmd": ["serve", "--config", "/etc/weir/weir.toml"],
            "ExposedPorts": { "8080/tcp": {} },
            "Volumes": { "/var/lib/weir": {} },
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
    image.file("oci-layout", 0o644, br#"{"imageLayoutVersion":"1.0.0"}"#)?;
    save(parts, &format!("weir-{}-image-{}.tar", parts.version, parts.debian), &image.tar()?)
}

fn digest(bytes: &[u8]) -> String {
    let hex: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{hex}")
}
