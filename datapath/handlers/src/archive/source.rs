//! An object that is open for any number of members and ranges.

use std::rc::Rc;

use weir_shard::Shard;
use weir_shard::object::get::Seekable;
use weir_shard::object::opened::Opened;
use weir_shard::object::place::Place;
use weir_store::{Record, StoreError};
use weir_types::ByteRange;

use super::{Content, Part};

/// One version of an object, which the caller may read.
pub(crate) struct Source {
    pub(super) place: Place,
    pub(super) found: Seekable,
}

impl Source {
    pub(crate) fn new(place: Place, found: Seekable) -> Rc<Self> {
        Rc::new(Self { place, found })
    }

    pub(crate) fn record(&self) -> &Record {
        self.found.opened.object.record()
    }

    /// Whether this node has all its bytes.
    pub(crate) fn is_local(&self) -> bool {
        let object = &self.found.opened.object;
        object.stored().is_some() || object.content().is_some()
    }

    /// The place of its stored bytes.
    pub(crate) fn stored_at(&self) -> &Place {
        self.found.stored_at(&self.place)
    }

    /// A range of the object. `sum` is the crc32c of that range, if it is known.
    pub(crate) fn part(&self, shard: &Shard, range: ByteRange, sum: Option<u32>) -> Part {
        self.found.count(shard, &self.place, range.len);
        let opened = self.found.opened.clone();
        Part { opened, content: Content::Range(range.start), size: range.len, sum, check: None }
    }

    /// See [`Seekable::replacement`].
    pub(super) async fn replacement(
        &self,
        shard: &Rc<Shard>,
        bad: &Opened,
        why: &StoreError,
    ) -> Option<Rc<Opened>> {
        // Boxed: this path is rare.
        Box::pin(self.found.replacement(shard, &self.place, bad, why)).await
    }
}
