//! Makes the cache rules follow the values.
//!
//! One request replaces a declared rule whole, so a pin never lapses in between. Write-back is the exception: it ends only
//! if the values have stated it, because an operator may have begun it with `weir cache set`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use weir_ais::{CacheBucketJson, CacheRuleMsg};
use weir_client::{Client, Uri};
use weir_types::Keys;
use weir_types::limits::{
    MAX_AGE_SECONDS, PENDING_CHANGES_USUAL, PENDING_REPLICAS_USUAL, PENDING_SHARE_OF_DISKS,
};

use super::declared::{named, word};
use super::owned::Owned;
use super::plan::Declared;
use crate::commands::cache::rules::means_no_rule;
use crate::error::ToolError;

/// The settings of a rule, as the values name them.
type Settings = BTreeMap<String, Value>;

/// The declared rules, with one spelling for each URI. A prefix comes before the longer ones within it.
pub(super) fn by_uri(declared: &Declared) -> Result<BTreeMap<String, Settings>, ToolError> {
    let mut rules = BTreeMap::<_, Settings>::new();
    for rule in &declared.cache_rules {
        let Uri { bucket, name } = rule.uri.parse().map_err(ToolError::Usage)?;
        // The chart's schema admits only explicit directories and prefixes. In the chart of 0.6.0, a name is a prefix.
        let prefix = match Keys::named(&bucket, &name) {
            Keys { object: None, mut prefixes } if prefixes.len() == 1 => prefixes.remove(0),
            _ => name,
        };
        rules.entry(format!("{bucket}/{prefix}")).or_default().extend(rule.settings.clone());
    }
    Ok(rules)
}

/// Applies the declared rules, and removes the other owned ones. Returns the reason if it must be called again.
pub(super) fn follow(
    client: &Client,
    declared: &Declared,
    owned: &Owned,
) -> Result<Option<String>, ToolError> {
    let (wanted, none) = (by_uri(declared)?, Settings::new());
    let mut open = Vec::from_iter(&owned.rules);
    open.sort_by_key(|(uri, _)| wanted.contains_key(*uri));
    // The cluster refuses contradictions, such as a pin within a no-cache rule, so one change may need another first.
    loop {
        let (before, mut obstacle) = (open.len(), Ok(None));
        open.retain(|(uri, stated)| match replace(client, uri, wanted.get(*uri).unwrap_or(&none), stated) {
            Ok(None) => false,
            outcome => {
                // A write-back that is ending can be the cause of a refusal.
                if !matches!(obstacle, Ok(Some(_))) {
                    obstacle = outcome.map_err(|error| named(&format!("the cache rule {uri}"), error));
                }
                true
            }
        });
        if open.len() == before {
            return obstacle;
        }
    }
}

/// Gives a rule exactly these settings. `stated` also has the names of those that earlier values had.
fn replace(
    client: &Client,
    uri: &str,
    settings: &Settings,
    stated: &BTreeSet<String>,
) -> Result<Option<String>, ToolError> {
    let Uri { bucket, name: prefix } = uri.parse().map_err(ToolError::Usage)?;
    let cache = match client.cache(Some(&bucket)) {
        // The refusal may be the origin's or a policy's, and says nothing about the rule.
        Err(error) if settings.is_empty() && matches!(error.status(), Some(400 | 403 | 404)) => {
            return remove_unseen(client, &bucket.to_string(), &prefix, stated).map(|()| None);
        }
        cache => cache?,
    };
    let Some(present) = cache.buckets.first() else { return Ok(Some(format!("{bucket} is unknown"))) };
    let mut seen = present
        .rules
        .iter()
        .map(|rule| &rule.prefix)
        .chain(present.write_back.iter().map(|rule| &rule.prefix));
    if settings.is_empty() && !seen.any(|seen| *seen == prefix) {
        return remove_unseen(client, &present.bucket, &prefix, stated).map(|()| None);
    }
    let mut change = change_of(present, &prefix, settings, stated);
    if settings.get("immutable") == Some(&false.into()) && inherits_immutability(present, &prefix) {
        let default = cache.default_max_age.clone().unwrap_or(format!("{MAX_AGE_SECONDS}s"));
        change.max_age.get_or_insert(default);
        change.unset.retain(|name| name != "max_age");
    }
    if change.write_back.is_some() && change.max_pending.is_none() && stated.contains("maxPending") {
        let disks: u64 = client.live()?.disks.iter().map(|disk| disk.total_bytes).sum();
        let replicas = change.pending_replicas.unwrap_or(PENDING_REPLICAS_USUAL).max(1);
        change.max_pending = Some((disks / PENDING_SHARE_OF_DISKS / u64::from(replicas)).into());
    }
    let states_nothing = |(name, value): (&String, &Value)| match name.as_str() {
        "immutable" | "writeBack" => *value == false,
        other => ["size", "maxPending", "maxPendingChanges", "pendingReplicas"].contains(&other),
    };
    let after =
        match settings.iter().all(states_nothing) && change.max_age.is_none() && change.unset.is_empty() {
            true => None,
            false => Some(client.set_cache_rule(&change)?),
        };
    let mut write_backs = after.as_deref().unwrap_or(present).write_back.iter();
    match write_backs.find(|rule| prefix.starts_with(&rule.prefix)) {
        Some(rule) if rule.ending && stated.contains("writeBack") => Ok(Some(format!(
            "the write-back of {uri} ends when the origin has its pending changes: see `weir flush {bucket}`"
        ))),
        Some(rule) if settings.get("writeBack") == Some(&false.into()) => Err(ToolError::Usage(format!(
            "writeBack cannot be false within {bucket}/{}, which has write-back",
            rule.prefix
        ))),
        _ => Ok(None),
    }
}

