//! The node's disks and origins as the control core uses them. Disks are reached through the walkers and the
//! committers.

mod copies;
mod count;
mod fetch;
mod pages;
mod pieces;
mod remote;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_channel::oneshot;
use weir_cluster::{FileState, NodeId, Promotable, hrw};
use weir_disks::{CommitError, Disks, HealthBounds, Pass, RingFile, WalkerPort};
use weir_jobs::union;
use weir_origin::OriginsHandle;
use weir_ring::Sender;
use weir_shard::{ClaimTask, FetchTask, Inbound, PromoteDirs, PromoteError, PromoteTask, ShardMetrics};
use weir_store::{Change, Counted, Durability, ListQuery, Record, Terms, UploadInfo, Watch};
use weir_types::{Bucket, ObjectName, OriginKind, Provider};
use weir_work::{
    Backend, BackendError, BackendFuture, CacheTraffic, ColdObject, CopyCall, CountCall, DiskCounters,
    EtlHost, FetchReport, LocalPage, MakeCall, MountpathChange, MountpathFacts, PromoteCall, ReadCall,
    RemoteOrigin, RemotePage, RemoteQuery, TransformCall, Unread, Upload,
};

use remote::remote_bucket;

use crate::disk_thread::{DiskManagerPort, Labels};
use crate::failures::{commit_error, no_room, outcome};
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
    fn refuse_away(&self, bucket: &Bucket) -> Result<(), BackendError> {
        if bucket.slices_of().is_some() || self.walker.state().replicas.has_replicas(bucket)? {
            return Ok(());
        }
        match self.disks.load().away.first().filter(|_| !bucket.is_remote() && !bucket.holds_blocks()) {
            Some(away) => Err(BackendError::Busy(format!(
                "mountpath {} is out of service: enable it, or detach it to give up its objects",
                away.path.display()
            ))),
            None => Ok(()),
        }
    }

    /// Sends a change to every disk. If the disk set changed meanwhile, sends the change again to every disk of the new
    /// set.
    async fn at_all(&self, change: impl Fn() -> Change<RingFile>) -> Result<(), BackendError> {
        loop {
            let set = self.disks.now();
            let done = set.disks.iter().map(|disk| disk.commits.change(change()));
            futures_util::future::try_join_all(done).await.map_err(commit_error)?;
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
    ) -> Result<T, BackendError> {
        let set = self.disks.now();
        let disk = set.disks.first().ok_or_else(|| BackendError::Busy("no disk is in service".into()))?;
        let (dirs, path) = (self.promote.clone(), path.to_owned());
        let done = self.walker.call(disk, move |_| async move { work(&dirs, &path) });
        done.await.map_err(commit_error)?.map_err(|error| BackendError::Failed(error.to_string()))
    }

    /// Fetches an object that this node owns, or an upload of that object, from other targets that may hold it. Returns
    /// the size of the object if one was fetched.
    async fn own(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        upload: Option<String>,
    ) -> Result<Option<u64>, BackendError> {
        let busy = |what: &str| BackendError::Busy(what.into());
        let digest = hrw::object_digest(bucket, name.as_str());
        let shard = self.shards.get((digest % self.shards.len().max(1) as u64) as usize);
        let shard = shard.ok_or_else(|| busy("no shard is in service"))?;
        let (tell, told) = oneshot::channel();
        let claim_task = ClaimTask { bucket: bucket.clone(), name: name.clone(), upload, tell };
        shard.send(Inbound::ClaimTask(claim_task)).map_err(|_| busy("the shard's queue is full"))?;
        told.await.map_err(|_| busy("the shard's queue is full"))?.map_err(BackendError::Busy)
    }

    /// Gives a task to the next shard.
    fn give(&self, work: Inbound) -> Result<(), BackendError> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) % self.shards.len().max(1);
        let shard = self.shards.get(turn).ok_or_else(no_room)?;
        shard.send(work).map_err(|_| no_room())
    }

    fn origin(&self, kind: OriginKind) -> Result<&OriginsHandle, BackendError> {
        self.origins.serves(kind).then_some(&self.origins).ok_or(BackendError::NotConfigured(kind))
    }
}

