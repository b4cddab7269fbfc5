//! The node's disks and origins as the control core uses them. Disks are reached through the walkers and the
//! committers.

mod count;
mod pages;
mod remote;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use weir_cluster::{FileState, NodeId, Promotable, hrw};
use weir_disks::{CommitError, Disks, HealthBounds, Pass, RingFile, WalkerPort};
use weir_jobs::union;
use weir_origin::OriginsHandle;
use weir_ring::Sender;
use weir_shard::object::{copies, fetch, promote, transform};
use weir_shard::peers::moves;
use weir_shard::{Inbound, PromoteDirs, PromoteError, ShardMetrics, Task};
use weir_store::{Change, Counted, Durability, ListQuery, Record, Terms, UploadInfo, Watch};
use weir_types::{Bucket, Error, ObjectName, OriginKind, Provider};
use weir_work::{
    Backend, BackendFuture, CacheTraffic, Cleanup, ColdObject, Contents, CopyCall, CountCall, DiskCounters,
    EtlHost, FetchReport, Files, Host, LocalPage, MakeCall, MountpathChange, MountpathFacts, Mountpaths,
    NodeLoad, Objects, PromoteCall, ReadCall, Remote, RemoteOrigin, RemotePage, RemoteQuery, Repairs,
    TransformCall, Upload, not_configured,
};

use remote::remote_bucket;

use crate::disk_thread::{DiskManagerPort, Labels};
use crate::health::HealthChecks;
use crate::{cleanup, etl, metrics, mounts};

/// The node's disks, its walker and its origins.
pub(crate) struct NodeBackend {
    pub(crate) disks: Disks,
    pub(crate) walker: WalkerPort,
    pub(crate) disk_manager: DiskManagerPort,
    pub(crate) origins: OriginsHandle,
    pub(crate) metrics: Vec<Arc<ShardMetrics>>,
    pub(crate) ready: Arc<AtomicBool>,
    /// Channels to the shards. `turn` decides which shard gets the next task.
    pub(crate) shards: Vec<Sender<Inbound>>,
    pub(crate) turn: AtomicUsize,
    /// The directories from which files may be promoted to objects.
    pub(crate) promote: PromoteDirs,
    /// The operator's labels for mountpaths.
    pub(crate) labels: Labels,
    pub(crate) health: HealthChecks,
    /// The transformers, if the configuration allows any.
    pub(crate) etl: Option<etl::Host>,
}

impl NodeBackend {
    /// Refuses a change or a listing of a whole bucket while a disk is out of service, because that disk
    /// could not take part. A protected bucket and its slices are exempt, because other targets have the disk's objects.
    fn refuse_away(&self, bucket: &Bucket) -> Result<(), Error> {
        if bucket.slices_of().is_some() || self.walker.state().replicas.has_replicas(bucket)? {
            return Ok(());
        }
        match self.disks.load().away.first().filter(|_| !bucket.is_remote() && !bucket.holds_blocks()) {
            Some(away) => Err(Error::busy(format!(
                "mountpath {} is out of service: enable it, or detach it to give up its objects",
                away.path.display()
            ))),
            None => Ok(()),
        }
    }

    /// Sends a change to every disk. If the disk set changed meanwhile, sends the change again to every disk of the new
    /// set.
    async fn at_all(&self, change: impl Fn() -> Change<RingFile>) -> Result<(), Error> {
        loop {
            let set = self.disks.now();
            let done = set.disks.iter().map(|disk| disk.commits.change(change()));
            futures_util::future::try_join_all(done).await?;
            if self.disks.load().version == set.version {
                return Ok(());
            }
        }
    }

    /// Runs `work` on the walker, because it may wait for a disk. `work` gets the directories from which
    /// files may be promoted.
    async fn in_promote_dirs<T: Send + 'static>(
        &self,
        path: &str,
        work: impl FnOnce(&PromoteDirs, &str) -> Result<T, PromoteError> + Send + 'static,
    ) -> Result<T, Error> {
        let set = self.disks.now();
        let disk = set.disks.first().ok_or_else(|| Error::busy("no disk is in service"))?;
        let (dirs, path) = (self.promote.clone(), path.to_owned());
        let done = self.walker.call(disk, move |_| async move { work(&dirs, &path) });
        done.await?.map_err(Error::invalid)
    }

    /// Takes an object that this node owns, or an upload of that object, from other targets that may hold it.
    fn own(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        upload: Option<String>,
    ) -> BackendFuture<'_, Option<u64>> {
        let digest = hrw::object_digest(bucket, name.as_str());
        self.give_to(digest as usize, moves::claim(bucket.clone(), name.clone(), upload))
    }

    /// Gives a task to the next shard.
    fn give<T: Send + 'static>(&self, task: Task<T>) -> BackendFuture<'_, T> {
        self.give_to(self.turn.fetch_add(1, Ordering::Relaxed), task)
    }

    /// Gives a task to the shard that `number` selects, modulo the number of shards.
    fn give_to<T: Send + 'static>(&self, number: usize, task: Task<T>) -> BackendFuture<'_, T> {
        let shard = self.shards.get(number % self.shards.len().max(1));
        Box::pin(async move { task.run(shard.ok_or_else(|| Error::busy("no shard is in service"))?).await })
    }

    fn origin(&self, kind: OriginKind) -> Result<&OriginsHandle, Error> {
        self.origins.serves(kind).then_some(&self.origins).ok_or_else(|| not_configured(kind))
    }
}

