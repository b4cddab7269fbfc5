//! Operations on buckets for AIS clients: list, head, create, change properties, destroy, evict.

use weir_agreement::Command;
use weir_ais::headers::names;
use weir_ais::{
    AisError, BckJson, BucketDelete, BucketPatch, BucketQuery, Presence, Unsupported, bprops_json,
};
use weir_cluster::{BucketInfo, BucketProps, BucketPropsPatch, ClusterError, JobOrder};
use weir_types::{Absent, Access, Bucket, Class, Error, Provider};
use weir_work::{RemoteOrigin, not_configured};

use super::node::on_worker;
use super::{
    Answer, backing, error, header_json, inventory, jobs, json, mirror, on_bucket, on_cluster, on_creation,
    on_mask, on_removal, on_selection, redundancy,
};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

/// Lists the buckets that match the query, and `name` unless it is empty. Fails if the query asks for a
/// provider without an origin and without buckets here. An empty list would suggest that the account at the
/// origin is empty.
pub(super) async fn list(core: &ControlCore, query: &BucketQuery, name: String, asked: &Asked<'_>) -> Answer {
    let _permit = asked.grant.require_listing().map_err(AisError::of)?;
    let view = core.view().map_err(error::of)?;
    let mut unknown = Vec::new();
    if !query.presence.in_cluster_only() && query.scope.provider != Some(Provider::Ais) {
        let is_served = |provider: &Provider| {
            core.backend.remote_providers().contains(provider)
                || view.bmd.iter().any(|(bucket, _)| bucket.provider == *provider)
        };
        if let Some(provider) = query.scope.provider.filter(|provider| !is_served(provider)) {
            return Err(error::of(not_configured(provider.into())));
        }
        unknown = core.unknown_remote_buckets(query.scope.provider).await;
    }
    if !query.presence.in_cluster_only() {
        unknown.extend(super::attached::unknown_buckets(core, &view, &query.scope).await?);
    }
    let (query, grant) = (query.clone(), asked.grant.clone());
    on_worker(move || {
        let known = view.bmd.iter().map(|(b, _)| b).filter(|_| query.presence != Presence::ExistsOutside);
        let is_named = |b: &Bucket| name.is_empty() || b.name.as_str() == name;
        let admits = |b: &&Bucket| query.scope.admits(b) && is_named(b) && grant.may_see(b);
        json(&known.chain(&unknown).filter(admits).map(BckJson::from).collect::<Vec<_>>())
    })
    .await
}

/// Returns a bucket's properties.
pub(super) async fn head(
    core: &ControlCore,
    bucket: &Bucket,
    dont_add: bool,
    presence: Presence,
    asked: &Asked<'_>,
) -> Answer {
    on_bucket(asked, Access::HEAD_BUCKET, bucket)?;
    let info = seen(core, bucket, dont_add, presence.in_cluster_only()).await?;
    on_mask(asked, Access::HEAD_BUCKET, bucket, &info, "HEAD-BUCKET")?;
    Ok(with_props(ControlResponse::new(200), bucket, &info))
}

/// Adds the bucket's properties to a response, in a header.
pub(super) fn with_props(response: ControlResponse, bucket: &Bucket, info: &BucketInfo) -> ControlResponse {
    response.with(names::BUCKET_PROPS, header_json(&bprops_json(bucket, info)))
}

/// Returns the bucket's metadata. A remote bucket that only its origin knows is added to the cluster. With
/// `dont_add` it is not added, and the result shows the properties that it would get. With `cluster_only`
/// such a bucket counts as missing.
pub(super) async fn seen(
    core: &ControlCore,
    bucket: &Bucket,
    dont_add: bool,
    cluster_only: bool,
) -> Result<BucketInfo, AisError> {
    seen_with(core, (bucket, ""), dont_add, cluster_only).await
}

/// Like [`seen`], for a request about a prefix.
pub(super) async fn seen_with(
    core: &ControlCore,
    (bucket, prefix): (&Bucket, &str),
    dont_add: bool,
    cluster_only: bool,
) -> Result<BucketInfo, AisError> {
    let view = core.view().map_err(error::of)?;
    if let Some(info) = view.bmd.get(bucket) {
        return Ok(info.clone());
    }
    if !bucket.is_remote() || cluster_only {
        return Err(ClusterError::BucketNotFound(bucket.clone()).into());
    }
    if !dont_add {
        return core.bucket_with(bucket, prefix).await.map_err(error::of);
    }
    if let Err(error) = core.look_at_origin(bucket).await {
        core.probe_origin(bucket, prefix, error).await.map_err(error::of)?;
    }
    Ok(BucketInfo { bid: 0, created_ns: 0, props: BucketProps::inherit(&view.config, bucket) })
}

