//! Reads items of a batch before they are needed, so that all disks work at the same time.
//!
//! A larger item in the page cache is only opened ahead. It is read at its turn, so that its bytes are still in the
//! processor's cache when they are encrypted.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::AtomicUsize;
use std::task::{Poll, ready};

use futures_channel::mpsc;
use futures_util::StreamExt as _;
use weir_ais::BatchRequest;
use weir_auth::Grant;
use weir_shard::{Failure, Shard};
use weir_types::limits;
use weir_types::meter::{self, Cause};

use super::item::{Found, Mode, Outcome, Unread};
use super::reads::{Reads, Role};
use super::window::Window;

/// The slots that all batches of this process have reserved for reading ahead.
static TAKEN: AtomicUsize = AtomicUsize::new(0);

/// The items that a task of this node reads, in order. The task ends when this value is dropped.
pub(super) struct Ahead {
    mode: Mode,
    /// Items come in runs, because each switch between the two tasks costs a turn of the reactor.
    runs: mpsc::Receiver<Vec<Outcome>>,
    run: std::vec::IntoIter<Outcome>,
}

impl Ahead {
    pub(super) fn begin(
        shard: &Rc<Shard>,
        grant: &Grant,
        request: Rc<BatchRequest>,
        numbers: Vec<usize>,
        mode: Mode,
        role: Role,
    ) -> Result<Self, Failure> {
        let (mut give, runs) = mpsc::channel(0);
        let (owner, grant) = (shard.clone(), grant.clone());
        let reading = async move {
            let shard = &owner;
            let reads = Reads::new(shard, &grant, (&request, &numbers), mode, role);
            let mut later = numbers.iter().map(|number| reads.read(*number));
            let width = limits::batch_items_ahead(shard.shared.disks.load().disks.len());
            let mut window =
                Window::new(width, &TAKEN, limits::batches_ahead_bytes(shard.shared.inbound.len()));
            let load = |next, has_memory| load(shard, next, if has_memory { u64::MAX } else { 0 });
            poll_fn(|context| {
                loop {
                    // Keep polling the reads while the receiver waits for another node. A suspended read may hold a
                    // resource that the other node's items need, which would be a deadlock.
                    window.advance(context, &mut later, |next| bytes_to_load(next, mode), load);
                    if !window.has_next() {
                        return if window.len() == 0 { Poll::Ready(()) } else { Poll::Pending };
                    }
                    let has_room = ready!(give.poll_ready(context)).is_ok();
                    if !has_room || give.start_send(run_of(|| window.pop())).is_err() {
                        return Poll::Ready(());
                    }
                }
            })
            .await;
        };
        shard.handle.spawn(shard.subtask(reading)).map_err(|_| Failure::Overloaded("too many tasks"))?;
        Ok(Self { mode, runs, run: Vec::new().into_iter() })
    }

    /// The next item. Do not drop this future before it is done.
    pub(super) async fn next(&mut self, shard: &Rc<Shard>) -> Option<Outcome> {
        if self.run.len() == 0 {
            self.run = meter::waiting(Cause::Subtask, "", self.runs.next()).await?.into_iter();
        }
        Some(load(shard, self.run.next()?, self.mode.loaded_bytes_max()).await)
    }
}

/// Takes ready items until they have the size of one small item, because the window no longer accounts for them.
fn run_of(mut ready: impl FnMut() -> Option<Outcome>) -> Vec<Outcome> {
    let (mut run, mut bytes) = (Vec::new(), 0);
    while bytes < limits::BATCH_SMALL_BYTES_MAX
        && let Some(next) = ready()
    {
        bytes += next.found.as_ref().map_or(0, Found::size);
        run.push(next);
    }
    run
}

/// The size of an item that is worth reading before its turn, or else 0.
fn bytes_to_load(next: &Outcome, mode: Mode) -> usize {
    let Ok(Found::Part(part, _)) = &next.found else { return 0 };
    let is_medium =
        part.size() > limits::BATCH_SMALL_BYTES_MAX && part.size() <= limits::BATCH_MEDIUM_BYTES_MAX;
    // A get-batch streams the parts that are not in a file.
    let is_slow = || part.is_in_page_cache().map_or(mode.is_direct(), |is_cached| !is_cached);
    if is_medium && is_slow() { part.size() as usize } else { 0 }
}

/// Reads an open item into memory, if it has at most `most` bytes.
async fn load(shard: &Rc<Shard>, mut next: Outcome, most: u64) -> Outcome {
    if let Ok(Found::Part(part, source)) = &next.found
        && part.size() <= most
    {
        // Boxed: each small item would hold the state of this future.
        let loaded = Box::pin(part.load(shard, source)).await;
        next.found = loaded.map(Found::Bytes).map_err(Unread::from);
    }
    next
}