impl Backend for NodeBackend {
    fn remote(&self) -> Result<&dyn Remote, Error> {
        Ok(self)
    }

    fn contents(&self) -> Result<&dyn Contents, Error> {
        Ok(self)
    }

    fn files(&self) -> Result<&dyn Files, Error> {
        Ok(self)
    }

    fn mountpath_set(&self) -> Result<&dyn Mountpaths, Error> {
        Ok(self)
    }

    fn cleanup(&self) -> Result<&dyn Cleanup, Error> {
        Ok(self)
    }

    fn etls(&self) -> Option<&dyn EtlHost> {
        self.etl.as_ref().map(|host| host as &dyn EtlHost)
    }
}

impl Objects for NodeBackend {
    fn list_page<'a>(&'a self, bucket: &'a Bucket, query: &'a ListQuery) -> BackendFuture<'a, LocalPage> {
        Box::pin(async move {
            self.refuse_away(bucket)?;
            loop {
                let set = self.disks.now();
                let mut page = self.page(&set, bucket, query).await;
                if !set.settled && page.is_ok() {
                    // During a resilver, a name may move from a disk that is not listed yet to a disk that is already
                    // listed. The second pass finds such a name.
                    let again = self.page(&set, bucket, query).await;
                    page = page.and_then(|page| Ok(union(&[page, again?], query.limit)?));
                }
                if self.disks.load().version == set.version {
                    return page;
                }
            }
        })
    }

    fn count(&self, call: CountCall) -> BackendFuture<'_, Counted> {
        Box::pin(count::count(self, call))
    }

    fn object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, Option<Record>> {
        Box::pin(async move {
            match self.walker.head(bucket, name).await {
                Ok(record) => Ok(Some(Record::clone(&record))),
                Err(CommitError::Store(error)) if error.is_not_found() => Ok(None),
                Err(error) => Err(error.into()),
            }
        })
    }

    fn delete_object<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        terms: &'a Terms,
    ) -> BackendFuture<'a, bool> {
        Box::pin(async move {
            let change = Change::Delete {
                bucket: bucket.clone(),
                name: name.clone(),
                terms: terms.clone(),
                durability: Durability::Durable,
            };
            match self.walker.change(change).await {
                Ok(_) => Ok(true),
                Err(CommitError::Store(error)) if error.is_not_found() && terms.is_empty() => Ok(false),
                Err(error) => Err(error.into()),
            }
        })
    }

    fn copy_object<'a>(&'a self, call: &'a CopyCall) -> BackendFuture<'a, Option<u64>> {
        self.give(copies::task(call.clone()))
    }

    fn evict_object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, bool> {
        Box::pin(async move {
            self.origins.guard().note_change(bucket, name);
            let change = Change::Evict { bucket: bucket.clone(), name: name.clone() };
            match self.walker.change(change).await {
                Ok(_) => Ok(true),
                Err(CommitError::Store(error)) if error.is_not_found() => Ok(false),
                Err(error) => Err(error.into()),
            }
        })
    }

    fn own_object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, Option<u64>> {
        self.own(bucket, name, None)
    }

    fn own_upload<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        id: &'a str,
    ) -> BackendFuture<'a, ()> {
        Box::pin(async move { self.own(bucket, name, Some(id.to_owned())).await.map(drop) })
    }

    fn is_empty<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, bool> {
        Box::pin(async move {
            let one = ListQuery { limit: 1, ..ListQuery::default() };
            Ok(self.list_page(bucket, &one).await?.rows.is_empty())
        })
    }

    fn settle<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, ()> {
        Box::pin(async move { self.at_all(|| Change::Barrier { bucket: bucket.clone() }).await })
    }

    fn remove_bucket_data<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            self.refuse_away(bucket)?;
            self.at_all(|| Change::DestroyBucket { bucket: bucket.clone() }).await?;
            if bucket.is_remote() {
                self.at_all(|| Change::DestroyBucket { bucket: bucket.blocks() }).await?;
            }
            Ok(())
        })
    }

    fn uploads<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, Vec<Upload>> {
        Box::pin(async move {
            let (set, mut asked) = (self.disks.now(), Vec::new());
            for disk in &set.disks {
                let bucket = bucket.clone();
                asked
                    .push(self.walker.call(disk, move |volume| async move { volume.uploads(&bucket).await }));
            }
            let mut all = Vec::new();
            for found in futures_util::future::try_join_all(asked).await? {
                let listed =
                    |u: UploadInfo| Upload { key: u.name, id: u.id, initiated_ns: u.record.created_ns };
                all.extend(found?.into_iter().map(listed));
            }
            all.sort_by(|a, b| (&a.key, a.initiated_ns, &a.id).cmp(&(&b.key, b.initiated_ns, &b.id)));
            // An upload that is moving between disks may be on both.
            all.dedup_by(|a, b| a.id == b.id);
            Ok(all)
        })
    }
}

