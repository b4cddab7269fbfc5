//! AIS's `net.http.*` settings: HTTPS for all nodes of a cluster that have no `[tls]` of their own.
//!
//! A node must know whether it speaks HTTPS before it tells the cluster its address. But it learns the cluster's
//! settings only afterwards. So the node keeps the settings of its last start in a file, and restarts if the cluster's
//! settings differ.

use std::fs;

use weir_cluster::ClusterConfig;

use crate::config::ClientAuth;
use crate::{NodeConfig, NodeError, TlsConfig, certificates, registry};

/// The file in the node's directory. It is only a hint: without it, a start takes longer.
const FILE: &str = "https.toml";

/// The settings that the cluster asks for; `None` for plain HTTP.
pub(crate) fn wanted(cluster: &ClusterConfig) -> Option<TlsConfig> {
    let http = &cluster.net.http;
    // Earlier versions stored `use_https` without files, and it had no effect.
    if !http.use_https || http.server_crt.is_empty() || http.server_key.is_empty() {
        return None;
    }
    let (client_auth, client_ca) = match http.client_auth_tls {
        0 => (ClientAuth::None, ""),
        3 => (ClientAuth::Optional, http.client_ca_tls.as_str()),
        _ => (ClientAuth::Required, http.client_ca_tls.as_str()),
    };
    let (certificate, key) = (http.server_crt.clone().into(), http.server_key.clone().into());
    Some(TlsConfig { certificate, key, client_ca: client_ca.into(), client_auth, ..TlsConfig::default() })
}

/// The settings of the last start, if their files are still valid.
pub(crate) fn remembered(config: &NodeConfig) -> Option<TlsConfig> {
    read(config).filter(|tls| certificates::check(tls, &config.public_host()).is_ok())
}

/// Warnings about the certificate files that the last start used. A bad file is not an error here, because the cluster
/// may have changed its settings.
pub(crate) fn doubts(config: &NodeConfig) -> Vec<String> {
    let Some(tls) = read(config).filter(|_| config.tls.is_none()) else { return Vec::new() };
    certificates::check(&tls, &config.public_host()).unwrap_or_else(|why| {
        vec![format!(
            "net.http of the cluster, as at the last start: {why}. A start fails unless it has changed"
        )]
    })
}

/// The settings of the last start. After a start with plain HTTP, the file is empty.
fn read(config: &NodeConfig) -> Option<TlsConfig> {
    let text = fs::read_to_string(config.dir.join(FILE)).ok()?;
    toml::from_str(&text).ok().filter(|_| !text.is_empty())
}

/// Keeps the settings for the next start. Fails if this host lacks their files, because a node must not speak plain
/// HTTP in a cluster that asks for HTTPS.
pub(crate) fn remember(config: &NodeConfig, tls: Option<&TlsConfig>) -> Result<(), NodeError> {
    let bad = |why: &dyn std::fmt::Display| NodeError::Config {
        place: "net.http of the cluster".into(),
        got: format!("{why}; expected its files on this host, or a [tls] section that replaces them"),
    };
    let mut text = String::new();
    if let Some(tls) = tls {
        certificates::check(tls, &config.public_host()).map_err(|why| bad(&why))?;
        text = toml::to_string(tls).map_err(|why| bad(&why))?;
    }
    let path = config.dir.join(FILE);
    registry::replace(&path, &text).map_err(|error| NodeError::Io { what: path.display().to_string(), error })
}
