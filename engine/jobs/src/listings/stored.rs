//! Answers pages from the listings that this process stores, and fills these from their origins.
//!
//! | step of a request | reason |
//! |---|---|
//! | 1. ask every target for its new writes to the bucket | a write that was acknowledged before the request must show |
//! | 2. read stored pages that are young and have no newer write in their span | |
//! | 3. ask the origin for each other page, once for all requests that need it | |

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::{Shared, join_all};
use parking_lot::Mutex;
use weir_agreement::{ControlError, runtime};
use weir_cache::listing::{Demand, Level, Names, Page, Reader, Shelf, span};
use weir_cluster::{ClusterView, Node, NodeId};
use weir_store::ListQuery;
use weir_types::limits::{S3_PAGE_MAX, STORED_LISTINGS_BYTES_MAX, fitted};
use weir_types::meter::{self, Cause};
use weir_types::{Bucket, Error, OriginWrites, Upstream, WritesCursor};
use weir_work::RemoteOrigin;
use weir_work::peer::ListingCall;

use crate::core::Core;

/// Pages that one request fetches in a row without getting an entry further. It takes two if the first was asked for
/// before a write, and more only if other requests displace the pages at once.
const IDLE_FETCHES_MAX: usize = 8;
/// When memory is full, one in this many pages is dropped.
const DROPPED_SHARE: usize = 8;

/// The stored listings of this process.
#[derive(Default)]
pub(super) struct Stored {
    buckets: Mutex<HashMap<Bucket, Arc<Listing>>>,
    ticks: AtomicU64,
}

/// A request for a page at the origin, which all clients that need the page await.
type Fetch = Shared<oneshot::Receiver<Result<(), ControlError>>>;

/// The stored listing of one bucket.
struct Listing {
    bucket: Bucket,
    /// The bucket's ID and origin. If either changes, the listing is of no use.
    source: (u64, RemoteOrigin),
    shelf: Mutex<Shelf>,
    /// The lock lets one request at a time ask the targets.
    heard: tokio::sync::Mutex<Heard>,
    /// Requests to the origin in progress, by prefix, delimiter and start.
    fetches: Mutex<HashMap<[String; 3], Fetch>>,
}

/// How far the targets have reported their writes.
#[derive(Default)]
struct Heard {
    /// Tick at which the last round of questions began.
    tick: u64,
    /// The position in the log of each target that was asked in that round.
    cursors: BTreeMap<NodeId, Option<WritesCursor>>,
}

