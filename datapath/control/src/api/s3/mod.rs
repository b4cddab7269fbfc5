//! Answers S3 requests on buckets.

mod bucket;
mod delete;
mod list;
mod uploads;

use std::sync::Arc;

use weir_agreement::runtime;
use weir_auth::{Denied, Grant, Permit};
use weir_cluster::BucketInfo;
use weir_http::Head;
use weir_jobs::Stage;
use weir_s3::render::CONTENT_TYPE;
use weir_s3::{BucketOp, S3Code, S3Error, S3Op, bucket_documents, documents, render};
use weir_types::policy::Need;
use weir_types::{
    Access, Bucket, BucketName, Class, Classified, DocumentKind, PassedHeaders, Provider, Reason,
};
use weir_work::RemoteOrigin;

pub(super) use bucket::setting_at_origin;

use super::documents::Use;
use super::{Asked, mask_allows};
use crate::ControlResponse;
use crate::core::ControlCore;

/// The result of every operation in this module.
type Answer = Result<ControlResponse, S3Error>;

/// Answers one request.
pub(crate) async fn answer(core: &Arc<ControlCore>, op: S3Op, asked: &Asked<'_>) -> ControlResponse {
    let answered = match op {
        S3Op::ListBuckets(query) => bucket::list_buckets(core, &query, asked).await,
        S3Op::Bucket { bucket, op } => on_bucket(core, bucket, op, asked).await,
        S3Op::Object { .. } => {
            Err(S3Error::new(S3Code::InternalError, "an object operation came to the control core"))
        }
    };
    answered.unwrap_or_else(|e| error_response(core, &e, asked))
}

/// Answers the permitted HeadBucket of a known bucket, unless an S3 origin has a say.
pub(crate) fn from_view(
    core: &ControlCore,
    op: &S3Op,
    request: &Head<'_>,
    grant: &Grant,
) -> Option<ControlResponse> {
    let S3Op::Bucket { bucket: name, op: op @ BucketOp::Head } = op else { return None };
    let view = core.view().ok()?;
    let (named, _) = view.bmd.by_name(name)?;
    let bucket = view.behind(named);
    permitted(&bucket, view.bmd.get(&bucket)?, op, grant).ok()?;
    weir_s3::passed(request, &core.config.s3, &bucket, || false).ok()?;
    (!bucket.has_s3_origin()).then(|| head(&bucket, &core.config.s3.region))
}

/// The answer to HeadBucket. It names the bucket with the objects, because several providers can have one name.
fn head(bucket: &Bucket, region: &str) -> ControlResponse {
    ControlResponse::new(200).with("x-amz-bucket-region", region).with("Weir-Bucket", bucket.to_string())
}

/// The response to a refused request. The shard adds the headers that identify it (`x-amz-request-id`,
/// `x-amz-id-2`).
fn error_response(core: &ControlCore, error: &S3Error, asked: &Asked<'_>) -> ControlResponse {
    let mut response =
        ControlResponse::failed(error.status(), error.code.as_str(), error.message.to_string());
    for (name, value) in &error.headers {
        response = response.with(name, value.as_str());
    }
    if error.status() == 503 {
        response = response.with("Retry-After", "1");
    }
    if !render::error_has_body(error, asked.head.method.as_str()) {
        return response;
    }
    let host = core.identity().target.as_str();
    response.body(CONTENT_TYPE, render::error(error, asked.head.path, asked.request_id, host))
}

/// A response with an XML document.
fn document(xml: Vec<u8>) -> ControlResponse {
    ControlResponse::new(200).body(CONTENT_TYPE, xml)
}

/// Renders an XML document on a thread that runs no tasks, because rendering may take long.
async fn rendered(core: &ControlCore, render: impl FnOnce() -> Vec<u8> + Send + 'static) -> Answer {
    let xml = core.turns.run(Stage::Response, Box::pin(runtime::on_worker(render))).await;
    xml.map(document).map_err(S3Error::of)
}

