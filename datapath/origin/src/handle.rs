//! The interface to the origins: a handle whose calls run on the origin threads, or on the calling shard. It returns futures
//! that need no runtime.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;

use futures_channel::oneshot;
use futures_util::FutureExt;
use send_wrapper::SendWrapper;
use weir_threads::Place;
use weir_types::limits::ORIGIN_CALLS_WAITING_MAX;
use weir_types::meter::{self, Meter};
use weir_types::{Bucket, ObjectName, OriginKind, Provider, RangeSpec, VersionsPage, VersionsQuery};

use crate::backend::{Accepts, Backend, Clients, Kinds, Listed};
use crate::call::{Call, CallSlot, Running};
use crate::flow::Gates;
use crate::left::Notes;
use crate::rest::ignored_variables;
use crate::ring::Links;
use crate::threads::{Threads, bind_thread};
use crate::{
    Gate, ListPage, ListQuery, OriginBucket, OriginError, OriginObject, OriginPart, OriginStats,
    OriginStream, OriginsConfig, QueuedEvent, RemoteBucket, Traffic,
};

/// The running origin threads. Dropping this value stops them.
#[derive(Debug)]
pub struct Origins {
    handle: OriginsHandle,
    threads: Vec<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Origins {
    /// Starts the threads. Fails if an endpoint is invalid or a thread cannot start. It does not contact the
    /// endpoints.
    pub fn start(config: OriginsConfig) -> Result<Self, OriginError> {
        if !config.origins.is_empty() {
            ignored_variables(&config.environment).iter().for_each(|sentence| tracing::warn!("{sentence}"));
        }
        let (mut runtimes, mut threads) = (Vec::new(), Vec::new());
        for n in 0..config.sizes.origin_threads.max(1) {
            let fail =
                |e: std::io::Error| OriginError::Config { place: "threads".into(), got: e.to_string() };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(fail)?;
            runtimes.push(runtime.handle().clone());
            let (stop, stopped) = oneshot::channel();
            // The thread drops its own runtime, which drops every task on it.
            let work = move || {
                bind_thread(n);
                runtime.block_on(stopped).unwrap_or_default()
            };
            let thread = weir_threads::spawn(format!("origin-{n}"), Place::Origin(n), work).map_err(fail)?;
            threads.push((stop, thread));
        }
        let calls_max = config.sizes.origin_requests + ORIGIN_CALLS_WAITING_MAX;
        let kinds = Kinds::new(config, Threads::new(runtimes))?;
        let shared = Shared {
            clients: Clients::new(&kinds)?,
            kinds,
            calls: Arc::new(AtomicUsize::new(0)),
            calls_max,
            gates: Gates::default(),
            notes: Notes::default(),
        };
        Ok(Self { handle: OriginsHandle { shared: Arc::new(shared), watch: None }, threads })
    }

    /// The handle for callers.
    pub fn handle(&self) -> OriginsHandle {
        self.handle.clone()
    }
}

impl Drop for Origins {
    fn drop(&mut self) {
        let threads: Vec<_> = self.threads.drain(..).map(|(stop, thread)| (stop.send(()), thread)).collect();
        for (_, thread) in threads {
            if thread.join().is_err() {
                tracing::error!("an origin thread had panicked");
            }
        }
    }
}

/// Calls origins. Each call starts at once on an origin thread. Its future may be polled on any thread, and
/// dropping it cancels the call. A shard's GET or HEAD of an object runs in its future instead, which must stay on that shard.
#[derive(Clone, Debug)]
pub struct OriginsHandle {
    shared: Arc<Shared>,
    watch: Option<crate::Watch>,
}

#[derive(Debug)]
struct Shared {
    kinds: Kinds,
    clients: Clients,
    calls: Arc<AtomicUsize>,
    calls_max: usize,
    gates: Gates,
    notes: Notes,
}

impl OriginsHandle {
    /// A handle whose calls are under a watch. One that it stops ends with a 503.
    #[must_use]
    pub fn watched(&self, watch: crate::Watch) -> Self {
        Self { shared: self.shared.clone(), watch: Some(watch) }
    }

    pub(crate) fn unwatched(&self) -> Self {
        Self { shared: self.shared.clone(), watch: None }
    }

    /// Whether any origin of this kind is configured. Attached clusters need no configuration.
    pub fn serves(&self, kind: impl Into<OriginKind>) -> bool {
        self.shared.kinds.serves(kind.into())
    }

    /// Whether the origin of any cloud is configured.
    pub fn serves_clouds(&self) -> bool {
        Provider::CLOUDS.into_iter().any(|cloud| self.serves(cloud))
    }

