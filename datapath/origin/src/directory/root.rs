//! Runs the blocking calls of one directory. Each directory has its own threads, so a file server that hangs holds up no shard and
//! no other origin.

use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Semaphore, oneshot};
use weir_threads::Place;
use weir_types::{BucketName, CacheCounts, directory_name};

use crate::flow::{Waiter, Waiting};
use crate::rest::{About, Shared, Tree};
use crate::{OriginConfig, OriginError, RemoteBucket, clock};

/// The threads of one directory. They start on demand, and end when they are idle.
const THREADS_MAX: usize = 256;
/// The calls that run or wait for a thread. Those of callers that have given up count until the server responds.
const CALLS_MAX: usize = 16 << 10;

pub(crate) struct Root {
    pub(super) path: PathBuf,
    /// The path, for messages.
    pub(super) url: String,
    pub(super) shared: Arc<Shared>,
    pub(super) tree: Tree,
    /// Whether the numbers of its inodes are the same on each host and after each mount.
    pub(super) has_stable_inodes: OnceLock<bool>,
    /// Only its pool of blocking threads is used. `None` after the drop.
    threads: Option<Runtime>,
    calls: Arc<Semaphore>,
    waiting: Waiting,
    is_silent: AtomicBool,
}

/// A request about a directory, or about one key in it.
pub(super) struct Asking {
    pub(super) root: Arc<Root>,
    pub(super) bucket: RemoteBucket,
    pub(super) key: String,
}

impl Root {
    /// Checks a configuration, and returns the name of its bucket.
    pub(crate) fn name_of(config: &OriginConfig) -> Result<BucketName, OriginError> {
        let (path, bad) = (Path::new(&config.endpoint), |place: &str, got| OriginError::Config {
            place: place.into(),
            got,
        });
        if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
            return Err(bad(
                "endpoint",
                format!("{:?}; expected an absolute path without ..", config.endpoint),
            ));
        }
        match config.bucket.as_str() {
            "" => Ok(directory_name(config.endpoint.as_bytes())),
            name => BucketName::new(name).map_err(|error| bad("bucket", error.to_string())),
        }
    }

    /// Makes no call on the path.
    pub(super) fn new(shared: Arc<Shared>, path: &Path) -> Result<Self, OriginError> {
        let threads = Builder::new_current_thread()
            .max_blocking_threads(THREADS_MAX)
            .thread_name("directory")
            .on_thread_start(|| Place::Service.enter())
            .build()
            .map_err(|error| OriginError::Config { place: "threads".into(), got: error.to_string() })?;
        let (tree, has_stable_inodes, waiting, is_silent) = Default::default();
        let (url, calls) = (path.display().to_string(), Arc::new(Semaphore::new(CALLS_MAX)));
        Ok(Self {
            path: path.into(),
            url,
            shared,
            tree,
            has_stable_inodes,
            threads: Some(threads),
            calls,
            waiting,
            is_silent,
        })
    }

    /// Runs `work` without waiting for it.
    pub(super) fn spawn(&self, work: impl FnOnce() + Send + 'static) {
        drop(self.threads.as_ref().map(|threads| threads.spawn_blocking(work)));
    }

    fn note_silence(&self, got: String) -> OriginError {
        self.shared.counters.failures.fetch_add(1, Ordering::Relaxed);
        self.shared.problems.silent.insert_at(&self.url, got.clone());
        self.is_silent.store(true, Ordering::Relaxed);
        OriginError::Unreachable { endpoint: self.url.clone(), got }
    }

    fn note_answer(&self) {
        self.waiting.note_answer();
        if self.is_silent.swap(false, Ordering::Relaxed) {
            self.shared.problems.silent.remove_at(&self.url);
        }
    }
}

impl Drop for Root {
    /// A thread that waits for a dead server never ends.
    fn drop(&mut self) {
        self.threads.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Asking {
    pub(super) fn about(&self) -> About<'_> {
        About { endpoint: &self.root.url, bucket: Some(&self.bucket), object: &self.key, if_match: None }
    }

    /// Counts the request. Fails if too many wait for a server that hangs.
    pub(super) fn admit(&self, counts: CacheCounts) -> Result<Waiter<'_>, OriginError> {
        let Root { shared, waiting, url, .. } = &*self.root;
        shared.counters.requests.fetch_add(1, Ordering::Relaxed);
        shared.counters.buckets.add(&self.bucket.local(), CacheCounts { origin_requests: 1, ..counts });
        waiting.admit(url, shared.config.sizes.origin_requests, Instant::now())
    }

    /// Starts `work` at once. The time limit begins with the first poll.
    pub(super) fn call<T, W>(
        self: &Arc<Self>,
        work: W,
    ) -> impl Future<Output = Result<T, OriginError>> + Send + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce(&Arc<Self>) -> Result<T, OriginError> + Send + 'static,
    {
        let (root, asking, (tell, told)) = (self.root.clone(), self.clone(), oneshot::channel());
        let started = root.calls.clone().try_acquire_owned().map(|slot| {
            root.spawn(move || {
                if !tell.is_closed() {
                    drop(tell.send(work(&asking)));
                }
                asking.root.note_answer();
                drop(slot);
            });
        });
        async move {
            started.map_err(|_| OriginError::Busy { waiting: CALLS_MAX })?;
            let time_max = root.shared.config.head_max;
            match clock::within(time_max, told).await {
                Some(answer) => answer.unwrap_or(Err(OriginError::Stopped)),
                None => {
                    Err(root.note_silence(format!("the file system has not responded within {time_max:?}")))
                }
            }
        }
    }

    /// The meaning of a failed call.
    pub(super) fn failure(&self, error: &io::Error) -> OriginError {
        let (about, got) = (self.about(), error.to_string());
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidFilename => about.absent(),
            ErrorKind::StaleNetworkFileHandle => about.changed(),
            ErrorKind::PermissionDenied => {
                OriginError::Denied { place: about.place(), status: 403, code: "EACCES".into(), got }
            }
            _ => OriginError::Failed { place: about.place(), status: 503, code: String::new(), got },
        }
    }
}
