//! The control core's interface to the rest of its node: the local store, the origins and the metrics.
//!
//! The node implements [`Backend`]; tests implement it in memory. Futures are boxed and `Send`, so that the
//! work itself may run on any thread: the control thread only awaits it.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_cluster::{FileState, NodeId, Promotable};
use weir_store::{Counted, ListQuery, ListedObject, Page, Record, Row, Rows, StoreError, Terms, Watch};
use weir_types::{Bucket, CacheCounts, ObjectName, OriginKind, Provider};

use crate::{
    CopyCall, CountCall, EtlHost, FetchReport, MakeCall, MountpathChange, MountpathFacts, ReadCall,
    RemoteOrigin, RemotePage, RemoteQuery, TransformCall, Unread,
};

/// The return type of [`Backend`]'s methods.
pub type BackendFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, BackendError>> + Send + 'a>>;

/// The node, as the control core uses it.
pub trait Backend: Send + Sync + 'static {
    /// One page of this node's objects in `bucket`, over all mountpaths, in the byte order of whole names. An
    /// empty bucket gives an empty page, not an error.
    fn list_page<'a>(&'a self, bucket: &'a Bucket, query: &'a ListQuery) -> BackendFuture<'a, LocalPage>;

    /// Counts this node's objects and adds up their sizes. An object with copies on several disks counts once.
    fn count(&self, call: CountCall) -> BackendFuture<'_, Counted>;

    /// The metadata of one object on this node; `None` if the object is not here.
    fn object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, Option<Record>>;

    /// Removes one object as a client's DELETE does, if `terms` hold. Returns `false` if there was no object
    /// and the terms required none.
    fn delete_object<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        terms: &'a Terms,
    ) -> BackendFuture<'a, bool>;

    /// Deletes remote objects at their origin, with as few requests as possible, and their copies on this node.
    /// The results are in the order of `objects`. It is no error if an object does not exist.
    fn delete_remote<'a>(
        &'a self,
        bucket: &'a Bucket,
        origin: &'a RemoteOrigin,
        objects: Vec<ObjectName>,
    ) -> BackendFuture<'a, Vec<Result<(), BackendError>>> {
        let _ = (bucket, origin, objects);
        Box::pin(async { Err(BackendError::Unsupported("deleting from a remote bucket".into())) })
    }

    /// Copies an object that this node owns to the owner of the copy's name, which may be another target.
    /// Returns the object's size. An existing copy with the same content stays as it is. Returns `None` if
    /// the object exists neither here nor at its origin.
    fn copy_object<'a>(&'a self, call: &'a CopyCall) -> BackendFuture<'a, Option<u64>>;

    /// Writes an object that this node owns out of pieces of other objects. Returns its size.
    fn make(&self, call: MakeCall) -> BackendFuture<'_, u64> {
        drop(call);
        Box::pin(async { Err(BackendError::Unsupported("making archives".into())) })
    }

    /// Reads pieces of objects into memory, wherever they are, in their order.
    fn read(&self, call: ReadCall) -> BackendFuture<'_, Vec<Result<Vec<u8>, Unread>>> {
        drop(call);
        Box::pin(async { Err(BackendError::Unsupported("reading pieces".into())) })
    }

    /// Transforms an object that this node owns, and stores the result at the owner of its name. Returns the
    /// object's size. Returns `None` if the object exists neither here nor at its origin.
    fn transform_object<'a>(&'a self, call: &'a TransformCall) -> BackendFuture<'a, Option<u64>> {
        let _ = call;
        Box::pin(async { Err(BackendError::Unsupported("etl".into())) })
    }

    /// The transformers of this node. `None` if its configuration allows none.
    fn etls(&self) -> Option<&dyn EtlHost> {
        None
    }

    /// Like [`Self::fetch_object`] for several objects, with one message to a shard.
    fn fetch_objects<'a>(&'a self, _: &'a Bucket, _: Vec<ObjectName>) -> BackendFuture<'a, FetchReport> {
        Box::pin(async { Err(BackendError::Unsupported("prefetch".into())) })
    }

    /// Downloads a remote object that this node owns, unless it is here. Returns its size if it was downloaded.
    fn fetch_object<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
    ) -> BackendFuture<'a, Option<u64>> {
        let _ = (bucket, name);
        Box::pin(async { Err(BackendError::Unsupported("prefetch".into())) })
    }

    /// The kind of a path on this target's host, if its files may be promoted. Fails if they may not.
    fn promotable<'a>(&'a self, path: &'a str) -> BackendFuture<'a, Promotable> {
        let _ = path;
        Box::pin(async { Err(BackendError::Unsupported("promote".into())) })
    }

    /// The content of a directory to promote: names of files, of directories and of other entries, each in order.
    fn promotable_dir<'a>(&'a self, path: &'a str) -> BackendFuture<'a, [Vec<String>; 3]> {
        let _ = path;
        Box::pin(async { Err(BackendError::Unsupported("promote".into())) })
    }

    /// Creates an object on this node from a file. Returns its size, or `None` if an existing object stays.
    fn promote<'a>(&'a self, call: &'a PromoteCall) -> BackendFuture<'a, Option<u64>> {
        let _ = call;
        Box::pin(async { Err(BackendError::Unsupported("promote".into())) })
    }

    /// Identifies the file at a path, and its current state.
    fn file_state<'a>(&'a self, path: &'a str) -> BackendFuture<'a, FileState> {
        let _ = path;
        Box::pin(async { Err(BackendError::Unsupported("promote".into())) })
    }

    /// Removes a promoted file, if it has not changed since `was`.
    fn remove_promoted<'a>(&'a self, path: &'a str, was: FileState) -> BackendFuture<'a, ()> {
        let _ = (path, was);
        Box::pin(async { Err(BackendError::Unsupported("promote".into())) })
    }

    /// Moves the object here if another target still holds it. The current view must make this node its
    /// owner. Returns the object's size if it was moved.
    fn own_object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, Option<u64>> {
        let _ = (bucket, name);
        Box::pin(async { Err(BackendError::Unsupported("moving objects".into())) })
    }

    /// Moves an open upload of the object here if another target still holds it.
    fn own_upload<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        id: &'a str,
    ) -> BackendFuture<'a, ()> {
        let _ = (bucket, name, id);
        Box::pin(async { Err(BackendError::Unsupported("moving uploads".into())) })
    }

    /// Brings the replicas of an object in a protected bucket in sync with this node's, and removes those that are
    /// not wanted. The current view must make this node its owner. `at` is a target that may have a replica although
    /// none is wanted there. Returns the number of bytes sent to other targets.
    fn sync_replicas<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        at: Option<&'a NodeId>,
    ) -> BackendFuture<'a, u64> {
        let _ = (bucket, name, at);
        Box::pin(async { Err(BackendError::Unsupported("replicas on other targets".into())) })
    }

    /// Returns a mark (a number that identifies the loss) if this node has a loss that the cluster does not
    /// know yet. A loss means that objects are missing, or that outdated objects have returned with a disk.
    /// Until the cluster knows, the node does not serve its names in protected buckets.
    fn lost_data(&self) -> Option<u64> {
        None
    }

    /// Notes that the cluster knows of all losses up to `_mark`, a value of [`Backend::lost_data`].
    fn loss_is_known(&self, _mark: u64) {}

    /// Removes the cached copy of a remote object. Returns `false` if there was none.
    fn evict_object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, bool>;

    /// Objects of these buckets on one mountpath that were not read since `unread_since_ns`, the least
    /// recently read first. The number is bounded.
    fn coldest<'a>(
        &'a self,
        mountpath: &'a str,
        buckets: &'a [Bucket],
        unread_since_ns: u64,
    ) -> BackendFuture<'a, Vec<ColdObject>>;

    /// Work files that have not changed for longer than `older`, with their sizes.
    fn work_files(&self, older: Duration) -> BackendFuture<'_, BTreeMap<String, u64>>;

    /// Starts the housekeeping of every disk, which removes unused work files.
    fn keep_house(&self) -> BackendFuture<'_, ()>;

    /// The number of the disk that a new object would go to. Jobs use it to keep all disks busy.
    fn disk_of(&self, _bucket: &Bucket, _name: &str) -> usize {
        0
    }

    /// The figures that set the pace of jobs.
    fn load(&self) -> NodeLoad {
        NodeLoad::default()
    }

    /// Drops appended data that was never flushed, in objects of this bucket that have not been appended to
    /// since `since_ns`. Returns the size of each.
    fn drop_idle_appends<'a>(&'a self, _bucket: &'a Bucket, _since_ns: u64) -> BackendFuture<'a, Vec<u64>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Whether the bucket holds no object. Open multipart uploads do not count.
    fn is_empty<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, bool>;

    /// Resolves when every change of `bucket` that began earlier is done and visible to
    /// [`Backend::is_empty`]. Changes that begin later use the current view, so a bucket that takes no
    /// objects gets none.
    fn settle<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, ()>;

    /// Removes all data of `bucket` on this node. The bucket is no longer in the cluster view, or it is a
    /// remote bucket that stays there and loses only its cached copies. Resolves when none of the data is
    /// visible.
    fn remove_bucket_data<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, ()>;

    /// Open multipart uploads of `bucket`, ordered by key, then by start time.
    fn uploads<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, Vec<Upload>>;

    /// State and space of every mountpath.
    fn mountpaths(&self) -> BackendFuture<'_, Vec<MountpathFacts>>;

    /// Adds or removes a disk. Resolves once the change is in force. A resilver then moves the objects.
    fn change_mountpath<'a>(&'a self, change: &'a MountpathChange) -> BackendFuture<'a, ()> {
        Box::pin(async { Err(BackendError::Unsupported(format!("{} a mountpath", change.action.as_str()))) })
    }

    /// Begins a health check of a mountpath in service, which reads and writes `files` files. A mountpath
    /// with `errors` errors has failed, and is taken out of service.
    fn check_mountpath<'a>(&'a self, path: &'a str, _files: usize, _errors: usize) -> BackendFuture<'a, ()> {
        Box::pin(async move { Err(BackendError::Unsupported(format!("check mountpath {path}"))) })
    }

    /// The number of the current disk set, if objects still have to move because of it.
    fn wants_resilver(&self) -> Option<u64> {
        None
    }

    /// Moves every object to the mountpath where it belongs. Then completes the removal or the return of
    /// mountpaths.
    fn resilver(&self, _watch: Arc<dyn Watch>) -> BackendFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Creates or removes copies of a bucket's objects, until each has as many as the bucket's properties
    /// say. If `thorough`, also reads and verifies every byte. Returns whether all repairable objects are in
    /// sync; an object whose copies are all damaged cannot be repaired.
    fn repair_copies<'a>(
        &'a self,
        _bucket: &'a Bucket,
        _thorough: bool,
        _watch: Arc<dyn Watch>,
    ) -> BackendFuture<'a, bool> {
        Box::pin(async { Ok(true) })
    }

    /// Returns a mark (a number that identifies the pending repairs) if copies may be out of sync. That is so
    /// if a process died, a disk failed, or copies were not made yet. A pass over all copies that begins after
    /// this call covers everything up to the mark.
    fn out_of_sync(&self) -> Option<u64> {
        None
    }

    /// Notes that a pass over all copies has ended. `_mark` is the value of [`Backend::out_of_sync`] at its start.
    fn seen_to(&self, _mark: u64) {}

    /// The damage of an object of this node, if none of its copies can be read completely. `None` if the
    /// object is intact.
    fn damage<'a>(&'a self, _bucket: &'a Bucket, _name: &'a ObjectName) -> BackendFuture<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    /// One page of the objects that the origin of a remote bucket lists.
    fn remote_page<'a>(&'a self, bucket: &'a Bucket, query: &'a RemoteQuery)
    -> BackendFuture<'a, RemotePage>;

    /// Checks that the origin at `origin` has the bucket. Fails with [`BackendError::NoBucket`] if it does
    /// not.
    fn remote_head<'a>(&'a self, bucket: &'a Bucket, origin: &'a RemoteOrigin) -> BackendFuture<'a, ()>;

    /// The origin's S3 document with a setting of the bucket, such as `lifecycle`. `None` if it is not set.
    fn remote_setting<'a>(
        &'a self,
        _bucket: &'a Bucket,
        _origin: &'a RemoteOrigin,
        name: &'static str,
    ) -> BackendFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move { Err(BackendError::Unsupported(format!("the setting {name} of an origin"))) })
    }

    /// All buckets at the origins of `provider` that the node's credentials can see.
    fn remote_buckets(&self, kind: OriginKind) -> BackendFuture<'_, Vec<Bucket>>;

    /// Providers that have an origin configured.
    fn remote_providers(&self) -> Vec<Provider>;

    /// The cluster map, in JSON, of another cluster.
    fn cluster_map<'a>(&'a self, _url: &'a str) -> BackendFuture<'a, Vec<u8>> {
        Box::pin(async { Err(BackendError::NotConfigured(OriginKind::Cluster)) })
    }

    /// The `ais://` buckets of another cluster, under their names there.
    fn cluster_buckets<'a>(&'a self, _url: &'a str) -> BackendFuture<'a, Vec<Bucket>> {
        Box::pin(async { Err(BackendError::NotConfigured(OriginKind::Cluster)) })
    }

    /// Counters by AIS's tracker names (`get.n`, `put.size`, ...), for statistics requests.
    fn counters(&self) -> BTreeMap<String, i64>;

    /// Adds the hits and misses of the cache, and the traffic with origins.
    fn cache_traffic(&self, _sums: &mut CacheTraffic) {}

    /// I/O counters of each disk under the mountpaths since the host started, by disk name (`nvme0n1`). File
    /// systems without a disk of their own are left out.
    fn disk_counters(&self) -> BTreeMap<String, DiskCounters>;

    /// Metrics of shards, disks and operations in Prometheus text. The control core adds its own.
    fn metrics_text(&self) -> String;

    /// Asks for a clean shutdown of the process, which follows soon.
    fn request_stop(&self);

    /// Whether the node accepts client requests: its mountpaths are attached and recovered.
    fn is_ready(&self) -> bool;
}

