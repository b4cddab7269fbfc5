//! The keys of a node. At its first start, the node creates `token.key`, which signs bearer tokens, and `node.key`,
//! which identifies it. Only the node's user can read them. The key that all nodes share comes from the join secret's
//! file.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;

use weir_agreement::Identity;
use weir_auth::{
    Credentials, Gate, NodeKey, Opener, PeerKey, PeerVerifier, Secret, SharedDirectory, Vouching,
};
use weir_types::limits::TOKEN_KEY_BYTES_MIN;

use crate::{NodeConfig, NodeError, owner, registry};

/// Length of a new key in random bytes. The file has them in hex.
const KEY_BYTES: usize = 32;

/// The gate for the configured credentials and those of the cluster's users.
pub(crate) fn gate(
    config: &NodeConfig,
    identity: &Identity,
    users: &SharedDirectory,
) -> Result<Gate, NodeError> {
    let cluster = identity.cluster.as_str();
    if !config.has_credentials() {
        return Ok(Gate::anonymous_loopback_only().for_cluster(cluster).for_hosts(hosts(config)));
    }
    let keys = &config.auth.access_keys;
    let credentials = Credentials {
        access_keys: keys.iter().map(|k| (k.id.clone(), Secret::new(k.secret.as_bytes()))).collect(),
        token_key: Some(token_key(config)?),
    };
    let bad = |e: weir_auth::AuthError| NodeError::Config { place: "auth".into(), got: e.to_string() };
    let gate = Gate::new(credentials).map_err(bad)?.for_cluster(cluster).with_users(users.clone());
    Ok(match config.intra_control {
        Some(_) => gate.with_cluster_secret(join_secret(config)?),
        None => gate,
    })
}

/// The keys that decrypt the secrets of users' access keys. They are derived from the join secret, which all
/// nodes share, and from this node's token key. Empty on a node that requires no credentials.
pub(crate) fn openers(config: &NodeConfig) -> Result<Vec<Opener>, NodeError> {
    if !config.has_credentials() {
        return Ok(Vec::new());
    }
    let of_node = Opener::new(&token_key(config)?);
    Ok(match config.intra_control {
        Some(_) => vec![Opener::new(&join_secret(config)?), of_node],
        None => vec![of_node],
    })
}

/// Host names of this node besides loopback: the configured ones, and those for virtual-hosted buckets.
fn hosts(config: &NodeConfig) -> Vec<String> {
    let domain = &config.s3_domain;
    let buckets = (!domain.is_empty()).then(|| [domain.clone(), format!(".{domain}")]);
    config.auth.hosts.iter().cloned().chain(buckets.into_iter().flatten()).collect()
}

fn token_key(config: &NodeConfig) -> Result<Secret, NodeError> {
    let path = config.dir.join("token.key");
    match key_file(&path)? {
        key if key.len() >= TOKEN_KEY_BYTES_MIN => Ok(key),
        key => Err(NodeError::Unreadable {
            path: path.display().to_string(),
            why: format!(
                "{}. Copy the file from another node or from a backup. If you delete it instead, this node rejects all \
                 earlier tokens, and without a join secret all access keys too",
                weir_auth::AuthError::ShortTokenKey { got: key.len() }
            ),
        }),
    }
}

/// Reads a key, and first creates it if the file is absent. A crash leaves either no file or the whole key.
fn key_file(path: &Path) -> Result<Secret, NodeError> {
    let create = || {
        let mut bytes = [0; KEY_BYTES];
        File::open("/dev/urandom")?.read_exact(&mut bytes)?;
        let text: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
        registry::replace_with_mode(path, &text, 0o600)
    };
    let io = |error| NodeError::Io {
        what: path.display().to_string(),
        error: owner::explained(error, path, path),
    };
    if !path.exists() {
        create().map_err(io)?;
    }
    Ok(Secret::new(fs::read(path).map_err(io)?.trim_ascii()))
}

/// The key by which other nodes know this process.
pub(crate) fn node_key(config: &NodeConfig) -> Result<NodeKey, NodeError> {
    let path = config.dir.join("node.key");
    let remedy = "Restore the file from a backup, or delete it. With `intra_tls`, first follow \"Encryption between nodes\" \
                  in the access guide";
    let key = NodeKey::new(&key_file(&path)?);
    key.map_err(|error| NodeError::Unreadable {
        path: path.display().to_string(),
        why: format!("{error}. {remedy}"),
    })
}

/// Signs the requests that this node passes to other nodes. `None` in a cluster of one node.
pub(crate) fn vouching(
    config: &NodeConfig,
    identity: &Identity,
    users: &SharedDirectory,
) -> Result<Option<Vouching>, NodeError> {
    if config.intra_data.is_none() {
        return Ok(None);
    }
    let cluster = identity.cluster.as_str();
    let ids = [
        config.role.has_gateway().then(|| identity.gateway.as_str()),
        config.role.has_target().then(|| identity.target.as_str()),
    ];
    let ids: Vec<&str> = ids.into_iter().flatten().collect();
    let from = ids.first().copied().unwrap_or_default();
    let verifier = PeerVerifier::new(peer_key(config)?, cluster, ids.iter().copied());
    Ok(Some(Vouching::new(verifier, cluster, from).with_users(users.clone())))
}

/// The key by which the cluster's nodes authenticate each other.
pub(crate) fn peer_key(config: &NodeConfig) -> Result<PeerKey, NodeError> {
    let bad = |e: weir_auth::AuthError| NodeError::Config { place: "join_secret".into(), got: e.to_string() };
    PeerKey::new(&join_secret(config)?).map_err(bad)
}

fn join_secret(config: &NodeConfig) -> Result<Secret, NodeError> {
    let path = &config.join_secret;
    let text = fs::read(path).map_err(|error| NodeError::Unreadable {
        path: format!("join_secret {}", path.display()),
        why: owner::explained(error, path, path).to_string(),
    })?;
    Ok(Secret::new(text.trim_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_named_with_its_remedy() {
        let dir = tempfile::tempdir().unwrap();
        let config = NodeConfig { dir: dir.path().into(), ..NodeConfig::default() };
        let check = |name: &str, content: &[u8], read: &dyn Fn() -> Option<NodeError>, remedy: &str| {
            fs::write(dir.path().join(name), content).unwrap();
            let error = read().unwrap().to_string();
            assert!(error.contains(name) && error.contains(remedy), "{error}");
        };
        for content in [&b""[..], b"0a1b"] {
            check("token.key", content, &|| token_key(&config).err(), "Copy the file");
            check("node.key", content, &|| node_key(&config).err(), "Restore the file");
        }
        for content in [&b"[mountpaths."[..], b"\xff\0"] {
            check(
                "mountpaths.toml",
                content,
                &|| registry::Registry::read(dir.path()).err(),
                "Move it aside",
            );
        }
    }
}
