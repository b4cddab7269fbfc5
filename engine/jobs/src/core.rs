//! The state that the jobs and the API of a process share, and the operations on buckets.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use weir_agreement::{Command, ControlError, Identity, MemberConfig, RaftNode, Refused, runtime};
use weir_cache::Cache;
use weir_cache::back::page::PendingPage;
use weir_cluster::{BucketInfo, BucketPropsPatch, ClusterView, DownloadOrder, Job, Reach};
use weir_store::ListQuery;
use weir_types::limits::Sizes;
use weir_types::{Bucket, BucketName, Error, Provider};
use weir_work::{Backend, LocalPage, RemoteOrigin, RemoteQuery, no_remote_bucket};

use crate::answer::{CoreLink, PeerService};
use crate::budgets::Reports;
use crate::dsort::Sorts;
use crate::kinds::received::Received;
use crate::listings::Listings;
use crate::marks::{HeldMark, Marks};
use crate::origin_lookups::OriginLookups;
use crate::removal::Removals;
use crate::runner::parts::{Parts, Progress};
use crate::shared_rounds::SharedPages;
use crate::write_back::Coordinator;
use crate::{ExpiryClock, Links, Overdue, Turns};

/// How long a listing of buckets waits for an origin. It shows the known buckets anyway.
const ORIGIN_BUCKETS_MAX: Duration = Duration::from_secs(8);

/// Reads files from web servers.
pub trait Web: Send + Sync {
    /// Carries out this target's part of a download.
    fn download<'a>(
        &'a self,
        core: &'a Core,
        job: &'a Job,
        order: &'a DownloadOrder,
        progress: &'a Progress,
    ) -> BoxFuture<'a, ()>;

    /// Reads a file of at most `most` bytes. Only addresses within `reach` are contacted.
    fn small_file<'a>(
        &'a self,
        link: &'a str,
        reach: Reach,
        most: u64,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>>;
}

/// A process as a worker of its cluster.
pub struct Core {
    /// The Raft member.
    pub raft: RaftNode,
    /// The node's store and origins.
    pub backend: Arc<dyn Backend>,
    pub(crate) web: Arc<dyn Web>,
    removals: Removals,
    /// The removals of buckets that this process is working on.
    pub(crate) marks: Marks,
    /// The link through which requests of other nodes reach this core.
    link: CoreLink,
    /// The limits that follow the hardware.
    pub sizes: Sizes,
    /// The failure domain of this target; empty for its host.
    pub domain: String,
    /// Lookups of remote buckets that are in progress.
    origin_lookups: OriginLookups,
    /// The knowledge of this process about the objects at origins.
    pub(crate) cache: Arc<Cache>,
    /// The stored listings of remote buckets.
    pub(crate) listings: Listings,
    /// The pages of the cluster's objects that clients wait for.
    pub(crate) pages: SharedPages<LocalPage>,
    /// The same for pending changes.
    pub(crate) pending_pages: SharedPages<PendingPage>,
    /// The rounds of write-back, while this target coordinates them.
    pub(crate) coordinator: Coordinator,
    /// Parts of jobs that run in this process.
    pub parts: Parts,
    /// The sorts in which this target has a part.
    pub sorts: Sorts,
    /// Counts of the objects that rebalances brought here.
    pub received: Received,
    /// Lock for evictions: one job at a time frees space.
    pub(crate) evicting: tokio::sync::Mutex<()>,
    /// The usage and request counts that all processes report for the budgets, while this process leads.
    pub(crate) reports: Reports,
    /// The control links that are in doubt.
    pub links: Links,
    /// The users' queues for listings and counts.
    pub turns: Turns,
    /// The listings that have waited long for an origin.
    pub overdue: Overdue,
    /// The time for deletions by age.
    pub expiry_clock: ExpiryClock,
}

impl Core {
    /// Creates the core and starts its background work. Call this after [`RaftNode::settle`].
    pub fn begin(
        hub: PeerService,
        config: &MemberConfig,
        sizes: Sizes,
        cache: Arc<Cache>,
        web: Arc<dyn Web>,
    ) -> Arc<Self> {
        let PeerService { raft, backend, removals, core: link } = hub;
        let expiry_clock =
            ExpiryClock::new(raft.view().ok().and_then(|view| view.documents.last_expiry_ns()));
        let core = Arc::new(Self {
            raft,
            backend,
            web,
            removals,
            marks: Marks::default(),
            link,
            sizes,
            domain: config.domain.clone(),
            origin_lookups: OriginLookups::default(),
            cache,
            listings: Listings::new(&config.state_dir),
            pages: SharedPages::default(),
            pending_pages: SharedPages::default(),
            coordinator: Coordinator::default(),
            parts: Parts::default(),
            sorts: Sorts::default(),
            received: Received::default(),
            evicting: tokio::sync::Mutex::default(),
            reports: Reports::default(),
            links: Links::default(),
            turns: Turns::new(sizes.control_workers),
            overdue: Overdue::default(),
            expiry_clock,
        });
        core.link.tie(&core);
        runtime::spawn(core.clone().work_forever());
        runtime::spawn(core.clone().keep_etls_forever());
        runtime::spawn(core.clone().keep_budgets_forever());
        runtime::spawn(core.clone().count_quotas_forever());
        runtime::spawn(core.clone().tidy_listings_forever());
        runtime::spawn(core.clone().confirm_copies_forever());
        runtime::spawn(core.clone().notice_terms_forever());
        runtime::spawn(core.clone().clear_marks_forever());
        runtime::spawn(core.clone().close_bypasses_forever());
        if core.raft.peers_state().is_some() {
            runtime::spawn(core.clone().remove_forever());
        }
        core
    }

