//! Tells a caller its own rights, so that a client can hide the actions that would be refused.
//!
//! The answers permit nothing: each action asks the grant again.

use std::collections::BTreeSet;
use std::iter::once;

use serde_json::json;
use weir_ais::Names;
use weir_auth::{Delegation, Grant};
use weir_cluster::ClusterView;
use weir_types::{Access, Bucket, DocumentKind, DocumentUse, Scope};

use crate::api::ais::{Answer, error};
use crate::api::{ais, mask_allows};
use crate::core::ControlCore;

/// The caller's name, its rights on the cluster, and the prefixes that its rules open.
pub(super) fn caller(core: &ControlCore, grant: &Grant) -> Answer {
    let view = core.view().map_err(error::of)?;
    let on_cluster = |access| grant.require_cluster(access).is_ok();
    let may = allowed([
        ("list_buckets", grant.require_listing().is_ok()),
        ("create_buckets", on_cluster(Access::CREATE_BUCKET)),
        ("monitor", grant.may_monitor()),
        ("show_cluster", on_cluster(Access::SHOW_CLUSTER)),
        ("own_keys", Delegation::of(grant, &core.config.users.load()).is_ok()),
        ("administer", on_cluster(Access::ADMIN)),
    ]);
    let places = places(&view, grant).into_iter();
    let places = places.map(|(bucket, prefix)| json!({ "bucket": bucket.to_string(), "prefix": prefix }));
    let (name, groups) = (grant.principal().name(), Vec::from_iter(grant.groups()));
    Ok(ais::json(&json!({ "name": name, "groups": groups, "may": may, "places": Vec::from_iter(places) })))
}

/// The buckets and prefixes that the rules of the caller's user and of its keys name, as far as the grant opens them. It
/// leaves out a prefix that the caller can reach by listing a shorter one.
fn places<'v>(view: &'v ClusterView, grant: &Grant) -> BTreeSet<(&'v Bucket, &'v str)> {
    let name = grant.principal().name();
    let of_user = grant.names().filter_map(|name| view.users.user(name).ok()).flat_map(|user| &user.rules);
    let keys = view.users.keys().filter(|(_, key)| key.user == name);
    let rules = of_user.chain(keys.flat_map(|(_, key)| key.rules.iter().flatten()));
    let named = BTreeSet::from_iter(rules.filter_map(|rule| match &rule.scope {
        Scope::Bucket { bucket, prefix } => Some((bucket, prefix.as_str())),
        Scope::Cluster => None,
    }));
    let has =
        |access: Access, bucket: &Bucket, prefix: &str| grant.require_below(access, bucket, prefix).is_ok();
    let is_shown = |&(bucket, prefix): &(&Bucket, &str)| {
        let leads_here = |&(of, shorter): &(&Bucket, &str)| {
            of == bucket
                && shorter != prefix
                && prefix.starts_with(shorter)
                && has(Access::LIST_OBJECTS, of, shorter)
        };
        [Access::LIST_OBJECTS, Access::GET, Access::PUT].into_iter().any(|access| has(access, bucket, prefix))
            && !named.iter().any(leads_here)
    };
    named.iter().copied().filter(is_shown).collect()
}

/// The actions that the caller may take on some names of a bucket, and on the bucket itself.
pub(super) fn of_names(core: &ControlCore, named: &Bucket, names: &Names, grant: &Grant) -> Answer {
    let view = core.view().map_err(error::of)?;
    let bucket: &Bucket = &view.behind(named);
    let (Names::Below(text) | Names::One(text)) = names;
    let by_mask = |access| view.bmd.get(bucket).is_none_or(|info| mask_allows(&info.props, access, grant));
    let on_names = |access: Access| {
        let permit = match names {
            Names::Below(prefix) => grant.require_below(access, bucket, prefix),
            Names::One(name) => grant.admit_to_object(access, bucket, name),
        };
        permit.is_ok() && by_mask(access)
    };
    let deletes_by_job = grant.require_for_job(Access::DELETE_OBJECT, bucket, once(text.as_str())).is_ok();
    let lists =
        grant.require_below(Access::LIST_OBJECTS, bucket, text).is_ok() && by_mask(Access::LIST_OBJECTS);
    let may_destroy = grant.require_to_remove(Access::DESTROY_BUCKET, named).is_ok()
        && grant.expect_no_denial(Access::DELETE_OBJECT, named, "").is_ok();
    let may = allowed([
        ("list", lists),
        ("read", on_names(Access::GET)),
        ("write", on_names(Access::PUT)),
        ("delete", on_names(Access::DELETE_OBJECT)),
        ("delete_by_job", deletes_by_job && by_mask(Access::DELETE_OBJECT)),
        ("prefetch", bucket.is_remote() && lists && on_names(Access::GET)),
        ("set_rules", bucket.is_remote() && grant.require(Access::PATCH, bucket).is_ok()),
        ("destroy", !named.is_remote() && may_destroy && by_mask(Access::DESTROY_BUCKET)),
    ]);
    let documents = |of: DocumentUse| {
        allowed(DocumentKind::ALL.map(|kind| {
            let need = kind.need(of);
            (kind.as_str(), grant.require(need, bucket).is_ok() && by_mask(need.access))
        }))
    };
    // A caller without any right does not learn that the bucket stands for another one.
    let shown = if may.is_empty() { named } else { bucket };
    Ok(ais::json(&json!({
        "bucket": shown.to_string(),
        "remote": shown.is_remote(),
        "may": may,
        "documents": { "read": documents(DocumentUse::Get), "write": documents(DocumentUse::Put) },
    })))
}

fn allowed(actions: impl IntoIterator<Item = (&'static str, bool)>) -> Vec<&'static str> {
    actions.into_iter().filter_map(|(action, is_allowed)| is_allowed.then_some(action)).collect()
}
