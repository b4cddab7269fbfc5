//! Requests that name a version. The origin of a remote bucket keeps versions. An own bucket has one, `null`.

use futures_util::{StreamExt, stream};
use weir_conn::Conn;
use weir_s3::documents::{DeleteRequest, DeleteTarget};
use weir_s3::op::DeleteObject;
use weir_s3::{ObjectOp, S3Code, S3Error, render};
use weir_shard::Op;
use weir_shard::http::answer::Answer;
use weir_shard::http::request::Handled;
use weir_shard::object::moves;
use weir_shard::object::place::{Located, Place};
use weir_shard::peers;
use weir_types::{Access, Bucket, BucketName, Deleted, NULL_VERSION};

use weir_shard::Failure;
use weir_shard::peers::{Intent, stand_in};

use super::S3;
use super::errors::Refusal;
use super::through::conditions_out;

/// Versions of one request that are deleted at a time. Each takes a request to the origin.
const DELETES_TOGETHER_MAX: usize = 32;

/// The version that the origin must be asked for. `None` if the request means the object as it is.
pub(super) fn at_origin<'v>(bucket: &Bucket, version: Option<&'v str>) -> Result<Option<&'v str>, S3Error> {
    match version {
        Some(NULL_VERSION) if !bucket.origin_kind().is_some_and(|kind| kind.speaks_s3()) => Ok(None),
        Some(other) if !bucket.is_remote() => Err(absent(other)),
        version => Ok(version),
    }
}

fn absent(version: &str) -> S3Error {
    S3Error::from(S3Code::NoSuchVersion).with("VersionId", version)
}

/// The place of the version that an operation names.
pub(super) fn place_of(place: Place, op: &ObjectOp, version: Option<&str>) -> Result<Place, S3Error> {
    let Some(version) = at_origin(&place.bucket, version)? else { return Ok(place) };
    match op {
        ObjectOp::Get(_)
        | ObjectOp::Head(_)
        | ObjectOp::GetAttributes(_)
        | ObjectOp::GetTagging
        | ObjectOp::GetAcl
        | ObjectOp::Delete(_) => Ok(place.at_version(version)),
        // In a bucket that never kept versions, this is the object.
        _ if version == NULL_VERSION => Ok(place),
        _ => Err(S3Error::new(
            S3Code::NotImplemented,
            "this call cannot name a version here: send it to the origin",
        )),
    }
}

/// Words the refusal of a read as one about the version, if it names one.
pub(super) fn refusal_of(refusal: Refusal, version: Option<&str>) -> Refusal {
    match (refusal, version) {
        (Refusal::Answer(error, close), Some(version)) if error.code == S3Code::NoSuchKey => {
            Refusal::Answer(absent(version), close)
        }
        (Refusal::Answer(error, close), Some(_)) if error.code == S3Code::MethodNotAllowed => {
            let marker = S3Error::new(error.code, "the version is a delete marker")
                .with_header("x-amz-delete-marker", "true");
            Refusal::Answer(marker, close)
        }
        (refusal, _) => refusal,
    }
}

/// Adds the version that the origin has given a write or a delete.
pub(super) fn with_version(answer: Answer, version: Option<&str>) -> Answer {
    version.into_iter().fold(answer, |answer, version| answer.header("x-amz-version-id", version))
}

impl S3<'_, '_> {
    /// Answers a DeleteObjects of a remote bucket that names versions or conditions, or has headers for the origin.
    /// Each name's owner deletes it by itself.
    pub(super) async fn delete_versions(
        &self,
        conn: &Conn,
        bucket: &BucketName,
        asked: DeleteRequest,
    ) -> Result<Handled, Refusal> {
        let one = async |target| match self.delete_version(bucket, target).await {
            Ok(deleted) => (target, Ok(deleted)),
            Err(Refusal::Answer(error, _)) => (target, Err(error)),
            Err(Refusal::Gone(_) | Refusal::Broken { .. }) => {
                (target, Err(S3Code::ServiceUnavailable.into()))
            }
        };
        let outcomes: Vec<_> =
            stream::iter(&asked.objects).map(one).buffered(DELETES_TOGETHER_MAX).collect().await;
        let xml = render::delete_result(outcomes.into_iter(), asked.quiet);
        self.answer(conn, Op::Control, Answer::new(200).body(render::CONTENT_TYPE, xml)).await
    }

    async fn delete_version(&self, bucket: &BucketName, target: &DeleteTarget) -> Result<Deleted, Refusal> {
        let if_match = conditions_out(&target.conditions)?.if_match;
        let (shard, name, version) = (self.request.shard, target.name.clone()?, target.version.as_deref());
        let op = ObjectOp::Delete(DeleteObject::default());
        let need = op.need(version.is_some());
        let located = match self.locate_for(Intent::Write, (bucket, &name), need).await? {
            Located::There(there) if stand_in::writes_here(shard, &there, &name) => {
                let permit = self.permit(need, &there.bucket, &name)?;
                let place = shard.place_as_stand_in(there.view.clone(), &there.bucket, &name, permit);
                Located::Here(place.map_err(Failure::from)?.for_changes_of(self.request))
            }
            located => located,
        };
        match located {
            Located::Here(place) => {
                let place = place.for_write_through();
                if target.conditions.names_etag() && !self.grant.may_know(&place.bucket, name.as_str()) {
                    return Err(S3Error::of(self.grant.denial(Access::HEAD_OBJECT)).into());
                }
                let place = self.with_passed(place, &op).await?;
                moves::own_for(shard, &place, moves::Fate::Removed).await?;
                self.delete_at_origin(&place_of(place, &op, version)?, &target.conditions).await
            }
            Located::There(there) => {
                let fields = self.passed_fields().chain(if_match.map(|etags| ("If-Match", etags))).collect();
                Ok(peers::have_deleted(shard, &self.grant, &there, (bucket, &name), (version, fields))
                    .await?)
            }
        }
    }
}