    /// The buckets that are directories. Their file servers are not asked.
    pub fn directories(&self) -> Vec<weir_types::BucketName> {
        self.shared.kinds.directories.names()
    }

    /// Serves one more directory, under its default name.
    pub fn add_directory(&self, path: &std::path::Path) -> Result<(), OriginError> {
        let name = weir_types::directory_name(path.as_os_str().as_encoded_bytes());
        self.shared.kinds.directories.add(name, path)
    }

    /// The cluster map, in JSON, of the Weir or AIS cluster at this URL.
    pub fn cluster_map(&self, url: &str) -> Call<Vec<u8>> {
        let cluster = self.shared.kinds.cluster(url);
        self.start(|clients| {
            let web = clients.web.clone();
            async move { cluster?.map(&web).await }
        })
    }

    /// The `ais://` buckets of the cluster at this URL, under their names there.
    pub fn cluster_buckets(&self, url: &str) -> Call<Vec<Bucket>> {
        let cluster = self.shared.kinds.cluster(url);
        self.start(|clients| {
            let web = clients.web.clone();
            async move { cluster?.own_buckets(&web).await }
        })
    }

    /// Buckets that the origins of a kind list for this node's credentials. An origin that does not allow
    /// listing (anonymous access, or a policy) counts as empty. The call fails only if no origin answers.
    pub fn list_buckets(&self, kind: impl Into<OriginKind>) -> Call<Vec<OriginBucket>> {
        let kind = kind.into();
        self.at(kind, move |origin| async move { origin.list_buckets(kind.provider(), Listed::ByAny).await })
    }

    /// Finds the bucket and the endpoint that has it. `BucketNotFound` if no origin has it.
    pub fn head_bucket(&self, bucket: &RemoteBucket) -> Call<OriginBucket> {
        let bucket = bucket.clone();
        self.at(bucket.kind(), move |origin| async move { origin.head_bucket(&bucket).await })
    }

    /// The region of a bucket at an origin that speaks S3.
    pub fn region(&self, bucket: &RemoteBucket, may_be_cached: bool) -> Call<String> {
        let (client, bucket) = (self.shared.clients.s3.clone(), bucket.clone());
        self.start(|_| async move { client.region(&bucket, may_be_cached).await })
    }

    /// Whether an origin has the bucket for this node. Fails if that stays open.
    ///
    /// An origin refuses the lookup of another account's bucket, and also that of a key which may only use objects. The
    /// lists of buckets decide then. An empty list does not, because such a key may get one.
    pub fn has_bucket(&self, bucket: &RemoteBucket) -> Call<bool> {
        let bucket = bucket.clone();
        self.at(bucket.kind(), move |origin| async move {
            match origin.head_bucket(&bucket).await {
                Ok(_) => Ok(true),
                Err(OriginError::BucketNotFound { .. } | OriginError::NotConfigured { .. }) => Ok(false),
                Err(refused @ OriginError::Denied { .. }) => {
                    let listed = origin.list_buckets(bucket.provider, Listed::ByAll).await.ok();
                    let listed = listed.filter(|all| !all.is_empty()).ok_or(refused)?;
                    Ok(listed.iter().any(|one| one.name == bucket.name))
                }
                Err(error) => Err(error),
            }
        })
    }

    /// Finds a bucket through a key or a prefix, for credentials that may not look up buckets. Fails unless the origin
    /// allows a HEAD of that name or a listing around it. Otherwise [`OriginsHandle::head_bucket`] finds the bucket from then on.
    pub fn find_by_object(&self, bucket: &RemoteBucket, object: &ObjectName) -> Call<()> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.at(bucket.kind(), move |origin| async move { origin.find_by_object((&bucket, &object)).await })
    }

    /// One page of a listing.
    pub fn list_page(&self, bucket: &RemoteBucket, query: ListQuery) -> Call<ListPage> {
        self.list_page_within(bucket, query, None)
    }

    /// Like [`Self::list_page`]. Fails instead of sending more requests than the quota allows.
    /// With a quota, the page may lack keys, or have earlier ones.
    pub fn list_page_within(
        &self,
        bucket: &RemoteBucket,
        query: ListQuery,
        quota: Option<weir_types::RequestQuota>,
    ) -> Call<ListPage> {
        self.list_page_counting(bucket, query, quota, Arc::default())
    }

