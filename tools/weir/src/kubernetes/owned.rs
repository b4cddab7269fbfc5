//! The record of the users, keys and cache rules that the chart has made. Only these are ever removed.
//!
//! It is an annotation of the cluster's ConfigMap, so it works before an upgrade is finalized, and ends with the cluster.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::api::{CONFIG_MAPS, SECRETS, meta, secret_text};
use super::plan::Declared;
use super::pods::ROLES;
use super::{Release, rules};
use crate::error::ToolError;

const RECORD: &str = "weir/owned";

#[derive(Serialize, Deserialize, Default, Debug)]
pub(super) struct Owned {
    pub(super) users: BTreeSet<String>,
    /// The IDs of the keys in the users' Secrets.
    pub(super) keys: BTreeSet<String>,
    /// The names of the settings that the values have stated, by the URI of their rule.
    pub(super) rules: BTreeMap<String, BTreeSet<String>>,
}

impl Owned {
    /// Adds the users and rules of some values.
    pub(super) fn with(mut self, declared: &Declared) -> Result<Self, ToolError> {
        self.users.extend(declared.users.iter().map(|user| user.name.clone()));
        for (uri, settings) in rules::by_uri(declared)? {
            self.rules.entry(uri).or_default().extend(settings.into_keys());
        }
        Ok(self)
    }
}

impl Release {
    fn map_name(&self) -> String {
        format!("{}-cluster", self.plan.name)
    }

    /// Keeps a first gateway without its state from creating a second cluster. The claims own the ConfigMap, so it goes
    /// with the last of them.
    pub(super) fn bind_to(&self, cluster: &str) -> Result<(), ToolError> {
        let mut owners = Vec::new();
        for role in ROLES {
            owners.extend(self.state_claims(role)?.iter().map(|claim| {
                json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "name": meta(claim, "name"), "uid": meta(claim, "uid") })
            }));
        }
        let metadata = json!({ "name": self.map_name(), "ownerReferences": owners });
        let data = json!({ "cluster.toml": format!("join_cluster = \"{cluster}\"\n") });
        self.api.put(CONFIG_MAPS, &json!({ "metadata": metadata, "data": data }))
    }

    /// The chart of release 0.4.0 kept no record, so the values that Helm deployed last count too.
    pub(super) fn owned(&self) -> Result<Owned, ToolError> {
        let map = self.api.get(CONFIG_MAPS, &self.map_name())?.unwrap_or_default();
        if let Some(record) = map["metadata"]["annotations"][RECORD].as_str() {
            return serde_json::from_str(record).map_err(|error| {
                ToolError::Usage(format!("the annotation {RECORD} of {}: {error}", self.map_name()))
            });
        }
        for name in &self.plan.revisions {
            let revision = self.api.get(SECRETS, name)?.unwrap_or_default();
            if revision["metadata"]["labels"]["status"] == "deployed" {
                return Owned::default().with(&declared_in(&revision).unwrap_or_default());
            }
        }
        Ok(Owned::default())
    }

    pub(super) fn record(&self, owned: &Owned) -> Result<(), ToolError> {
        let patch = json!({ "metadata": { "annotations": { RECORD: json!(owned).to_string() } } });
        self.api.patch(CONFIG_MAPS, &self.map_name(), &patch)
    }
}

/// Finds the plan of the jobs in Helm's Secret of a revision. Charts before 0.4.0 have none.
fn declared_in(revision: &Value) -> Option<Declared> {
    let packed = STANDARD.decode(secret_text(revision, "release")?).ok()?;
    let release: Value = serde_json::from_reader(flate2::read::GzDecoder::new(&packed[..])).ok()?;
    let mut manifests = release["hooks"].as_array()?.iter().filter_map(|hook| hook["manifest"].as_str());
    let (_, rest) = manifests.find_map(|manifest| manifest.split_once("name: WEIR_PLAN"))?;
    let plan: String = serde_json::from_str(rest.split_once("value:")?.1.lines().next()?).ok()?;
    serde_json::from_str(&plan.replace("$$", "$")).ok()
}
