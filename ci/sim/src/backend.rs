//! The simulated target's [`Backend`]: the interface through which jobs and the control core use it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_channel::oneshot;
use futures_util::future::BoxFuture;
use weir_agreement::runtime;
use weir_cluster::{DownloadOrder, Job, NodeId, Reach};
use weir_jobs::{Core, Progress, Web, count_by_pages};
use weir_replicas::{Named, moves};
use weir_store::{Change, Counted, ListQuery, ListedObject, Page, Record, Rows, StoreError, Terms, Watch};
use weir_types::{Bucket, Error, ObjectName, Provider};
use weir_work::{
    Backend, BackendFuture, CacheTraffic, Cleanup, Contents, CopyCall, CountCall, DiskCounters, EtlHost,
    Files, Host, LocalPage, MountpathFacts, Mountpaths, NodeLoad, Objects, Place, Remote, Repairs, Upload,
    unsupported,
};

use crate::content::SCALE;
use crate::shard::{Op, Shard, found};
use crate::store::File;
use crate::target::ThisTarget;
use crate::world::World;

/// A simulated process, as its jobs use it.
pub(super) struct Node(pub(super) Arc<Shard>);

impl Node {
    /// Runs work in a task of its own, as a node gives it to a shard or a walker. The work outlives its caller.
    fn run<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&Shard) -> Result<T, StoreError> + 'static,
    ) -> BackendFuture<'static, T> {
        let (shard, (tell, told)) = (self.0.clone(), oneshot::channel());
        World::spawn_here(async move { drop(tell.send(work(&shard).await)) });
        Box::pin(async { Ok(told.await.unwrap_or(Err(StoreError::Unavailable("the process has ended")))?) })
    }

    fn commit(&self, change: Change<File>) -> BackendFuture<'static, ()> {
        self.run(async |shard| shard.store.commit(change, None, runtime::now_ns()).await.map(drop))
    }
}

impl Backend for Node {
    fn remote(&self) -> Result<&dyn Remote, Error> {
        Err(unsupported("a remote bucket"))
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

impl Objects for Node {
    fn list_page<'a>(&'a self, bucket: &'a Bucket, query: &'a ListQuery) -> BackendFuture<'a, LocalPage> {
        let (bucket, query) = (bucket.clone(), query.clone());
        self.run(async move |shard| {
            shard.state.has_replicas(&bucket)?;
            let (page, mut rows) = (shard.store.volume.list(&bucket, &query).await?, Rows::default());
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
    }

    fn count(&self, call: CountCall) -> BackendFuture<'_, Counted> {
        Box::pin(count_by_pages(self, call))
    }

    fn object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, Option<Record>> {
        let (bucket, name) = (bucket.clone(), name.clone());
        self.run(async move |shard| {
            found(shard.store.volume.head(&bucket, &name).await.map(Arc::unwrap_or_clone))
        })
    }

    fn delete_object<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        _terms: &'a Terms,
    ) -> BackendFuture<'a, bool> {
        let key = (bucket.clone(), name.clone());
        self.run(async move |shard| Ok(found(shard.place(&key)?.write(Op::Delete).await)?.is_some()))
    }

    fn copy_object<'a>(&'a self, call: &'a CopyCall) -> BackendFuture<'a, Option<u64>> {
        let (from, to) = ((call.from.clone(), call.name.clone()), (call.to.clone(), call.as_name.clone()));
        self.run(async move |shard| Ok(shard.copy(&from, &to).await?.then_some(1)))
    }

    fn evict_object<'a>(&'a self, _: &'a Bucket, _: &'a ObjectName) -> BackendFuture<'a, bool> {
        Box::pin(async { Err(Error::internal("remote buckets are not simulated")) })
    }

    fn own_object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, Option<u64>> {
        let key = (bucket.clone(), name.clone());
        self.run(async move |shard| moves::gather(&shard.own_place(&key)?).await)
    }

    fn own_upload<'a>(&'a self, _: &'a Bucket, _: &'a ObjectName, _: &'a str) -> BackendFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn is_empty<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, bool> {
        let one = ListQuery { limit: 1, ..ListQuery::default() };
        Box::pin(async move { Ok(self.list_page(bucket, &one).await?.rows.is_empty()) })
    }

    fn settle<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, ()> {
        self.commit(Change::Barrier { bucket: bucket.clone() })
    }

    fn remove_bucket_data<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, ()> {
        self.commit(Change::DestroyBucket { bucket: bucket.clone() })
    }

    fn uploads<'a>(&'a self, _bucket: &'a Bucket) -> BackendFuture<'a, Vec<Upload>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}

impl Repairs for Node {
    fn sync_replicas<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        at: Option<&'a NodeId>,
    ) -> BackendFuture<'a, u64> {
        let (bucket, name, at) = (bucket.clone(), name.clone(), at.cloned());
        self.run(async move |shard| {
            weir_replicas::sync(&ThisTarget::of(shard), Named::new(&bucket, &name), at.as_ref()).await
        })
    }

    fn lost_data(&self) -> Option<u64> {
        self.0.state.unreported_loss()
    }

    fn loss_is_known(&self, mark: u64) {
        self.0.state.loss.seen_to(mark);
        self.0.disks.note_known();
    }

    fn repair_copies<'a>(&'a self, _: &'a Bucket, _: bool, _: Arc<dyn Watch>) -> BackendFuture<'a, bool> {
        Box::pin(async { Ok(true) })
    }

    fn out_of_sync(&self) -> Option<u64> {
        self.0.state.out_of_sync.due()
    }

    fn seen_to(&self, mark: u64) {
        self.0.state.out_of_sync.seen_to(mark);
    }

    fn damage<'a>(&'a self, _: &'a Bucket, _: &'a ObjectName) -> BackendFuture<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }
}

impl Host for Node {
    fn mountpaths(&self) -> BackendFuture<'_, Vec<MountpathFacts>> {
        Box::pin(async { Ok(Vec::new()) })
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
