//! Creates, lists and deletes buckets for S3 clients.

use weir_agreement::{Command, ControlError, Refused};
use weir_cluster::{BucketInfo, BucketPropsPatch, DocumentsChange};
use weir_s3::uploads::{BucketEntry, ListBuckets};
use weir_s3::{S3Code, S3Error, Setting, check_new_bucket, documents};
use weir_types::{Access, Bucket, BucketName, Provider};
use weir_work::RemoteOrigin;

use super::{Answer, Asked, rendered};
use crate::ControlResponse;
use crate::core::ControlCore;

/// Lists the buckets of the cluster and of its origins that the caller may list.
pub(super) async fn list_buckets(core: &ControlCore, query: &ListBuckets, asked: &Asked<'_>) -> Answer {
    let _permit = asked.grant.require_listing().map_err(S3Error::of)?;
    let view = core.view().map_err(S3Error::of)?;
    let unknown = core.unknown_remote_buckets(None).await;
    let (query, grant, s3) = (query.clone(), asked.grant.clone(), core.config.s3.clone());
    rendered(core, move || {
        let known = view.bmd.iter().map(|(bucket, info)| (bucket, info.created_ns));
        let mut all: Vec<(&Bucket, u64)> = known
            .chain(unknown.iter().map(|bucket| (bucket, 0)))
            .filter(|(bucket, _)| bucket.namespace.is_global())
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
        query.render(&entries, &s3.owner, &s3.region)
    })
    .await
}

/// Creates an `ais://` bucket. If it exists already, this succeeds and changes nothing, as S3 does in the
/// region that Weir reports to clients. The name of a remote bucket is refused: many clients create their bucket before
/// each write, and their objects would stay in the cluster.
pub(super) async fn create(core: &ControlCore, name: BucketName, asked: &Asked<'_>) -> Answer {
    let _permit = asked.grant.require_to_create(&name).map_err(S3Error::of)?;
    check_new_bucket(name.as_str())?;
    let tags = documents::parse_create_bucket(&asked.body)?;
    let view = core.view().map_err(S3Error::of)?;
    let made = Ok(ControlResponse::new(200).with("Location", format!("/{name}")));
    let is_remote = match view.bmd.by_name(&name).map_err(S3Error::of)? {
        None => add_from_origin(core, &name).await?,
        Some((bucket, _)) if bucket.provider == Provider::Ais => return made,
        Some(_) => true,
    };
    if is_remote {
        return Err(S3Error::from(S3Code::BucketAlreadyOwnedByYou).with("BucketName", name.as_str()));
    }
    let defaults = BucketPropsPatch::new([], false).map_err(S3Error::of)?;
    let bucket = Bucket::global(Provider::Ais, name);
    match core.create_bucket(bucket.clone(), defaults).await {
        Ok(info) if !tags.is_empty() => {
            let change = DocumentsChange::Set { bucket, bid: info.bid, document: tags.into() };
            core.raft.propose(Command::Documents(Box::new(change))).await.map_err(S3Error::of)?;
            made
        }
        // Another request may have created the bucket meanwhile.
        Ok(_) | Err(ControlError::Refused(Refused::BucketExists(_))) => made,
        Err(e) => Err(S3Error::of(e)),
    }
}

/// Adds the origins' bucket with this name to the cluster. Returns whether they have one.
async fn add_from_origin(core: &ControlCore, name: &BucketName) -> Result<bool, S3Error> {
    let open = |error| {
        let text = format!(
            "cannot tell whether an origin has the bucket {name}: {error}. For a bucket in the cluster, run \
             `weir create ais://{name}`"
        );
        S3Error::new(S3Code::ServiceUnavailable, text)
    };
    let Some(remote) = core.remote_bucket_named(name).await.map_err(open)? else { return Ok(false) };
    core.add_remote(&remote).await.map(|_| true).map_err(S3Error::of)
}

/// Deletes an empty bucket.
pub(super) async fn delete(core: &ControlCore, bucket: Bucket, info: &BucketInfo) -> Answer {
    if bucket.is_remote() {
        return Err(S3Error::not_implemented("deleting a bucket of an origin"));
    }
    let name = bucket.name.clone();
    match core.destroy_if_empty(bucket, info.bid).await.map_err(S3Error::of)? {
        true => Ok(ControlResponse::new(204)),
        false => Err(S3Error::from(S3Code::BucketNotEmpty).with("BucketName", name.as_str())),
    }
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
    setting: Setting,
) -> Result<Option<Vec<u8>>, S3Error> {
    let name = setting.to_read_at_origin()?;
    let origin = RemoteOrigin::of(&*core.view().map_err(S3Error::of)?, bucket);
    let remote = core.backend.remote().map_err(S3Error::of)?;
    remote.remote_setting(bucket, &origin, name).await.map_err(S3Error::of)
}
