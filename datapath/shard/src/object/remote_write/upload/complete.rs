//! Completes an upload at its origin.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::OptionFuture;
use weir_cache::back::Risk;
use weir_disks::RingFile;
use weir_origin::{ChangeConditions, Completion, Made};
use weir_store::{Attrs, PartChoice, PartInfo, Prepared, Record, StoreError, UploadInfo};
use weir_types::reserved;

use super::{at_origin, of_upload};
use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::remote_write::is_passed;
use crate::object::remote_write::send::{self, Target};
use crate::object::remote_write::{Through, back, headers};
use crate::object::uploads::{self, AtOrigin, Seams, Upload};
use crate::object::{cold, pending};
use crate::shard::Shard;

/// Like [`Upload::complete`], for parts that are all on this target.
pub async fn complete(
    shard: &Rc<Shard>,
    place: &Place,
    upload: &UploadInfo,
    (id, parts): (String, Vec<(u32, String)>),
    conditions: ChangeConditions,
    attrs: Attrs,
) -> Result<Arc<Record>, Failure> {
    let origin = at_origin(upload).map(|origin| AtOrigin { id, ..origin });
    let mut completion = Completion { parts, ..Completion::default() };
    if let Some(kind) = origin.as_ref().and_then(AtOrigin::kept_checksum) {
        let stored = by_number(uploads::parts(shard, place, &upload.id).await?);
        let checksum = |(number, _): &(u32, String)| stored.get(number)?.record.checksum_of(kind).cloned();
        // If a part lacks its checksum, the origin's refusal says so.
        completion.checksums = completion.parts.iter().map_while(checksum).collect();
    }
    Upload { local: Some(upload.clone()), origin }.complete(shard, place, completion, conditions, attrs).await
}

impl Upload {
    /// Completes the upload at the origin, and returns the object's metadata.
    ///
    /// If this node has all parts, they become the cached copy. The origin then gets the assembled object instead if it
    /// has lost the parts, or would not check the conditions.
    pub async fn complete(
        &self,
        shard: &Rc<Shard>,
        place: &Place,
        completion: Completion,
        mut conditions: ChangeConditions,
        attrs: Attrs,
    ) -> Result<Arc<Record>, Failure> {
        let id = &self.origin.as_ref().ok_or(StoreError::Bug("the upload is not at an origin"))?.id;
        let queue = pending::queue(shard, place);
        let _turn =
            back::choose_mode(shard, place, queue.as_deref(), Risk::NeedsOrigin, &mut conditions).await?;
        let (stored, early) = (by_number(self.local_parts(shard, place).await?), completion.early.clone());
        let (kept, bytes) =
            (self.kept(&stored, &completion.parts), stored.values().map(|part| part.record.size).sum());
        let mut through = Through::begin(shard, place)?;
        through.prepare_to_send().await?;
        let (origins, remote) = (cold::origins(shard, &through.place)?, cold::remote_bucket(place));
        let complete = || {
            origins.complete_checked_upload(&remote, &place.name, id.clone(), completion, conditions.clone())
        };
        let done =
            OptionFuture::from((kept.is_none() || remote.completes_on(&conditions)).then(complete)).await;
        let has_lost_parts = matches!(&done, Some(Err(error)) if remote.has_lost_parts(error));
        let done = match (done, &kept) {
            (Some(done), _) if !has_lost_parts || kept.is_none() => {
                done.map(|made| (made, None)).map_err(|error| of_upload(error.into(), id.clone()))
            }
            (_, Some((local, choice))) => {
                Box::pin(send_assembled(
                    shard,
                    &through.place,
                    (local, id.clone()),
                    choice.clone(),
                    conditions,
                ))
                .await
            }
            (_, None) => Err(StoreError::Bug("the origin was not asked for a completion").into()),
        };
        let (made, assembled) = through.answered(done).await?;
        // The client's answer may begin while the parts are joined.
        early.set(made.written.clone());
        let assembled = match (assembled, kept) {
            // Unless the file system shares their blocks, the parts need their space a second time.
            (None, Some(_)) if self.is_cache_only() && is_passed(place, Some(bytes)).await.unwrap_or(true) => None,
            (None, Some((local, choice))) => uploads::assemble(shard, place, &local.id, choice, Seams::Kept)
                .await
                .inspect_err(|failure| tracing::warn!(name = %place.name, "the uploaded object is not cached: {failure}"))
                .ok(),
            (assembled, _) => assembled,
        };
        let local = self.local.as_ref().map(|local| local.id.clone());
        let record = match assembled {
            Some(prepared) => through.keep(prepared, attrs, made.written, local.clone()).await,
            None => through.made(made, attrs, true).await,
        };
        match local {
            Some(id) if record.upload.as_ref() == Some(&id) => {
                uploads::replicas::remove_completed(shard, place, &id).await
            }
            Some(id) => {
                if let Err(failure) = uploads::abort(shard, place, id).await {
                    tracing::debug!(name = %place.name, "the parts of an upload are left here: {failure}");
                }
            }
            None => {}
        }
        Ok(record)
    }

    /// The local upload and the choice of its parts, if it has the bytes of all these parts.
    fn kept(
        &self,
        stored: &HashMap<u32, PartInfo>,
        parts: &[(u32, String)],
    ) -> Option<(&UploadInfo, Vec<PartChoice>)> {
        let local = self.local.as_ref()?;
        let choose = |(number, etag): &(u32, String)| {
            let is_kept =
                |part: &PartInfo| part.record.etag_text() == *etag && uploads::passed_part(part).is_none();
            stored
                .get(number)
                .is_some_and(is_kept)
                .then(|| PartChoice { number: *number, etag: Some(etag.clone()) })
        };
        Some((local, parts.iter().map(choose).collect::<Option<_>>()?))
    }
}

fn by_number(parts: Vec<PartInfo>) -> HashMap<u32, PartInfo> {
    parts.into_iter().map(|part| (part.number, part)).collect()
}

/// Assembles an upload, and writes the result to the origin in place of the upload `id` there.
async fn send_assembled(
    shard: &Shard,
    place: &Place,
    (upload, id): (&UploadInfo, String),
    choice: Vec<PartChoice>,
    conditions: ChangeConditions,
) -> Result<(Made, Option<Prepared<RingFile>>), Failure> {
    let prepared = uploads::assemble(shard, place, &upload.id, choice, Seams::Kept).await?;
    let Record { custom, content, .. } = &upload.record;
    let value = |key| reserved::value(custom, key).map(str::to_owned);
    let headers =
        headers(custom, content, value(reserved::TAGS).unwrap_or_default(), value(cold::STORAGE_CLASS));
    let target = Target::Object { size: prepared.size, headers: Box::new(headers), conditions };
    let origins = cold::origins(shard, place)?;
    let written = send::prepared(shard, place, &prepared, None, target).await?;
    if let Err(error) = origins.abort_upload(&cold::remote_bucket(place), &place.name, id).await {
        tracing::warn!("an upload is left at its origin: {error}");
    }
    Ok((written.into(), Some(prepared)))
}
