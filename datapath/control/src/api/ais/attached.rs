//! Attaches other clusters, whose buckets are then remote buckets here: `ais://@alias/bucket`.

use futures_util::future::join_all;
use serde_json::Value;
use weir_agreement::{Command, runtime};
use weir_ais::{AisError, AisOp, BucketScope, RemoteClusterJson, RemoteClustersJson};
use weir_cluster::{ClusterView, ConfigPatch};
use weir_types::{Bucket, Class, Error, Namespace, OriginKind, Provider, Reason};

use super::{Answer, error};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

/// URLs of one cluster. A request may try each of them.
const URLS_MAX: usize = 8;

/// Attaches a cluster, or adds a URL to one. A cluster that does not answer may be attached, as in AIS.
pub(super) async fn attach(core: &ControlCore, asked: &Asked<'_>) -> Answer {
    let (alias, url) = (alias(asked)?, field(asked, "Ais-Remote-Ais-Url")?.trim_end_matches('/'));
    let bad = |why: String| Err(AisError::Bad(format!("cannot attach {url} as {alias}: {why}")));
    let host = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    if host.is_none_or(|host| host.contains([',', '@', ' ', '?', '#'])) {
        return bad("expected the URL of a gateway, http://HOST:PORT or https://HOST:PORT".into());
    }
    let map = match map(core, url).await {
        Err(Error { class: Class::Refused(Reason::Invalid), message }) => return bad(message),
        map => map.unwrap_or_default(),
    };
    let view = core.view().map_err(error::of)?;
    let (known, uuid) = (&view.config.backend, map["uuid"].as_str());
    let mut urls: Vec<_> =
        known.urls(alias).filter(|other| *other != url).chain([url]).map(String::from).collect();
    if uuid == Some(view.bmd.uuid.as_str()) {
        return bad("it is this cluster".into());
    }
    if let Some(other) = uuid.and_then(|uuid| known.alias(uuid)).filter(|other| *other != alias) {
        return bad(format!("it is attached as {other}"));
    }
    if urls.len() > 1 && (uuid.is_none() || uuid != known.uuid(alias)) {
        return bad(
            "the alias is in use, and this URL does not respond as the same cluster: detach it first".into(),
        );
    }
    if urls.len() > URLS_MAX {
        return bad(format!("expected at most {URLS_MAX} URLs"));
    }
    urls.extend(uuid.or(known.uuid(alias)).map(|uuid| format!("@{uuid}")));
    set(core, alias, urls.join(",")).await
}

/// Detaches a cluster. Its buckets are evicted, because the next cluster with this alias may have other
/// objects under the same names.
pub(super) async fn detach(core: &ControlCore, asked: &Asked<'_>) -> Answer {
    let view = core.view().map_err(error::of)?;
    let named = field(asked, "Ais-Remote-Ais-Alias")?;
    let alias = view.config.backend.alias(named).unwrap_or(named);
    if view.config.backend.urls(alias).next().is_none() {
        return Err(AisError::Bad(format!("no cluster is attached as {alias:?}")));
    }
    // Evict before and after the detach. If the first eviction fails, the cluster is still attached and the
    // client can retry. The second eviction removes buckets that readers added in between.
    evict(core, alias).await?;
    let done = set(core, alias, String::new()).await?;
    evict(core, alias).await.map(|()| done)
}

async fn evict(core: &ControlCore, alias: &str) -> Result<(), AisError> {
    let view = core.view().map_err(error::of)?;
    for (bucket, info) in view.bmd.iter().filter(|(bucket, _)| bucket.namespace.uuid == alias) {
        core.destroy_bucket(bucket.clone(), Some(info.bid)).await.map_err(error::of)?;
    }
    Ok(())
}

/// Lists the attached clusters, each with its cluster map. The map is `null` if the cluster does not answer.
pub(super) async fn show(core: &ControlCore, view: &ClusterView) -> ControlResponse {
    let known = &view.config.backend;
    let rows = known.clusters.keys().map(|alias| async move {
        for url in known.urls(alias) {
            if let Ok(map) = map(core, url).await {
                let uuid = map["uuid"].as_str().unwrap_or_default().into();
                return RemoteClusterJson {
                    alias: alias.clone(),
                    uuid,
                    url: Some(url.into()),
                    smap: Some(map),
                };
            }
        }
        let (uuid, url) =
            (known.uuid(alias).unwrap_or("defunct").into(), known.urls(alias).next().map(Into::into));
        RemoteClusterJson { alias: alias.clone(), uuid, url, smap: None }
    });
    super::json(&RemoteClustersJson { clusters: join_all(rows).await, ver: 1 })
}

