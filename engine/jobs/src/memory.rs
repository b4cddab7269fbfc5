//! A backend for tests: a store and an origin in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use weir_cluster::{FileState, NodeId, Promotable};
use weir_store::{Counted, Etag, ListQuery, Page, Record, RemoteIdentity, StoreError, Terms, Watch};
use weir_types::{
    Bucket, BucketName, Checksum, ChecksumKind, Error, Fetched, ObjectName, OriginKind, Provider, Upstream,
};
use weir_work::{
    Backend, BackendFuture, CacheTraffic, Cleanup, ColdObject, Contents, CopyCall, CountCall, DiskCounters,
    EtlHost, FetchReport, Files, Host, LocalPage, MountpathFacts, Mountpaths, NodeLoad, Objects, Place,
    PromoteCall, Remote, RemoteEntry, RemoteOrigin, RemotePage, RemoteQuery, Repairs, Upload,
    no_remote_bucket, not_configured, unsupported,
};

use crate::gather::count_by_pages;

type Buckets<T> = Mutex<BTreeMap<Bucket, BTreeMap<String, T>>>;

#[derive(Default)]
pub struct Memory {
    objects: Buckets<Record>,
    origin: Buckets<RemoteEntry>,
    pub uploads: Mutex<Vec<Upload>>,
    /// Whether deletions and copies fail as busy.
    pub busy: AtomicBool,
    pub unready: AtomicBool,
    /// Whether the origin is unreachable.
    pub origin_down: AtomicBool,
    /// Whether the origin's listings are empty, although it has its objects.
    pub lists_nothing: AtomicBool,
    pub list_calls: AtomicU64,
    pub removed: Mutex<Vec<Bucket>>,
    /// Work files. The housekeeping keeps those whose names say that they are in use.
    pub work_files: Mutex<BTreeMap<String, u64>>,
    /// The name of an object that the next call of `settle` stores, like a write that was in progress.
    pub under_way: Mutex<Option<String>>,
    /// Runs once, the next time the other targets are asked for an object.
    pub while_asked: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    /// Whether a shutdown was requested.
    pub stop_asked: AtomicBool,
    /// Whether the deletion of data fails.
    pub stuck: AtomicBool,
    /// Additional used space in bytes. Each mountpath has 1000 bytes, of which 250 are always used.
    pub used: AtomicU64,
    /// The disks that set the width of jobs.
    pub disks: AtomicUsize,
    /// Copies that have begun.
    pub copies: AtomicUsize,
    /// No copy ends while a test holds this lock.
    pub hold: tokio::sync::RwLock<()>,
}

pub fn ais(name: &str) -> Bucket {
    Bucket::global(Provider::Ais, BucketName::new(name).unwrap())
}
pub fn aws(name: &str) -> Bucket {
    Bucket::global(Provider::Aws, BucketName::new(name).unwrap())
}

impl Memory {
    /// Stores an object of `size` bytes.
    pub fn put(&self, bucket: &Bucket, name: &str, size: u64) {
        let record = Record {
            size,
            version: 1,
            modified_ns: 1_763_685_131_000_123_456,
            etag: Some(Etag::Md5([7; 16])),
            checksums: vec![Checksum::from_hex(ChecksumKind::XxHash2, "26c7827d889f6da3").unwrap()],
            ..Record::default()
        };
        self.objects.lock().entry(bucket.clone()).or_default().insert(name.into(), record);
    }

    /// Stores an object that was last read at `read_ns`.
    pub fn put_at(&self, bucket: &Bucket, name: &str, size: u64, read_ns: u64) {
        self.put(bucket, name, size);
        if let Some(record) = self.objects.lock().get_mut(bucket).and_then(|o| o.get_mut(name)) {
            record.modified_ns = read_ns;
        }
    }

