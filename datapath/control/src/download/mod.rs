//! Creates objects from files at URLs.
//!
//! Each target downloads the objects that it owns. The client's thread reads a file, and a shard takes its
//! pieces from here and commits the object like a PUT (`datapath/shard/src/object/fetch.rs`). An existing
//! object stays if the server still has the same file, so a part can be repeated from its beginning.
//!
//! | file | its part |
//! |---|---|
//! | `client` | requests and redirects |
//! | `connector` | connections |
//! | `owners` | changes of the owners, and the files that no target downloads |
//! | `url` | parts of URLs |
//! | `small_file` | a file in memory, for other jobs |
//! | `transfer` | one file, and its pieces |
//! | `tasks` | the state of each job's files, for users |

mod client;
mod connector;
mod owners;
mod pauses;
mod small_file;
mod tasks;
mod transfer;
mod url;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use futures_util::{Stream, StreamExt, stream};
use hyper::Method;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use weir_agreement::runtime::{self, now_ns};
use weir_ais::name_of_link;
use weir_cluster::{DownloadOrder, Job, JobId, Links, NodeId, Reach};
use weir_jobs::{AGAIN, Core, Progress, Web, is_there, window};
use weir_store::Record;
use weir_types::limits::{JOB_OBJECTS_OF_DISK, JOB_SLOTS_OF_OBJECT_MAX};
use weir_types::{Bucket, Error, ObjectName, Template};

use client::{Ask, Client, permanent, temporary};
use owners::Handled;
pub(crate) use owners::PART_QUESTION;
pub(crate) use tasks::Tasks;
pub(crate) use transfer::Piece;
use transfer::{FileHead, Task, Throttle, Transfer, not_stored};

/// Links to process before the thread serves others.
const BATCH: usize = 256;
/// Maximum number of a file's downloaded pieces that are queued for the shard that writes them.
const PIECES_MAX: usize = 1;
/// Time for one try, unless the user sets another.
const TRY_MAX: Duration = Duration::from_secs(3600);
/// The pause before a further try grows by this factor, as in AIS.
const PAUSE_FACTOR: f64 = 1.2;
/// The pause before the first retry.
const PAUSE: Duration = Duration::from_secs(1);
/// The key and the value by which AIS marks objects that came from a URL.
const SOURCE: (&str, &str) = ("source", "web");
/// The keys under which an object's custom metadata stores the server's ETag and modification time, as in AIS.
const ETAG: &str = "ETag";
const MODIFIED: &str = "LastModified";
/// The key for the server's `Content-Encoding`. AIS's answers have no content headers, but they have the metadata.
const ENCODING: &str = "Content-Encoding";

/// A file on its way to a shard.
struct Open {
    /// Identifies this attempt. A shard that still serves an abandoned attempt must not take the pieces of a later one.
    ticket: u64,
    has_begun: AtomicBool,
    pieces: tokio::sync::Mutex<mpsc::Receiver<Piece>>,
}

/// The downloads of this process.
#[derive(Default)]
pub(crate) struct Downloads {
    client: OnceLock<Result<Arc<Client>, String>>,
    /// The files in transfer, by the bucket and name of the object that each becomes.
    open: Mutex<BTreeMap<(Bucket, ObjectName), Arc<Open>>>,
    tasks: Mutex<BTreeMap<JobId, Arc<Tasks>>>,
}

impl Downloads {
    /// The next piece of the file that becomes this object, and the ticket for further ones. The first call
    /// has no ticket. `None` if the download has failed or was stopped.
    pub(crate) async fn next(
        &self,
        bucket: Bucket,
        name: ObjectName,
        ticket: Option<u64>,
    ) -> Option<(u64, Piece)> {
        let open = self.open.lock().get(&(bucket, name)).cloned()?;
        let is_served = match ticket {
            None => !open.has_begun.swap(true, Ordering::Relaxed),
            Some(ticket) => ticket == open.ticket,
        };
        if !is_served {
            return None;
        }
        let piece = open.pieces.lock().await.recv().await?;
        Some((open.ticket, piece))
    }

    /// The state of a job's files here. `None` if this process has no part in it.
    pub(crate) fn tasks(&self, job: &JobId) -> Option<Arc<Tasks>> {
        self.tasks.lock().get(job).cloned()
    }

    fn client(&self) -> Result<Arc<Client>, String> {
        self.client.get_or_init(|| Client::start().map(Arc::new)).clone()
    }
}

impl Web for Downloads {
    fn download<'a>(
        &'a self,
        core: &'a Core,
        job: &'a Job,
        order: &'a DownloadOrder,
        progress: &'a Progress,
    ) -> BoxFuture<'a, ()> {
        Box::pin(files(self, core, job, order, progress))
    }

    fn small_file<'a>(
        &'a self,
        link: &'a str,
        reach: Reach,
        most: u64,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(self.read_small(link, reach, most))
    }
}