impl Stored {
    fn tick(&self) -> u64 {
        self.ticks.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn listing(&self, view: &ClusterView, bucket: &Bucket) -> Result<Arc<Listing>, ControlError> {
        let source = (view.bucket(bucket)?.bid, RemoteOrigin::of(view, bucket));
        let mut buckets = self.buckets.lock();
        if let Some(listing) = buckets.get(bucket).filter(|listing| listing.source == source) {
            return Ok(listing.clone());
        }
        let listing = Arc::new(Listing {
            bucket: bucket.clone(),
            source,
            shelf: Mutex::default(),
            heard: tokio::sync::Mutex::default(),
            fetches: Mutex::default(),
        });
        buckets.insert(bucket.clone(), listing.clone());
        Ok(listing)
    }

    /// Keeps only the listings of these buckets.
    pub(super) fn retain(&self, is_kept: impl Fn(&Bucket) -> bool) {
        self.buckets.lock().retain(|bucket, _| is_kept(bucket));
    }

    /// Drops the pages that were read least recently, until all listings fit into their memory.
    fn make_room(&self) {
        let mut buckets = self.buckets.lock();
        while buckets.values().map(|one| one.shelf.lock().bytes()).sum::<usize>()
            > fitted(STORED_LISTINGS_BYTES_MAX)
        {
            let mut uses = Vec::new();
            buckets.values().for_each(|one| uses.extend(one.shelf.lock().uses()));
            let share = uses.len() / DROPPED_SHARE;
            let tick = if uses.is_empty() { 0 } else { *uses.select_nth_unstable(share).1 };
            buckets.retain(|_, one| one.shelf.lock().drop_unused(tick));
        }
    }
}

/// A page of a bucket whose listing may be `ttl` old, and whether more names may follow.
pub(super) async fn page(
    core: &Arc<Core>,
    bucket: &Bucket,
    query: &ListQuery,
    ttl: Duration,
) -> Result<(Names, bool), ControlError> {
    let stored = &core.listings.stored;
    let demand = Demand { tick: stored.tick(), now: runtime::now(), ttl };
    let listing = stored.listing(&*core.view()?, bucket)?;
    listing.hear_writes(core, demand.tick).await?;
    let (level, mut reader) = (Level::of(bucket, query), Reader::new(query));
    let mut idle = (String::new(), 0);
    loop {
        listing.shelf.lock().read_current(&level, &mut reader, demand);
        if reader.wants().is_none() || reader.is_full() {
            return Ok(reader.finish());
        }
        let asked = ListQuery { start_after: reader.after().to_owned(), limit: S3_PAGE_MAX, ..query.clone() };
        listing.fetch(core, &asked).await?;
        reader.rewind();
        idle = if idle.0 == asked.start_after { (idle.0, idle.1 + 1) } else { (asked.start_after, 1) };
        if idle.1 > IDLE_FETCHES_MAX {
            return Err(ControlError::Overloaded);
        }
    }
}

impl Listing {
    /// Learns of all writes that ended before `tick`. One round of questions serves all requests that wait for it.
    async fn hear_writes(&self, core: &Core, tick: u64) -> Result<(), ControlError> {
        let (stored, mut heard) = (&core.listings.stored, self.heard.lock().await);
        if heard.tick > tick {
            return Ok(());
        }
        // Without a lease, the map may lack a target that writes.
        let has_lease = core.raft.lease().holds(runtime::now());
        let (began, view) = (stored.tick(), core.view()?);
        // A target that is marked away has no lease, so it begins no write.
        let targets: Vec<&Node> = view.smap.targets.values().filter(|target| target.is_here()).collect();
        let cursor_of = |target: &Node| heard.cursors.get(&target.id).copied().flatten();
        let ask = |target| {
            let call = ListingCall::Writes { bucket: self.bucket.clone(), since: cursor_of(target) };
            core.ask_about_listing::<OriginWrites>(target, call)
        };
        let answers = join_all(targets.iter().copied().map(ask)).await;
        let (now, mut shelf) = (stored.tick(), self.shelf.lock());
        let bytes = shelf.bytes();
        let mut is_complete = has_lease && heard.cursors.keys().eq(targets.iter().map(|target| &target.id));
        let mut cursors = BTreeMap::new();
        for (target, answer) in targets.into_iter().zip(answers) {
            let (writes, cursor) = match answer {
                Ok(OriginWrites { writes, cursor }) => (writes, Some(cursor)),
                Err(_) => (None, cursor_of(target)),
            };
            is_complete &= writes.is_some();
            writes.into_iter().flatten().for_each(|(name, outcome)| shelf.note(&name, outcome, now));
            cursors.insert(target.id.clone(), cursor);
        }
        if !is_complete {
            shelf.doubt(now);
        }
        *heard = Heard { tick: began, cursors };
        let has_grown = shelf.bytes() > bytes;
        drop(shelf);
        if has_grown {
            stored.make_room();
        }
        Ok(())
    }

    /// Stores the origin's page for a query. The request goes on if its clients leave, so that the next ones profit.
    async fn fetch(self: &Arc<Self>, core: &Arc<Core>, query: &ListQuery) -> Result<(), ControlError> {
        let key = [&query.prefix, &query.delimiter, &query.start_after].map(String::clone);
        let begin = || {
            let (tell, told) = oneshot::channel();
            let (listing, core, query, key) = (self.clone(), core.clone(), query.clone(), key.clone());
            runtime::spawn(async move {
                let stored = listing.store(&core, &query).await;
                listing.fetches.lock().remove(&key);
                // Sending fails if no client waits any more.
                let _ = tell.send(stored);
            });
            told.shared()
        };
        let fetch = self.fetches.lock().entry(key.clone()).or_insert_with(begin).clone();
        meter::waiting(Cause::Origin, "", fetch).await.unwrap_or(Err(ControlError::Stopped))
    }

    async fn store(&self, core: &Core, query: &ListQuery) -> Result<(), ControlError> {
        let stored = &core.listings.stored;
        let asked = (stored.tick(), runtime::now());
        let (page, _) = core.fresh_page(&self.bucket, query).await?;
        let (from, until, names) = span(query, &page);
        if until <= from {
            let what = format!("a listing of {} does not advance past {:?}", self.bucket, query.start_after);
            return Err(Error::new(Upstream::Down, what).into());
        }
        let page = Page { until, names, asked, used: stored.tick() };
        self.shelf.lock().insert(Level::of(&self.bucket, query), from, page);
        stored.make_room();
        Ok(())
    }
}