    /// The current view. There always is one, because the core starts only after the cluster exists.
    pub fn view(&self) -> Result<Arc<ClusterView>, ControlError> {
        self.raft.view()
    }

    /// The IDs of this process and its cluster.
    pub fn identity(&self) -> &Identity {
        self.raft.identity()
    }

    /// Answers requests of other nodes, and this node's requests to itself.
    pub fn hub(&self) -> PeerService {
        PeerService {
            raft: self.raft.clone(),
            backend: self.backend.clone(),
            removals: self.removals.clone(),
            core: self.link.clone(),
        }
    }

    /// Creates a bucket.
    pub async fn create_bucket(
        &self,
        bucket: Bucket,
        props: BucketPropsPatch,
    ) -> Result<BucketInfo, ControlError> {
        let now_ns = runtime::now_ns();
        self.raft.propose(Command::CreateBucket { bucket, props, now_ns }).await?.into_bucket()
    }

    /// Removes a bucket from the cluster, then deletes its data. Shards stop serving the bucket when the new
    /// view is published, so a failed deletion leaves garbage, but never a visible object. The name becomes
    /// free only after the data is gone. So a new bucket of that name cannot show old objects, and a late
    /// deletion cannot remove its own.
    pub async fn destroy_bucket(&self, bucket: Bucket, bid: Option<u64>) -> Result<(), ControlError> {
        self.end_all_write_back(&bucket).await?;
        let held = self.marks.hold(&*self.view()?);
        let bid = self.begin_removal(&bucket, bid, &held).await?;
        self.destroy_marked(bucket, bid, &held).await
    }

    async fn destroy_marked(
        &self,
        bucket: Bucket,
        bid: u64,
        held: &HeldMark<'_>,
    ) -> Result<(), ControlError> {
        let destroy =
            Command::DestroyMarked { bucket: bucket.clone(), bid: Some(bid), mark: held.mark.clone() };
        if self.raft.peers_state().is_some() {
            self.insist_on(destroy).await?;
            return self.await_removal(&bucket).await;
        }
        self.raft.propose(destroy).await?;
        self.backend.remove_bucket_data(&bucket).await?;
        self.raft.propose(Command::unmark(bucket, held.mark.as_ref(), true)).await?;
        Ok(())
    }

    /// Destroys a bucket if it is empty, or returns `false`. An object that arrives meanwhile is either
    /// refused or kept; none is acknowledged and then deleted:
    ///
    /// | step | an object that arrives |
    /// |---|---|
    /// | 1. the bucket looks empty | is kept, and found by step 3 |
    /// | 2. it is marked, and running changes are awaited | is refused: the committers check the mark |
    /// | 3. checked again: if it has objects, the mark is cleared | is accepted again after that |
    /// | 4. if it has none, it is destroyed | is refused: the bucket does not exist |
    pub async fn destroy_if_empty(&self, bucket: Bucket, bid: u64) -> Result<bool, ControlError> {
        if !self.is_empty(&bucket).await? {
            return Ok(false);
        }
        let held = self.marks.hold(&*self.view()?);
        self.begin_removal(&bucket, Some(bid), &held).await?;
        let settled = self.settle(&bucket).await;
        let empty = match settled {
            Ok(()) => self.is_empty(&bucket).await,
            Err(error) => Err(error),
        };
        if matches!(empty, Ok(true)) {
            self.destroy_marked(bucket, bid, &held).await?;
            return Ok(true);
        }
        self.raft.propose(Command::unmark(bucket, held.mark.as_ref(), false)).await?;
        empty
    }

    /// Completes removals that an earlier run began. Only for a cluster of one process. If a marked bucket
    /// still exists, its mark is cleared and it stays. If it is gone, its remaining data is deleted. A bucket
    /// that is being renamed keeps its mark.
    pub async fn end_removals(&self) -> Result<(), ControlError> {
        let view = self.view()?;
        for bucket in view.bmd.removing().iter().filter(|bucket| view.jobs.renaming(bucket).is_none()) {
            let (mark, is_gone) = (view.bmd.mark(bucket), view.bmd.get(bucket).is_none());
            if mark.is_some_and(|mark| self.marks.is_held(mark)) {
                continue;
            }
            if is_gone && let Err(error) = self.backend.remove_bucket_data(bucket).await {
                tracing::warn!("cannot delete the data of the removed bucket {bucket} yet: {error}");
                continue;
            }
            self.raft.propose(Command::unmark(bucket.clone(), mark, is_gone)).await?;
        }
        Ok(())
    }