    /// Creates a bucket at the origin with these objects.
    pub fn at_origin(&self, bucket: &Bucket, names: &[&str]) {
        let entry = |name: &&str| RemoteEntry {
            name: ObjectName::new(*name).unwrap(),
            size: 10,
            etag: Some("e1".into()),
            version: None,
            modified_ns: Some(1_763_685_131_000_000_000),
            storage_class: None,
        };
        let objects = names.iter().map(|n| ((*n).to_owned(), entry(n))).collect();
        self.origin.lock().insert(bucket.clone(), objects);
    }

    /// Removes a bucket at the origin.
    pub fn lose_at_origin(&self, bucket: &Bucket) {
        self.origin.lock().remove(bucket);
    }

    /// Stores the copy of an object that its origin has.
    fn cache(&self, bucket: &Bucket, name: &str, entry: &RemoteEntry) {
        let remote = RemoteIdentity {
            provider: bucket.provider,
            etag: entry.etag.clone(),
            version: None,
            modified_ns: entry.modified_ns,
        };
        let record = Record { size: entry.size, remote: Some(remote), ..Record::default() };
        self.objects.lock().entry(bucket.clone()).or_default().insert(name.into(), record);
    }

    pub fn names(&self, bucket: &Bucket) -> Vec<String> {
        self.objects.lock().get(bucket).map(|o| o.keys().cloned().collect()).unwrap_or_default()
    }

    fn origin_up(&self) -> Result<(), Error> {
        if self.origin_down.load(Ordering::Relaxed) {
            return Err(Error::new(Upstream::Down, "http://o: connection refused"));
        }
        Ok(())
    }
}

struct Listed<T> {
    entries: Vec<(String, T)>,
    prefixes: Vec<String>,
    next: Option<String>,
}

/// A listing by the simplest method.
fn list<T: Clone>(objects: Option<&BTreeMap<String, T>>, query: &ListQuery) -> Listed<T> {
    let mut out = Listed { entries: Vec::new(), prefixes: Vec::new(), next: None };
    let mut last = None;
    for (name, object) in objects.into_iter().flatten() {
        let Some(rest) = name.strip_prefix(&query.prefix) else { continue };
        let rolled = (!query.delimiter.is_empty()).then(|| rest.find(&query.delimiter)).flatten();
        let shown = match rolled {
            Some(at) => name[..query.prefix.len() + at + query.delimiter.len()].to_owned(),
            None => name.clone(),
        };
        if shown <= query.start_after || out.prefixes.last() == Some(&shown) {
            continue;
        }
        if out.entries.len() + out.prefixes.len() == query.limit {
            out.next = last;
            return out;
        }
        last = Some(shown.clone());
        match rolled {
            Some(_) => out.prefixes.push(shown),
            None => out.entries.push((shown, object.clone())),
        }
    }
    out
}

fn ready<'a, T: Send + 'a>(result: Result<T, Error>) -> BackendFuture<'a, T> {
    Box::pin(std::future::ready(result))
}

impl Backend for Memory {
    fn remote(&self) -> Result<&dyn Remote, Error> {
        Ok(self)
    }

    fn contents(&self) -> Result<&dyn Contents, Error> {
        Err(unsupported("work on contents"))
    }

    fn files(&self) -> Result<&dyn Files, Error> {
        Ok(self)
    }

    fn mountpath_set(&self) -> Result<&dyn Mountpaths, Error> {
        Err(unsupported("a change of mountpaths"))
    }

    fn cleanup(&self) -> Result<&dyn Cleanup, Error> {
        Ok(self)
    }

    fn etls(&self) -> Option<&dyn EtlHost> {
        None
    }
}

