//! The requests to a node, and their answers. The control core sends them to its own node through [`Backend`], and to
//! other nodes as the types of [`peer`].
//!
//! This crate only defines types. It has no runtime, no sockets and no disks.

mod backend;
mod calls;
mod cleanup;
mod etl;
mod files;
mod host;
mod mountpaths;
mod objects;
pub mod peer;
mod pieces;
mod records;
mod remote;
mod repairs;
mod state;
mod write_back;

pub use backend::{Backend, no_remote_bucket, not_configured, unsupported};
pub use calls::{CopyCall, CopyWay, CountCall, NameFilter, TransformCall};
pub use cleanup::{Cleanup, ColdObject, UploadTest};
pub use etl::EtlHost;
pub use files::{Files, PromoteCall};
pub use host::{CacheTraffic, DiskCounters, Host, NodeLoad};
pub use mountpaths::{
    BY_COMMAND, EMPTIED_DISKS, IO_FALLBACK, MountpathAction, MountpathChange, MountpathFacts, Mountpaths,
    PANICS, UNSETTLED, percent,
};
pub use objects::{LocalPage, Objects, Place, Read, Upload};
pub use pieces::{Contents, MakeCall, Missing, ReadCall, ReadWhat};
pub use records::Records;
pub use remote::{FetchReport, Queues, Remote, RemoteEntry, RemoteOrigin, RemotePage, RemoteQuery};
pub use repairs::Repairs;
pub use state::KeyState;
pub use write_back::{Entries, EntryCall, Sending, Staged, TestWrite};
