//! The listings of remote buckets that clients get: from the origin, from a stored listing, or from an inventory.
//!
//! Jobs do not use this module's stored listings. They ask the origin, because they delete and copy by its answers.
//! [Decision 59](../../../../docs/decisions/0059-stored-listings.md) has the reasons.
//!
//! | file | its part |
//! |---|---|
//! | `copies` | finds the cluster's copies of the objects on a page |
//! | `outdated` | drops the copies that a fresh page shows to be old |
//! | `confirm` | lets a fresh page revalidate the other copies |
//! | `news` | tells owners of a fresh page, and of events |
//! | `spans` | lists the pages with which owners confirm their copies |
//! | `stored` | answers from stored listings, and fills them |
//! | `waits` | gives S3 clients empty pages while the origin sends them |
//! | `inventory` | listings that a user has saved to a disk |
//! | `calls` | the requests between nodes |

mod calls;
mod confirm;
mod copies;
mod inventory;
mod news;
mod outdated;
mod spans;
mod stored;
mod waits;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use weir_agreement::{ControlError, runtime};
use weir_cache::listing::Names;
use weir_cluster::{ClusterView, Node, hrw};
use weir_store::ListQuery;
use weir_types::Bucket;
use weir_work::peer::ListingCall;
use weir_work::{RemotePage, RemoteQuery};

use crate::core::Core;
use crate::shared_rounds::SharedPages;

use calls::Refusal;
pub(crate) use calls::answer;
pub use copies::{Copies, Held};
pub use inventory::Description;
pub(crate) use inventory::NewInventory;

/// Pause between two searches for listings and inventories that no bucket needs.
const TIDY: Duration = Duration::from_secs(60);

/// The stored listings and the inventories of this process.
pub(crate) struct Listings {
    stored: stored::Stored,
    fresh: SharedPages<(RemotePage, Copies)>,
    /// By the bucket and the end of the span.
    copies: SharedPages<Copies, (Bucket, Option<String>)>,
    held: spans::Held,
    waits: waits::Waits,
    inventories: inventory::Inventories,
}

impl Listings {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self {
            stored: stored::Stored::default(),
            fresh: SharedPages::default(),
            copies: SharedPages::default(),
            held: spans::Held::default(),
            waits: waits::Waits::default(),
            inventories: inventory::Inventories::new(state_dir),
        }
    }

    /// Drops the stored listing of a bucket.
    pub(crate) fn forget(&self, bucket: &Bucket) {
        self.stored.retain(|other| other != bucket);
    }
}

/// The target that stores the listing of a bucket for all nodes, and gets its next inventory.
pub fn keeper<'v>(view: &'v ClusterView, bucket: &Bucket) -> Option<&'v Node> {
    let targets = view.smap.active_targets().filter(|target| target.is_here());
    hrw::pick(targets.map(|target| (target.id.digest(), target)), hrw::object_digest(bucket, ""))
}

impl Core {
    /// A page as the origin has it, without pending changes: a stored one if the bucket allows that. With a page from the origin
    /// come the cluster's copies in its span, because they were needed anyway.
    pub(crate) async fn stored_page(
        self: &Arc<Self>,
        bucket: &Bucket,
        query: &ListQuery,
    ) -> Result<(RemotePage, Option<Copies>), ControlError> {
        let view = self.view()?;
        let Some(ttl) = view.cache.metadata_ttl(bucket).filter(|_| view.bmd.get(bucket).is_some()) else {
            return self.fresh_page(bucket, query).await.map(|(page, copies)| (page, Some(copies)));
        };
        while let Some(keeper) = keeper(&view, bucket).filter(|keeper| !view.me.is(keeper)) {
            let call = ListingCall::Page { bucket: bucket.clone(), part: query.clone().into(), ttl };
            match self.ask_about_listing::<Result<(Names, bool), Refusal>>(keeper, call).await {
                Ok(Ok((names, more))) => return Ok((names.page(more), None)),
                Ok(Err(Refusal::Unfinished)) => {
                    self.listings.waits.empty_pages(bucket, &query.prefix).fetch_add(1, Ordering::Relaxed);
                }
                Ok(Err(refusal)) => return Err(refusal.error(bucket).into()),
                Err(error) => {
                    tracing::debug!("this node caches the listing of {bucket} itself: {error}");
                    break;
                }
            }
        }
        let (names, more) = stored::page(self, bucket, query, ttl).await?;
        Ok((names.page(more), None))
    }

    /// A page from the origin, and the current copies in its span. The outdated ones are gone when this returns.
    pub(crate) async fn fresh_page(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
    ) -> Result<(RemotePage, Copies), ControlError> {
        self.listings.fresh.page(bucket.clone(), query, Box::pin(self.read_fresh(bucket, query))).await
    }

    async fn read_fresh(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
    ) -> Result<(RemotePage, Copies), ControlError> {
        let (began, asked_ns) = (runtime::now(), runtime::now_ns());
        let empty_pages = self.listings.waits.empty_pages(bucket, &query.prefix);
        let asked = RemoteQuery { empty_pages, ..self.remote_query(bucket, query.clone())? };
        let page = self.origin_page(bucket, asked).await?;
        let vacant = self.announce(bucket, query, &page).await?;
        let mut copies = self.copies_beside(bucket, query, &page, Some(&vacant)).await?;
        outdated::drop_copies(self, bucket, &page, asked_ns, &mut copies).await;
        self.confirm_listed(bucket, &page, began, &copies).await;
        Ok((page, copies))
    }

    /// A page as the origin has it. Names that are invalid here are left out, so a page may be empty although more
    /// follow. In that case this asks for the next page.
    pub async fn origin_page(
        &self,
        bucket: &Bucket,
        mut query: RemoteQuery,
    ) -> Result<RemotePage, ControlError> {
        loop {
            let page = self.backend.remote()?.remote_page(bucket, &query).await?;
            if page.last().is_some() || !page.more || page.continuation.is_none() {
                return Ok(page);
            }
            query.continuation = page.continuation;
        }
    }

    /// Frees the listings of buckets that store none any more, and the inventories of removed buckets.
    pub(crate) async fn tidy_listings_forever(self: Arc<Self>) {
        loop {
            runtime::sleep(TIDY).await;
            self.cache.tidy();
            self.listings.held.tidy();
            self.listings.waits.tidy();
            // Without a lease, the view may lack buckets that exist.
            let has_lease = self.raft.lease().holds(runtime::now());
            let Some(view) = self.view().ok().filter(|_| has_lease) else { continue };
            let stores =
                |bucket: &Bucket| view.bmd.get(bucket).and(view.cache.metadata_ttl(bucket)).is_some();
            self.listings.stored.retain(stores);
            let core = self.clone();
            let exists = move |bid| {
                core.view().ok().is_none_or(|view| view.bmd.iter().any(|(_, info)| info.bid == bid))
            };
            if let Err(error) = self.listings.inventories.retain(exists).await {
                tracing::warn!("the inventories of removed buckets are not deleted yet: {error}");
            }
        }
    }
}
