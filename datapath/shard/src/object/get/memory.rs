//! Small objects in demand: keeps their bytes in memory, and sends head and body in one call.

use std::ops::Range;
use std::rc::Rc;

use weir_types::{ByteRange, limits};

use super::out::Outgoing;
use crate::fail::Failure;
use crate::object::opened::{self, Opened};
use crate::object::place::Place;
use crate::shard::Shard;

/// Sends a range of bytes that are in memory.
pub(super) async fn send(out: &mut Outgoing<'_>, content: &[u8], range: ByteRange) -> Result<(), Failure> {
    out.send_bytes(content.get(within(range)).unwrap_or_default()).await
}

/// Whether to load an object's bytes into memory when it is read again.
pub(super) fn is_for_memory(opened: &Opened) -> bool {
    opened.object.stored().is_some() && opened.object.size() <= limits::HOT_OBJECT_BYTES_MAX
}

/// Loads an object's bytes into memory and verifies them. If they cannot be cached, returns the object as it
/// was opened.
pub(super) async fn bring(shard: &Shard, place: &Place, opened: Rc<Opened>) -> Result<Rc<Opened>, Failure> {
    let object = &opened.object;
    super::choose_way_of(shard, &opened, object.all())?;
    let kept = opened::keep_content(shard, place, &opened, object.bytes().await?);
    Ok(kept.unwrap_or(opened))
}

fn within(range: ByteRange) -> Range<usize> {
    let start = usize::try_from(range.start).unwrap_or(usize::MAX);
    start..start.saturating_add(usize::try_from(range.len).unwrap_or(usize::MAX))
}
