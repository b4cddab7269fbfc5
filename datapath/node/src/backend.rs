//! The node's disks and origins as the control core uses them. Disks are reached through the walkers and the
//! committers.

mod count;
mod entries;
mod pages;
mod remote;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use weir_cluster::{FileState, NodeId, Promotable, hrw};
use weir_disks::{CommitError, Disks, HealthBounds, Pass, RingFile, WalkerPort};
use weir_jobs::union;
use weir_origin::OriginsHandle;
use weir_ring::Sender;
use weir_shard::object::{copies, fetch, latest, migration, promote, rebalance, transform};
use weir_shard::records::Recorder;
use weir_shard::{Inbound, PromoteDirs, PromoteError, ShardMetrics, Task};
use weir_store::{Change, Counted, Durability, ListQuery, Record, Terms, UploadInfo, Watch};
use weir_types::{Bucket, Error, ObjectName, OriginKind, Provider};
use weir_work::peer::RenameStep;
use weir_work::{
    Backend, CacheTraffic, Cleanup, ColdObject, Contents, CopyCall, CountCall, DiskCounters, EtlHost,
    FetchReport, Files, Host, KeyState, LocalPage, MakeCall, MountpathChange, MountpathFacts, Mountpaths,
    NodeLoad, Objects, PromoteCall, Queues, ReadCall, Remote, RemoteOrigin, RemotePage, RemoteQuery, Repairs,
    TransformCall, Upload, not_configured,
};

use crate::disk_thread::{DiskManagerPort, Labels};
use crate::health::HealthChecks;
use crate::{cleanup, etl, metrics, mounts};

/// The node's disks, its walker and its origins.
pub(crate) struct NodeBackend {
    pub(crate) disks: Disks,
    pub(crate) walker: WalkerPort,
    pub(crate) disk_manager: DiskManagerPort,
    pub(crate) origins: OriginsHandle,
    pub(crate) cache: Arc<weir_cache::Cache>,
    pub(crate) metrics: Vec<Arc<ShardMetrics>>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) ready: Arc<AtomicBool>,
    /// Channels to the shards. `turn` decides which shard gets the next task.
    pub(crate) shards: Vec<Sender<Inbound>>,
    pub(crate) turn: AtomicUsize,
    /// The directories from which files may be promoted to objects.
    pub(crate) promote: PromoteDirs,
    /// The operator's labels for mountpaths.
    pub(crate) labels: Labels,
    pub(crate) emptied: crate::disk_thread::EmptiedCount,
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
    async fn own(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        upload: Option<String>,
    ) -> Result<Option<u64>, Error> {
        let digest = hrw::object_digest(bucket, name.as_str());
        self.give_to(digest as usize, rebalance::claim(bucket.clone(), name.clone(), upload)).await
    }

    /// Gives a task to the next shard.
    async fn give<T: Send + 'static>(&self, task: Task<T>) -> Result<T, Error> {
        self.give_to(self.turn.fetch_add(1, Ordering::Relaxed), task).await
    }

    /// Gives a task to the shard that `number` selects, modulo the number of shards.
    async fn give_to<T: Send + 'static>(&self, number: usize, task: Task<T>) -> Result<T, Error> {
        let shard = self.shards.get(number % self.shards.len().max(1));
        task.run(shard.ok_or_else(|| Error::busy("no I/O thread is in service"))?).await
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

    fn entries(&self) -> Result<&dyn weir_work::Entries, Error> {
        Ok(self)
    }

    fn records(&self) -> Result<&dyn weir_work::Records, Error> {
        Ok(&*self.recorder)
    }

    fn queues(&self) -> Option<&dyn Queues> {
        Some(self)
    }
}

#[async_trait]
impl Objects for NodeBackend {
    async fn list_page(&self, bucket: &Bucket, query: &ListQuery) -> Result<LocalPage, Error> {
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
    }

    async fn count(&self, call: CountCall) -> Result<Counted, Error> {
        count::count(self, call).await
    }

