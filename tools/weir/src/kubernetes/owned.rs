//! The record of the users, keys and cache rules that the chart has made. Only these are ever removed.
//!
//! It is an annotation of the cluster's ConfigMap, so it ends with the cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use weir_ais::{KeyJson, UserJson};
use weir_client::Client;
use weir_client::api::Json;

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

    /// `None` if no job has made the record yet.
    pub(super) fn owned(&self) -> Result<Option<Owned>, ToolError> {
        let map = self.api.get(CONFIG_MAPS, &self.map_name())?.unwrap_or_default();
        let Some(record) = map["metadata"]["annotations"][RECORD].as_str() else { return Ok(None) };
        serde_json::from_str(record).map_err(|error| {
            ToolError::Usage(format!("the annotation {RECORD} of {}: {error}", self.map_name()))
        })
    }

    /// Without a record, anything that the values lack may have been removed from them.
    pub(super) fn expect_only_declared(
        &self,
        client: &Client,
        users: &[Json<UserJson<Json<KeyJson>>>],
    ) -> Result<(), ToolError> {
        let (declared, mut others) = (&self.plan.declared, Vec::new());
        for user in users {
            let Some(wanted) = declared.users.iter().find(|wanted| wanted.name == user.name) else {
                others.push(format!("the user {}", user.name));
                continue;
            };
            let own = wanted.secret_name.as_ref().map(|name| self.key_in(name)).transpose()?.flatten();
            let keys = user.keys.iter().filter(|key| !key.ended && Some(&key.id) != own.as_ref());
            others.extend(keys.map(|key| format!("the key {} of {}", key.id, user.name)));
        }
        let wanted = rules::by_uri(declared)?;
        for bucket in &client.cache(None)?.buckets {
            let uris = bucket.rules.iter().map(|rule| format!("{}/{}", bucket.bucket, rule.prefix));
            others.extend(
                uris.filter(|uri| !wanted.contains_key(uri)).map(|uri| format!("the cache rule {uri}")),
            );
        }
        if others.is_empty() {
            return Ok(());
        }
        let (others, map, empty) = (others.join(", "), self.map_name(), json!(Owned::default()));
        Err(ToolError::Usage(format!(
            "the earlier values are unknown, and the present ones lack {others}. To go on, remove unwanted users, keys and \
             rules by hand, run `kubectl annotate configmap {map} '{RECORD}={empty}'`, and upgrade again"
        )))
    }

    /// The ID of the key in a user's Secret.
    pub(super) fn key_in(&self, secret: &str) -> Result<Option<String>, ToolError> {
        Ok(self.api.get(SECRETS, secret)?.and_then(|secret| secret_text(&secret, "AWS_ACCESS_KEY_ID")))
    }

    pub(super) fn record(&self, owned: &Owned) -> Result<(), ToolError> {
        let patch = json!({ "metadata": { "annotations": { RECORD: json!(owned).to_string() } } });
        self.api.patch(CONFIG_MAPS, &self.map_name(), &patch)
    }
}