    /// The metadata of a bucket. A remote bucket that only its origin knows is added to the cluster, unless
    /// `dont_add`.
    pub async fn bucket(&self, bucket: &Bucket, dont_add: bool) -> Result<BucketInfo, ControlError> {
        if let Some(info) = self.view()?.bmd.get(bucket) {
            return Ok(info.clone());
        }
        if dont_add || !bucket.is_remote() {
            return Err(Refused::BucketNotFound(bucket.clone()).into());
        }
        self.find_remote(bucket).await
    }

    /// Builds a request to the origin of a remote bucket. If the bucket's properties name an origin, that one
    /// is used.
    pub fn remote_query(&self, bucket: &Bucket, list: ListQuery) -> Result<RemoteQuery, ControlError> {
        let origin = RemoteOrigin::of(&*self.view()?, bucket);
        Ok(RemoteQuery { origin, list, ..RemoteQuery::default() })
    }

    /// Fails unless the origin has the bucket.
    pub async fn look_at_origin(&self, bucket: &Bucket) -> Result<(), ControlError> {
        let origin = RemoteOrigin::of(&*self.view()?, bucket);
        if bucket.origin_kind() == Some(weir_types::OriginKind::Cluster) && origin.endpoint.is_none() {
            return Err(no_remote_bucket(bucket).into());
        }
        Ok(self.backend.remote()?.remote_head(bucket, &origin).await?)
    }

    /// Looks for an unknown bucket at the origins in the node's settings, and adds it to the cluster.
    pub(crate) async fn find_remote(&self, bucket: &Bucket) -> Result<BucketInfo, ControlError> {
        // A namespace on a cloud bucket stands for another account. Only the bucket's properties can name
        // that account, so an unknown bucket cannot be looked up.
        if bucket.provider != Provider::Ais && !bucket.namespace.is_global() {
            return Err(no_remote_bucket(bucket).into());
        }
        let find = async {
            self.look_at_origin(bucket).await?;
            self.add_remote(bucket).await
        };
        self.origin_lookups.join(bucket, find).await
    }

    /// Adds a remote bucket to the cluster without a request to its origin.
    pub async fn add_remote(&self, bucket: &Bucket) -> Result<BucketInfo, ControlError> {
        let now_ns = runtime::now_ns();
        self.raft.propose(Command::AddRemoteBucket { bucket: bucket.clone(), now_ns }).await?.into_bucket()
    }

    /// The remote bucket that a new `ais://` bucket with this name would hide from S3 clients. `None` only if the origins
    /// of all providers say that they have none.
    pub async fn remote_bucket_named(&self, name: &BucketName) -> Result<Option<Bucket>, ControlError> {
        let mut doubt = None;
        for provider in self.backend.remote_providers() {
            let bucket = Bucket::global(provider, name.clone());
            match self.backend.remote()?.remote_exists(&bucket).await {
                Ok(true) => return Ok(Some(bucket)),
                Ok(false) => {}
                Err(error) => doubt = doubt.or(Some(error)),
            }
        }
        doubt.map_or(Ok(None), |error| Err(error.into()))
    }

    /// Prepares the creation of an `ais://` bucket. The oldest bucket of a name keeps its S3 requests, so a remote bucket
    /// with this name is added first. Fails if an origin does not say whether it has one.
    pub async fn keep_remote_name(&self, new: &Bucket) -> Result<(), ControlError> {
        if *new != Bucket::global(Provider::Ais, new.name.clone())
            || self.view()?.bmd.by_name(&new.name).is_some()
        {
            return Ok(());
        }
        match self.remote_bucket_named(&new.name).await {
            Ok(Some(remote)) => self.add_remote(&remote).await.map(drop),
            Ok(None) => Ok(()),
            Err(error) => {
                let why = format!(
                    "{new} could hide a bucket of an origin from S3 clients, and the lookup failed: {error}"
                );
                Err(Error::new(weir_types::Classified::class(&error), why).into())
            }
        }
    }

    /// Buckets that exist at the origins of `provider` (or at all origins) and not in the cluster, in order.
    /// If an origin fails, only its own buckets are missing.
    pub async fn unknown_remote_buckets(&self, provider: Option<Provider>) -> Vec<Bucket> {
        let mut found = Vec::new();
        let mut providers = self.backend.remote_providers();
        providers.retain(|p| provider.is_none_or(|only| only == *p));
        let ask = |p: Provider| async move {
            let listed = async { self.backend.remote()?.remote_buckets(p.into()).await };
            let late = |_| Err(Error::unavailable(format!("no response in {ORIGIN_BUCKETS_MAX:?}")));
            (p, runtime::timeout(ORIGIN_BUCKETS_MAX, listed).await.unwrap_or_else(late))
        };
        for (p, listed) in join_all(providers.into_iter().map(ask)).await {
            match listed {
                Ok(buckets) => found.extend(buckets),
                Err(e) => tracing::warn!("buckets of {} are not listed: {e}", p.as_str()),
            }
        }
        if let Ok(view) = self.view() {
            found.retain(|b| view.bmd.get(b).is_none());
        }
        found.sort();
        found.dedup();
        found
    }
}