    /// Like [`Self::list_page_within`]. Adds one to `empty_pages` whenever the origin sends an empty page that is not the last.
    pub fn list_page_counting(
        &self,
        bucket: &RemoteBucket,
        query: ListQuery,
        quota: Option<weir_types::RequestQuota>,
        empty_pages: Arc<AtomicUsize>,
    ) -> Call<ListPage> {
        let bucket = bucket.clone();
        self.at(bucket.kind(), move |origin| async move {
            crate::quota::listing(quota, empty_pages, origin.list_page(&bucket, &query)).await
        })
    }

    /// One page of the versions of objects. `None` if the origin lists no versions.
    pub fn list_versions(&self, bucket: &RemoteBucket, query: VersionsQuery) -> Call<Option<VersionsPage>> {
        let bucket = bucket.clone();
        self.at(bucket.kind(), move |origin| async move {
            crate::quota::listing(None, Arc::default(), origin.list_versions(&bucket, &query)).await
        })
    }

    /// The metadata of an object.
    pub fn head(&self, bucket: &RemoteBucket, object: &ObjectName) -> Call<OriginObject> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.read(bucket.kind(), move |origin| async move { origin.head((&bucket, &object)).await })
    }

    /// An object's tags, in the origin's order. They can change without a new ETag, so callers must not cache
    /// them.
    pub fn tags(&self, bucket: &RemoteBucket, object: &ObjectName) -> Call<Vec<(String, String)>> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.at(bucket.kind(), move |origin| async move { origin.tags((&bucket, &object)).await })
    }

    /// The origin's XML document with a setting of the bucket or of one of its objects. `name` is the setting's name in
    /// the query of an S3 request. `None` if the origin says that it is not set. The call is refused with status 501
    /// if the node cannot ask this origin for this setting.
    pub fn setting(
        &self,
        bucket: &RemoteBucket,
        object: Option<&ObjectName>,
        name: &'static str,
    ) -> Call<Option<Vec<u8>>> {
        let (bucket, object) = (bucket.clone(), object.cloned());
        self.at(
            bucket.kind(),
            move |origin| async move { origin.setting(&bucket, object.as_ref(), name).await },
        )
    }

    /// Where a part of an object lies. `None` if the origin does not tell.
    pub fn part(&self, bucket: &RemoteBucket, object: &ObjectName, number: u32) -> Call<Option<OriginPart>> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.at(bucket.kind(), move |origin| async move { origin.part((&bucket, &object), number).await })
    }

    /// An object's bytes: all of them, or one range. With `if_match` (an ETag without quotes) only that
    /// version is read.
    ///
    /// The call resolves when the response head has arrived. A stream that breaks is resumed a few times,
    /// with a range and If-Match. A whole object is checked against the origin's checksum, if the origin has
    /// one.
    pub fn get(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        range: Option<RangeSpec>,
        if_match: Option<String>,
    ) -> Call<OriginStream> {
        let (bucket, object) = (bucket.clone(), object.clone());
        let accepts = if_match.map_or(Accepts::All, Accepts::Only);
        self.read(
            bucket.kind(),
            move |origin| async move { origin.get((&bucket, &object), range, accepts).await },
        )
    }

    /// Reads an object unless it still has this ETag.
    pub fn get_unless(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        etag: String,
    ) -> Call<Option<OriginStream>> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.read(bucket.kind(), move |origin| async move {
            match origin.get((&bucket, &object), None, Accepts::Except(etag.clone())).await {
                Err(OriginError::Denied { status: 304, .. }) => Ok(None),
                // Some servers ignore the condition.
                stream => Ok(Some(stream?).filter(|stream| stream.facts.etag.as_ref() != Some(&etag))),
            }
        })
    }

    /// The URLs of the queues with the events of origins.
    pub fn event_queues(&self) -> Vec<String> {
        let all = self.shared.kinds.shared.config.origins.iter().map(|origin| origin.events.clone());
        std::collections::BTreeSet::from_iter(all.filter(|url| !url.is_empty())).into_iter().collect()
    }

    /// Waits for the next messages of such a queue. There are none if 20 seconds have passed.
    pub fn receive_events(&self, queue: &str) -> Call<Vec<QueuedEvent>> {
        let (client, queue) = (self.shared.clients.s3.clone(), queue.to_owned());
        self.start(|_| async move { client.receive_events(&queue).await })
    }

    /// Deletes messages that one call has received.
    pub fn delete_events(&self, queue: &str, receipts: Vec<String>) -> Call<()> {
        let (client, queue) = (self.shared.clients.s3.clone(), queue.to_owned());
        self.start(|_| async move { client.delete_events(&queue, &receipts).await })
    }

    /// The gate for this traffic with a bucket, under its name in the cluster. Hold it while the work lasts.
    pub fn gate(&self, bucket: &Bucket, traffic: Traffic) -> Gate {
        self.shared.gates.of(bucket, traffic, &self.shared.kinds.shared.budget)
    }

    /// A share of the memory for bodies, if that much is free.
    pub fn free_memory(&self, bytes: usize) -> Option<crate::Memory> {
        self.shared.kinds.shared.budget.free_memory(bytes)
    }

    /// Counters since the start of the threads.
    pub fn stats(&self) -> OriginStats {
        self.shared.kinds.stats()
    }

    /// The URLs of the origins that gave no answer to their last request, with the causes.
    pub fn silent(&self) -> std::collections::BTreeMap<String, String> {
        self.shared.kinds.silent()
    }

    /// The URLs of the origins that returned server errors to their last requests, with the statuses.
    pub fn failing(&self) -> std::collections::BTreeMap<String, String> {
        self.shared.kinds.shared.problems.failing.now()
    }

    /// The URLs of the origins for which this node has no valid credentials, with the causes.
    pub fn unauthenticated(&self) -> std::collections::BTreeMap<String, String> {
        self.shared.kinds.shared.problems.unauthenticated.now()
    }

    /// Whether an S3 origin has denied a request without credentials.
    pub fn denies_unsigned(&self) -> bool {
        self.shared.kinds.shared.problems.denies_unsigned.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// The requests to origins and the bytes from them, by bucket.
    pub fn counts(&self) -> &weir_types::CacheTally {
        self.shared.kinds.counts()
    }

    /// Starts a call on the client for a kind of origin.
    pub(crate) fn at<T, F>(&self, kind: OriginKind, work: impl FnOnce(Arc<dyn Backend>) -> F) -> Call<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, OriginError>> + Send + 'static,
    {
        self.start(|clients| work(clients.of(kind)))
    }

    /// Like [`Self::at`], but a shard carries the call out itself. Not for the hub, whose documents take long to parse.
    fn read<T, F>(&self, kind: OriginKind, work: impl FnOnce(Arc<dyn Backend>) -> F) -> Call<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, OriginError>> + Send + 'static,
    {
        if kind == OriginKind::Hub || self.watch.is_some() || Links::of_thread().is_none() {
            return self.at(kind, work);
        }
        let runtime = self.shared.kinds.shared.threads.near().clone();
        Call(match self.slot() {
            Ok(slot) => {
                Running::Here(SendWrapper::new(work(self.shared.clients.of(kind)).boxed()), runtime, slot)
            }
            Err(busy) => Running::Refused(Some(busy)),
        })
    }

    /// Counts a call. Fails if there are too many.
    fn slot(&self) -> Result<CallSlot, OriginError> {
        let waiting = self.shared.calls.fetch_add(1, Ordering::Relaxed);
        let slot = CallSlot(self.shared.calls.clone());
        if waiting >= self.shared.calls_max {
            return Err(OriginError::Busy { waiting });
        }
        meter::with(Meter::note_origin_call);
        Ok(slot)
    }

    /// The uploads that this node has begun by itself.
    pub(crate) fn notes(&self) -> &Notes {
        &self.shared.notes
    }

    pub(crate) fn start<T, F>(&self, work: impl FnOnce(&Clients) -> F) -> Call<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, OriginError>> + Send + 'static,
    {
        self.start_on(false, work)
    }

    /// Starts a call. If it `spreads`, it goes to the next thread, and not to the one that the caller is bound to.
    pub(crate) fn start_on<T, F>(&self, spreads: bool, work: impl FnOnce(&Clients) -> F) -> Call<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, OriginError>> + Send + 'static,
    {
        let shared = &*self.shared;
        let slot = match self.slot() {
            Ok(slot) => slot,
            Err(busy) => return Call(Running::Refused(Some(busy))),
        };
        let (mut sender, receiver) = oneshot::channel();
        let threads = &shared.kinds.shared.threads;
        let runtime = if spreads { threads.next() } else { threads.near() };
        let work = work(&shared.clients);
        let task = async move {
            let _slot = slot;
            let answer = futures_util::select_biased! {
                () = sender.cancellation().fuse() => return,
                answer = work.fuse() => answer,
            };
            // If the caller has just gone, this drops the answer, and with it any stream.
            drop(sender.send(answer));
        };
        // Without the box, tokio's task is compiled again for each kind of call.
        let task = task.boxed();
        runtime.spawn(match self.watch.clone() {
            Some(watch) => watch.over(task).boxed(),
            None => task,
        });
        Call(Running::Elsewhere(receiver))
    }
}
