//! Closes the files of deleted objects on a thread of its own. The last close of such a file frees its blocks, and so
//! would block a shard on a stalled disk.

use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use weir_ring::Fd;
use weir_threads::Place;

/// Files that may wait. The caller closes any further ones itself.
const QUEUE_MAX: usize = 1024;
/// Time for the sender to drop its own reference.
const HAND_OVER: Duration = Duration::from_millis(1);

static QUEUE: LazyLock<SyncSender<Fd>> = LazyLock::new(|| {
    let (queue, files) = sync_channel::<Fd>(QUEUE_MAX);
    let work = move || {
        for file in files {
            if let Err(_shared) = file.into_owned() {
                std::thread::sleep(HAND_OVER);
            }
        }
    };
    // Without the thread, the queue is closed.
    drop(weir_threads::spawn("file-close", Place::Service, work));
    queue
});

/// Takes over a file that the caller is about to drop.
pub(super) fn close(file: &Fd) {
    drop(QUEUE.try_send(file.clone()));
}
