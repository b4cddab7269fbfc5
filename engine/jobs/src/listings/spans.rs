//! Lists the pages that owners order to confirm their copies ([`weir_cache::spans`]).
//!
//! Each owner has a share of the names on a page. So a bucket's keeper lists the page for all of them, and holds it for a
//! while. The owner whose order causes the listing pays for it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use futures_util::future::Shared;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use weir_agreement::{ControlError, runtime};
use weir_cache::spans::{Marks, Order, Span, SpanMap, Unlisted};
use weir_cache::version;
use weir_cluster::{NodeId, hrw};
use weir_store::ListQuery;
use weir_types::limits::S3_PAGE_MAX;
use weir_types::{Bucket, CacheCounts, Class, Classified as _, Error, RequestQuota, Upstream};
use weir_work::RemoteQuery;
use weir_work::peer::{ListingCall, SpanCall};

use super::keeper;
use crate::core::Core;

/// The longest time for which a page is held for further owners.
const HELD_MAX: Duration = Duration::from_secs(120);

/// The pages that this process has listed for owners.
#[derive(Default)]
pub(super) struct Held(Mutex<State>);

#[derive(Default)]
struct State {
    /// By the ID of the bucket.
    pages: HashMap<u64, SpanMap<Arc<Page>>>,
    /// At least the memory of the pages, in bytes.
    bytes: usize,
    /// The requests to origins in progress, by bucket, prefix and start. The owners bound their number.
    listing: HashMap<(u64, String, String), Shared<oneshot::Receiver<Listed>>>,
}

type Listed = Result<Arc<Page>, Unlisted>;

struct Page {
    span: Span,
    asked: Instant,
    /// The marks of each owner, in rising order.
    shares: BTreeMap<NodeId, Vec<u64>>,
}

impl Page {
    fn bytes(&self) -> usize {
        2 * self.span.bytes()
            + self.shares.values().map(|marks| 64 + size_of_val(marks.as_slice())).sum::<usize>()
    }
}

impl State {
    fn keep_younger_than(&mut self, age: Duration) {
        self.pages.values_mut().for_each(|pages| pages.retain(|page| runtime::since(page.asked) < age));
        self.pages.retain(|_, pages| !pages.is_empty());
        self.bytes = self.pages.values().flat_map(SpanMap::pages).map(|page| page.bytes()).sum();
    }
}

impl Held {
    pub(super) fn tidy(&self) {
        self.0.lock().keep_younger_than(HELD_MAX);
    }
}

impl Core {
    /// Carries out the orders of this process's reads.
    pub(crate) async fn confirm_copies_forever(self: Arc<Self>) {
        let Some(mut orders) = self.cache.orders() else { return };
        while let Some(order) = orders.next().await {
            let core = self.clone();
            runtime::spawn(async move {
                let page = core.ordered_page(&order).await;
                core.cache.listed(order, page);
            });
        }
    }

    async fn ordered_page(self: &Arc<Self>, order: &Order) -> Result<Marks, Unlisted> {
        let view = self.view().map_err(|_| Unlisted::Failed)?;
        let call = SpanCall {
            bucket: order.bucket.clone(),
            prefix: order.prefix.clone(),
            after: order.after.clone(),
            age_max: order.age_max,
            owner: self.identity().target.clone(),
            requests_max: Some(order.requests_max),
        };
        let keeper = keeper(&view, &order.bucket).filter(|keeper| !view.me.is(keeper));
        let Some(keeper) = keeper else { return marks(self, call).await };
        // The keeper may have spent the order's requests, so this node must not repeat them.
        self.ask_about_listing(keeper, ListingCall::Span(call)).await.unwrap_or_else(|error| {
            tracing::debug!("the keeper of {} has sent no page: {error}", order.bucket);
            Err(Unlisted::Failed)
        })
    }
}

