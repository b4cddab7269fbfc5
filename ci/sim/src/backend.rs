//! The simulated target's [`Backend`]: the interface through which jobs and the control core use it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use futures_channel::oneshot;
use futures_util::future::BoxFuture;
use weir_agreement::runtime;
use weir_cluster::{DownloadOrder, Job, NodeId, Reach};
use weir_jobs::{Core, Progress, Web, count_by_pages};
use weir_replicas::{Named, moves};
use weir_store::{Change, Counted, ListQuery, ListedObject, Page, Record, Rows, StoreError, Terms, Watch};
use weir_types::{Bucket, Error, ObjectName, OriginKind, Provider, VersionsPage, VersionsQuery};
use weir_work::{
    Backend, CacheTraffic, Cleanup, Contents, CopyCall, CountCall, DiskCounters, EtlHost, FetchReport, Files,
    Host, LocalPage, MountpathFacts, Mountpaths, NodeLoad, Objects, Place, Remote, RemoteOrigin, RemotePage,
    RemoteQuery, Repairs, Upload, unsupported,
};

use crate::cached::Call;
use crate::content::SCALE;
use crate::origin;
use crate::shard::{Op, Shard, found};
use crate::store::File;
use crate::target::ThisTarget;
use crate::world::World;

/// A simulated process, as its jobs use it.
pub(super) struct Node(pub(super) Arc<Shard>);

impl Node {
    /// Runs work in a task of its own, as a node gives it to a shard or a walker. The work outlives its caller.
    pub(super) fn run<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&Shard) -> Result<T, StoreError> + 'static,
    ) -> BoxFuture<'static, Result<T, Error>> {
        let (shard, (tell, told)) = (self.0.clone(), oneshot::channel());
        World::spawn_here(async move { drop(tell.send(work(&shard).await)) });
        Box::pin(async { Ok(told.await.unwrap_or(Err(StoreError::Unavailable("the process has ended")))?) })
    }

    fn commit(&self, change: Change<File>) -> BoxFuture<'static, Result<(), Error>> {
        self.run(async |shard| shard.store.commit(change, None, runtime::now_ns()).await.map(drop))
    }
}

impl Backend for Node {
    fn remote(&self) -> Result<&dyn Remote, Error> {
        Ok(self)
    }

    fn entries(&self) -> Result<&dyn weir_work::Entries, Error> {
        Ok(self)
    }

    fn contents(&self) -> Result<&dyn Contents, Error> {
        Err(unsupported("work on contents"))
    }

    fn files(&self) -> Result<&dyn Files, Error> {
        Err(unsupported("promote"))
    }

    fn mountpath_set(&self) -> Result<&dyn Mountpaths, Error> {
        Err(unsupported("a change of mountpaths"))
    }

    fn cleanup(&self) -> Result<&dyn Cleanup, Error> {
        Err(unsupported("cleanup"))
    }

    fn etls(&self) -> Option<&dyn EtlHost> {
        None
    }
}

#[async_trait]
impl Objects for Node {
    async fn list_page(&self, bucket: &Bucket, query: &ListQuery) -> Result<LocalPage, Error> {
        let (bucket, query) = (bucket.clone(), query.clone());
        self.run(async move |shard| {
            shard.state.has_replicas(&bucket)?;
            let (page, mut rows) = (shard.store.volume.list(&bucket, &query).await?, Rows::default());
            if bucket.is_remote() || bucket.holds_entries() {
                return Ok(LocalPage::at(Place::default(), page));
            }
            for row in page.rows.iter() {
                // A sync reads from the size whether an object may have slices.
                let ListedObject { size, commit, modified_ns, .. } = row.object()?;
                rows.push_record(
                    row.name,
                    0,
                    &Record { size: size * SCALE, commit, modified_ns, ..Record::default() },
                );
            }
            Ok(LocalPage::at(Place::default(), Page { rows, ..page }))
        })
        .await
    }

