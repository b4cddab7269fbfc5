//! The clocks, the kernel and the processes of this host, for `weir_files`.

use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use weir_files::{Failure, Freed, Host, Tree};
use weir_fuse::Reply;

use crate::client::Client;
use crate::counts::Count;
use crate::failure;
use crate::process::{self, Status};
use crate::staging::StagingDir;
use crate::state::State;

pub(crate) struct Linux {
    pub(crate) device: File,
    pub(crate) state: State,
    pub(crate) staging: Arc<StagingDir>,
    pub(crate) client: Arc<Client>,
}

/// See [`Host::now_ns`].
pub(crate) fn now_ns() -> u64 {
    static STARTED: std::sync::LazyLock<std::time::Instant> =
        std::sync::LazyLock::new(std::time::Instant::now);
    STARTED.elapsed().as_nanos() as u64 + 1
}

pub(crate) fn since_1970(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
}

impl Linux {
    /// Sends the kernel a message. That fails if it has forgotten the inode or the request, which needs no remedy.
    pub(crate) fn notify(&self, message: &[u8]) {
        drop((&self.device).write(message));
    }
}

impl Host for Linux {
    fn now_ns(&self) -> u64 {
        now_ns()
    }

    fn wall_ns(&self) -> u64 {
        since_1970(SystemTime::now())
    }

    fn random(&self) -> u64 {
        rand::random()
    }

    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }

    fn in_parallel(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        let caller = process::CALLER.get();
        std::thread::scope(|scope| {
            for index in 0..count {
                drop(std::thread::Builder::new().spawn_scoped(scope, move || {
                    process::CALLER.set(caller);
                    work(index);
                }));
            }
        });
    }

    fn is_interrupted(&self, is_outage: bool) -> bool {
        process::is_interrupted(is_outage)
    }

    fn warn(&self, failure: &Failure) {
        if !failure.why.is_empty() {
            self.client.counts.add(Count::Errors, 1);
            tracing::warn!("{}: {}", failure::number(failure.errno).desc(), failure.why);
        }
    }

    fn save(&self, tree: &mut Tree) {
        if let Err(error) = self.state.write(tree) {
            // The kernel must not learn anything that the log lacks. The next worker gets the request again.
            tracing::error!("the state of the mount cannot be written: {error}");
            std::process::exit(1);
        }
    }

    fn free(&self, freed: Freed) {
        match freed {
            // It is gone already if the mount has ended.
            Freed::Backing(id) => drop(weir_ring::sys::close_backing(&self.device, id)),
            Freed::Staging(file) => self.staging.remove(file),
        }
    }

    fn invalidate(&self, node: u64) {
        self.notify(&Reply::forget_attributes(node));
    }

    fn drop_pages(&self, node: u64) {
        self.notify(&Reply::forget_pages(node));
    }

    fn extend(&self, node: u64, size: u64) {
        self.notify(&Reply::extend(node, size));
    }

    fn working_dir(&self) -> Option<u64> {
        process::working_dir()
    }

    fn process_of(&self, thread: u32) -> u32 {
        Status::of(thread).process()
    }

    fn is_killed(&self, thread: u32) -> bool {
        Status::of(thread).is_killed()
    }

    fn can_write(&self, thread: u32, number: u64) -> bool {
        process::can_write(thread, number)
    }
}