impl Objects for Memory {
    fn list_page<'a>(&'a self, bucket: &'a Bucket, query: &'a ListQuery) -> BackendFuture<'a, LocalPage> {
        self.list_calls.fetch_add(1, Ordering::Relaxed);
        let found = list(self.objects.lock().get(bucket), query);
        let mut page = Page { common_prefixes: found.prefixes, next: found.next, ..Page::default() };
        found.entries.iter().for_each(|(name, record)| page.rows.push_record(name, 0, record));
        let place = Place { mountpath: "/mp1".into(), target: "".into() };
        ready(Ok(LocalPage::at(place, page)))
    }

    fn count(&self, call: CountCall) -> BackendFuture<'_, Counted> {
        Box::pin(count_by_pages(self, call))
    }

    fn object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, Option<Record>> {
        ready(Ok(self.objects.lock().get(bucket).and_then(|o| o.get(name.as_str()).cloned())))
    }

    fn delete_object<'a>(
        &'a self,
        bucket: &'a Bucket,
        name: &'a ObjectName,
        terms: &'a Terms,
    ) -> BackendFuture<'a, bool> {
        if name.as_str() == "panic" {
            panic!("injected");
        }
        if self.busy.load(Ordering::Relaxed) {
            return ready(Err(Error::busy("injected")));
        }
        let mut objects = self.objects.lock();
        let objects = objects.entry(bucket.clone()).or_default();
        if let Err(e) = terms.check(bucket, name, objects.get(name.as_str())) {
            return ready(Err(e.into()));
        }
        match objects.remove(name.as_str()) {
            Some(_) => ready(Ok(true)),
            None => {
                let missing = StoreError::NotFound { bucket: bucket.clone(), name: name.clone() };
                ready(Err(missing.into()))
            }
        }
    }

    fn copy_object<'a>(&'a self, call: &'a CopyCall) -> BackendFuture<'a, Option<u64>> {
        if self.busy.load(Ordering::Relaxed) {
            return ready(Err(Error::busy("injected")));
        }
        let mut objects = self.objects.lock();
        let Some(record) = objects.get(&call.from).and_then(|o| o.get(call.name.as_str())).cloned() else {
            return ready(Ok(None));
        };
        let size = record.size;
        let to = objects.entry(call.to.clone()).or_default().entry(call.as_name.to_string());
        match call.if_absent {
            true => drop(to.or_insert(record)),
            false => drop(to.insert_entry(record)),
        }
        self.copies.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            drop(self.hold.read().await);
            Ok(Some(size))
        })
    }

    fn evict_object<'a>(&'a self, bucket: &'a Bucket, name: &'a ObjectName) -> BackendFuture<'a, bool> {
        let gone = self.objects.lock().entry(bucket.clone()).or_default().remove(name.as_str()).is_some();
        ready(Ok(gone))
    }

    fn own_object<'a>(
        &'a self,
        _bucket: &'a Bucket,
        _name: &'a ObjectName,
    ) -> BackendFuture<'a, Option<u64>> {
        if let Some(happens) = self.while_asked.lock().take() {
            happens();
        }
        ready(Ok(None))
    }

    fn own_upload<'a>(&'a self, _: &'a Bucket, _: &'a ObjectName, _: &'a str) -> BackendFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn is_empty<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, bool> {
        ready(Ok(self.names(bucket).is_empty()))
    }

    fn settle<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, ()> {
        // Completes a write that was still in progress when `settle` was called.
        if let Some(name) = self.under_way.lock().take() {
            self.put(bucket, &name, 1);
        }
        ready(Ok(()))
    }

    fn remove_bucket_data<'a>(&'a self, bucket: &'a Bucket) -> BackendFuture<'a, ()> {
        if self.stuck.load(Ordering::Relaxed) {
            return ready(Err(Error::busy("stuck")));
        }
        self.objects.lock().remove(bucket);
        self.removed.lock().push(bucket.clone());
        ready(Ok(()))
    }

    fn uploads<'a>(&'a self, _bucket: &'a Bucket) -> BackendFuture<'a, Vec<Upload>> {
        ready(Ok(self.uploads.lock().clone()))
    }
}