/// An owner's part of the page that it asks for.
pub(super) async fn marks(core: &Arc<Core>, call: SpanCall) -> Result<Marks, Unlisted> {
    let SpanCall { bucket, prefix, after, age_max, owner, requests_max } = call;
    let quota = RequestQuota::new(requests_max.unwrap_or(1));
    let bid = core.view().ok().and_then(|view| Some(view.bmd.get(&bucket)?.bid)).ok_or(Unlisted::Failed)?;
    let found = {
        let state = &mut *core.listings.held.0.lock();
        let held = state.pages.get(&bid).and_then(|pages| pages.following(&after)).map(|(_, page)| page);
        let key = (bid, prefix, after);
        match held.filter(|page| runtime::since(page.asked) <= age_max) {
            Some(page) => Ok(page.clone()),
            None if requests_max == Some(0) => Err(state.listing.get(&key).ok_or(Unlisted::Unpaid)?.clone()),
            None => {
                let listing = state.listing.entry(key.clone());
                Err(listing.or_insert_with(|| begin(core, bucket, key, quota.clone())).clone())
            }
        }
    };
    let page = match found {
        Ok(page) => page,
        Err(listing) => listing.await.unwrap_or(Err(Unlisted::Failed)).map_err(|why| {
            // An owner that states no quota may not know this variant.
            if quota.has_refused() && requests_max.is_some() { Unlisted::Unpaid } else { why }
        })?,
    };
    let unsent = requests_max.unwrap_or(0).saturating_sub(quota.charged());
    let marks = page.shares.get(&owner).cloned().unwrap_or_default();
    Ok(Marks { span: page.span.clone(), age: runtime::since(page.asked), marks, unsent })
}

/// Lists a page in a task of its own, because other owners may wait for it.
fn begin(
    core: &Arc<Core>,
    bucket: Bucket,
    key: (u64, String, String),
    quota: RequestQuota,
) -> Shared<oneshot::Receiver<Listed>> {
    let (core, (tell, told)) = (core.clone(), oneshot::channel());
    runtime::spawn(async move {
        let listed = list(&core, &bucket, &key.1, &key.2, &quota).await.map(Arc::new).map_err(|error| {
            tracing::debug!("the cached objects of {bucket} are revalidated one by one: {error}");
            if matches!(error.class(), Class::Refused(_) | Class::Absent(_)) {
                Unlisted::Refused
            } else {
                Unlisted::Failed
            }
        });
        let counts = CacheCounts { revalidation_lists: quota.charged().into(), ..CacheCounts::default() };
        core.cache.revalidations().add(&bucket, counts);
        let state = &mut *core.listings.held.0.lock();
        if let Ok(page) = &listed {
            state.bytes += page.bytes();
            state.pages.entry(key.0).or_default().insert(page.span.clone(), page.clone());
        }
        state.listing.remove(&key);
        let (mut age, most) = (HELD_MAX, core.sizes.spans_bytes);
        let goal = if state.bytes > most { most / 2 } else { most };
        while state.bytes > goal {
            age /= 2;
            state.keep_younger_than(age);
        }
        // Sending fails if no owner waits any more.
        let _ = tell.send(listed);
    });
    told.shared()
}

async fn list(
    core: &Core,
    bucket: &Bucket,
    prefix: &str,
    after: &str,
    quota: &RequestQuota,
) -> Result<Page, ControlError> {
    let query = ListQuery {
        prefix: prefix.into(),
        start_after: after.into(),
        limit: S3_PAGE_MAX,
        ..ListQuery::default()
    };
    let asked = runtime::now();
    let query = RemoteQuery { quota: Some(quota.clone()), ..core.remote_query(bucket, query)? };
    let page = core.origin_page(bucket, query).await?;
    let (view, kind) = (core.view()?, weir_types::OriginKind::of(bucket.provider, &bucket.namespace));
    let mut shares: BTreeMap<&NodeId, Vec<u64>> = BTreeMap::new();
    for entry in &page.entries {
        let digest = hrw::object_digest(bucket, entry.name.as_str());
        let Some(owner) = view.owner_of(bucket, entry.name.as_str(), digest) else { continue };
        let mark = version::mark(kind, digest, entry.size, entry.etag.as_deref(), entry.modified_ns);
        shares.entry(&owner.id).or_default().push(mark);
    }
    shares.values_mut().for_each(|marks| marks.sort_unstable());
    let span = Span::of_page(prefix, after, page.entries.iter().map(|entry| entry.name.as_str()), page.more)
        .ok_or_else(|| Error::new(Upstream::Failed, "the origin's listing does not advance"))?;
    Ok(Page {
        span,
        asked,
        shares: shares.into_iter().map(|(owner, marks)| (owner.clone(), marks)).collect(),
    })
}
