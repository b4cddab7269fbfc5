//! Partial objects: remote objects of which only some blocks are cached.
//!
//! The object's name has a *header*: an empty object with the remote object's record. So every change of the name, and every
//! eviction, treats a partial object like a whole one. The blocks are objects of another bucket
//! ([`weir_types::BlocksId`]).

use std::sync::Arc;

use weir_types::{BlocksId, CustomMeta, ObjectName, reserved};

use crate::blocks::{BLOCK_BYTES_MIN, Sums};
use crate::object::Source;
use crate::writer::Body;
use crate::{Disk, Durability, ListedObject, Object, Prepared, Record, Span, StoreError, Volume};

fn blocks_in(custom: &CustomMeta) -> Option<BlocksId> {
    BlocksId::parse(reserved::value(custom, reserved::BLOCKS)?)
}

impl Record {
    /// The ID of the object's blocks, if this is the record of a partial object.
    pub fn partial(&self) -> Option<BlocksId> {
        self.spans.first().and_then(|_| blocks_in(&self.custom))
    }

    /// The size that the object's file must have, in bytes.
    pub(crate) fn file_bytes(&self) -> u64 {
        if self.partial().is_some() { 0 } else { self.size }
    }
}

impl ListedObject {
    /// The ID of the object's blocks, if it is a partial object. Its size is that of the whole object.
    pub fn partial(&self) -> Option<BlocksId> {
        self.remote.as_ref().and_then(|_| blocks_in(&self.custom))
    }
}

impl<F> Prepared<F> {
    /// Whether this is the header of a partial object.
    pub fn is_header(&self) -> bool {
        self.spans.first().is_some_and(|span| span.file == reserved::BLOCKS)
    }
}

impl<D: Disk> Volume<D> {
    /// An object that has this record and no bytes, for a caller that reads them from blocks or from the origin.
    pub fn without_bytes(&self, name: &ObjectName, record: Arc<Record>) -> Object<D> {
        self.object(name, record, Source::Elsewhere, None)
    }

    /// Prepares the header of a partial object of `size` bytes. Its commit must set [`reserved::BLOCKS`].
    ///
    /// The span makes versions of Weir that know no partial objects refuse the file. They would call it damaged
    /// otherwise.
    pub async fn header(&self, size: u64) -> Result<Prepared<D::File>, StoreError> {
        self.mountpath.refuse_poisoned()?;
        let sums = Sums { size: 0, block_bytes: BLOCK_BYTES_MIN, sums: Vec::new() };
        let (body, relaxed) = (Body::Memory(Arc::default()), Durability::Relaxed);
        let empty =
            Prepared::new(&self.disk, &self.mountpath, body, sums, Vec::new(), Vec::new(), relaxed).await?;
        let span = Span { file: reserved::BLOCKS.to_owned(), offset: 0, length: size };
        Ok(Prepared { size, spans: vec![span], ..empty })
    }
}