impl Repairs for Memory {
    fn sync_replicas<'a>(
        &'a self,
        _: &'a Bucket,
        _: &'a ObjectName,
        _: Option<&'a NodeId>,
    ) -> BackendFuture<'a, u64> {
        ready(Err(unsupported("a replica")))
    }

    fn lost_data(&self) -> Option<u64> {
        None
    }

    fn loss_is_known(&self, _: u64) {}

    fn repair_copies<'a>(&'a self, _: &'a Bucket, _: bool, _: Arc<dyn Watch>) -> BackendFuture<'a, bool> {
        Box::pin(async { Ok(true) })
    }

    fn out_of_sync(&self) -> Option<u64> {
        None
    }

    fn seen_to(&self, _: u64) {}

    fn damage<'a>(&'a self, _: &'a Bucket, _: &'a ObjectName) -> BackendFuture<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }
}

impl Host for Memory {
    fn mountpaths(&self) -> BackendFuture<'_, Vec<MountpathFacts>> {
        let used = self.used.load(Ordering::Relaxed);
        let facts = |path: &str, disabled: Option<&str>| MountpathFacts {
            path: path.into(),
            disks: vec!["nvme0n1".into()],
            fs_type: "xfs".into(),
            used: 250 + used,
            free: 750 - used,
            disabled: disabled.map(Into::into),
            ..MountpathFacts::default()
        };
        ready(Ok(vec![facts("/mp1", None), facts("/mp2", Some("EIO"))]))
    }

    fn remote_providers(&self) -> Vec<Provider> {
        vec![Provider::Aws]
    }

    fn load(&self) -> NodeLoad {
        NodeLoad { disks: self.disks.load(Ordering::Relaxed), ..NodeLoad::default() }
    }

    fn counters(&self) -> BTreeMap<String, i64> {
        BTreeMap::from([("get.n".into(), 3), ("get.size".into(), 30), ("put.n".into(), 0)])
    }

    fn cache_traffic(&self, _: &mut CacheTraffic) {}

    fn disk_counters(&self) -> BTreeMap<String, DiskCounters> {
        BTreeMap::from([("nvme0n1".into(), DiskCounters::default())])
    }

    fn metrics_text(&self) -> String {
        "weir_shard_connections 1".into()
    }

    fn request_stop(&self) {
        self.stop_asked.store(true, Ordering::Relaxed);
    }

    fn is_ready(&self) -> bool {
        !self.unready.load(Ordering::Relaxed)
    }
}

impl Remote for Memory {
    fn remote_page<'a>(
        &'a self,
        bucket: &'a Bucket,
        query: &'a RemoteQuery,
    ) -> BackendFuture<'a, RemotePage> {
        if let Err(e) = self.origin_up() {
            return ready(Err(e));
        }
        let origin = self.origin.lock();
        // The answer to a look-up does not tell a missing bucket from a missing object.
        let is_empty = if query.as_read {
            !origin.contains_key(bucket)
        } else {
            self.lists_nothing.load(Ordering::Relaxed)
        };
        if is_empty {
            return ready(Ok(RemotePage::default()));
        }
        let Some(objects) = origin.get(bucket) else {
            return ready(Err(no_remote_bucket(bucket)));
        };
        let found = list(Some(objects), &query.list);
        ready(Ok(RemotePage {
            entries: found.entries.into_iter().map(|(_, e)| e).collect(),
            common_prefixes: found.prefixes,
            more: found.next.is_some(),
            continuation: None,
        }))
    }

    fn remote_head<'a>(&'a self, bucket: &'a Bucket, _origin: &'a RemoteOrigin) -> BackendFuture<'a, ()> {
        if bucket.provider != Provider::Aws {
            return ready(Err(not_configured(bucket.provider.into())));
        }
        let found = self.origin_up().and_then(|()| match self.origin.lock().contains_key(bucket) {
            true => Ok(()),
            false => Err(no_remote_bucket(bucket)),
        });
        ready(found)
    }

    fn remote_setting<'a>(
        &'a self,
        _: &'a Bucket,
        _: &'a RemoteOrigin,
        name: &'static str,
    ) -> BackendFuture<'a, Option<Vec<u8>>> {
        ready(Err(unsupported(name)))
    }

    fn remote_buckets(&self, kind: OriginKind) -> BackendFuture<'_, Vec<Bucket>> {
        if kind.provider() == Provider::Ais {
            return ready(Err(not_configured(kind)));
        }
        ready(self.origin_up().map(|()| self.origin.lock().keys().cloned().collect()))
    }

    fn delete_remote<'a>(
        &'a self,
        _: &'a Bucket,
        _: &'a RemoteOrigin,
        _: Vec<ObjectName>,
    ) -> BackendFuture<'a, Vec<Result<(), Error>>> {
        ready(Err(unsupported("deleting from a remote bucket")))
    }

    fn fetch_objects<'a>(
        &'a self,
        bucket: &'a Bucket,
        names: Vec<ObjectName>,
    ) -> BackendFuture<'a, FetchReport> {
        let fetch = |name: &ObjectName| {
            if self.names(bucket).iter().any(|cached| cached == name.as_str()) {
                return Ok(Fetched::Cached);
            }
            let entry = self.origin.lock().get(bucket).and_then(|o| o.get(name.as_str()).cloned());
            entry.iter().for_each(|entry| self.cache(bucket, name.as_str(), entry));
            Ok(entry.map_or(Fetched::Missing, |entry| Fetched::Downloaded(entry.size)))
        };
        ready(Ok(FetchReport { results: names.iter().map(fetch).collect(), width: 8 }))
    }

    fn cluster_map<'a>(&'a self, _: &'a str) -> BackendFuture<'a, Vec<u8>> {
        ready(Err(not_configured(OriginKind::Cluster)))
    }

    fn cluster_buckets<'a>(&'a self, _: &'a str) -> BackendFuture<'a, Vec<Bucket>> {
        ready(Err(not_configured(OriginKind::Cluster)))
    }
}

