//! Partial objects: remote objects that are cached in blocks. One that has all its blocks is *complete*.
//!
//! The object's name has a *header*: an empty object with the remote object's record. So every change of the name, and every
//! eviction, treats a partial object like a whole one. The blocks are objects of another bucket
//! ([`weir_types::BlocksId`]).

use std::sync::Arc;

use weir_types::{BlocksId, Bucket, CustomMeta, ObjectName, reserved};

use crate::blocks::{BLOCK_BYTES_MIN, Sums};
use crate::object::Source;
use crate::writer::Body;
use crate::{
    Change, CustomChange, Disk, Durability, ListedObject, Object, Prepared, Record, Span, StoreError, Terms,
    Volume,
};

fn blocks_in(custom: &CustomMeta) -> Option<BlocksId> {
    BlocksId::parse(reserved::value(custom, reserved::BLOCKS)?)
}

fn has_all_blocks(custom: &CustomMeta) -> bool {
    reserved::value(custom, reserved::ALL_BLOCKS) == Some("1")
}

impl<F> Change<F> {
    /// Records in a header whether its object is complete.
    pub fn of_completeness(bucket: Bucket, name: ObjectName, header: &Record, is_complete: bool) -> Self {
        let mut pairs = CustomMeta::default();
        pairs.set(reserved::ALL_BLOCKS, if is_complete { "1" } else { "0" }).expect("one short pair fits");
        let terms = Terms { if_unchanged: Some(header.commit), ..Terms::default() };
        Self::SetCustom {
            bucket,
            name,
            change: CustomChange::Merge(pairs),
            terms,
            durability: Durability::Relaxed,
        }
    }
}

impl Record {
    /// Whether the node has all bytes of the object, in one piece or in blocks. A block that was lost with its disk shows only
    /// when it is read.
    pub fn is_complete(&self) -> bool {
        self.partial().is_none() || has_all_blocks(&self.custom)
    }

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
    /// See [`Record::is_complete`].
    pub fn is_complete(&self) -> bool {
        self.partial().is_none() || has_all_blocks(&self.custom)
    }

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
