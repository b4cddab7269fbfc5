//! A backend for tests: a store and an origin in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use weir_cluster::{FileState, NodeId, Promotable};
use weir_store::{Counted, Etag, ListQuery, Page, Record, RemoteIdentity, StoreError, Terms, Watch};
use weir_types::{
    Bucket, BucketName, Checksum, ChecksumKind, Error, Fetched, ObjectName, OriginKind, Provider, Upstream,
};
use weir_work::{
    Backend, CacheTraffic, Cleanup, ColdObject, Contents, CopyCall, CountCall, DiskCounters, EtlHost,
    FetchReport, Files, Host, KeyState, LocalPage, MountpathFacts, Mountpaths, NodeLoad, Objects, Place,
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
            created_ns: None,
            state: KeyState::Unknown,
        };
        let objects = names.iter().map(|n| ((*n).to_owned(), entry(n))).collect();
        self.origin.lock().insert(bucket.clone(), objects);
    }

    /// Removes a bucket at the origin.
    pub fn lose_at_origin(&self, bucket: &Bucket) {
        self.origin.lock().remove(bucket);
    }

    /// Stores the copy of an object, with a time that differs from the origin's by this many seconds.
    pub fn cache_with_skew(&self, bucket: &Bucket, name: &str, seconds: i64) {
        let mut entry = self.origin.lock()[bucket][name].clone();
        entry.modified_ns = entry.modified_ns.map(|ns| ns.saturating_add_signed(seconds * 1_000_000_000));
        self.cache(bucket, name, &entry);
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

#[async_trait]
impl Objects for Memory {
    async fn list_page(&self, bucket: &Bucket, query: &ListQuery) -> Result<LocalPage, Error> {
        self.list_calls.fetch_add(1, Ordering::Relaxed);
        let found = list(self.objects.lock().get(bucket), query);
        let mut page = Page { common_prefixes: found.prefixes, next: found.next, ..Page::default() };
        found.entries.iter().for_each(|(name, record)| page.rows.push_record(name, 0, record));
        let place = Place { mountpath: "/mp1".into(), target: "".into() };
        Ok(LocalPage::at(place, page))
    }

    async fn count(&self, call: CountCall) -> Result<Counted, Error> {
        count_by_pages(self, call).await
    }

    async fn object(&self, bucket: &Bucket, name: &ObjectName) -> Result<Option<Record>, Error> {
        Ok(self.objects.lock().get(bucket).and_then(|o| o.get(name.as_str()).cloned()))
    }

    async fn delete_object(&self, bucket: &Bucket, name: &ObjectName, terms: &Terms) -> Result<bool, Error> {
        if name.as_str() == "panic" {
            panic!("injected");
        }
        if self.busy.load(Ordering::Relaxed) {
            return Err(Error::busy("injected"));
        }
        let mut objects = self.objects.lock();
        let objects = objects.entry(bucket.clone()).or_default();
        if let Err(e) = terms.check(bucket, name, objects.get(name.as_str())) {
            return Err(e.into());
        }
        match objects.remove(name.as_str()) {
            Some(_) => Ok(true),
            None => {
                let missing = StoreError::NotFound { bucket: bucket.clone(), name: name.clone() };
                Err(missing.into())
            }
        }
    }

    async fn copy_object(&self, call: &CopyCall) -> Result<Option<u64>, Error> {
        if self.busy.load(Ordering::Relaxed) {
            return Err(Error::busy("injected"));
        }
        let size = {
            let mut objects = self.objects.lock();
            let Some(record) = objects.get(&call.from).and_then(|o| o.get(call.name.as_str())).cloned()
            else {
                return Ok(None);
            };
            let size = record.size;
            let to = objects.entry(call.to.clone()).or_default().entry(call.as_name.to_string());
            match call.if_absent {
                true => drop(to.or_insert(record)),
                false => drop(to.insert_entry(record)),
            }
            size
        };
        self.copies.fetch_add(1, Ordering::Relaxed);

        drop(self.hold.read().await);
        Ok(Some(size))
    }

    async fn evict_object(&self, bucket: &Bucket, name: &ObjectName) -> Result<bool, Error> {
        let gone = self.objects.lock().entry(bucket.clone()).or_default().remove(name.as_str()).is_some();
        Ok(gone)
    }

    async fn own_object(&self, _bucket: &Bucket, _name: &ObjectName) -> Result<Option<u64>, Error> {
        if let Some(happens) = self.while_asked.lock().take() {
            happens();
        }
        Ok(None)
    }

    async fn own_upload(&self, _: &Bucket, _: &ObjectName, _: &str) -> Result<(), Error> {
        Ok(())
    }

    async fn is_empty(&self, bucket: &Bucket) -> Result<bool, Error> {
        Ok(self.names(bucket).is_empty())
    }

    async fn settle(&self, bucket: &Bucket) -> Result<(), Error> {
        // Completes a write that was still in progress when `settle` was called.
        if let Some(name) = self.under_way.lock().take() {
            self.put(bucket, &name, 1);
        }
        Ok(())
    }

    async fn remove_bucket_data(&self, bucket: &Bucket) -> Result<(), Error> {
        if self.stuck.load(Ordering::Relaxed) {
            return Err(Error::busy("stuck"));
        }
        self.objects.lock().remove(bucket);
        self.removed.lock().push(bucket.clone());
        Ok(())
    }

    async fn uploads(&self, _bucket: &Bucket) -> Result<Vec<Upload>, Error> {
        Ok(self.uploads.lock().clone())
    }
}

#[async_trait]
impl Repairs for Memory {
    async fn sync_replicas(&self, _: &Bucket, _: &ObjectName, _: Option<&NodeId>) -> Result<u64, Error> {
        Err(unsupported("a replica"))
    }

    fn lost_data(&self) -> Option<u64> {
        None
    }

    fn loss_is_known(&self, _: u64) {}

    async fn repair_copies(&self, _: &Bucket, _: bool, _: Arc<dyn Watch>) -> Result<bool, Error> {
        Ok(true)
    }

    fn out_of_sync(&self) -> Option<u64> {
        None
    }

    fn seen_to(&self, _: u64) {}

    async fn damage(&self, _: &Bucket, _: &ObjectName) -> Result<Option<String>, Error> {
        Ok(None)
    }
}

#[async_trait]
impl Host for Memory {
    async fn mountpaths(&self) -> Result<Vec<MountpathFacts>, Error> {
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
        Ok(vec![facts("/mp1", None), facts("/mp2", Some("EIO"))])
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

#[async_trait]
impl Remote for Memory {
    async fn note_events(&self, _: &Bucket, _: Vec<ObjectName>) -> Result<(), Error> {
        Ok(())
    }

    async fn resolve_key(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
    ) -> Result<(KeyState, Option<Record>), Error> {
        let record = self.object(bucket, name).await?;
        Ok((if record.is_some() { KeyState::Whole } else { KeyState::Unknown }, record))
    }

    async fn evict_versions(&self, _: &Bucket, _: &str, _: bool) -> Result<u64, Error> {
        Ok(0)
    }

    async fn remote_page(&self, bucket: &Bucket, query: &RemoteQuery) -> Result<RemotePage, Error> {
        self.origin_up()?;
        let origin = self.origin.lock();
        // The answer to a look-up does not tell a missing bucket from a missing object.
        let is_empty = if query.as_read {
            !origin.contains_key(bucket)
        } else {
            self.lists_nothing.load(Ordering::Relaxed)
        };
        if is_empty {
            return Ok(RemotePage::default());
        }
        let Some(objects) = origin.get(bucket) else {
            return Err(no_remote_bucket(bucket));
        };
        let found = list(Some(objects), &query.list);
        Ok(RemotePage {
            entries: found.entries.into_iter().map(|(_, e)| e).collect(),
            common_prefixes: found.prefixes,
            more: found.next.is_some(),
            continuation: None,
        })
    }

    async fn remote_head(&self, bucket: &Bucket, _origin: &RemoteOrigin) -> Result<(), Error> {
        if bucket.provider != Provider::Aws {
            return Err(not_configured(bucket.provider.into()));
        }
        self.origin_up().and_then(|()| match self.origin.lock().contains_key(bucket) {
            true => Ok(()),
            false => Err(no_remote_bucket(bucket)),
        })
    }

    async fn remote_exists(&self, bucket: &Bucket) -> Result<bool, Error> {
        self.origin_up().map(|()| self.origin.lock().contains_key(bucket))
    }

    async fn remote_versions(
        &self,
        _: &Bucket,
        _: &RemoteOrigin,
        _: weir_types::VersionsQuery,
    ) -> Result<Option<weir_types::VersionsPage>, Error> {
        Ok(None)
    }

    async fn remote_setting(
        &self,
        _: &Bucket,
        _: &RemoteOrigin,
        name: &'static str,
    ) -> Result<Option<Vec<u8>>, Error> {
        Err(unsupported(name))
    }

    async fn remote_buckets(&self, kind: OriginKind) -> Result<Vec<Bucket>, Error> {
        if kind.provider() == Provider::Ais {
            return Err(not_configured(kind));
        }
        self.origin_up().map(|()| self.origin.lock().keys().cloned().collect())
    }

    async fn delete_remote(&self, _: &Bucket, _: Vec<ObjectName>) -> Result<Vec<Result<(), Error>>, Error> {
        Err(unsupported("deleting from a remote bucket"))
    }

    async fn fetch_objects(&self, bucket: &Bucket, names: Vec<ObjectName>) -> Result<FetchReport, Error> {
        let fetch = |name: &ObjectName| {
            if self.names(bucket).iter().any(|cached| cached == name.as_str()) {
                return Ok(Fetched::Cached);
            }
            let entry = self.origin.lock().get(bucket).and_then(|o| o.get(name.as_str()).cloned());
            entry.iter().for_each(|entry| self.cache(bucket, name.as_str(), entry));
            Ok(entry.map_or(Fetched::Missing, |entry| Fetched::Downloaded(entry.size)))
        };
        Ok(FetchReport { results: names.iter().map(fetch).collect(), width: 8 })
    }

    async fn cluster_map(&self, _: &str) -> Result<Vec<u8>, Error> {
        Err(not_configured(OriginKind::Cluster))
    }

    async fn cluster_buckets(&self, _: &str) -> Result<Vec<Bucket>, Error> {
        Err(not_configured(OriginKind::Cluster))
    }
}

#[async_trait]
impl Files for Memory {
    async fn promotable(&self, _path: &str) -> Result<Promotable, Error> {
        Ok(Promotable::File)
    }

    async fn promotable_dir(&self, _: &str) -> Result<[Vec<String>; 3], Error> {
        Err(unsupported("a directory"))
    }

    async fn promote(&self, call: &PromoteCall) -> Result<Option<u64>, Error> {
        self.put(&call.bucket, call.name.as_str(), 1);
        Ok(Some(1))
    }

    async fn file_state(&self, _: &str) -> Result<FileState, Error> {
        Err(unsupported("the state of a file"))
    }

    async fn remove_promoted(&self, _: &str, _: FileState) -> Result<(), Error> {
        Err(unsupported("removing a file"))
    }
}

#[async_trait]
impl Cleanup for Memory {
    async fn coldest(
        &self,
        _mountpath: &str,
        buckets: &[Bucket],
        unread_since_ns: u64,
    ) -> Result<Vec<ColdObject>, Error> {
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
        Ok(all)
    }

    async fn work_files(&self, _older: Duration) -> Result<BTreeMap<String, u64>, Error> {
        Ok(self.work_files.lock().clone())
    }

    async fn keep_house(&self) -> Result<(), Error> {
        self.work_files.lock().retain(|name, _| name.contains("in use"));
        Ok(())
    }

    async fn drop_upload(&self, _: &Bucket, _: &ObjectName, id: &str) -> Result<(), Error> {
        self.uploads.lock().retain(|upload| upload.id != id);
        Ok(())
    }

    async fn drop_uploads(&self, _: &Bucket, _: &weir_work::UploadTest<'_>) -> Result<usize, Error> {
        Ok(0)
    }

    async fn drop_idle_appends(&self, _: &Bucket, _: u64) -> Result<Vec<u64>, Error> {
        Ok(Vec::new())
    }
}
