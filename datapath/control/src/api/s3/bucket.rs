//! Creates, lists and deletes buckets for S3 clients.

use weir_agreement::{Command, ControlError, Refused};
use weir_cluster::{BucketInfo, BucketPropsPatch, DocumentsChange, IMMUTABLE};
use weir_s3::op::CreateBucket;
use weir_s3::uploads::{BucketEntry, ListBuckets};
use weir_s3::{S3Code, S3Error, Setting, check_new_bucket, documents};
use weir_types::{Access, Bucket, BucketName, Class, Classified, Error, Provider};
use weir_work::RemoteOrigin;

use super::{Answer, Asked, origin_for, rendered};
use crate::ControlResponse;
use crate::core::ControlCore;

/// Lists the buckets of the cluster and of its origins that the caller may list.
pub(super) async fn list_buckets(core: &ControlCore, query: &ListBuckets, asked: &Asked<'_>) -> Answer {
    let _permit = asked.grant.require_listing().map_err(S3Error::of)?;
    let view = core.view().map_err(S3Error::of)?;
    let mut unknown = core.unknown_remote_buckets(None).await;
    unknown.extend(core.backend.directories().into_iter().map(Bucket::of_directory));
    // The origins' lists do not have the regions of their buckets.
    let has_one_region =
        !unknown.iter().chain(view.bmd.iter().map(|(bucket, _)| bucket)).any(Bucket::has_s3_origin);
    if query.region.is_some() && !has_one_region {
        return Err(S3Error::not_implemented("listing the buckets of an origin by region"));
    }
    let (query, grant, s3) = (query.clone(), asked.grant.clone(), core.config.s3.clone());
    rendered(core, move || {
        let known = view.bmd.iter().map(|(bucket, info)| (bucket, info.created_ns));
        let mut all: Vec<(&Bucket, u64)> = known
            .chain(unknown.iter().map(|bucket| (bucket, 0)))
            .filter(|(bucket, _)| {
                bucket.namespace.is_global()
                    || bucket.origin_kind() == Some(weir_types::OriginKind::Directory)
            })
            .filter(|(bucket, _)| {
                grant.may_see(bucket) && grant.require_some(Access::LIST_OBJECTS, bucket).is_ok()
            })
            .collect();
        // Sort by name alone, because this API has no providers. If several providers have a bucket of one
        // name, the cluster's own comes first.
        all.sort_by(|a, b| a.0.name.cmp(&b.0.name));
        all.dedup_by(|later, first| later.0.name == first.0.name);
        let entries: Vec<BucketEntry<'_>> = all
            .iter()
            .map(|(bucket, created_ns)| BucketEntry { name: bucket.name.as_str(), created_ns: *created_ns })
            .collect();
        query.render(&entries, &s3.owner, has_one_region.then_some(&s3.region))
    })
    .await
}

/// Creates a bucket at the S3 origin, or in the cluster if the node has no cloud as its origin. A client that moves files
/// into its new bucket expects the origin to get them.
pub(super) async fn create(
    core: &ControlCore,
    name: BucketName,
    op: &CreateBucket,
    asked: &Asked<'_>,
) -> Answer {
    let _permit = asked.grant.require_to_create(&name).map_err(S3Error::of)?;
    check_new_bucket(name.as_str())?;
    let tags = documents::parse_create_bucket(&asked.body)?;
    let known = core.view().map_err(S3Error::of)?.bmd.by_name(&name).map(|(bucket, _)| bucket.clone());
    let made = ControlResponse::new(200).with("Location", format!("/{name}"));
    let is_local = known.as_ref().is_some_and(|bucket| !bucket.is_remote());
    if !is_local && create_at_origin(core, &name, known, op, asked).await? {
        return Ok(made);
    }
    if op.has_lock {
        return Err(S3Error::not_implemented("object lock in a local bucket"));
    }
    let bucket = Bucket::global(Provider::Ais, name);
    origin_for(core, &bucket, asked)?;
    // As in S3's region us-east-1, it is no error if the caller's bucket exists.
    if is_local {
        return Ok(made);
    }
    match crate::api::create_bucket(
        core,
        bucket.clone(),
        BucketPropsPatch::new([], false).map_err(S3Error::of)?,
    )
    .await
    {
        Ok(info) if !tags.is_empty() => {
            let change = DocumentsChange::Set { bucket, bid: info.bid, document: tags.into() };
            core.raft.propose(Command::Documents(Box::new(change))).await.map_err(S3Error::of)?;
            Ok(made)
        }
        // Another request may have created the bucket meanwhile.
        Ok(_) | Err(ControlError::Refused(Refused::BucketExists(_))) => Ok(made),
        Err(e) => Err(S3Error::of(e)),
    }
}

