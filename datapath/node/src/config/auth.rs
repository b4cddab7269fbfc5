//! The settings of credentials.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use weir_auth::{OpenRoute, TrustedNetwork, TrustedProxies};
use weir_types::{Access, limits};

use super::providers::{self, ProviderConfig};
use crate::NodeError;

/// Credentials and host names that the node accepts.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuthConfig {
    /// S3 access keys.
    pub access_keys: Vec<AccessKey>,
    /// Whether AIS requests need a bearer token. The key that signs tokens is in `<dir>/token.key`, which the
    /// node creates at its first start. Access keys switch this on as well.
    pub tokens: bool,
    /// PEM file with the RSA public key of an AuthN server, whose tokens this node accepts.
    pub token_public_key: PathBuf,
    /// URLs of issuers (OpenID Connect) whose tokens this node accepts. A token's `iss` must be equal to one.
    pub issuers: Vec<String>,
    /// PEM file with the authorities that sign the certificates of the issuers. Without it, the node trusts
    /// the host's authorities.
    pub issuer_ca: PathBuf,
    /// Tokens of `issuers` and `token_public_key` must have one of these values as `aud`. Both need it.
    pub audiences: Vec<String>,
    /// Identity providers, whose tokens stand for users by stated mappings.
    pub providers: Vec<ProviderConfig>,
    /// Networks whose clients need no credential.
    pub trusted_networks: Vec<TrustedNetworkConfig>,
    /// Reverse proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` the node believes.
    pub trusted_proxies: TrustedProxies,
    /// Routes that need no credential: `health` and `metrics`.
    pub open: Vec<Open>,
    /// Host names that `Host` may have in requests without a credential, besides loopback addresses,
    /// `localhost`, and `s3_domain` with its buckets. A name that begins with a dot matches all names below
    /// it. Web pages of these hosts can read every object.
    pub hosts: Vec<String>,
}

/// One S3 access key.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessKey {
    /// The access key ID.
    pub id: String,
    /// The secret key.
    pub secret: String,
}

impl std::fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessKey").field("id", &self.id).finish_non_exhaustive()
    }
}

/// A network whose requests count as those of one user.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TrustedNetworkConfig {
    /// Address and prefix, as in `10.0.0.0/8`.
    pub network: String,
    /// Name of the user.
    pub user: String,
    /// Rights of the user. If unset, the user has the rights of the cluster's user with this name.
    #[serde(default)]
    pub access: Option<NetworkAccess>,
}

/// Rights of the clients of a network.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkAccess {
    /// Read and list everything.
    Read,
    /// Also create, change and delete objects and buckets.
    Write,
    /// Everything.
    Admin,
}

/// A route that may be open to everybody.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Open {
    /// `/v1/health`.
    Health,
    /// `/metrics`.
    Metrics,
}

impl NetworkAccess {
    fn access(self) -> Access {
        // All rights below the administrator's, except `PROMOTE`, which reads files on the targets' hosts.
        const WRITE: Access = Access((Access::ADMIN.0 - 1) & !Access::PROMOTE.0);
        match self {
            Self::Read => Access::READ_ONLY,
            Self::Write => WRITE,
            Self::Admin => Access::ALL,
        }
    }
}

impl AuthConfig {
    /// Whether any credential or trusted network is configured. If not, the node admits requests only on loopback.
    pub(crate) fn is_set(&self) -> bool {
        self.tokens
            || !self.access_keys.is_empty()
            || !self.token_public_key.as_os_str().is_empty()
            || !self.issuers.is_empty()
            || !self.providers.is_empty()
            || !self.trusted_networks.is_empty()
    }

    /// The trusted networks in the form that the gate needs.
    pub(crate) fn networks(&self) -> Result<Vec<TrustedNetwork>, NodeError> {
        let read = |one: &TrustedNetworkConfig| {
            TrustedNetwork::new(&one.network, &one.user, one.access.map(NetworkAccess::access)).map_err(
                |error| NodeError::Config { place: "auth.trusted_networks".into(), got: error.to_string() },
            )
        };
        self.trusted_networks.iter().map(read).collect()
    }

    pub(crate) fn open_routes(&self) -> Vec<OpenRoute> {
        let route = |open: &Open| match open {
            Open::Health => OpenRoute::Health,
            Open::Metrics => OpenRoute::Metrics,
        };
        self.open.iter().map(route).collect()
    }

    pub(super) fn check(&self) -> Result<(), NodeError> {
        let bad = |place: &str, got: String| Err(NodeError::Config { place: place.into(), got });
        if let Some(k) = self.access_keys.iter().find(|k| k.id.is_empty() || k.secret.len() < 8) {
            return bad(
                "auth.access_keys",
                format!("{:?}; expected an id and a secret of 8 bytes or more", k.id),
            );
        }
        // An attacker who answers in an issuer's place could issue tokens.
        if let Some(issuer) = self.issuers.iter().find(|issuer| !issuer.starts_with("https://")) {
            return bad("auth.issuers", format!("{issuer:?}; expected an https:// URL"));
        }
        for (place, count) in [("auth.issuers", self.issuers.len()), ("auth.providers", self.providers.len())]
        {
            if count > limits::ISSUERS_MAX {
                return bad(place, format!("{count} issuers; expected at most {}", limits::ISSUERS_MAX));
            }
        }
        if let Some(got) = providers::fault(&self.providers, &self.issuers) {
            return bad("auth.providers", got);
        }
        let has_issuer = !self.issuers.is_empty() || !self.token_public_key.as_os_str().is_empty();
        if has_issuer && self.audiences.is_empty() {
            return bad(
                "auth.audiences",
                "nothing; with issuers or token_public_key, expected the `aud` of tokens for this cluster: otherwise \
                 the tokens of every other application would count here. AIStore's AuthN uses the cluster's ID"
                    .into(),
            );
        }
        self.networks().map(drop)
    }
}