/// Creates a bucket.
pub(super) async fn create(
    core: &ControlCore,
    bucket: Bucket,
    props: BucketPropsPatch,
    dont_head: bool,
    asked: &Asked<'_>,
) -> Answer {
    on_creation(asked, &bucket)?;
    if bucket.is_internal() {
        return Err(AisError::Bad(format!(
            "\"{bucket}\" is reserved for the nodes' own data: choose another namespace"
        )));
    }
    expect_guards_kept(core, &bucket, &props, asked)?;
    mirror::settable(core, &bucket, &props).await?;
    if !bucket.is_remote() {
        if !dont_head {
            core.keep_remote_name(&bucket).await.map_err(error::of)?;
        }
        return create_own(core, bucket, props, asked).await;
    }
    if core.view().map_err(error::of)?.bmd.get(&bucket).is_some() {
        return Err(ClusterError::BucketExists(bucket).into());
    }
    if !dont_head {
        let props = BucketProps::default().patched(&props, &bucket, usize::MAX)?;
        let origin = RemoteOrigin::with(&*core.view().map_err(error::of)?, &bucket, &props);
        match core.backend.remote().map_err(error::of)?.remote_head(&bucket, &origin).await {
            Err(Error { class: Class::Absent(Absent::Bucket(_)), .. }) => {
                return Err(Unsupported::new("create", format!("{bucket} at its origin")).into());
            }
            found => found.map_err(error::of)?,
        }
    }
    core.add_remote(&bucket).await.map_err(error::of)?;
    if !props.is_empty() {
        let set = Command::SetBucketProps { bucket, props };
        core.raft.propose(set).await.map_err(error::of)?;
    }
    Ok(ControlResponse::new(200))
}

/// An endpoint or a profile frees a bucket from the policies of its other names, so only an administrator may set one.
fn expect_guards_kept(
    core: &ControlCore,
    bucket: &Bucket,
    props: &BucketPropsPatch,
    asked: &Asked<'_>,
) -> Result<(), AisError> {
    let view = core.view().map_err(error::of)?;
    let names_origin = props.iter().any(|(name, _)| name.to_ascii_lowercase().starts_with("extra."));
    match view.documents.guarded_names(bucket).next() {
        Some(other) if names_origin && on_cluster(asked, Access::ADMIN).is_err() => {
            Err(AisError::Forbidden(format!(
                "{bucket} may be another name of {other}, which has a policy: only an administrator may set its origin"
            )))
        }
        _ => Ok(()),
    }
}

/// Creates an `ais://` bucket. It may stand for a remote one from the beginning.
async fn create_own(
    core: &ControlCore,
    bucket: Bucket,
    props: BucketPropsPatch,
    asked: &Asked<'_>,
) -> Answer {
    let (backend, others): (Vec<_>, Vec<_>) = props
        .iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .partition(|(name, _)| name.to_ascii_lowercase().starts_with("backend_bck"));
    let others = BucketPropsPatch::new(others, props.force())?;
    let backend = BucketPropsPatch::new(backend, false)?;
    // An alias has no objects of its own.
    let info = match BucketProps::default()
        .patched(&backend, &bucket, usize::MAX)
        .is_ok_and(|props| props == BucketProps::default())
    {
        true => redundancy::create(core, bucket.clone(), others).await,
        false => core.create_bucket(bucket.clone(), others).await,
    }
    .map_err(error::of)?;
    if let Err(refused) = backing::set(core, &bucket, &backend, &asked.grant).await {
        core.destroy_bucket(bucket, Some(info.bid)).await.map_err(error::of)?;
        return Err(refused);
    }
    Ok(ControlResponse::new(200))
}

