//! Writes an upload through from its parts, because the disks have no room for the whole object beside them.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use weir_cache::back::Risk;
use weir_origin::ChangeConditions;
use weir_store::{Attrs, FlightHead, PartChoice, PartInfo, Record, StoreError, UploadInfo};
use weir_types::ByteRange;

use super::send::{self, Source, Target};
use super::{Through, as_remote, back};
use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::{cold, lookup, pending, uploads};
use crate::shard::Shard;

/// The chosen parts of an upload, read as one object.
pub(super) struct Parts<'p> {
    place: &'p Place,
    upload: &'p str,
    /// Each part, after the offset in the object at which it ends.
    parts: Vec<(u64, PartInfo)>,
}

fn replaced() -> StoreError {
    StoreError::Contended("a part was replaced while its upload was completed")
}

impl Parts<'_> {
    /// At least one byte from `at` on, and at most `most`.
    pub(super) async fn read(&self, at: u64, most: u64) -> Result<Bytes, Failure> {
        let (Place { bucket, name, .. }, (end, part)) =
            (self.place, &self.parts[self.parts.partition_point(|(end, _)| *end <= at)]);
        let object = self.place.volume().part_object(bucket, name, self.upload, part.number).await?;
        let object =
            object.filter(|object| object.record().commit == part.record.commit).ok_or_else(replaced)?;
        let range = ByteRange { start: part.record.size - (end - at), len: most.min(end - at) };
        let chunk = object.chunks(range).next().expect("the range has bytes");
        Ok(Bytes::copy_from_slice(object.read(chunk).await?.bytes()))
    }
}

/// Returns the object's metadata. The node keeps no copy.
pub(super) async fn write_through(
    shard: &Rc<Shard>,
    place: &Place,
    (upload, choice): (&UploadInfo, &[PartChoice]),
    mut conditions: ChangeConditions,
    attrs: Attrs,
) -> Result<Arc<Record>, Failure> {
    let (place, stored) =
        (&place.again(shard, Some(&upload.id)).await?, uploads::parts(shard, place, &upload.id).await?);
    let (mut all, mut size) = (Parts { place, upload: &upload.id, parts: Vec::new() }, 0);
    for chosen in choice {
        let part = stored.binary_search_by_key(&chosen.number, |part| part.number).ok().map(|at| &stored[at]);
        let is_chosen =
            |part: &&PartInfo| chosen.etag.as_ref().is_none_or(|etag| *etag == part.record.etag_text());
        let part = part.filter(is_chosen).ok_or_else(replaced)?;
        size += part.record.size;
        all.parts.push((size, part.clone()));
    }
    let queue = pending::queue(shard, place);
    let _turn = back::choose_mode(shard, place, queue.as_deref(), Risk::NeedsOrigin, &mut conditions).await?;
    let mut through = Through::begin(shard, place)?;
    through.prepare_to_send().await?;
    let target = Target::Object { size, headers: Box::new(back::headers_of(&upload.record).0), conditions };
    let written = send::send(shard, &through.place, &Source::Parts(&all), (None, None), target).await;
    let written = through.answered(written).await?;
    let record =
        cold::record_of(place, &FlightHead { size: Some(size), attrs: as_remote(place, attrs, written) });
    through.write.stored(&record);
    Ok(Arc::new(record))
}

/// Where a part of the object lies, as its origin tells.
pub async fn part_at_origin(
    shard: &Shard,
    place: &Place,
    number: u32,
) -> Result<Option<weir_origin::OriginPart>, Failure> {
    match lookup::state(shard, place).await? {
        weir_cache::resolve::Resolved::Pending((opened, _), _) => {
            Ok(super::send::part_of_cut(opened.object.record(), number))
        }
        weir_cache::resolve::Resolved::Deleted => Err(place.absent().into()),
        _ => Ok(cold::origins(shard, place)?.part(&cold::remote_bucket(place), &place.name, number).await?),
    }
}
