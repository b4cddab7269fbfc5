//! Reads the user's key map.

use std::sync::Arc;

use weir_archive::PieceOf;
use weir_cluster::{Gaps, KeyMapSource, SortGap};
use weir_dsort::KeyMap;
use weir_types::ByteRange;
use weir_types::limits::SORT_KEY_MAP_BYTES_MAX;
use weir_work::ReadWhat;

use super::{Stop, Work, on_worker};

/// Reads the map, if there is one.
pub(super) async fn load(work: &Work<'_>) -> Result<Option<KeyMap>, Stop> {
    let Some(at) = &work.order.key_map else { return Ok(None) };
    let bytes = match &at.source {
        KeyMapSource::Object(bucket, name) => {
            let missing = || Stop::Failed(format!("external key map: {bucket}/{name} does not exist"));
            let object = PieceOf::object(Arc::new(bucket.clone()), name.clone());
            let size = work.read(vec![object.clone()], ReadWhat::Size).await?.pop().flatten();
            let size =
                size.and_then(|size| Some(u64::from_le_bytes(*size.first_chunk()?))).ok_or_else(missing)?;
            if size > SORT_KEY_MAP_BYTES_MAX {
                return Err(Stop::Failed(format!(
                    "external key map: {bucket}/{name} has {size} bytes, expected at most {SORT_KEY_MAP_BYTES_MAX}"
                )));
            }
            let range = Some(ByteRange { start: 0, len: size }).filter(|range| range.len > 0);
            let object = PieceOf { range, ..object };
            work.read(vec![object], ReadWhat::Content).await?.pop().flatten().ok_or_else(missing)?
        }
        KeyMapSource::Link(link, reach) => {
            let read = work.core.web.small_file(link, *reach, SORT_KEY_MAP_BYTES_MAX).await;
            read.map_err(|why| Stop::Failed(format!("external key map: {why}")))?
        }
    };
    let separator = at.separator.clone();
    let map = on_worker(move || KeyMap::read(&bytes, &separator)).await?;
    map.map(Some).map_err(|error| Stop::Failed(error.to_string()))
}

/// Notes the lines that the map lacks.
pub(super) fn note_malformed(work: &Work<'_>, map: &KeyMap) -> Result<(), Stop> {
    let Some((line, count)) = map.malformed() else { return Ok(()) };
    let mut gaps = Gaps::default();
    gaps.add(line, "external key map: a malformed line");
    work.leave_out(SortGap::MalformedLine, &Gaps { count, ..gaps })
}
