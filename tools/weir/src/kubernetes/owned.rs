//! The record of the users, keys and cache rules that the chart has made. Only these are ever removed.
//!
//! It is an annotation of the cluster's ConfigMap, so it works before an upgrade is finalized, and ends with the cluster.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_ais::{KeyJson, UserJson};
use weir_client::Client;
use weir_client::api::Json;

use super::api::{CONFIG_MAPS, SECRETS, meta, secret_text};
use super::plan::{Declared, DeclaredUser};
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

    /// The chart of release 0.4.0 kept no record, so the values that Helm deployed last count too. `None` without both.
    pub(super) fn owned(&self) -> Result<Option<Owned>, ToolError> {
        let map = self.api.get(CONFIG_MAPS, &self.map_name())?.unwrap_or_default();
        if let Some(record) = map["metadata"]["annotations"][RECORD].as_str() {
            return serde_json::from_str(record).map_err(|error| {
                ToolError::Usage(format!("the annotation {RECORD} of {}: {error}", self.map_name()))
            });
        }
        let revisions = self.plan.revisions.iter().filter_map(|name| self.api.get(SECRETS, name).transpose());
        inherited(revisions, &self.plan.declared).map_err(|error| match error {
            ToolError::Usage(why) => self.needs_review(&why),
            other => other,
        })
    }

    /// Without earlier values, as under Argo CD, anything that the present ones lack may have been removed from them.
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
        Err(self.needs_review(&format!(
            "the earlier values are unknown, and the present ones lack {}",
            others.join(", ")
        )))
    }

    /// The ID of the key in a user's Secret.
    pub(super) fn key_in(&self, secret: &str) -> Result<Option<String>, ToolError> {
        Ok(self.api.get(SECRETS, secret)?.and_then(|secret| secret_text(&secret, "AWS_ACCESS_KEY_ID")))
    }

    fn needs_review(&self, why: &str) -> ToolError {
        let (map, empty) = (self.map_name(), json!(Owned::default()));
        ToolError::Usage(format!(
            "{why}. To go on, remove unwanted users, keys and rules by hand, run \
             `kubectl annotate configmap {map} '{RECORD}={empty}'`, and upgrade again"
        ))
    }

    pub(super) fn record(&self, owned: &Owned) -> Result<(), ToolError> {
        let patch = json!({ "metadata": { "annotations": { RECORD: json!(owned).to_string() } } });
        self.api.patch(CONFIG_MAPS, &self.map_name(), &patch)
    }
}

/// The users and rules of Helm's revisions, from the newest back to the deployed one. The job of a failed one may have run.
fn inherited(
    revisions: impl Iterator<Item = Result<Value, ToolError>>,
    wanted: &Declared,
) -> Result<Option<Owned>, ToolError> {
    let mut owned = Owned::default();
    for revision in revisions {
        let revision = revision?;
        let declared = declared_in(&revision).map_err(|why| {
            ToolError::Usage(format!(
                "cannot read the earlier values in the Secret {}: {why}",
                meta(&revision, "name")
            ))
        })?;
        // The job may read only the Secrets of the present values, so it cannot tell which key to revoke.
        let loses_key = |old: &&DeclaredUser| {
            old.secret_name.is_some()
                && wanted.users.iter().any(|new| new.name == old.name && new.secret_name != old.secret_name)
        };
        let is_deployed = revision["metadata"]["labels"]["status"] == "deployed";
        if let Some(DeclaredUser { name, .. }) = declared.users.iter().find(loses_key).filter(|_| is_deployed)
        {
            return Err(ToolError::Usage(format!(
                "the old key of {name} would stay valid: change its secretName in a later upgrade"
            )));
        }
        owned = owned.with(&declared)?;
        if is_deployed {
            return Ok(Some(owned));
        }
    }
    Ok(None)
}

/// The values that a revision's job may have applied. Charts before 0.4.0 have no plan.
fn declared_in(revision: &Value) -> Result<Declared, Box<dyn std::error::Error>> {
    let packed = STANDARD.decode(secret_text(revision, "release").ok_or("expected the key release")?)?;
    let release: Value = serde_json::from_reader(flate2::read::GzDecoder::new(&packed[..]))?;
    let was_refused =
        release["info"]["description"].as_str().is_some_and(|text| text.contains("pre-upgrade hooks failed"));
    let hooks = release["hooks"].as_array().into_iter().flatten().filter(|_| !was_refused);
    let Some((_, rest)) = hooks
        .filter_map(|hook| hook["manifest"].as_str())
        .find_map(|manifest| manifest.split_once("WEIR_PLAN"))
    else {
        return Ok(Declared::default());
    };
    let line = rest.split_once("value:").and_then(|(_, value)| value.lines().next());
    let text: String = serde_json::from_str(line.ok_or("expected a value of WEIR_PLAN")?)?;
    let plan: Value = serde_json::from_str(&text.replace("$$", "$"))?;
    Ok(Declared::deserialize(plan.get("declared").unwrap_or(&plan))?)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn plan(user: &str, secret: &str) -> Value {
        json!({ "buckets": [], "cacheRules": [], "users": [{ "name": user, "secretName": secret }] })
    }

    fn revision(status: &str, description: &str, plan: Option<Value>) -> Value {
        let manifest = plan.map(|plan| format!("- name: WEIR_PLAN\n  value: {}\n", json!(plan.to_string())));
        let release = json!({ "info": { "description": description }, "hooks": [{ "manifest": manifest }] });
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packer.write_all(release.to_string().as_bytes()).unwrap();
        let data = STANDARD.encode(STANDARD.encode(packer.finish().unwrap()));
        json!({ "metadata": { "labels": { "status": status } }, "data": { "release": data } })
    }

    fn users(revisions: &[Value]) -> Option<String> {
        let wanted = serde_json::from_value(plan("ann", "key")).unwrap();
        inherited(revisions.iter().cloned().map(Ok), &wanted)
            .ok()?
            .map(|owned| Vec::from_iter(owned.users).join(" "))
    }

    #[test]
    fn each_revision_counts_whose_job_may_have_run() {
        let revisions = [
            revision("failed", "pre-upgrade hooks failed", Some(plan("di", "d"))),
            revision("failed", "timed out", Some(json!({ "declared": plan("bo", "b") }))),
            revision("deployed", "", Some(plan("ann", "key"))),
            revision("superseded", "", Some(plan("cy", "c"))),
        ];
        assert_eq!(users(&revisions).unwrap(), "ann bo");
        assert_eq!(users(&[revision("deployed", "", None)]).unwrap(), "");
        assert_eq!([users(&[]), users(&revisions[..2])], [None, None]);
    }

    #[test]
    fn access_that_cannot_be_removed_fails_the_job() {
        assert_eq!(users(&[json!({ "data": { "release": STANDARD.encode("AAAA") } })]), None);
        for plan in [json!({ "users": 7 }), plan("ann", "other")] {
            assert_eq!(users(&[revision("deployed", "", Some(plan))]), None);
        }
    }
}