/// Lists the buckets of the origins that have an alias, including buckets that this cluster has not used yet.
/// The failure of an origin is an error only if `scope` names that origin.
pub(super) async fn unknown_buckets(
    core: &ControlCore,
    view: &ClusterView,
    scope: &BucketScope,
) -> Result<Vec<Bucket>, AisError> {
    let wanted = match (scope.provider, &scope.namespace) {
        (None, None) => BucketScope::ANY_CLUSTER,
        (None | Some(Provider::Ais), Some(namespace)) => &namespace.uuid,
        _ => return Ok(Vec::new()),
    };
    let mut aliases = OriginKind::ALIASED.map(OriginKind::as_str).to_vec();
    aliases.extend(view.config.backend.clusters.keys().map(String::as_str));
    aliases.retain(|alias| [alias, BucketScope::ANY_CLUSTER].contains(&wanted));
    if aliases.is_empty() && !wanted.is_empty() {
        return Err(AisError::Bad(format!(
            "remote cluster {wanted:?} does not exist: `weir remote ls` shows the attached ones"
        )));
    }
    let mut all = Vec::new();
    for alias in aliases {
        match buckets(core, view, alias).await {
            Ok(found) => all.extend(found.into_iter().map(|mut bucket| {
                alias.clone_into(&mut bucket.namespace.uuid);
                bucket
            })),
            Err(failure) if alias == wanted => return Err(error::of(failure)),
            Err(Error { class: Class::Refused(Reason::Unsupported), .. }) => {}
            Err(failure) => tracing::warn!("buckets of @{alias} are not listed: {failure}"),
        }
    }
    all.retain(|bucket| view.bmd.get(bucket).is_none());
    Ok(all)
}

async fn buckets(core: &ControlCore, view: &ClusterView, alias: &str) -> Result<Vec<Bucket>, Error> {
    if let Some(kind) = OriginKind::with_alias(alias) {
        return core.backend.remote()?.remote_buckets(kind).await;
    }
    let mut found = Ok(Vec::new());
    for url in view.config.backend.urls(alias) {
        found = core.backend.remote()?.cluster_buckets(url).await;
        if found.is_ok() {
            break;
        }
    }
    found
}

/// Returns the operation with the UUID of an attached cluster replaced by that cluster's alias.
pub(super) fn by_alias(core: &ControlCore, mut op: AisOp) -> AisOp {
    let namespace = match &mut op {
        AisOp::BucketGet(query) => query.scope.namespace.as_mut(),
        AisOp::BucketHead { bucket, .. }
        | AisOp::BucketPost { bucket, .. }
        | AisOp::BucketPatch { bucket }
        | AisOp::BucketDelete { bucket, .. } => Some(&mut bucket.namespace),
        _ => None,
    };
    if let (Some(namespace), Ok(view)) = (namespace, core.view()) {
        view.use_alias(namespace);
    }
    op
}

/// The map of the cluster at a URL. [`Reason::Invalid`] means that the server gave another answer.
async fn map(core: &ControlCore, url: &str) -> Result<Value, Error> {
    let map: Value =
        serde_json::from_slice(&core.backend.remote()?.cluster_map(url).await?).unwrap_or_default();
    match map["uuid"].as_str().is_some_and(is_name) {
        true => Ok(map),
        false => Err(Error::invalid("expected a cluster map, got another response")),
    }
}

async fn set(core: &ControlCore, alias: &str, urls: String) -> Answer {
    let config = ConfigPatch::new([(format!("backend.ais.{alias}"), urls)], false)?;
    core.raft.propose(Command::SetConfig { config, now_ns: runtime::now_ns() }).await.map_err(error::of)?;
    Ok(ControlResponse::new(200))
}

fn alias<'a>(asked: &Asked<'a>) -> Result<&'a str, AisError> {
    let alias = field(asked, "Ais-Remote-Ais-Alias")?;
    if !is_name(alias)
        || alias.bytes().any(|b| b.is_ascii_uppercase())
        || OriginKind::with_alias(alias).is_some()
    {
        let [fixed @ .., last] = OriginKind::ALIASED.map(OriginKind::as_str);
        let expected =
            format!("up to 64 small letters, digits, '-' or '_', other than {} and {last}", fixed.join(", "));
        return Err(AisError::Bad(format!("invalid alias {alias:?}: expected {expected}")));
    }
    Ok(alias)
}

/// Whether `text` is valid as the alias or UUID of a cluster in `ais://@text/bucket`.
fn is_name(text: &str) -> bool {
    !text.is_empty() && Namespace::parse(text).is_some_and(|namespace| namespace.uuid == text)
}

fn field<'a>(asked: &Asked<'a>, name: &str) -> Result<&'a str, AisError> {
    asked.head.header(name).ok_or_else(|| AisError::Bad(format!("expected the header {name}")))
}