/// An object that may be evicted, ordered by its last access.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ColdObject {
    /// Time of the last read or write, nanoseconds since 1970.
    pub accessed_ns: u64,
    /// Size in bytes.
    pub bytes: u64,
    /// The object's bucket.
    pub bucket: Bucket,
    /// The object's name.
    pub name: ObjectName,
}

/// I/O counters of a disk since the host started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCounters {
    /// Reads completed.
    pub reads: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Writes completed.
    pub writes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Time in which at least one operation was in progress, in milliseconds.
    pub busy_ms: u64,
}

/// The hardware of a node, and how long its clients have waited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// Disks in service.
    pub disks: usize,
    /// Shards.
    pub shards: usize,
    /// For each kind of request, since the start: the units of work, and their time in nanoseconds.
    pub waits: Vec<(u64, u64)>,
}

/// The counters of a node's shards and origin threads.
#[derive(Debug, Default)]
pub struct CacheTraffic {
    /// By bucket. The node adds to the buckets that are here, and adds no others.
    pub buckets: BTreeMap<Bucket, CacheCounts>,
    /// The bytes of all buckets, also of those that have left the cluster. So these counters never decrease.
    pub all: CacheCounts,
    /// The URLs of the origins that gave no answer to their last request, with the causes.
    pub silent_origins: BTreeMap<String, String>,
}