/// Returns `false` if the node has no cloud as its origin. `known` is the cluster's remote bucket with this name.
///
/// The origin never gets the request for a bucket that it has: S3 would reset that bucket's ACL.
async fn create_at_origin(
    core: &ControlCore,
    name: &BucketName,
    known: Option<Bucket>,
    op: &CreateBucket,
    asked: &Asked<'_>,
) -> Result<bool, S3Error> {
    let exists = || S3Error::from(S3Code::BucketAlreadyOwnedByYou).with("BucketName", name.as_str());
    let candidates = match known {
        Some(bucket) => match core.look_at_origin(&bucket).await.map_err(|error| error.class()) {
            Err(Class::Absent(_)) => vec![bucket],
            _ => return Err(exists()),
        },
        None => {
            if let Some(remote) = core.remote_bucket_named(name).await.map_err(S3Error::of)? {
                core.add_remote(&remote).await.map_err(S3Error::of)?;
                return Err(exists());
            }
            let providers = core.backend.remote_providers().into_iter();
            providers.map(|provider| Bucket::global(provider, name.clone())).collect()
        }
    };
    for bucket in candidates.iter().filter(|bucket| bucket.has_s3_origin()) {
        if op.acl.is_shared() && asked.grant.require(Access::PATCH, bucket).is_err() {
            let why = "an ACL for other accounts needs the admin permission on the bucket";
            return Err(S3Error::new(S3Code::AccessDenied, why));
        }
        let passed = weir_s3::passed_for_creation(&asked.head);
        let origin = RemoteOrigin { passed, ..RemoteOrigin::of(&*core.view().map_err(S3Error::of)?, bucket) };
        let remote = core.backend.remote().map_err(S3Error::of)?;
        if remote.create_remote_bucket(bucket, &origin, asked.body.to_vec()).await.map_err(S3Error::of)? {
            return core.add_remote(bucket).await.map(|_| true).map_err(S3Error::of);
        }
    }
    match candidates.iter().find(|bucket| !bucket.has_s3_origin()) {
        None => Ok(false),
        Some(bucket) => {
            let why = format!(
                "create {bucket} with the origin's own tools. For a bucket in the cluster, run `weir create ais://{name}`"
            );
            Err(S3Error::new(S3Code::NotImplemented, why))
        }
    }
}

/// Deletes an empty bucket.
pub(super) async fn delete(
    core: &ControlCore,
    bucket: Bucket,
    info: &BucketInfo,
    origin: &RemoteOrigin,
) -> Answer {
    if let Some(behind) = core.view().map_err(S3Error::of)?.bmd.behind(&bucket) {
        let why = format!("{bucket} stands for {behind}: to remove only this name, run `weir rmb {bucket}`");
        return Err(S3Error::new(S3Code::NotImplemented, why));
    }
    if bucket.is_remote() {
        return delete_at_origin(core, bucket, info, origin).await;
    }
    let name = bucket.name.clone();
    match core.destroy_if_empty(bucket, info.bid).await.map_err(S3Error::of)? {
        true => Ok(ControlResponse::new(204)),
        false => Err(S3Error::from(S3Code::BucketNotEmpty).with("BucketName", name.as_str())),
    }
}

/// Deletes a bucket at its origin, and then its cached objects and its settings in the cluster.
async fn delete_at_origin(
    core: &ControlCore,
    bucket: Bucket,
    info: &BucketInfo,
    origin: &RemoteOrigin,
) -> Answer {
    if !bucket.has_s3_origin() {
        return Err(S3Error::not_implemented("deleting a bucket of an origin other than S3"));
    }
    // The origin would take the bucket for empty while its objects are pending.
    if !core.view().map_err(S3Error::of)?.write_back.rules(&bucket).is_empty() {
        let why = format!("{bucket} has a write-back rule: end it with `weir cache` first");
        return Err(S3Error::new(S3Code::InvalidBucketState, why));
    }
    let deleted = core.backend.remote().map_err(S3Error::of)?.delete_remote_bucket(&bucket, origin).await;
    let is_gone = matches!(deleted, Ok(()) | Err(Error { class: Class::Absent(_), .. }));
    if is_gone && let Err(error) = core.destroy_bucket(bucket.clone(), Some(info.bid)).await {
        tracing::warn!(
            "{bucket} is deleted at its origin, but stays in the cluster until it is evicted: {error}"
        );
    }
    deleted.map(|()| ControlResponse::new(204)).map_err(S3Error::of)
}

/// The region that an S3 origin names for its bucket, or else this server's own. The origin so confirms that the bucket
/// exists, unless that has a metadata TTL, or objects that never expire.
pub(super) async fn region(
    core: &ControlCore,
    bucket: &Bucket,
    origin: &RemoteOrigin,
) -> Result<String, S3Error> {
    let mut region = None;
    if bucket.has_s3_origin() {
        let remote = core.backend.remote().map_err(S3Error::of)?;
        let rules = core.view().map_err(S3Error::of)?.cache.clone();
        let may_be_cached = rules.metadata_ttl(bucket).is_some()
            || rules.default_max_age().is_none()
            || rules.rules(bucket).iter().any(|rule| rule.max_age == Some(IMMUTABLE));
        region = match remote.remote_region(bucket, origin, may_be_cached).await {
            // Some clients ask for the region before their first read, which may need no origin.
            Err(error) if may_be_cached && origin.passed.is_empty() && error.class.is_outage() => None,
            region => region.map_err(S3Error::of)?,
        };
    }
    Ok(region.unwrap_or_else(|| core.config.s3.region.clone()))
}

/// Sets the versioning state. Objects have only one version, so a request to suspend versioning is accepted.
/// A request to enable it is refused, because an overwrite would lose data that the client believes is kept.
pub(super) fn put_versioning(body: &[u8]) -> Answer {
    match documents::parse_versioning(body)? {
        true => Err(S3Error::not_implemented("keeping old versions of objects")),
        false => Ok(ControlResponse::new(200)),
    }
}

/// The origin's document with a setting of a remote bucket. `None` if the setting is not set there.
pub(crate) async fn setting_at_origin(
    core: &ControlCore,
    bucket: &Bucket,
    origin: &RemoteOrigin,
    setting: Setting,
) -> Result<Option<Vec<u8>>, S3Error> {
    let name = setting.to_read_at_origin()?;
    let remote = core.backend.remote().map_err(S3Error::of)?;
    remote.remote_setting(bucket, origin, name).await.map_err(S3Error::of)
}