impl Repairs for NodeBackend {
    fn sync_replicas<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        at: Option<&'a NodeId>,
    ) -> BackendFuture<'a, u64> {
        Box::pin(async move { self.walker.sync_replicas(bucket, name, at).await.map_err(Error::from) })
    }

    fn lost_data(&self) -> Option<u64> {
        self.walker.state().replicas.unreported_loss()
    }

    fn loss_is_known(&self, mark: u64) {
        self.walker.state().replicas.loss.seen_to(mark);
    }

    fn repair_copies<'a>(
        &'a self,
        bucket: &'a Bucket,
        thorough: bool,
        watch: Arc<dyn Watch>,
    ) -> BackendFuture<'a, bool> {
        Box::pin(async move { Ok(self.walker.repair_copies(bucket, thorough, watch).await) })
    }

    fn out_of_sync(&self) -> Option<u64> {
        self.walker.state().replicas.out_of_sync.due()
    }

    fn seen_to(&self, mark: u64) {
        self.walker.state().replicas.out_of_sync.seen_to(mark);
    }

    fn damage<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, Option<String>> {
        Box::pin(async move {
            let found = self.walker.damage(bucket, name).await?;
            Ok(found.map(|error| error.to_string()))
        })
    }
}

impl Host for NodeBackend {
    fn mountpaths(&self) -> BackendFuture<'_, Vec<MountpathFacts>> {
        Box::pin(async move { Ok(mounts::all(&self.disks.now(), &self.labels.lock())) })
    }

    fn remote_providers(&self) -> Vec<Provider> {
        Provider::CLOUDS.into_iter().filter(|cloud| self.origins.serves(*cloud)).collect()
    }

    fn load(&self) -> NodeLoad {
        metrics::load(&self.metrics, self.disks.load().disks.len())
    }

    fn counters(&self) -> BTreeMap<String, i64> {
        metrics::counters(&self.metrics)
    }

    fn cache_traffic(&self, sums: &mut CacheTraffic) {
        metrics::cache_traffic(&self.metrics, &self.origins, sums);
    }

    fn disk_counters(&self) -> BTreeMap<String, DiskCounters> {
        self.disks.load().disks.iter().filter_map(|disk| mounts::disk(&disk.path)).collect()
    }

    fn metrics_text(&self) -> String {
        metrics::text(&self.metrics, &self.disks.now())
    }

    fn request_stop(&self) {
        crate::signals::ask_to_stop();
    }

    fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Relaxed)
    }
}

impl Remote for NodeBackend {
    fn remote_page<'a>(
        &'a self,
        bucket: &'a Bucket,
        query: &'a RemoteQuery,
    ) -> BackendFuture<'a, RemotePage> {
        Box::pin(remote::page(self, bucket, query))
    }

    fn remote_head<'a>(&'a self, bucket: &'a Bucket, origin: &'a RemoteOrigin) -> BackendFuture<'a, ()> {
        Box::pin(remote::look(self, bucket, origin))
    }

    fn remote_setting<'a>(
        &'a self,
        bucket: &'a Bucket,
        origin: &'a RemoteOrigin,
        name: &'static str,
    ) -> BackendFuture<'a, Option<Vec<u8>>> {
        Box::pin(remote::setting(self, bucket, origin, name))
    }

    fn remote_buckets(&self, kind: OriginKind) -> BackendFuture<'_, Vec<Bucket>> {
        Box::pin(remote::buckets(self, kind))
    }

    fn delete_remote<'a>(
        &'a self,
        bucket: &'a Bucket,
        origin: &'a RemoteOrigin,
        objects: Vec<ObjectName>,
    ) -> BackendFuture<'a, Vec<Result<(), Error>>> {
        Box::pin(remote::delete(self, bucket, remote_bucket(bucket, origin), objects))
    }

    fn fetch_objects<'a>(
        &'a self,
        bucket: &'a Bucket,
        names: Vec<ObjectName>,
    ) -> BackendFuture<'a, FetchReport> {
        self.give(fetch::task(bucket.clone(), names))
    }

    fn cluster_map<'a>(&'a self, url: &'a str) -> BackendFuture<'a, Vec<u8>> {
        Box::pin(async move { self.origins.cluster_map(url).await.map_err(remote::of_cluster) })
    }

    fn cluster_buckets<'a>(&'a self, url: &'a str) -> BackendFuture<'a, Vec<Bucket>> {
        Box::pin(async move { self.origins.cluster_buckets(url).await.map_err(remote::of_cluster) })
    }
}