    async fn count(&self, call: CountCall) -> Result<Counted, Error> {
        count_by_pages(self, call).await
    }

    async fn object(&self, bucket: &Bucket, name: &ObjectName) -> Result<Option<Record>, Error> {
        let (bucket, name) = (bucket.clone(), name.clone());
        self.run(async move |shard| {
            found(shard.store.volume.head(&bucket, &name).await.map(Arc::unwrap_or_clone))
        })
        .await
    }

    async fn delete_object(&self, bucket: &Bucket, name: &ObjectName, _terms: &Terms) -> Result<bool, Error> {
        let key = (bucket.clone(), name.clone());
        self.run(async move |shard| Ok(found(shard.place(&key)?.write(Op::Delete).await)?.is_some())).await
    }

    async fn copy_object(&self, call: &CopyCall) -> Result<Option<u64>, Error> {
        let (from, to) = ((call.from.clone(), call.name.clone()), (call.to.clone(), call.as_name.clone()));
        self.run(async move |shard| Ok(shard.copy(&from, &to).await?.then_some(1))).await
    }

    async fn evict_object(&self, bucket: &Bucket, name: &ObjectName) -> Result<bool, Error> {
        let (bucket, name) = (bucket.clone(), name.clone());
        self.run(async move |shard| {
            shard.cache.guard().note_change(Named::new(&bucket, &name).digest);
            let evicted = shard.store.commit(Change::Evict { bucket, name }, None, runtime::now_ns()).await;
            Ok(found(evicted)?.is_some())
        })
        .await
    }

    async fn own_object(&self, bucket: &Bucket, name: &ObjectName) -> Result<Option<u64>, Error> {
        let key = (bucket.clone(), name.clone());
        self.run(async move |shard| moves::take_over(&shard.own_place(&key)?).await).await
    }

    async fn migrate_object(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        holder: Option<&NodeId>,
    ) -> Result<u64, Error> {
        let (key, holder) = ((bucket.clone(), name.clone()), holder.cloned());
        self.run(async move |shard| shard.own_place(&key)?.migrate(holder.as_ref()).await).await
    }

    async fn own_upload(&self, _: &Bucket, _: &ObjectName, _: &str) -> Result<(), Error> {
        Ok(())
    }

    async fn is_empty(&self, bucket: &Bucket) -> Result<bool, Error> {
        let one = ListQuery { limit: 1, ..ListQuery::default() };
        Ok(self.list_page(bucket, &one).await?.rows.is_empty())
    }

    async fn settle(&self, bucket: &Bucket) -> Result<(), Error> {
        self.commit(Change::Barrier { bucket: bucket.clone() }).await
    }

    async fn remove_bucket_data(&self, bucket: &Bucket) -> Result<(), Error> {
        self.commit(Change::DestroyBucket { bucket: bucket.clone() }).await
    }

    async fn uploads(&self, _bucket: &Bucket) -> Result<Vec<Upload>, Error> {
        Ok(Vec::new())
    }
}

#[async_trait]
impl Remote for Node {
    async fn remote_page(&self, _: &Bucket, query: &RemoteQuery) -> Result<RemotePage, Error> {
        origin::list(query).await
    }

    async fn remote_versions(
        &self,
        _: &Bucket,
        _: &RemoteOrigin,
        _: VersionsQuery,
    ) -> Result<Option<VersionsPage>, Error> {
        Ok(None)
    }

    async fn remote_head(&self, _: &Bucket, _: &RemoteOrigin) -> Result<(), Error> {
        Ok(())
    }

    async fn remote_exists(&self, _: &Bucket) -> Result<bool, Error> {
        Ok(false)
    }

    async fn remote_setting(
        &self,
        _: &Bucket,
        _: &RemoteOrigin,
        _: &'static str,
    ) -> Result<Option<Vec<u8>>, Error> {
        Ok(None)
    }

    async fn remote_buckets(&self, _: OriginKind) -> Result<Vec<Bucket>, Error> {
        Ok(Vec::new())
    }