/// Removes a rule that the cluster does not show. A policy that denies listing a prefix also hides its rule.
fn remove_unseen(
    client: &Client,
    bucket: &str,
    prefix: &str,
    stated: &BTreeSet<String>,
) -> Result<(), ToolError> {
    let mut unset = Vec::from(["pin", "budget", "no_cache", "max_age"].map(String::from));
    unset.extend(prefix.is_empty().then(|| "metadata_ttl".into()));
    let write_back = stated.contains("writeBack").then(|| vec!["write_back".into()]);
    for unset in write_back.into_iter().chain([unset]) {
        let change =
            CacheRuleMsg { bucket: bucket.into(), prefix: prefix.into(), unset, ..CacheRuleMsg::default() };
        match client.set_cache_rule(&change) {
            Err(error) if !error.is_absence() && !means_no_rule(&error.to_string()) => {
                return Err(error.into());
            }
            _ => {}
        }
    }
    Ok(())
}

fn inherits_immutability(present: &CacheBucketJson, prefix: &str) -> bool {
    let mut shorter =
        present.rules.iter().filter(|rule| rule.prefix != prefix && prefix.starts_with(&rule.prefix));
    shorter.rfind(|rule| rule.immutable || rule.max_age.is_some()).is_some_and(|rule| rule.immutable)
}

/// The request that states `settings`, and removes the others that the rule has.
fn change_of(
    present: &CacheBucketJson,
    prefix: &str,
    settings: &Settings,
    stated: &BTreeSet<String>,
) -> CacheRuleMsg {
    let flag = |name: &str| settings.get(name).and_then(Value::as_bool);
    let text = |name: &str| settings.get(name).map(word);
    let write_back = flag("writeBack").filter(|is_on| *is_on);
    // The cluster keeps the limits that a request leaves out.
    let limit = |name: &str, default: u64| {
        settings
            .get(name)
            .and_then(Value::as_u64)
            .or(stated.contains(name).then_some(default))
            .filter(|_| write_back.is_some())
    };
    let change = CacheRuleMsg {
        bucket: present.bucket.clone(),
        prefix: prefix.into(),
        pin: flag("pin"),
        budget: text("budget").map(Into::into),
        no_cache: flag("cache").map(|caches| !caches),
        max_age: text("maxAge"),
        immutable: flag("immutable").filter(|is_on| *is_on),
        metadata_ttl: text("metadataTtl"),
        size: text("size").map(Into::into),
        write_back,
        max_pending: write_back.and(text("maxPending")).map(Into::into),
        max_pending_changes: limit("maxPendingChanges", PENDING_CHANGES_USUAL),
        pending_replicas: limit("pendingReplicas", PENDING_REPLICAS_USUAL.into())
            .map(|count| count.try_into().unwrap_or(u8::MAX)),
        unset: Vec::new(),
    };
    let rule = present.rules.iter().find(|rule| rule.prefix == prefix);
    let writes_back = present.write_back.iter().any(|rule| rule.prefix == prefix && !rule.ending);
    let surplus = [
        ("pin", rule.is_some_and(|rule| rule.pin.is_some()) && change.pin.is_none()),
        ("budget", rule.is_some_and(|rule| rule.budget.is_some()) && change.budget.is_none()),
        ("no_cache", rule.is_some_and(|rule| rule.no_cache.is_some()) && change.no_cache.is_none()),
        (
            "max_age",
            rule.is_some_and(|rule| rule.immutable || rule.max_age.is_some())
                && change.max_age.is_none()
                && change.immutable.is_none(),
        ),
        (
            "metadata_ttl",
            prefix.is_empty() && present.metadata_ttl.is_some() && change.metadata_ttl.is_none(),
        ),
        ("write_back", writes_back && stated.contains("writeBack") && write_back.is_none()),
    ];
    let unset = surplus.into_iter().filter(|(_, goes)| *goes).map(|(name, _)| name.into()).collect();
    CacheRuleMsg { unset, ..change }
}

#[cfg(test)]
mod tests {
    use weir_ais::CacheOrder;
    use weir_cluster::CacheRules;

    use super::*;

    #[test]
    fn only_the_clusters_word_counts_as_a_removed_rule() {
        for bucket in ["s3://far", "ais://local"] {
            let body = format!(r#"{{"bucket": "{bucket}", "unset": ["pin"]}}"#);
            let refusal =
                CacheRules::default().apply(&CacheOrder::read(body.as_bytes()).unwrap().change).unwrap_err();
            assert!(means_no_rule(&refusal.to_string()), "{refusal}");
        }
        assert!(!means_no_rule(&weir_auth::Denied::Blocked("admin".into()).to_string()));
    }
}