async fn on_bucket(core: &Arc<ControlCore>, name: BucketName, op: BucketOp, asked: &Asked<'_>) -> Answer {
    if let BucketOp::Create(create) = &op {
        return bucket::create(core, name, create, asked).await;
    }
    let (bucket, info) = find(core, &name, &op, asked).await?;
    let origin = origin_for(core, &bucket, asked)?;
    // Clients read the ACL to learn whether a bucket exists, so an origin without ACLs does not fail the request.
    let is_of_origin = bucket.has_s3_origin() || bucket.is_remote() && op != BucketOp::GetAcl;
    if let Some(setting) = op.setting_of_origin().filter(|_| is_of_origin) {
        match (bucket::setting_at_origin(core, &bucket, &origin, setting).await?, &op) {
            (Some(json), BucketOp::Document(DocumentKind::Policy, ..)) => {
                return Ok(ControlResponse::new(200).body("application/json", json));
            }
            (Some(xml), _) => return Ok(document(xml)),
            (None, BucketOp::Document(kind, ..)) => return Err(bucket_documents::absent(*kind)),
            (None, BucketOp::GetPolicyStatus) => return Err(bucket_documents::absent(DocumentKind::Policy)),
            (None, _) => {}
        }
    }
    match op {
        BucketOp::Create(_) => Err(S3Code::InternalError.into()),
        BucketOp::Delete => bucket::delete(core, bucket, &info, &origin).await,
        BucketOp::Head => Ok(head(&bucket, &bucket::region(core, &bucket, &origin).await?)),
        BucketOp::GetLocation => {
            Ok(document(render::location(&bucket::region(core, &bucket, &origin).await?)))
        }
        BucketOp::GetVersioning => Ok(document(render::versioning(None))),
        BucketOp::PutVersioning(_) => bucket::put_versioning(&asked.body),
        BucketOp::ListObjects(query) => list::objects(core, (&bucket, &origin), &query, asked).await,
        BucketOp::ListVersions(query) => list::versions(core, (&bucket, &origin), &query, asked).await,
        BucketOp::ListUploads(query) => uploads::list(core, (&bucket, &origin), &query).await,
        BucketOp::DeleteObjects(_) => delete::objects(core, (&bucket, &origin), asked).await,
        BucketOp::GetAcl => Ok(document(render::private_acl(&core.config.s3.owner))),
        BucketOp::PutAcl(..) => {
            documents::parse_acl(&asked.body, &core.config.s3.owner)?;
            Ok(ControlResponse::new(200))
        }
        BucketOp::Document(kind, of, _) => {
            let done =
                Use { bucket: &bucket, bid: info.bid, named: &name, kind, of }.carry_out(core, asked).await?;
            done.ok_or_else(|| bucket_documents::absent(kind))
        }
        BucketOp::GetPolicyStatus => {
            let is_public = core
                .view()
                .map_err(S3Error::of)?
                .documents
                .policy(&bucket)
                .is_some_and(|policy| policy.is_public());
            Ok(document(bucket_documents::policy_status(is_public)))
        }
        BucketOp::DeleteAbsent(_) => Ok(ControlResponse::new(204)),
        BucketOp::Absent(_, absent) => Ok(document(absent.answer()?.into())),
    }
}

/// Finds the bucket with this name, whatever its provider. Fails unless both the caller's grant and the
/// bucket's mask allow the operation.
async fn find(
    core: &ControlCore,
    name: &BucketName,
    op: &BucketOp,
    asked: &Asked<'_>,
) -> Result<(Bucket, BucketInfo), S3Error> {
    let missing = || S3Error::no_such_bucket(name.as_str());
    let known = core.view().map_err(S3Error::of)?.bmd.by_name(name).is_some();
    if !known {
        // A caller without this right must not trigger a request to an origin, nor learn its answer.
        let at = |provider| permit(op, &Bucket::global(provider, name.clone()), &asked.grant);
        let of_origin =
            |denied| Provider::CLOUDS.into_iter().find_map(|origin| at(origin).ok()).ok_or(denied);
        let of_directory =
            |denied| permit(op, &Bucket::of_directory(name.clone()), &asked.grant).or(Err(denied));
        let _permit = at(Provider::Ais).or_else(of_origin).or_else(of_directory).map_err(S3Error::of)?;
    }
    // DeleteObjects has its keys in the body. The permissions for them are checked later.
    let deleted = (!known && matches!(op, BucketOp::DeleteObjects(_)))
        .then(|| documents::parse_delete(&asked.body).ok());
    let first =
        deleted.iter().flatten().flat_map(|asked| &asked.objects).find_map(|it| it.name.as_ref().ok());
    let below = first.map_or(prefix(op), |key| key.as_str());
    let found = match core.find_by_name(name, below).await {
        Err(error) if error.class() == Class::Refused(Reason::Forbidden) => {
            Some(find_as_payer(core, name, asked).await.ok_or_else(|| S3Error::of(error))?)
        }
        found => found.map_err(S3Error::of)?,
    };
    let (mut bucket, mut info) = found.ok_or_else(missing)?;
    let behind = Some(core.view().map_err(S3Error::of)?.behind(&bucket).into_owned())
        .filter(|behind| *behind != bucket);
    // DeleteBucket never reaches the remote bucket that an `ais://` bucket stands for.
    if let Some(behind) = behind.filter(|_| !matches!(op, BucketOp::Delete)) {
        info = core.bucket(&behind, false).await.map_err(S3Error::of)?;
        bucket = behind;
    }
    permitted(&bucket, &info, op, &asked.grant)?;
    Ok((bucket, info))
}

