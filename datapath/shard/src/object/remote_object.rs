//! A version of a remote object whose bytes are in blocks and at its origin. `partial/` reads them.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use weir_origin::OriginStream;
use weir_store::Record;
use weir_types::{BlocksId, Bucket};

use crate::object::cold;
use crate::object::feed::Feed;
use crate::object::partial::Asking;
use crate::object::place::Place;
use crate::shard::Shard;

/// One version of a remote object that the node has no whole copy of.
pub(crate) struct Remote {
    pub(super) shard: Rc<Shard>,
    pub(super) place: Rc<Place>,
    /// Its metadata, as its origin has it.
    pub(crate) record: Arc<Record>,
    /// The ID of its blocks, and their bucket. `None` if the node keeps no blocks of it.
    pub(super) blocks: Option<(BlocksId, Bucket)>,
    /// An answer of the origin that nobody has read yet.
    pub(super) unread: RefCell<Option<Feed>>,
    pub(super) asking: Asking,
}

impl Remote {
    /// The object of a header, or of any other record of a remote object.
    pub(crate) fn of(shard: &Rc<Shard>, place: &Place, record: &Record) -> Rc<Self> {
        Self::new(shard, place, cold::shown(record), record.partial(), None)
    }

    /// The version that the place names. Its blocks have no header.
    pub(crate) fn of_version(shard: &Rc<Shard>, place: &Place, record: &Record) -> Rc<Self> {
        let id = cold::blocks_id(place, record).filter(|_| place.keeps_copies());
        Self::new(shard, place, record.clone(), id, None)
    }

    /// The object of an answer that the node does not keep.
    pub(crate) fn passing(shard: &Rc<Shard>, place: &Place, stream: OriginStream) -> Rc<Self> {
        let record = cold::record_of(place, &cold::head_of(place, &stream.facts));
        Self::new(shard, place, record, None, Some(Feed::verified(place, stream)))
    }

    pub(super) fn new(
        shard: &Rc<Shard>,
        place: &Place,
        record: Record,
        id: Option<BlocksId>,
        unread: Option<Feed>,
    ) -> Rc<Self> {
        Rc::new(Self {
            shard: shard.clone(),
            place: Rc::new(place.clone()),
            record: Arc::new(record),
            blocks: id.map(|id| (id, place.bucket.blocks())),
            unread: RefCell::new(unread),
            asking: Asking::default(),
        })
    }

    /// The ID of its blocks, if the node keeps any.
    pub(crate) fn id(&self) -> Option<BlocksId> {
        self.blocks.as_ref().map(|(id, _)| *id)
    }
}