/// Carries out this target's part.
async fn files(downloads: &Downloads, core: &Core, job: &Job, order: &DownloadOrder, progress: &Progress) {
    let client = match downloads.client() {
        Ok(client) => client,
        Err(error) => return progress.fail(error),
    };
    let Ok(view) = core.view() else { return };
    let Some(own) = &view.me.target else { return };
    let tasks = Arc::new(Tasks::default());
    {
        let mut all = downloads.tasks.lock();
        all.retain(|id, _| view.jobs.get(id.as_str()).is_some());
        all.insert(job.id.clone(), tasks.clone());
    }
    let targets = job.parts.len().max(1) as u64;
    let bytes_max = match order.bytes_per_hour {
        0 => 0,
        all => (all / 60 / targets).max(1),
    };
    let work = Work {
        downloads,
        core,
        job,
        own,
        order,
        progress,
        client,
        tasks: &tasks,
        throttle: Arc::new(Throttle::new(bytes_max)),
        headers: order.headers.clone().into(),
        handled: Mutex::default(),
        largest: Mutex::default(),
    };
    work.follow_owners(&view).await;
    tasks.set_idle(true);
}

/// The number of a link in its job, the name of its object, and the link.
type Link<Name> = (usize, Name, String);

struct Work<'w> {
    downloads: &'w Downloads,
    core: &'w Core,
    job: &'w Job,
    own: &'w NodeId,
    order: &'w DownloadOrder,
    progress: &'w Progress,
    client: Arc<Client>,
    tasks: &'w Tasks,
    throttle: Arc<Throttle>,
    headers: Arc<[(String, String)]>,
    handled: Mutex<Handled>,
    /// The size of the largest file so far. Only its response tells the size of the next one.
    largest: Mutex<Option<u64>>,
}

