//! ListMultipartUploads: the uploads of the cluster, and those that only an S3 origin knows.
//!
//! The client's ID of an upload at the origin ends with a dot and the origin's ID, whether a target has its parts or not.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::future::join;
use weir_agreement::{ControlError, runtime};
use weir_s3::uploads::{ListUploads, NO_LOCAL_ID, UploadEntry};
use weir_s3::{S3Code, S3Error};
use weir_store::CommitId;
use weir_types::{Bucket, Error};
use weir_work::{RemoteOrigin, Upload};

use super::{Answer, rendered};
use crate::core::ControlCore;

/// The cluster lists its own uploads without the origin's after this time.
const ORIGIN_WAIT: Duration = Duration::from_secs(10);

pub(super) async fn list(
    core: &ControlCore,
    (bucket, origin): (&Bucket, &RemoteOrigin),
    query: &ListUploads,
) -> Answer {
    // The upload of a valid ID may have ended since the last page.
    let is_valid = |id: &str| match id.split_once('.').filter(|_| bucket.is_remote()) {
        Some((local, _)) => local == NO_LOCAL_ID || CommitId::parse(local.as_bytes()).is_some(),
        None => CommitId::parse(id.as_bytes()).is_some(),
    };
    if let Some(id) = query.upload_marker.as_deref().filter(|id| !is_valid(id)) {
        let text = format!("upload-id-marker: expected the ID of an upload, got {id:?}");
        return Err(S3Error::new(S3Code::InvalidArgument, text));
    }
    let mut uploads =
        Box::pin(all(core, (bucket, origin), &query.scope.prefix)).await.map_err(S3Error::of)?;
    let (query, name, owner) = (query.clone(), bucket.name.clone(), core.config.s3.owner.clone());
    rendered(core, move || {
        uploads.sort_by(|a, b| (&a.key, &a.id).cmp(&(&b.key, &b.id)));
        uploads.dedup_by(|a, b| a.id == b.id);
        let entries: Vec<UploadEntry<'_>> = uploads
            .iter()
            .map(|u| UploadEntry { key: u.key.as_str(), upload_id: &u.id, initiated_ns: u.initiated_ns })
            .collect();
        query.render(name.as_str(), &entries, &owner)
    })
    .await
}

/// At least the uploads below a prefix, with the IDs that clients use.
async fn all(
    core: &ControlCore,
    (bucket, origin): (&Bucket, &RemoteOrigin),
    prefix: &str,
) -> Result<Vec<Upload>, ControlError> {
    let view = core.view()?;
    let at_origin = async {
        if !bucket.has_s3_origin() {
            return Ok(None);
        }
        let listed =
            runtime::timeout(ORIGIN_WAIT, core.backend.remote()?.remote_uploads(bucket, origin, prefix))
                .await;
        listed
            .unwrap_or_else(|_| Err(Error::unavailable(format!("no response in {ORIGIN_WAIT:?}"))))
            .map(Some)
    };
    let (own, at_origin) = join(core.uploads(bucket), at_origin).await;
    let at_origin = match at_origin {
        // Only the origin can judge the client's headers.
        Err(error) if origin.passed.is_empty() => {
            tracing::debug!("the origin of {bucket} has listed no uploads: {error}");
            None
        }
        listed => listed?,
    };
    let overlaps = |other: &str| other.starts_with(prefix) || prefix.starts_with(other);
    let writes_back = view.write_back.rules(bucket).iter().any(|rule| overlaps(rule.prefix.as_str()));
    let mut own = match own {
        // Without write-back, the origin has every upload of a target that is down.
        Err(_) if at_origin.is_some() && !writes_back => Vec::new(),
        own => own?,
    };
    own.iter_mut().for_each(|upload| upload.id.extend(upload.id_suffix.take()));
    let known: HashSet<&str> = own.iter().filter_map(id_at_origin).collect();
    let mut others = at_origin.unwrap_or_default();
    // Write-back makes uploads of its own, which no client's cleanup may abort.
    others.retain(|upload| {
        id_at_origin(upload).is_none_or(|id| !known.contains(id))
            && view.write_back.of(bucket, upload.key.as_str()).is_none()
    });
    own.append(&mut others);
    Ok(own)
}

fn id_at_origin(upload: &Upload) -> Option<&str> {
    Some(upload.id.rsplit_once('.')?.1)
}