impl Files for Memory {
    fn promotable<'a>(&'a self, _path: &'a str) -> BackendFuture<'a, Promotable> {
        Box::pin(async { Ok(Promotable::File) })
    }

    fn promotable_dir<'a>(&'a self, _: &'a str) -> BackendFuture<'a, [Vec<String>; 3]> {
        ready(Err(unsupported("a directory")))
    }

    fn promote<'a>(&'a self, call: &'a PromoteCall) -> BackendFuture<'a, Option<u64>> {
        Box::pin(async {
            self.put(&call.bucket, call.name.as_str(), 1);
            Ok(Some(1))
        })
    }

    fn file_state<'a>(&'a self, _: &'a str) -> BackendFuture<'a, FileState> {
        ready(Err(unsupported("the state of a file")))
    }

    fn remove_promoted<'a>(&'a self, _: &'a str, _: FileState) -> BackendFuture<'a, ()> {
        ready(Err(unsupported("removing a file")))
    }
}

impl Cleanup for Memory {
    fn coldest<'a>(
        &'a self,
        _mountpath: &'a str,
        buckets: &'a [Bucket],
        unread_since_ns: u64,
    ) -> BackendFuture<'a, Vec<ColdObject>> {
        let objects = self.objects.lock();
        let of = |bucket: &Bucket| {
            let cold = |(name, record): (&String, &Record)| ColdObject {
                accessed_ns: record.modified_ns,
                bytes: record.size,
                bucket: bucket.clone(),
                name: ObjectName::new(name.clone()).unwrap(),
            };
            objects.get(bucket).into_iter().flatten().map(cold).collect::<Vec<_>>()
        };
        let mut all: Vec<ColdObject> = buckets.iter().flat_map(of).collect();
        all.retain(|object| object.accessed_ns < unread_since_ns);
        all.sort();
        ready(Ok(all))
    }

    fn work_files(&self, _older: Duration) -> BackendFuture<'_, BTreeMap<String, u64>> {
        ready(Ok(self.work_files.lock().clone()))
    }

    fn keep_house(&self) -> BackendFuture<'_, ()> {
        self.work_files.lock().retain(|name, _| name.contains("in use"));
        ready(Ok(()))
    }

    fn drop_idle_appends<'a>(&'a self, _: &'a Bucket, _: u64) -> BackendFuture<'a, Vec<u64>> {
        ready(Ok(Vec::new()))
    }
}
