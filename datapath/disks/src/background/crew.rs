//! The queues of a node's walkers. Any thread may send work to them.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use futures_channel::oneshot;
use futures_util::future::LocalBoxFuture;
use parking_lot::RwLock;
use weir_ring::{Mailbox, SendError, Sender, mailbox};
use weir_store::StoreError;
use weir_types::limits;

use super::walker::Walker;
use crate::committer::CommitError;
use crate::faults::{DiskWatch, Wait};
use crate::set::{DiskId, Disks};

/// Places in a walker's queue. Requests take only the first [`limits::WALKER_QUEUE_MAX`]. So a flood of them leaves
/// room for all delayed copies, and for repairs, passes and evictions.
const PLACES: usize = 2 * limits::WALKER_QUEUE_MAX + limits::COPIES_AFTER_MAX;

pub(super) type Work = Box<dyn FnOnce(Rc<Walker>) -> LocalBoxFuture<'static, ()> + Send>;

/// Chooses a walker.
#[derive(Clone, Copy)]
pub(crate) enum To {
    /// The walker of this disk.
    Disk(DiskId),
    /// The walker of the disk that the name with this digest belongs to, or else any walker.
    Name(u64),
}

/// The queues by disk. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Crew {
    disks: Disks,
    queues: Arc<RwLock<BTreeMap<DiskId, Sender<Work>>>>,
}

impl Crew {
    pub(crate) fn new(disks: Disks) -> Self {
        Self { disks, queues: Arc::default() }
    }

    pub(crate) fn disks(&self) -> &Disks {
        &self.disks
    }

    /// Adds a queue for a disk.
    pub(super) fn open(&self, disk: DiskId) -> Mailbox<Work> {
        let (sender, queue) = mailbox(PLACES);
        self.queues.write().insert(disk, sender);
        queue
    }

    /// Closes the queues of the disks that do not stay. Their walkers end when their work is done.
    pub(super) fn close(&self, stays: impl Fn(DiskId) -> bool) {
        self.queues.write().retain(|disk, _| stays(*disk));
    }

    /// Runs the work of a request on a walker, and returns its result. Fails if too many requests wait there, or
    /// if its disk is stalled.
    pub(crate) async fn ask<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        to: To,
        work: impl FnOnce(Rc<Walker>) -> F + Send + 'static,
    ) -> Result<T, CommitError> {
        let watch = self.watch(to);
        watch.iter().try_for_each(|watch| watch.admit(Wait::Task))?;
        let result = self.result(to, limits::WALKER_QUEUE_MAX, work)?;
        let result = match watch {
            Some(watch) => watch.reply(Wait::Task, result).await?,
            None => result.await,
        };
        result.map_err(|_| CommitError::Stopped)
    }

    /// The state of the walker's disk, if that is in the set.
    pub(crate) fn watch(&self, to: To) -> Option<Arc<DiskWatch>> {
        let set = self.disks.load();
        let disk = match to {
            To::Disk(id) => set.disks.iter().find(|disk| disk.id == id),
            To::Name(digest) => set.disks.get(set.placed(digest)?),
        };
        Some(disk?.watch.clone())
    }

    /// Like [`Crew::ask`], for work that has a limit of its own.
    pub(crate) async fn run<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        to: To,
        work: impl FnOnce(Rc<Walker>) -> F + Send + 'static,
    ) -> Result<T, CommitError> {
        self.result(to, PLACES, work)?.await.map_err(|_| CommitError::Stopped)
    }

    /// Like [`Crew::run`], but does not wait for the work.
    pub(crate) fn send<F: Future<Output = ()> + 'static>(
        &self,
        to: To,
        work: impl FnOnce(Rc<Walker>) -> F + Send + 'static,
    ) -> Result<(), CommitError> {
        self.push(to, PLACES, Box::new(move |walker| Box::pin(work(walker))))
    }

    fn result<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        to: To,
        places: usize,
        work: impl FnOnce(Rc<Walker>) -> F + Send + 'static,
    ) -> Result<oneshot::Receiver<T>, CommitError> {
        let (tell, result) = oneshot::channel();
        let work: Work = Box::new(move |walker| Box::pin(async move { drop(tell.send(work(walker).await)) }));
        self.push(to, places, work).map(|()| result)
    }

    fn push(&self, to: To, places: usize, work: Work) -> Result<(), CommitError> {
        let queues = self.queues.read();
        let queue = match to {
            To::Disk(disk) => queues.get(&disk).ok_or(CommitError::Stopped)?,
            To::Name(digest) => {
                let set = self.disks.load();
                let placed = set.placed(digest).and_then(|at| queues.get(&set.disks.get(at)?.id));
                placed.or(queues.values().next()).ok_or(StoreError::Unavailable("no disk is in service"))?
            }
        };
        if queue.len() >= places {
            return Err(CommitError::Overloaded);
        }
        queue.send(work).map_err(|error| match error {
            SendError::Full(_) => CommitError::Overloaded,
            SendError::Closed(_) => CommitError::Stopped,
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn requests_fill_one_queue_and_leave_room_for_other_work() {
        let (crew, slow, other) = (Crew::default(), DiskId::next(), DiskId::next());
        let _queues = (crew.open(slow), crew.open(other));
        let refusal = |disk| crew.ask(To::Disk(disk), |_| async {}).now_or_never();
        assert!((0..limits::WALKER_QUEUE_MAX).all(|_| refusal(slow).is_none()));
        assert!(matches!(refusal(slow), Some(Err(CommitError::Overloaded))));
        assert!(refusal(other).is_none());
        assert!((0..limits::COPIES_AFTER_MAX).all(|_| crew.send(To::Disk(slow), |_| async {}).is_ok()));
        crew.close(|disk| disk == slow);
        assert!(matches!(refusal(other), Some(Err(CommitError::Stopped))));
    }
}
