//! The channel to the disk thread. All other threads ask it for changes of the disks.

use std::path::PathBuf;
use std::sync::mpsc::{SyncSender, TrySendError};
use std::thread::JoinHandle;

use futures_channel::oneshot;
use weir_types::Error;
use weir_work::MountpathChange;

/// Maximum number of waiting requests.
pub(super) const ASKS_MAX: usize = 64;

/// A message to the disk thread.
pub(super) enum Ask {
    Change(MountpathChange, oneshot::Sender<Result<(), Error>>),
    Settled(u64, oneshot::Sender<Result<bool, Error>>),
    Failed(PathBuf, String),
    Stop,
}

/// The channel to the disk thread.
#[derive(Clone)]
pub(crate) struct DiskManagerPort(pub(super) SyncSender<Ask>);

/// The running disk thread.
pub(crate) struct DiskThread {
    pub(crate) port: DiskManagerPort,
    pub(super) thread: JoinHandle<()>,
}

impl DiskManagerPort {
    /// Attaches, enables, disables or detaches a mountpath.
    pub(crate) async fn change(&self, change: MountpathChange) -> Result<(), Error> {
        let (tell, done) = oneshot::channel();
        self.ask(Ask::Change(change, tell))?;
        done.await.map_err(|_| stopped())?
    }

    /// Reports that every name is on the right disk in this version of the disk set. The disk thread can then remove
    /// leaving disks and put returning disks into service. Returns whether more objects must move.
    pub(crate) async fn settled(&self, version: u64) -> Result<bool, Error> {
        let (tell, done) = oneshot::channel();
        self.ask(Ask::Settled(version, tell))?;
        done.await.map_err(|_| stopped())?
    }

    /// Reports that a disk has failed.
    pub(crate) fn failed(&self, path: PathBuf, why: String) {
        tracing::error!("{}: {why}", path.display());
        if let Err(error) = self.ask(Ask::Failed(path, why)) {
            tracing::error!("it stays in service: {error}");
        }
    }

    fn ask(&self, ask: Ask) -> Result<(), Error> {
        self.0.try_send(ask).map_err(|e| match e {
            TrySendError::Full(_) => Error::busy("too many changes of mountpaths wait"),
            TrySendError::Disconnected(_) => stopped(),
        })
    }
}

fn stopped() -> Error {
    Error::busy("the node is stopping")
}

impl DiskThread {
    /// Closes all disks cleanly and waits until the disk thread ends. No other code may still use the disks.
    pub(crate) fn join(self) -> std::thread::Result<()> {
        // If the channel is full or closed, the thread ends when its last sender is dropped.
        let _ = self.port.0.try_send(Ask::Stop);
        drop(self.port);
        self.thread.join()
    }
}