    async fn delete_remote(&self, _: &Bucket, _: Vec<ObjectName>) -> Result<Vec<Result<(), Error>>, Error> {
        Err(unsupported("deleting many remote objects"))
    }

    async fn fetch_objects(&self, _: &Bucket, _: Vec<ObjectName>) -> Result<FetchReport, Error> {
        Err(unsupported("prefetch"))
    }

    async fn note_events(&self, bucket: &Bucket, names: Vec<ObjectName>) -> Result<(), Error> {
        for name in names {
            let key = (bucket.clone(), name);
            self.run(async move |shard| shard.serve_remote(&key, Call::Event).await).await?;
        }
        Ok(())
    }

    async fn resolve_key(
        &self,
        _: &Bucket,
        _: &ObjectName,
    ) -> Result<(weir_work::KeyState, Option<Record>), Error> {
        Err(unsupported("a job on single remote objects"))
    }

    async fn evict_versions(&self, _: &Bucket, _: &str, _: bool) -> Result<u64, Error> {
        Ok(0)
    }

    async fn cluster_map(&self, _: &str) -> Result<Vec<u8>, Error> {
        Err(unsupported("another cluster"))
    }

    async fn cluster_buckets(&self, _: &str) -> Result<Vec<Bucket>, Error> {
        Err(unsupported("another cluster"))
    }
}

#[async_trait]
impl Repairs for Node {
    async fn sync_replicas(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        at: Option<&NodeId>,
    ) -> Result<u64, Error> {
        let (bucket, name, at) = (bucket.clone(), name.clone(), at.cloned());
        self.run(async move |shard| {
            weir_replicas::sync(&ThisTarget::of(shard), Named::new(&bucket, &name), at.as_ref()).await
        })
        .await
    }

    fn lost_data(&self) -> Option<u64> {
        self.0.state.unreported_loss()
    }

    fn loss_is_known(&self, mark: u64) {
        self.0.state.loss.seen_to(mark);
        self.0.disks.note_known();
    }

    async fn repair_copies(&self, _: &Bucket, _: bool, _: Arc<dyn Watch>) -> Result<bool, Error> {
        Ok(true)
    }

    fn out_of_sync(&self) -> Option<u64> {
        self.0.state.out_of_sync.due()
    }

    fn seen_to(&self, mark: u64) {
        self.0.state.out_of_sync.seen_to(mark);
    }

    async fn damage(&self, _: &Bucket, _: &ObjectName) -> Result<Option<String>, Error> {
        Ok(None)
    }
}

#[async_trait]
impl Host for Node {
    async fn mountpaths(&self) -> Result<Vec<MountpathFacts>, Error> {
        Ok(Vec::new())
    }

    fn remote_providers(&self) -> Vec<Provider> {
        Vec::new()
    }

    fn load(&self) -> NodeLoad {
        NodeLoad::default()
    }

    fn counters(&self) -> BTreeMap<String, i64> {
        BTreeMap::new()
    }

    fn cache_traffic(&self, _: &mut CacheTraffic) {}

    fn disk_counters(&self) -> BTreeMap<String, DiskCounters> {
        BTreeMap::new()
    }

    fn metrics_text(&self) -> String {
        String::new()
    }

    fn request_stop(&self) {
        self.0.stop_asked.store(true, Ordering::Relaxed);
    }

    fn is_ready(&self) -> bool {
        self.0.is_open()
    }
}

/// The simulation has no web servers.
pub(super) struct NoWeb;

impl Web for NoWeb {
    fn download<'a>(
        &'a self,
        _: &'a Core,
        _: &'a Job,
        _: &'a DownloadOrder,
        progress: &'a Progress,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async { progress.fail("downloads are not simulated".into()) })
    }

    fn small_file<'a>(&'a self, _: &'a str, _: Reach, _: u64) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(async { Err("downloads are not simulated".into()) })
    }
}
