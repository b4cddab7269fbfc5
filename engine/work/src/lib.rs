//! The requests to a node, and their answers. The control core sends them to its own node through [`Backend`], and to
//! other nodes as the types of [`peer`].
//!
//! This crate only defines types. It has no runtime, no sockets and no disks.

mod backend;
mod calls;
mod etl;
mod mountpaths;
pub mod peer;
mod pieces;
mod remote;

pub use backend::{
    Backend, BackendError, BackendFuture, CacheTraffic, ColdObject, DiskCounters, LocalPage, NodeLoad, Place,
    PromoteCall, Read, Upload,
};
pub use calls::{CopyCall, CountCall, NameFilter, TransformCall};
pub use etl::EtlHost;
pub use mountpaths::{BY_COMMAND, MountpathAction, MountpathChange, MountpathFacts, percent};
pub use pieces::{MakeCall, Missing, ReadCall, ReadWhat, Unread};
pub use remote::{FetchReport, RemoteEntry, RemoteOrigin, RemotePage, RemoteQuery};
