//! The messages from the owner of a protected name to the other targets.

use std::sync::Arc;

use weir_cluster::{ClusterView, NodeId};
use weir_store::{CommitId, Content, Prepared, Record, SlicedRange, StoreError};
use weir_types::{Bucket, Error, ObjectName};

use crate::uploads::Piece;

/// A message about a protected name.
pub struct Message<F> {
    /// The view under which the sender owns the name.
    pub view: Arc<ClusterView>,
    /// The target that gets the message.
    pub to: NodeId,
    /// The bucket.
    pub bucket: Bucket,
    /// The name.
    pub name: ObjectName,
    /// The number of the replica plan under which the sender chose the receiver.
    pub plan: u64,
    /// The position of this message in the order of the name's changes.
    pub turn: CommitId,
    /// The message.
    pub order: Order<F>,
}

/// The request of an owner.
#[derive(Clone)]
pub enum Order<F> {
    /// Return the object's record.
    Look,
    /// Store a new object. If the record describes a stub, no bytes are sent, here or with [`Order::Own`].
    Put {
        /// Its record.
        record: Arc<Record>,
        /// Its bytes.
        content: Content<F>,
        /// The crc32c of all bytes.
        crc32c: u32,
        /// Sizes of its multipart parts. Empty if it has none.
        parts: Vec<u64>,
    },
    /// Store a new object whose bytes were sent early.
    Keep {
        /// Its record.
        record: Arc<Record>,
        /// The number under which the receiver holds the bytes.
        ticket: u64,
        /// The crc32c that they must have.
        crc32c: u32,
    },
    /// Store the object that the owner has.
    Own {
        /// The commit ID of the owner's object.
        commit: CommitId,
        /// The record with which it is stored.
        record: Arc<Record>,
    },
    /// Replace the metadata of an object.
    SetCustom {
        /// The commit ID that the object must have.
        over: CommitId,
        /// Its new record.
        record: Arc<Record>,
    },
    /// Remove the object.
    Remove,
    /// Give the object to the owner, which has lost it.
    Fetch,
    /// Return a range of the object. The holder of a slice returns those bytes of the range that it has.
    Read(SlicedRange),
    /// Copy a piece of the upload with this ID, as the owner has it when the message leaves.
    Upload(String, Piece),
}

/// The answer of a target.
pub enum Answer<F> {
    /// The answer to a change.
    Changed(Verdict),
    /// The record of the object there; `None` if there is none.
    Record(Option<Box<Record>>),
    /// The object, in a work file on the disk that its name belongs to; `None` if the other target has no object.
    Fetched(Option<Box<(Prepared<F>, Record)>>),
    /// The record of the object or slice there, and the bytes that were asked for; `None` if there is none.
    Bytes(Option<Box<(Record, Vec<u8>)>>),
}

/// The result of a change at another target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The change is durable there.
    Done,
    /// A change of metadata found another commit ID there, or no object. Or [`Order::Keep`] found no such bytes, or
    /// [`Order::Upload`] no upload for its part.
    Differs,
}

/// Why a message had no effect, as far as is known.
#[derive(Debug)]
pub enum Undelivered {
    /// The message failed. It is sent again if the error is temporary.
    Failed(Error),
    /// The sender's own object is damaged.
    Damaged(StoreError),
}

impl From<StoreError> for Undelivered {
    fn from(error: StoreError) -> Self {
        if error.is_damage() { Self::Damaged(error) } else { Self::Failed(error.into()) }
    }
}
