//! The values of the chart that the jobs carry out.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::commands::env;
use crate::error::ToolError;

#[derive(Deserialize, Debug)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Plan {
    pub(super) release: String,
    /// The beginning of the names of the release's objects.
    pub(super) name: String,
    /// Whether the targets are ephemeral.
    pub(super) pure_cache: bool,
    /// The Secret with the keys of the cluster. Empty if the user has made it.
    pub(super) keys_secret: String,
    pub(super) gateways: usize,
    pub(super) targets: usize,
    /// The paths of each target's disks, in the order of their claims.
    pub(super) disks: Vec<String>,
    /// A digest of the values from which the StatefulSets make claims. The sets have it as an annotation.
    pub(super) claims: String,
    /// The URL at which pods reach the cluster.
    pub(super) endpoint: String,
    /// Whether the value `config` sets up HTTPS, with a certificate that the jobs may not trust.
    pub(super) has_own_tls: bool,
    /// The place of the token for Prometheus.
    pub(super) metrics_token: Option<SecretKey>,
    /// The chart of release 0.6.0 sends this.
    #[serde(default, rename = "revisions")]
    _revisions: serde::de::IgnoredAny,
    #[serde(default)]
    pub(super) declared: Declared,
}

#[derive(Deserialize, Debug)]
pub(super) struct SecretKey {
    pub(super) name: String,
    pub(super) key: String,
}

#[derive(Deserialize, Default, Debug)]
#[serde(rename_all = "camelCase")]
pub(super) struct Declared {
    pub(super) buckets: Vec<DeclaredBucket>,
    pub(super) users: Vec<DeclaredUser>,
    pub(super) cache_rules: Vec<DeclaredRule>,
}

#[derive(Deserialize, Debug)]
pub(super) struct DeclaredRule {
    pub(super) uri: String,
    #[serde(flatten)]
    pub(super) settings: BTreeMap<String, Value>,
}

#[derive(Deserialize, Debug)]
pub(super) struct DeclaredBucket {
    pub(super) name: String,
    #[serde(default)]
    pub(super) properties: BTreeMap<String, Value>,
}

#[derive(Deserialize, Debug)]
#[serde(rename_all = "camelCase")]
pub(super) struct DeclaredUser {
    pub(super) name: String,
    /// The Secret that gets the user's key.
    pub(super) secret_name: Option<String>,
    /// The chart puts these into the configuration of the nodes.
    #[serde(default, rename = "serviceAccounts")]
    _service_accounts: serde::de::IgnoredAny,
    /// Flags of `weir user add`.
    #[serde(flatten)]
    pub(super) rights: BTreeMap<String, Value>,
}

impl Plan {
    pub(super) fn of_environment() -> Result<Self, ToolError> {
        serde_json::from_str(&env(&["WEIR_PLAN"]).unwrap_or_default()).map_err(|error| {
            ToolError::Usage(format!("WEIR_PLAN: {error}: do the chart and the image have the same version?"))
        })
    }
}