    async fn object(&self, bucket: &Bucket, name: &ObjectName) -> Result<Option<Record>, Error> {
        for disk in &self.disks.now().disks {
            disk.commits.wait_for_early_answers(bucket).await;
        }
        match self.walker.head(bucket, name).await {
            Ok(record) => Ok(Some(Record::clone(&record))),
            Err(CommitError::Store(error)) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn delete_object(&self, bucket: &Bucket, name: &ObjectName, terms: &Terms) -> Result<bool, Error> {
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
    }

    async fn copy_object(&self, call: &CopyCall) -> Result<Option<u64>, Error> {
        self.give(copies::task(call.clone())).await
    }

    async fn rename_step(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        step: &RenameStep,
    ) -> Result<Option<u64>, Error> {
        self.give(weir_shard::object::rename::task(bucket.clone(), name.clone(), step.clone())).await
    }

    async fn evict_object(&self, bucket: &Bucket, name: &ObjectName) -> Result<bool, Error> {
        self.cache.guard().note_change(hrw::object_digest(bucket, name.as_str()));
        let change = Change::Evict { bucket: bucket.clone(), name: name.clone() };
        match self.walker.change(change).await {
            Ok(_) => Ok(true),
            Err(CommitError::Store(error)) if error.is_not_found() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    async fn own_object(&self, bucket: &Bucket, name: &ObjectName) -> Result<Option<u64>, Error> {
        self.own(bucket, name, None).await
    }

    async fn migrate_object(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        holder: Option<&NodeId>,
    ) -> Result<u64, Error> {
        self.give(migration::task(bucket.clone(), name.clone(), holder.cloned())).await
    }

    async fn own_upload(&self, bucket: &Bucket, name: &ObjectName, id: &str) -> Result<(), Error> {
        self.own(bucket, name, Some(id.to_owned())).await.map(drop)
    }

    async fn is_empty(&self, bucket: &Bucket) -> Result<bool, Error> {
        let one = ListQuery { limit: 1, ..ListQuery::default() };
        Ok(self.list_page(bucket, &one).await?.rows.is_empty())
    }

    async fn settle(&self, bucket: &Bucket) -> Result<(), Error> {
        self.at_all(|| Change::Barrier { bucket: bucket.clone() }).await
    }

    async fn remove_bucket_data(&self, bucket: &Bucket) -> Result<(), Error> {
        self.refuse_away(bucket)?;
        self.at_all(|| Change::DestroyBucket { bucket: bucket.clone() }).await?;
        if bucket.is_remote() {
            self.at_all(|| Change::DestroyBucket { bucket: bucket.blocks() }).await?;
        }
        Ok(())
    }

    async fn uploads(&self, bucket: &Bucket) -> Result<Vec<Upload>, Error> {
        let (set, mut asked) = (self.disks.now(), Vec::new());
        for disk in &set.disks {
            let bucket = bucket.clone();
            asked.push(self.walker.call(disk, move |volume| async move { volume.uploads(&bucket).await }));
        }
        let mut all = Vec::new();
        for found in futures_util::future::try_join_all(asked).await? {
            let listed = |u: UploadInfo| {
                let id_suffix =
                    u.record.custom.get(weir_types::reserved::UPLOAD_ID_SUFFIX).map(str::to_owned);
                Upload { key: u.name, id: u.id, initiated_ns: u.record.created_ns, id_suffix }
            };
            all.extend(found?.into_iter().map(listed));
        }
        all.sort_by(|a, b| (&a.key, a.initiated_ns, &a.id).cmp(&(&b.key, b.initiated_ns, &b.id)));
        // An upload that is moving between disks may be on both.
        all.dedup_by(|a, b| a.id == b.id);
        Ok(all)
    }
}

#[async_trait]
impl Repairs for NodeBackend {
    async fn sync_replicas(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        at: Option<&NodeId>,
    ) -> Result<u64, Error> {
        self.walker.sync_replicas(bucket, name, at).await.map_err(Error::from)
    }

    fn lost_data(&self) -> Option<u64> {
        self.walker.state().replicas.unreported_loss()
    }

    fn has_mirrors(&self) -> bool {
        self.walker.state().replicas.mirror_loss.due().is_none()
    }

    fn loss_is_known(&self, mark: u64) {
        self.walker.state().replicas.loss.seen_to(mark);
    }

    async fn repair_copies(
        &self,
        bucket: &Bucket,
        thorough: bool,
        watch: Arc<dyn Watch>,
    ) -> Result<bool, Error> {
        Ok(self.walker.repair_copies(bucket, thorough, watch).await)
    }

    fn out_of_sync(&self) -> Option<u64> {
        self.walker.state().replicas.out_of_sync.due()
    }

    fn seen_to(&self, mark: u64) {
        self.walker.state().replicas.out_of_sync.seen_to(mark);
    }

    async fn damage(&self, bucket: &Bucket, name: &ObjectName) -> Result<Option<String>, Error> {
        let found = self.walker.damage(bucket, name).await?;
        Ok(found.map(|error| error.to_string()))
    }

    async fn unreadable(&self, entries: &Bucket) -> Result<Vec<ObjectName>, Error> {
        let mut all = std::collections::BTreeSet::new();
        for disk in &self.disks.now().disks {
            let bucket = entries.clone();
            all.extend(self.walker.call(disk, |at| async move { at.unreadable(&bucket).await }).await??);
        }
        Ok(Vec::from_iter(all))
    }

    async fn remove_unreadable(&self, entries: &Bucket, name: &ObjectName) -> Result<(), Error> {
        for disk in &self.disks.now().disks {
            let (bucket, name) = (entries.clone(), name.clone());
            self.walker.call(disk, |at| async move { at.remove_unreadable(&bucket, &name).await }).await??;
        }
        Ok(())
    }
}

#[async_trait]
impl Host for NodeBackend {
    async fn mountpaths(&self) -> Result<Vec<MountpathFacts>, Error> {
        Ok(mounts::all(&self.disks.now(), &self.labels.lock()))
    }

    fn directories(&self) -> Vec<weir_types::BucketName> {
        self.origins.directories()
    }

    fn remote_providers(&self) -> Vec<Provider> {
        Provider::CLOUDS.into_iter().filter(|cloud| self.origins.serves(*cloud)).collect()
    }

    fn load(&self) -> NodeLoad {
        metrics::load(&self.metrics, self.disks.load().disks.len())
    }

    fn counters(&self) -> BTreeMap<String, i64> {
        let mut counters = metrics::counters(&self.metrics);
        let emptied = Some(self.emptied.load(Ordering::Relaxed)).filter(|count| *count > 0);
        counters.extend(emptied.map(|count| (weir_work::EMPTIED_DISKS.into(), count.cast_signed())));
        counters.extend(weir_ring::fallback_reason().map(|_| (weir_work::IO_FALLBACK.into(), 1)));
        counters.extend((!self.disks.load().settled).then(|| (weir_work::UNSETTLED.into(), 1)));
        counters
    }

    fn cache_traffic(&self, sums: &mut CacheTraffic) {
        metrics::cache_traffic(&self.metrics, &self.origins, sums);
        self.cache.revalidations().add_to(&mut sums.buckets);
        if !sums.buckets.is_empty() {
            sums.waits = self.cache.waits().by_bucket();
            sums.waits.retain(|bucket, _| sums.buckets.contains_key(bucket));
        }
    }

    fn disk_counters(&self) -> BTreeMap<String, DiskCounters> {
        self.disks.load().disks.iter().filter_map(|disk| mounts::disk(&disk.path)).collect()
    }

    fn metrics_text(&self) -> String {
        metrics::text(&self.metrics, &self.recorder, &self.disks.now(), self.emptied.load(Ordering::Relaxed))
    }

    fn request_stop(&self) {
        crate::signals::ask_to_stop();
    }

    fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Relaxed)
    }
}

#[async_trait]
impl Remote for NodeBackend {
    async fn remote_page(&self, bucket: &Bucket, query: &RemoteQuery) -> Result<RemotePage, Error> {
        remote::page(self, bucket, query).await
    }

    async fn remote_head(&self, bucket: &Bucket, origin: &RemoteOrigin) -> Result<(), Error> {
        remote::look(self, bucket, origin).await
    }

    async fn remote_probe(&self, bucket: &Bucket, name: &ObjectName) -> Result<(), Error> {
        remote::probe(self, bucket, name).await
    }

    async fn remote_exists(&self, bucket: &Bucket) -> Result<bool, Error> {
        remote::exists(self, bucket).await
    }

    async fn remote_uploads(
        &self,
        bucket: &Bucket,
        origin: &RemoteOrigin,
        prefix: &str,
    ) -> Result<Vec<Upload>, Error> {
        remote::uploads(self, bucket, origin, prefix).await
    }

    async fn remote_versions(
        &self,
        bucket: &Bucket,
        origin: &RemoteOrigin,
        query: weir_types::VersionsQuery,
    ) -> Result<Option<weir_types::VersionsPage>, Error> {
        remote::versions(self, bucket, origin, query).await
    }

    async fn remote_region(
        &self,
        bucket: &Bucket,
        origin: &RemoteOrigin,
        may_be_cached: bool,
    ) -> Result<Option<String>, Error> {
        remote::region(self, bucket, origin, may_be_cached).await.map(Some)
    }

    async fn create_remote_bucket(
        &self,
        bucket: &Bucket,
        origin: &RemoteOrigin,
        configuration: Vec<u8>,
    ) -> Result<bool, Error> {
        remote::create(self, bucket, origin, configuration).await
    }

    async fn delete_remote_bucket(&self, bucket: &Bucket, origin: &RemoteOrigin) -> Result<(), Error> {
        remote::delete(self, bucket, origin).await
    }

    async fn remote_setting(
        &self,
        bucket: &Bucket,
        origin: &RemoteOrigin,
        name: &'static str,
    ) -> Result<Option<Vec<u8>>, Error> {
        remote::setting(self, bucket, origin, name).await
    }

    async fn remote_buckets(&self, kind: OriginKind) -> Result<Vec<Bucket>, Error> {
        remote::buckets(self, kind).await
    }

    async fn delete_remote(
        &self,
        bucket: &Bucket,
        objects: Vec<ObjectName>,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        self.give(weir_shard::object::remote_write::delete_many(bucket.clone(), objects)).await
    }

    async fn fetch_objects(&self, bucket: &Bucket, names: Vec<ObjectName>) -> Result<FetchReport, Error> {
        self.give(fetch::task(bucket.clone(), names)).await
    }

    async fn note_events(&self, bucket: &Bucket, names: Vec<ObjectName>) -> Result<(), Error> {
        self.give(latest::note_events(bucket.clone(), names)).await
    }

    async fn resolve_key(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
    ) -> Result<(KeyState, Option<Record>), Error> {
        self.give(fetch::resolve(bucket.clone(), name.clone())).await
    }

    async fn evict_versions(&self, bucket: &Bucket, prefix: &str, is_name: bool) -> Result<u64, Error> {
        // The eviction of one name has ended the answers about it already.
        if !is_name {
            self.cache.forget_answers(bucket, |name| name.starts_with(prefix));
        }
        let evicted = self.walker.state().blocks.remove_versions(bucket, prefix, is_name).await;
        evicted.ok_or_else(|| Error::busy("a disk is too busy"))
    }

    async fn cluster_map(&self, url: &str) -> Result<Vec<u8>, Error> {
        self.origins.cluster_map(url).await.map_err(remote::of_cluster)
    }

    async fn cluster_buckets(&self, url: &str) -> Result<Vec<Bucket>, Error> {
        self.origins.cluster_buckets(url).await.map_err(remote::of_cluster)
    }
}

#[async_trait]
impl Queues for NodeBackend {
    fn urls(&self) -> Vec<String> {
        self.origins.event_queues()
    }

    async fn receive(&self, url: &str) -> Result<Vec<(String, String)>, Error> {
        let messages = self.origins.receive_events(url).await?;
        Ok(messages.into_iter().map(|message| (message.receipt_handle, message.body)).collect())
    }

    async fn delete(&self, url: &str, receipts: Vec<String>) -> Result<(), Error> {
        Ok(self.origins.delete_events(url, receipts).await?)
    }
}

#[async_trait]
impl Contents for NodeBackend {
    async fn make(&self, call: MakeCall) -> Result<u64, Error> {
        self.give(weir_handlers::make(call)).await
    }

    async fn read(&self, call: ReadCall) -> Result<Vec<Result<Vec<u8>, Error>>, Error> {
        self.give(weir_handlers::read(call)).await
    }

    async fn transform_object(&self, call: &TransformCall) -> Result<Option<u64>, Error> {
        self.give(transform::task(call.clone())).await
    }
}

#[async_trait]
impl Files for NodeBackend {
    async fn promotable(&self, path: &str) -> Result<Promotable, Error> {
        self.in_promote_dirs(path, |dirs, path| dirs.look(path)).await
    }

    async fn promotable_dir(&self, path: &str) -> Result<[Vec<String>; 3], Error> {
        let found = self.in_promote_dirs(path, |dirs, path| dirs.list(path)).await?;
        Ok([found.files, found.dirs, found.others])
    }

    async fn promote(&self, call: &PromoteCall) -> Result<Option<u64>, Error> {
        self.give(promote::task(call.clone())).await
    }

    async fn file_state(&self, path: &str) -> Result<FileState, Error> {
        self.in_promote_dirs(path, |dirs, path| dirs.state(path)).await
    }

    async fn remove_promoted(&self, path: &str, was: FileState) -> Result<(), Error> {
        self.in_promote_dirs(path, move |dirs, path| dirs.remove(path, was)).await
    }
}

#[async_trait]
impl Mountpaths for NodeBackend {
    async fn change_mountpath(&self, change: &MountpathChange) -> Result<(), Error> {
        self.disk_manager.change(change.clone()).await
    }

    async fn check_mountpath(&self, path: &str, files: usize, errors: usize) -> Result<(), Error> {
        let set = self.disks.now();

        let not_there = || Error::invalid(format!("mountpath {path} is not in service"));
        let disk = set.find(Path::new(path)).ok_or_else(not_there)?;
        self.health.begin(disk, HealthBounds { files, errors }, self.disk_manager.clone())
    }

    fn wants_resilver(&self) -> Option<u64> {
        let set = self.disks.load();
        (!set.settled && !set.disks.is_empty()).then_some(set.version)
    }

    async fn resilver(&self, watch: Arc<dyn Watch>) -> Result<(), Error> {
        loop {
            match self.walker.resilver(watch.clone()).await {
                Pass::Settled(version) if self.disk_manager.settled(version).await? => {}
                Pass::Changed => {}
                Pass::Settled(_) | Pass::Ended => return Ok(()),
            }
        }
    }

    fn disk_of(&self, bucket: &Bucket, name: &str) -> usize {
        self.disks.load().placed(hrw::object_digest(bucket, name)).unwrap_or(0)
    }
}

#[async_trait]
impl Cleanup for NodeBackend {
    async fn coldest(
        &self,
        mountpath: &str,
        buckets: &[Bucket],
        unread_since_ns: u64,
    ) -> Result<Vec<ColdObject>, Error> {
        let set = self.disks.now();
        let disk = set.find(Path::new(mountpath));
        let gone = || Error::busy(format!("mountpath {mountpath} is not in service"));
        cleanup::coldest(&self.walker, disk.ok_or_else(gone)?, buckets, unread_since_ns).await
    }

    async fn work_files(&self, older: Duration) -> Result<BTreeMap<String, u64>, Error> {
        cleanup::work_files(&self.walker, &self.disks.now().disks, older).await
    }

    async fn keep_house(&self) -> Result<(), Error> {
        cleanup::keep_house(&self.disks.now().disks).await
    }

    async fn drop_upload(&self, bucket: &Bucket, name: &ObjectName, id: &str) -> Result<(), Error> {
        for disk in cleanup::usable(&self.disks.now().disks) {
            cleanup::drop_upload(&disk, bucket, name.clone(), id.to_owned()).await?;
        }
        Ok(())
    }

    async fn drop_uploads(
        &self,
        bucket: &Bucket,
        has_ended: &weir_work::UploadTest<'_>,
    ) -> Result<usize, Error> {
        cleanup::drop_uploads(&self.walker, &self.disks.now().disks, bucket, has_ended).await
    }

    async fn drop_idle_appends(&self, bucket: &Bucket, since_ns: u64) -> Result<Vec<u64>, Error> {
        let set = self.disks.now();
        cleanup::drop_idle_appends(&self.walker, &set.disks, bucket, since_ns).await
    }
}