/// One page of the objects of a disk, a node or the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalPage {
    /// Objects in byte order. Each row has an index into `places`.
    pub rows: Rows,
    /// The places of the objects.
    pub places: Vec<Place>,
    /// Common prefixes in byte order, delimiter included.
    pub common_prefixes: Vec<String>,
    /// The name after which the next page starts; `None` on the last page.
    pub next: Option<String>,
}

/// A page in the form that jobs use: the objects, and the name after which the next page starts.
pub type Read = (Vec<(ObjectName, ListedObject)>, Option<String>);

/// The place of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// Path of the mountpath.
    pub mountpath: Arc<str>,
    /// ID of the target; empty for this node's.
    pub target: Arc<str>,
}

impl LocalPage {
    /// A page whose objects are all in one place.
    pub fn at(place: Place, page: Page) -> Self {
        let Page { rows, common_prefixes, next } = page;
        Self { rows, places: vec![place], common_prefixes, next }
    }

    /// Decodes the name and the metadata of each object, and returns them with the start of the next page.
    pub fn read(self) -> Result<Read, BackendError> {
        let objects = self.rows.iter().map(|row| Ok((row.object_name()?, row.object()?)));
        Ok((objects.collect::<Result<_, StoreError>>()?, self.next))
    }

    /// The place of a row's object.
    pub fn place(&self, row: &Row<'_>) -> Place {
        self.places.get(usize::from(row.place)).cloned().unwrap_or_default()
    }