impl Contents for NodeBackend {
    fn make(&self, call: MakeCall) -> BackendFuture<'_, u64> {
        self.give(weir_handlers::make(call))
    }

    fn read(&self, call: ReadCall) -> BackendFuture<'_, Vec<Result<Vec<u8>, Error>>> {
        self.give(weir_handlers::read(call))
    }

    fn transform_object<'a>(&'a self, call: &'a TransformCall) -> BackendFuture<'a, Option<u64>> {
        self.give(transform::task(call.clone()))
    }
}

impl Files for NodeBackend {
    fn promotable<'a>(&'a self, path: &'a str) -> BackendFuture<'a, Promotable> {
        Box::pin(self.in_promote_dirs(path, |dirs, path| dirs.look(path)))
    }

    fn promotable_dir<'a>(&'a self, path: &'a str) -> BackendFuture<'a, [Vec<String>; 3]> {
        Box::pin(async move {
            let found = self.in_promote_dirs(path, |dirs, path| dirs.list(path)).await?;
            Ok([found.files, found.dirs, found.others])
        })
    }

    fn promote<'a>(&'a self, call: &'a PromoteCall) -> BackendFuture<'a, Option<u64>> {
        self.give(promote::task(call.clone()))
    }

    fn file_state<'a>(&'a self, path: &'a str) -> BackendFuture<'a, FileState> {
        Box::pin(self.in_promote_dirs(path, |dirs, path| dirs.state(path)))
    }

    fn remove_promoted<'a>(&'a self, path: &'a str, was: FileState) -> BackendFuture<'a, ()> {
        Box::pin(self.in_promote_dirs(path, move |dirs, path| dirs.remove(path, was)))
    }
}

impl Mountpaths for NodeBackend {
    fn change_mountpath<'a>(&'a self, change: &'a MountpathChange) -> BackendFuture<'a, ()> {
        Box::pin(self.disk_manager.change(change.clone()))
    }

    fn check_mountpath<'a>(&'a self, path: &'a str, files: usize, errors: usize) -> BackendFuture<'a, ()> {
        let set = self.disks.now();
        Box::pin(async move {
            let not_there = || Error::invalid(format!("mountpath {path} is not in service"));
            let disk = set.find(Path::new(path)).ok_or_else(not_there)?;
            self.health.begin(disk, HealthBounds { files, errors }, self.disk_manager.clone())
        })
    }

    fn wants_resilver(&self) -> Option<u64> {
        let set = self.disks.load();
        (!set.settled && !set.disks.is_empty()).then_some(set.version)
    }

    fn resilver(&self, watch: Arc<dyn Watch>) -> BackendFuture<'_, ()> {
        Box::pin(async move {
            loop {
                match self.walker.resilver(watch.clone()).await {
                    Pass::Settled(version) if self.disk_manager.settled(version).await? => {}
                    Pass::Changed => {}
                    Pass::Settled(_) | Pass::Ended => return Ok(()),
                }
            }
        })
    }

    fn disk_of(&self, bucket: &Bucket, name: &str) -> usize {
        self.disks.load().placed(hrw::object_digest(bucket, name)).unwrap_or(0)
    }
}

impl Cleanup for NodeBackend {
    fn coldest<'a>(
        &'a self,
        mountpath: &'a str,
        buckets: &'a [Bucket],
        unread_since_ns: u64,
    ) -> BackendFuture<'a, Vec<ColdObject>> {
        Box::pin(async move {
            let set = self.disks.now();
            let disk = set.find(Path::new(mountpath));
            let gone = || Error::busy(format!("mountpath {mountpath} is not in service"));
            cleanup::coldest(&self.walker, disk.ok_or_else(gone)?, buckets, unread_since_ns).await
        })
    }

    fn work_files(&self, older: Duration) -> BackendFuture<'_, BTreeMap<String, u64>> {
        Box::pin(async move { cleanup::work_files(&self.walker, &self.disks.now().disks, older).await })
    }

    fn keep_house(&self) -> BackendFuture<'_, ()> {
        Box::pin(async move { cleanup::keep_house(&self.disks.now().disks).await })
    }

    fn drop_idle_appends<'a>(&'a self, bucket: &'a Bucket, since_ns: u64) -> BackendFuture<'a, Vec<u64>> {
        let set = self.disks.now();
        Box::pin(async move { cleanup::drop_idle_appends(&self.walker, &set.disks, bucket, since_ns).await })
    }
}