/// PATCH: changes or resets properties.
pub(super) async fn patch(core: &ControlCore, bucket: Bucket, asked: &Asked<'_>) -> Answer {
    on_bucket(asked, Access::PATCH, &bucket)?;
    core.bucket(&bucket, false).await.map_err(error::of)?;
    let command = match BucketPatch::read(&asked.body)? {
        BucketPatch::Set(props) => {
            if props.iter().any(|(name, _)| name.eq_ignore_ascii_case("access")) {
                on_bucket(asked, Access::SET_BUCKET_ACL, &bucket)?;
            }
            expect_guards_kept(core, &bucket, &props, asked)?;
            let props = redundancy::with_slices(core, &bucket, props).map_err(error::of)?;
            mirror::settable(core, &bucket, &props).await?;
            if backing::set(core, &bucket, &props, &asked.grant).await? {
                return Ok(ControlResponse::new(200));
            }
            Command::SetBucketProps { bucket: bucket.clone(), props }
        }
        BucketPatch::Reset => {
            on_bucket(asked, Access::SET_BUCKET_ACL, &bucket)?;
            if backing::behind(core, bucket.clone())? != bucket {
                asked.grant.expect_to_change_alias().map_err(AisError::of)?;
            }
            redundancy::reset(core, bucket.clone()).await?
        }
    };
    mirror::follow(core, &bucket, command, asked).await
}

/// DELETE: destroys or evicts a bucket, some of its objects, or its inventory.
pub(super) async fn delete(core: &ControlCore, bucket: Bucket, keep_md: bool, asked: &Asked<'_>) -> Answer {
    let behind = backing::behind(core, bucket.clone())?;
    let action = BucketDelete::read(&asked.body, &behind);
    // A destroy removes the `ais://` bucket itself, not the remote bucket that it may stand for.
    let bucket = if matches!(action, Ok(BucketDelete::Destroy)) { bucket } else { behind };
    if let Ok(BucketDelete::Inventory { name }) = &action {
        return inventory::destroy(core, &bucket, name, asked).await;
    }
    if let Ok(BucketDelete::Objects(selection) | BucketDelete::AtOrigin(selection)) = &action {
        on_selection(asked, Access::DELETE_OBJECT, &bucket, selection)?;
        let info = core.view().map_err(error::of)?.bmd.expect(&bucket)?.clone();
        on_mask(asked, Access::DELETE_OBJECT, &bucket, &info, "DELETE-OBJECT")?;
        let (bid, selection) = (info.bid, selection.clone());
        jobs::bounded(&selection)?;
        let order = match &action {
            Ok(BucketDelete::AtOrigin(_)) => JobOrder::DeleteAtOrigin { bucket, bid, selection },
            _ => JobOrder::RemoveObjects { bucket, bid, selection },
        };
        return jobs::start_for(core, order, asked).await;
    }
    on_removal(asked, Access::DESTROY_BUCKET, &bucket)?;
    if !bucket.is_remote() {
        // Unlike S3's DeleteBucket, this call deletes the objects too.
        asked.grant.expect_no_denial(Access::DELETE_OBJECT, &bucket, "").map_err(AisError::of)?;
    }
    let action = action?;
    let info = core.view().map_err(error::of)?.bmd.expect(&bucket)?.clone();
    on_mask(asked, Access::DESTROY_BUCKET, &bucket, &info, "DESTROY-BUCKET")?;
    match action {
        BucketDelete::Destroy if bucket.is_remote() => {
            return Err(
                Unsupported::new("destroy", format!("{bucket} at its origin (evict it instead)")).into()
            );
        }
        BucketDelete::Evict if keep_md || keeps_name_from_local(core, &bucket)? => {
            core.drop_copies(&bucket).await.map_err(error::of)?
        }
        BucketDelete::Destroy | BucketDelete::Evict => {
            core.destroy_bucket(bucket, Some(info.bid)).await.map_err(error::of)?;
        }
        BucketDelete::Objects(_) | BucketDelete::AtOrigin(_) | BucketDelete::Inventory { .. } => {}
    }
    Ok(ControlResponse::new(200))
}

/// Whether a local bucket would get the S3 requests of this remote one if the cluster forgot it.
fn keeps_name_from_local(core: &ControlCore, remote: &Bucket) -> Result<bool, AisError> {
    let (view, local) = (core.view().map_err(error::of)?, Bucket::global(Provider::Ais, remote.name.clone()));
    let has_name = view.bmd.by_name(&remote.name).is_some_and(|(bucket, _)| bucket == remote);
    Ok(has_name && remote.is_remote() && view.bmd.get(&local).is_some())
}