impl Work<'_> {
    /// All links of the job. A link that gives its object no name has an empty one.
    fn links(&self) -> impl Iterator<Item = Link<String>> {
        let all: Box<dyn Iterator<Item = (String, String)> + Send + '_> = match &self.order.links {
            Links::Named(links) => Box::new(links.iter().map(|(name, link)| (name.clone(), link.clone()))),
            Links::Template { template: text, directory } => {
                let template = Template::parse(text);
                Box::new((0..template.as_ref().map_or(1, Template::count)).map(move |number| {
                    let link =
                        template.as_ref().map_or_else(|| text.clone(), |template| template.name(number));
                    (name_of_link(&link).map(|name| format!("{directory}{name}")).unwrap_or_default(), link)
                }))
            }
        };
        all.enumerate().map(|(number, (name, link))| (number, name, link))
    }

    /// Downloads the files whose objects this target owns, several at a time.
    async fn all(&self) {
        // A web server answers more slowly than a disk.
        let width = || self.core.parts.pace.slots(2 * JOB_OBJECTS_OF_DISK);
        let slots =
            |_: &_| self.largest.lock().map_or(JOB_SLOTS_OF_OBJECT_MAX, |bytes| window::slots(Some(bytes)));
        let wanted = self.own().take_while(|_| std::future::ready(self.goes_on()));
        let connections = self.order.connections as usize;
        window::each(width, connections, wanted, slots, |link| self.file(link)).await;
    }

    /// The links whose objects this target owns and has not handled, in batches.
    fn own(&self) -> impl Stream<Item = Vec<Link<ObjectName>>> {
        let mut links = self.links();
        let batches = std::iter::from_fn(move || {
            let some: Vec<_> = links.by_ref().take(BATCH).collect();
            (!some.is_empty()).then_some(some)
        });
        stream::iter(batches).then(move |batch| async move {
            tokio::task::yield_now().await;
            let Ok(view) = self.core.view() else { return Vec::new() };
            let open = batch.into_iter().filter(|(number, ..)| !self.handled.lock().has(*number));
            let valid =
                open.filter_map(|(number, name, link)| Some((number, ObjectName::new(name).ok()?, link)));
            valid.filter(|(_, name, _)| view.is_own(&self.order.bucket, name.as_str())).collect()
        })
    }

    /// Whether the job is still wanted, and the bucket is still the one it was begun for.
    fn goes_on(&self) -> bool {
        let Ok(view) = self.core.view() else { return false };
        is_there(&view, &self.order.bucket, self.order.bid, self.progress) && !self.progress.is_over()
    }

    async fn file(&self, (number, name, link): Link<ObjectName>) {
        let has_moved = || self.core.view().is_ok_and(|view| !view.is_own(&self.order.bucket, name.as_str()));
        if !self.goes_on() || has_moved() {
            return;
        }
        let task = Arc::new(Task { name: name.to_string(), started_ns: now_ns(), ..Task::default() });
        self.tasks.begin(task.clone());
        let mut pause = PAUSE;
        let outcome = loop {
            match self.tried(&name, &link, &task).await {
                Err(_) if has_moved() => return self.tasks.withdraw(&task),
                Err(error) if error.is_temporary() && self.goes_on() && task.may_retry() => {
                    runtime::sleep(pause).await;
                    pause = pause.mul_f64(PAUSE_FACTOR);
                }
                outcome => break outcome,
            }
        };
        self.handled.lock().add(number);
        match outcome {
            Ok(bytes) => {
                bytes.into_iter().for_each(|bytes| self.progress.count(bytes));
                let mut largest = self.largest.lock();
                *largest = largest.max(bytes);
                self.tasks.end(&task, Ok(bytes.is_some()));
            }
            Err(error) => self.give_up(&task, error.message),
        }
    }

    /// Names a file as a gap of the job, and as an error in the state of its files.
    fn give_up(&self, task: &Arc<Task>, why: String) {
        self.progress.omit(&task.name, &why);
        self.tasks.end(task, Err(why));
    }

    /// Downloads a file once. Returns its size, or `None` if the bucket has the same file.
    async fn tried(&self, name: &ObjectName, link: &str, task: &Arc<Task>) -> Result<Option<u64>, Error> {
        let backend = &self.core.backend;
        let ask = Ask {
            method: Method::GET,
            link: link.to_owned(),
            headers: self.headers.clone(),
            reach: self.order.reach,
            rest: None,
        };
        if let Some(record) = backend.object(&self.order.bucket, name).await?
            && self.has_same(&record, &ask).await
        {
            return Ok(None);
        }
        let shown = ask.shown();
        let (sender, pieces) = mpsc::channel(PIECES_MAX);
        let transfer = Transfer {
            client: self.client.clone(),
            ask,
            task: task.clone(),
            throttle: self.throttle.clone(),
            pieces: sender,
        };
        let within = match self.order.timeout_ms {
            0 => TRY_MAX,
            millis => Duration::from_millis(millis),
        };
        let late = temporary(format!("{shown}: not complete after {within:?}"));
        let transfer = async move { tokio::time::timeout(within, transfer.run()).await.unwrap_or(Err(late)) };
        let key = (self.order.bucket.clone(), name.clone());
        let open = &self.downloads.open;
        match open.lock().entry(key.clone()) {
            Entry::Occupied(_) => {
                return Err(temporary("another job downloads the same object"));
            }
            Entry::Vacant(free) => drop(free.insert(Arc::new(Open {
                ticket: u64::from_le_bytes(runtime::random()),
                has_begun: AtomicBool::new(false),
                pieces: tokio::sync::Mutex::new(pieces),
            }))),
        }
        let transfer = self.client.runtime().spawn(transfer);
        let stored = std::pin::pin!(async { backend.remote()?.fetch_object(&self.order.bucket, name).await });
        let stopped = std::pin::pin!(async {
            while !self.progress.is_over() {
                runtime::sleep(AGAIN).await;
            }
        });
        let stored = select(stored, stopped).await;
        open.lock().remove(&key);
        let Either::Left((stored, _)) = stored else {
            transfer.abort();
            return Err(permanent("the job was stopped"));
        };
        match (stored, transfer.await) {
            (Ok(Some(bytes)), _) => Ok(Some(bytes)),
            // If the transfer failed, its error explains the failure better than the shard's.
            (_, Ok(Err(why))) if why != not_stored() => Err(why),
            (Err(error), _) => Err(error),
            (Ok(None), _) => Err(not_stored()),
        }
    }

    /// Whether an object is the file that the server has now, as far as the server tells.
    async fn has_same(&self, record: &Record, ask: &Ask) -> bool {
        if record.custom.get(SOURCE.0) != Some(SOURCE.1) {
            return false;
        }
        let (client, ask) = (self.client.clone(), Ask { method: Method::HEAD, ..ask.clone() });
        let asked = self.client.runtime().spawn(async move {
            let response = client.open(&ask).await.ok().filter(|response| response.status() == 200)?;
            Some(FileHead::of(response.headers()))
        });
        asked.await.ok().flatten().is_some_and(|head| is_same(record, &head))
    }
}

/// Compares the size, the encoding, and the ETag or else the time of the last change.
fn is_same(record: &Record, head: &FileHead) -> bool {
    let same = |key: &str, now: &Option<String>| Some(record.custom.get(key)? == now.as_deref()?);
    let is_same = same(ETAG, &head.etag).or_else(|| same(MODIFIED, &head.modified));
    head.size == Some(record.size) && head.encoding == record.content.encoding && is_same.unwrap_or(false)
}

/// The custom metadata of an object that comes from a URL.
pub(crate) fn custom(head: &FileHead) -> Vec<(&'static str, &str)> {
    let facts = [
        (ENCODING, head.encoding.as_deref()),
        (ETAG, head.etag.as_deref()),
        (MODIFIED, head.modified.as_deref()),
    ];
    let stated = facts.into_iter().filter_map(|(key, value)| Some((key, value?)));
    std::iter::once(SOURCE).chain(stated).collect()
}
