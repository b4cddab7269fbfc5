//! The simulated target's [`Backend`]: the interface through which jobs and the control core use it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use weir_cluster::{DownloadOrder, Job, NodeId, Reach};
use weir_jobs::{Core, Progress, Web, count_by_pages};
use weir_store::{Counted, ListQuery, Page, Record, Terms, Watch};
use weir_types::{Bucket, Error, ObjectName, Provider};
use weir_work::{
    Backend, BackendFuture, CacheTraffic, Cleanup, Contents, CopyCall, CountCall, DiskCounters, EtlHost,
    Files, Host, LocalPage, MountpathFacts, Mountpaths, NodeLoad, Objects, Place, Remote, Repairs, Upload,
    unsupported,
};

use crate::shard::{Failed, Shard};
use crate::store::{Object, is_own};

fn record(object: Object) -> Record {
    Record { size: object.size(), commit: object.commit, modified_ns: object.written_ns, ..Record::default() }
}

impl Backend for Shard {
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

impl Objects for Shard {
    fn list_page<'a>(&'a self, bucket: &'a Bucket, query: &'a ListQuery) -> BackendFuture<'a, LocalPage> {
        let all = self.disks.all().into_iter().filter(|((of, _), _)| of == bucket);
        let after = |name: &ObjectName| {
            name.as_str().starts_with(&query.prefix) && name.as_str() > query.start_after.as_str()
        };
        let mut page = LocalPage::at(Place::default(), Page::default());
        let mut more = false;
        for ((_, name), object) in all.filter(|((_, name), _)| after(name)) {
            more = page.rows.len() == query.limit;
            if more {
                break;
            }
            page.rows.push_record(name.as_str(), 0, &record(object));
        }
        page.next = page.rows.last().filter(|_| more).map(|row| row.name.to_owned());
        Box::pin(async { Ok(page) })
    }

    fn count(&self, call: CountCall) -> BackendFuture<'_, Counted> {
        Box::pin(count_by_pages(self, call))
    }

    fn object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, Option<Record>> {
        let found = self.disks.object(&(bucket.clone(), name.clone()));
        Box::pin(async move { Ok(found.map(record)) })
    }

    fn delete_object<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        _terms: &'a Terms,
    ) -> BackendFuture<'a, bool> {
        Box::pin(async {
            match self.remove(&(bucket.clone(), name.clone())).await {
                Ok(()) => Ok(true),
                Err(Failed::NotThere) => Ok(false),
                Err(failed) => Err(Error::busy(String::from(failed))),
            }
        })
    }

    fn copy_object<'a>(&'a self, call: &'a CopyCall) -> BackendFuture<'a, Option<u64>> {
        let (from, to) = ((call.from.clone(), call.name.clone()), (call.to.clone(), call.as_name.clone()));
        Box::pin(async move {
            let copied = self.copy(&from, &to).await.map_err(Error::busy)?;
            Ok(copied.then_some(1))
        })
    }

    fn evict_object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, bool> {
        self.memory.evict_object(bucket, name)
    }

    fn own_object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, Option<u64>> {
        Box::pin(async {
            let (view, key) = (self.view().map_err(Error::busy)?, (bucket.clone(), name.clone()));
            if !is_own(&view, &key) {
                return Err(Error::busy("the name belongs to another target"));
            }
            self.gather(&view, &key).await.map_err(Error::busy)?;
            Ok(None)
        })
    }

    fn own_upload<'a>(&'a self, _: &'a Bucket, _: &'a ObjectName, _: &'a str) -> BackendFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn is_empty<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, bool> {
        let is_empty = !self.disks.all().iter().any(|((of, _), _)| of == bucket);
        Box::pin(async move { Ok(is_empty) })
    }

    fn settle<'a>(&'a self, _bucket: &'a Bucket) -> BackendFuture<'a, ()> {
        Box::pin(async {
            Shard::settle(self).await;
            Ok(())
        })
    }

    fn remove_bucket_data<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, ()> {
        Box::pin(async {
            self.disks.remove_bucket(bucket);
            Ok(())
        })
    }

    fn uploads<'a>(&'a self, _bucket: &'a Bucket) -> BackendFuture<'a, Vec<Upload>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}

impl Repairs for Shard {
    fn sync_replicas<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        at: Option<&'a NodeId>,
    ) -> BackendFuture<'a, u64> {
        Box::pin(async move {
            self.sync(&(bucket.clone(), name.clone()), at).await.map_err(Error::busy)?;
            Ok(1)
        })
    }

    fn lost_data(&self) -> Option<u64> {
        None
    }

    fn loss_is_known(&self, _: u64) {}

    fn repair_copies<'a>(&'a self, _: &'a Bucket, _: bool, _: Arc<dyn Watch>) -> BackendFuture<'a, bool> {
        Box::pin(async { Ok(true) })
    }

    fn out_of_sync(&self) -> Option<u64> {
        self.replicating.out_of_sync()
    }

    fn seen_to(&self, _: u64) {}

    fn damage<'a>(&'a self, _: &'a Bucket, _: &'a ObjectName) -> BackendFuture<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }
}

impl Host for Shard {
    fn mountpaths(&self) -> BackendFuture<'_, Vec<MountpathFacts>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn remote_providers(&self) -> Vec<Provider> {
        self.memory.remote_providers()
    }

    fn load(&self) -> NodeLoad {
        NodeLoad::default()
    }

    fn counters(&self) -> BTreeMap<String, i64> {
        self.memory.counters()
    }

    fn cache_traffic(&self, _: &mut CacheTraffic) {}

    fn disk_counters(&self) -> BTreeMap<String, DiskCounters> {
        self.memory.disk_counters()
    }

    fn metrics_text(&self) -> String {
        self.memory.metrics_text()
    }

    fn request_stop(&self) {
        self.stop_asked.store(true, Ordering::Relaxed);
    }

    fn is_ready(&self) -> bool {
        self.is_open()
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