impl Backend for NodeBackend {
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
                Err(error) => Err(commit_error(error)),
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
                Err(error) => Err(commit_error(error)),
            }
        })
    }

    fn delete_remote<'a>(
        &'a self,
        bucket: &'a Bucket,
        origin: &'a RemoteOrigin,
        objects: Vec<ObjectName>,
    ) -> BackendFuture<'a, Vec<Result<(), BackendError>>> {
        Box::pin(remote::delete(self, bucket, remote_bucket(bucket, origin), objects))
    }

    fn copy_object<'a>(&'a self, call: &'a CopyCall) -> BackendFuture<'a, Option<u64>> {
        Box::pin(copies::copy(self, call))
    }

    fn make(&self, call: MakeCall) -> BackendFuture<'_, u64> {
        Box::pin(pieces::make(self, call))
    }

    fn read(&self, call: ReadCall) -> BackendFuture<'_, Vec<Result<Vec<u8>, Unread>>> {
        Box::pin(pieces::read(self, call))
    }

    fn transform_object<'a>(&'a self, call: &'a TransformCall) -> BackendFuture<'a, Option<u64>> {
        Box::pin(copies::transform(self, call))
    }

    fn etls(&self) -> Option<&dyn EtlHost> {
        self.etl.as_ref().map(|host| host as &dyn EtlHost)
    }

    fn fetch_object<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
    ) -> BackendFuture<'a, Option<u64>> {
        Box::pin(fetch::one(self, bucket, name))
    }

    fn fetch_objects<'a>(
        &'a self,
        bucket: &'a Bucket,
        names: Vec<ObjectName>,
    ) -> BackendFuture<'a, FetchReport> {
        Box::pin(fetch::many(self, bucket, names))
    }

    fn promotable<'a>(&'a self, path: &'a str) -> BackendFuture<'a, Promotable> {
        Box::pin(self.in_promote_dirs(path, |dirs, path| dirs.look(path)))
    }

    fn promotable_dir<'a>(&'a self, path: &'a str) -> BackendFuture<'a, [Vec<String>; 3]> {
        Box::pin(async move {
            let found = self.in_promote_dirs(path, |dirs, path| dirs.list(path)).await?;
            Ok([found.files, found.dirs, found.others])
        })
    }

    fn file_state<'a>(&'a self, path: &'a str) -> BackendFuture<'a, FileState> {
        Box::pin(self.in_promote_dirs(path, |dirs, path| dirs.state(path)))
    }

    fn remove_promoted<'a>(&'a self, path: &'a str, was: FileState) -> BackendFuture<'a, ()> {
        Box::pin(self.in_promote_dirs(path, move |dirs, path| dirs.remove(path, was)))
    }

    fn promote<'a>(&'a self, call: &'a PromoteCall) -> BackendFuture<'a, Option<u64>> {
        Box::pin(async move {
            let (done, promoted) = oneshot::channel();
            let PromoteCall { bucket, name, file, from, overwrite } = call.clone();
            let task = PromoteTask { bucket, name, file, from, overwrite, done };
            self.give(Inbound::Promote(task))?;
            outcome(promoted.await)
        })
    }

    fn own_object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, Option<u64>> {
        Box::pin(self.own(bucket, name, None))
    }

    fn own_upload<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        id: &'a str,
    ) -> BackendFuture<'a, ()> {
        Box::pin(async move { self.own(bucket, name, Some(id.to_owned())).await.map(drop) })
    }

    fn sync_replicas<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        at: Option<&'a NodeId>,
    ) -> BackendFuture<'a, u64> {
        Box::pin(async move { self.walker.sync_replicas(bucket, name, at).await.map_err(commit_error) })
    }

    fn lost_data(&self) -> Option<u64> {
        self.walker.state().replicas.unreported_loss()
    }

    fn loss_is_known(&self, mark: u64) {
        self.walker.state().replicas.loss.seen_to(mark);
    }

    fn evict_object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, bool> {
        Box::pin(async move {
            self.origins.guard().note_change(bucket, name);
            let change = Change::Evict { bucket: bucket.clone(), name: name.clone() };
            match self.walker.change(change).await {
                Ok(_) => Ok(true),
                Err(CommitError::Store(error)) if error.is_not_found() => Ok(false),
                Err(error) => Err(commit_error(error)),
            }
        })
    }

    fn coldest<'a>(
        &'a self,
        mountpath: &'a str,
        buckets: &'a [Bucket],
        unread_since_ns: u64,
    ) -> BackendFuture<'a, Vec<ColdObject>> {
        Box::pin(async move {
            let set = self.disks.now();
            let disk = set.find(Path::new(mountpath));
            let gone = || BackendError::Busy(format!("mountpath {mountpath} is not in service"));
            cleanup::coldest(&self.walker, disk.ok_or_else(gone)?, buckets, unread_since_ns).await
        })
    }

    fn work_files(&self, older: Duration) -> BackendFuture<'_, BTreeMap<String, u64>> {
        Box::pin(async move { cleanup::work_files(&self.walker, &self.disks.now().disks, older).await })
    }

    fn keep_house(&self) -> BackendFuture<'_, ()> {
        Box::pin(async move { cleanup::keep_house(&self.disks.now().disks).await })
    }

    fn disk_of(&self, bucket: &Bucket, name: &str) -> usize {
        self.disks.load().placed(hrw::object_digest(bucket, name)).unwrap_or(0)
    }

    fn load(&self) -> weir_work::NodeLoad {
        metrics::load(&self.metrics, self.disks.load().disks.len())
    }

    fn drop_idle_appends<'a>(&'a self, bucket: &'a Bucket, since_ns: u64) -> BackendFuture<'a, Vec<u64>> {
        let set = self.disks.now();
        Box::pin(async move { cleanup::drop_idle_appends(&self.walker, &set.disks, bucket, since_ns).await })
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
            for found in futures_util::future::try_join_all(asked).await.map_err(commit_error)? {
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

    fn mountpaths(&self) -> BackendFuture<'_, Vec<MountpathFacts>> {
        Box::pin(async move { Ok(mounts::all(&self.disks.now(), &self.labels.lock())) })
    }

    fn change_mountpath<'a>(&'a self, change: &'a MountpathChange) -> BackendFuture<'a, ()> {
        Box::pin(self.disk_manager.change(change.clone()))
    }

    fn check_mountpath<'a>(&'a self, path: &'a str, files: usize, errors: usize) -> BackendFuture<'a, ()> {
        let set = self.disks.now();
        Box::pin(async move {
            let not_there = || BackendError::Mountpath(format!("mountpath {path} is not in service"));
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
            let found = self.walker.damage(bucket, name).await.map_err(commit_error)?;
            Ok(found.map(|error| error.to_string()))
        })
    }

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

    fn remote_providers(&self) -> Vec<Provider> {
        Provider::CLOUDS.into_iter().filter(|cloud| self.origins.serves(*cloud)).collect()
    }

    fn cluster_map<'a>(&'a self, url: &'a str) -> BackendFuture<'a, Vec<u8>> {
        Box::pin(async move { self.origins.cluster_map(url).await.map_err(remote::of_cluster) })
    }

    fn cluster_buckets<'a>(&'a self, url: &'a str) -> BackendFuture<'a, Vec<Bucket>> {
        Box::pin(async move { self.origins.cluster_buckets(url).await.map_err(remote::of_cluster) })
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
