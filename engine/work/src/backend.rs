//! The control core's interface to the rest of its node, with one trait for each subject.
//!
//! The node implements all subjects. A simulation or a test implements those that it has. Futures are boxed and
//! `Send`, so that the work itself may run on any thread: the control thread only awaits it.

use std::fmt::Display;

use weir_types::{Absent, Bucket, Error, OriginKind, Reason};

use crate::{Cleanup, Contents, Entries, EtlHost, Files, Host, Mountpaths, Objects, Queues, Remote, Repairs};

/// The node, as the control core uses it. A node that lacks an optional subject returns [`unsupported`] for it.
pub trait Backend: Objects + Repairs + Host + 'static {
    /// The origins.
    fn remote(&self) -> Result<&dyn Remote, Error>;

    /// The work on the bytes of objects.
    fn contents(&self) -> Result<&dyn Contents, Error>;

    /// The files of the host.
    fn files(&self) -> Result<&dyn Files, Error>;

    /// The set of disks.
    fn mountpath_set(&self) -> Result<&dyn Mountpaths, Error>;

    /// The search for data to remove.
    fn cleanup(&self) -> Result<&dyn Cleanup, Error>;

    /// The transformers. `None` if the node's configuration allows none.
    fn etls(&self) -> Option<&dyn EtlHost>;

    /// The pending changes of remote objects.
    fn entries(&self) -> Result<&dyn Entries, Error> {
        Err(unsupported("write-back"))
    }

    /// The records of requests.
    fn records(&self) -> Result<&dyn crate::Records, Error> {
        Err(unsupported("recording requests"))
    }

    /// The queues with the events of origins.
    fn queues(&self) -> Option<&dyn Queues> {
        None
    }
}

/// The error for an operation that the node does not have.
pub fn unsupported(what: impl Display) -> Error {
    Error::new(Reason::Unsupported, format_args!("{what} is not supported"))
}

/// The error for a kind of origin that the node's configuration lacks.
pub fn not_configured(kind: OriginKind) -> Error {
    Error::new(Reason::Unsupported, format_args!("no origin is configured for {}", kind.as_str()))
}

/// The error for a bucket that its origin does not have.
pub fn no_remote_bucket(bucket: &Bucket) -> Error {
    Error::new(
        Absent::Bucket(Some(bucket.clone())),
        format_args!("remote bucket \"{bucket}\" does not exist"),
    )
}