    /// The index of `place` in `places`. Adds the place if it is not in the list yet.
    pub fn place_number(&mut self, place: Place) -> u16 {
        let known = self.places.iter().position(|p| *p == place);
        let number = known.unwrap_or(self.places.len());
        if known.is_none() {
            self.places.push(place);
        }
        u16::try_from(number).unwrap_or(u16::MAX)
    }
}

/// An open multipart upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// Name of the object that the upload will create.
    pub key: ObjectName,
    /// The upload's ID.
    pub id: String,
    /// Start time, nanoseconds since 1970.
    pub initiated_ns: u64,
}

/// A request to create an object from a file. It goes to the owner of the object's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromoteCall {
    /// The object's bucket.
    pub bucket: Bucket,
    /// The object's name.
    pub name: ObjectName,
    /// Path of the file.
    pub file: String,
    /// The target that has the file; `None` if it is the owner itself.
    pub from: Option<NodeId>,
    /// Whether to replace an existing object.
    pub overwrite: bool,
}

/// Why the node could not carry out a request of the control core.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// The local store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The origin has no such bucket.
    #[error("remote bucket \"{0}\" does not exist")]
    NoBucket(Bucket),
    /// The origin refused the credentials or the operation.
    #[error("origin of \"{bucket}\" refused: {what}")]
    Denied {
        /// The bucket's name.
        bucket: Bucket,
        /// The origin's message, and what to do.
        what: String,
    },
    /// No origin is configured for the provider.
    #[error("no origin is configured for {}", .0.as_str())]
    NotConfigured(OriginKind),
    /// The origin cannot be reached or has an internal error. The same call may succeed later.
    #[error("origin failed: {0}")]
    Origin(String),
    /// The node does not support the operation at all.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// The operation failed.
    #[error("{0}")]
    Failed(String),
    /// Too many operations are in progress. The same call may succeed shortly.
    #[error("{0}")]
    Busy(String),
    /// The mountpath does not allow this change.
    #[error("{0}")]
    Mountpath(String),
    /// The remaining mountpaths have too little space for the objects of the one that leaves.
    #[error("{0}")]
    NoRoom(String),
}