/// Finds and adds a bucket whose origin denies the lookup unless the caller agrees to pay.
async fn find_as_payer(
    core: &ControlCore,
    name: &BucketName,
    asked: &Asked<'_>,
) -> Option<(Bucket, BucketInfo)> {
    for provider in core.backend.remote_providers() {
        let bucket = Bucket::global(provider, name.clone());
        if let Ok(origin) = origin_for(core, &bucket, asked)
            && origin.passed.has(PassedHeaders::PAYER)
            && core.backend.remote().ok()?.remote_head(&bucket, &origin).await.is_ok()
        {
            return core.add_remote(&bucket).await.ok().map(|info| (bucket, info));
        }
    }
    None
}

/// The bucket's origin, with the request's headers for it. Fails if the bucket cannot honor one of these headers.
fn origin_for(core: &ControlCore, bucket: &Bucket, asked: &Asked<'_>) -> Result<RemoteOrigin, S3Error> {
    let is_admin = || asked.grant.require(Access::PATCH, bucket).is_ok();
    let passed = weir_s3::passed(&asked.head, &core.config.s3, bucket, is_admin)?;
    Ok(RemoteOrigin { passed, ..RemoteOrigin::of(&*core.view().map_err(S3Error::of)?, bucket) })
}

/// The prefix of a listing. Empty for other operations.
fn prefix(op: &BucketOp) -> &str {
    match op {
        BucketOp::ListObjects(query) => &query.scope.prefix,
        BucketOp::ListVersions(query) => &query.scope.prefix,
        BucketOp::ListUploads(query) => &query.scope.prefix,
        _ => "",
    }
}

/// Permits an operation if the caller has its right for all names that it touches.
#[deny(clippy::wildcard_enum_match_arm)]
fn permit(op: &BucketOp, bucket: &Bucket, grant: &Grant) -> Result<Permit, Denied> {
    let access = op.need();
    match op {
        // The right to remove buckets from the cluster does not cover those of an origin.
        BucketOp::Delete if bucket.is_remote() => {
            grant.require(Need { access: Access::PATCH, ..access }, bucket)
        }
        BucketOp::Delete => grant.require_to_remove(access, bucket),
        BucketOp::ListObjects(query) => grant.require_below(access, bucket, &query.scope.prefix),
        BucketOp::ListVersions(query) => grant.require_below(access, bucket, &query.scope.prefix),
        BucketOp::ListUploads(query) => grant.require_below(access, bucket, &query.scope.prefix),
        // Each name is judged by itself later.
        BucketOp::DeleteObjects(_) => grant.require_some(access, bucket),
        BucketOp::Create(_)
        | BucketOp::Head
        | BucketOp::GetLocation
        | BucketOp::GetVersioning
        | BucketOp::PutVersioning(_)
        | BucketOp::GetAcl
        | BucketOp::PutAcl(..)
        | BucketOp::Document(..)
        | BucketOp::GetPolicyStatus
        | BucketOp::Absent(..)
        | BucketOp::DeleteAbsent(_) => grant.require(access, bucket),
    }
}

fn permitted(bucket: &Bucket, info: &BucketInfo, op: &BucketOp, grant: &Grant) -> Result<(), S3Error> {
    let _permit = permit(op, bucket, grant).map_err(S3Error::of)?;
    if mask_allows(&info.props, op.access(), grant) {
        return Ok(());
    }
    let text = format!("the access mask of bucket {bucket} does not allow this");
    Err(S3Error::new(S3Code::AccessDenied, text))
}
