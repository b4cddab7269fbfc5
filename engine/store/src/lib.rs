//! The objects of one mountpath: disk layout, metadata records, commits, recovery, listings, multipart
//! uploads, and shared downloads of remote objects.
//!
//! Any thread reads and writes an object's bytes, through a [`Volume`]. Only the mountpath's one
//! [`Committer`] changes names. Both use the disk only through the [`Disk`] trait. This crate knows no
//! sockets, threads, clocks, clusters or HTTP; the current time comes with each request. `docs/FORMAT.md`
//! defines the data on disk.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![allow(async_fn_in_trait, reason = "a disk belongs to one thread: its futures need not be Send")]

mod acknowledged;
mod ahead;
mod blocks;
mod carry;
mod change;
pub mod clock;
mod commit;
mod content;
mod disk;
mod early;
mod error;
mod extents;
mod flight;
mod flights;
mod generation;
mod identity;
mod journal;
mod lanes;
mod layout;
mod list;
mod mirror;
mod mountpath;
mod moves;
mod multipart;
mod names;
mod object;
mod partial;
mod path;
mod probe;
mod record;
mod recover;
mod shard_index;
mod sidecar;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
mod slices;
mod sorted;
mod stall;
mod tags_file;
mod volume;
mod watch;
mod work;
mod writer;

pub use acknowledged::{Acknowledged, PendingWriteBack};
pub use change::{
    AmongTargets, Attrs, Change, CombinedChange, Committed, Condition, CustomChange, Moved, Outcome, Put,
    Reply, Request, Terms, UploadAttrs, VersionRule,
};
pub use commit::Committer;
#[cfg(any(test, feature = "sim"))]
pub use commit::InjectedBug;
pub use content::Content;
pub use disk::{Access, Allowance, Buffer, DirEntry, Disk, EntryKind, FileStat, Space};
pub use early::SentEarly;
pub use error::{DiskError, DiskErrorKind, StoreError};
pub use extents::{Member, SEGMENT_BYTES_MAX, Segment, SegmentId, extent_bytes_max};
pub use flight::{Flight, FlightError, FlightHead, Lead, Progress};
pub use generation::{SLOT_TABLES_BYTES, Slot};
pub use identity::{Attach, Identity, IdentityError};
pub use lanes::SharedLanes;
pub use list::{CountQuery, Counted, ListQuery, ListedObject, Page, Row, Rows, Sizes};
pub use mirror::{Ahead, Copies, CopyHolder, Repaired, Replicate};
pub use mountpath::{CommitClock, Mountpath, MountpathOptions, Stats};
pub use moves::{Holder, move_object, remove_object};
pub use multipart::{PartChoice, PartInfo, UploadInfo, is_replicated_upload};
pub use names::Names;
pub use object::{Chunk, Chunks, Object, Piece};
pub use path::{DiskPath, PathError};
pub use probe::ATTRIBUTE_BYTES_MIN;
pub use record::{
    Blocks, BootId, CommitId, ContentHeaders, Etag, FORMAT_VERSION, RECORD_BYTES_MAX, Record, RecordError,
    RemoteIdentity, Span,
};
pub use recover::Recovered;
pub use slices::{Cutter, SliceRows, SlicedRange};
pub use stall::{DiskSample, ProbeState, Stall, StallDetector};
pub use tags_file::TagsFile;
pub use volume::Volume;
pub use watch::Watch;
pub use writer::{Durability, Expected, Prepared, WriteOptions, Writer};
