//! `/v1/documents` and `/v1/s3`: the documents of buckets, and the cluster's settings for the S3 API.

use weir_agreement::Command;
use weir_ais::{AisError, S3SettingsJson};
use weir_s3::S3Error;
use weir_types::{Access, Bucket, Class, DocumentKind, DocumentUse, Error, Reason};

use super::{Answer, behind, error, json, on_cluster, on_mask};
use crate::ControlResponse;
use crate::api::Asked;
use crate::api::documents::Use;
use crate::core::ControlCore;

/// Answers a request about a document. A read of one that does not exist gets 204.
pub(super) async fn answer(
    core: &ControlCore,
    named: Bucket,
    (kind, of): (DocumentKind, DocumentUse),
    asked: &Asked<'_>,
) -> Answer {
    let (bucket, need) = (behind(core, named.clone())?, kind.need(of));
    let _permit = asked.grant.require(need, &bucket).map_err(AisError::of)?;
    let info = core.bucket(&bucket, false).await.map_err(error::of)?;
    on_mask(asked, need.access, &bucket, &info, kind.as_str())?;
    let done =
        Use { bucket: &bucket, bid: info.bid, named: &named.name, kind, of }.carry_out(core, asked).await;
    Ok(done.map_err(refusal)?.unwrap_or_else(|| ControlResponse::new(204)))
}

fn refusal(error: S3Error) -> AisError {
    let class: Class = match error.status() {
        403 => Reason::Forbidden.into(),
        400..=499 => Reason::Invalid.into(),
        501 => Reason::Unsupported.into(),
        _ => Class::Unavailable,
    };
    AisError::of(Error::new(class, error.message))
}

/// Shows the settings, after a change if the request has one.
pub(super) async fn settings(core: &ControlCore, changes: bool, asked: &Asked<'_>) -> Answer {
    on_cluster(asked, if changes { Access::ADMIN } else { Access::SHOW_CLUSTER })?;
    if changes {
        let change = Box::new(S3SettingsJson::change(&asked.body)?);
        core.raft.propose(Command::Documents(change)).await.map_err(error::of)?;
    }
    Ok(json(&S3SettingsJson::from(core.view().map_err(error::of)?.documents.settings)))
}
