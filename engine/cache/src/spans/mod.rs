//! Confirms copies by pages of the origin's listing, so that a warm epoch waits for no check.
//!
//! The owner keeps one [mark](crate::version::mark) for each of its names on a page. A copy whose mark is there was current
//! when the page was asked for. That holds in every race, so a page needs no lock and no look at a disk. A page never
//! removes a copy: one that it does not confirm gets a check of its own when it is too old.
//!
//! Only reads order pages, and no read waits for one. A read orders the page of its name when its knowledge has two thirds
//! of the greatest age. Some pages beyond it follow, for programs that read in order. The bucket's `account` must
//! afford each page, and a page is renewed only if enough of its names are read.

mod account;
mod map;
mod page;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::time::Duration;

use crossbeam::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};
use futures_channel::mpsc;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_store::Record;
use weir_types::limits::SPANS_AHEAD_MAX;
use weir_types::{Bucket, OriginKind, Prices};

use crate::cache::{Cache, Moment, Name, SECOND, nanos};
use crate::injected::{Bug, injected};
use crate::version;
use account::{Account, Bid};
pub use map::{Span, SpanMap};
use page::Page;

/// With a lower greatest age, a page would be old before it has confirmed much.
const AGE_MIN: u64 = 3 * SECOND;
/// A page earns at most this many times its price. Further savings are not spent on pages that may not pay.
const EARNED_PRICES_MAX: u32 = 4;
/// A page is renewed only for this many reads, however low its fee is, because it costs the node CPU time.
const DEMAND_MIN: u32 = 4;
/// A page is renewed with one more page ahead for this many of its names that the cluster has read.
const USES_OF_PAGE_AHEAD: u32 = 32;
/// When memory is full, one in this many pages is dropped.
const DROPPED_SHARE: usize = 8;

/// An owner's part of a page.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Marks {
    /// The names that the page tells about.
    pub span: Span,
    /// How long before this answer the request for the page began.
    pub age: Duration,
    /// The marks of the owner's objects, in rising order.
    pub marks: Vec<u64>,
    /// How many of [`Order::requests_max`] the origin did not get, mostly because another owner had bought the page.
    #[serde(default, with = "weir_types::tagged::added")]
    pub unsent: u32,
}

/// Why an order brought no page.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Unlisted {
    /// The origin does not allow the listing.
    Refused,
    /// The origin or another node has failed.
    Failed,
    /// The page would take more than [`Order::requests_max`].
    Unpaid,
}

/// An owner's wish for a page. Each must end with [`Cache::listed`].
#[derive(Debug)]
pub struct Order {
    /// The bucket to list.
    pub bucket: Bucket,
    /// The prefix to list.
    pub prefix: String,
    /// The page must have the names directly after this one.
    pub after: String,
    /// The greatest age of a page that another owner has ordered before.
    pub age_max: Duration,
    /// The requests to the origin that the owner has paid for. With 0, it asks for a page that another owner has bought.
    pub requests_max: u32,
    terms: Terms,
    /// When the order was given.
    given: Moment,
    /// The number of pages that follow this one.
    ahead: u32,
}

#[derive(Clone, Copy, Debug)]
struct Terms {
    bid: u64,
    /// The greatest age of the copies, in nanoseconds.
    age: u64,
    /// The beginning of the owner's term.
    term: Moment,
    /// Whether the keeper can pass on the pages of other owners without listing any.
    are_shared: bool,
}

impl Terms {
    fn is_young(&self, known: Moment, now: Moment) -> bool {
        known >= self.term && now < self.renewal(known)
    }

    /// Whether half of the time is left that a renewal has.
    fn can_wait(&self, known: Moment, now: Moment) -> bool {
        known >= self.term && now < self.renewal(known).saturating_add(self.age / 6)
    }

    fn renewal(&self, known: Moment) -> Moment {
        known.saturating_add(self.age / 3 * 2)
    }
}

/// A read whose copy a page could confirm.
pub(crate) struct Wish<'w> {
    name: Name<'w>,
    kind: OriginKind,
    terms: Terms,
    now: Moment,
}

impl<'w> Wish<'w> {
    /// `None` if no page can help: the listings of some origins are slow, or are no proof.
    pub(crate) fn new(name: Name<'w>, age: u64, term: Moment, now: Moment) -> Option<Self> {
        let kind = name.bucket.origin_kind().filter(|kind| kind.has_flat_names() && age >= AGE_MIN)?;
        let are_shared = name.view.smap.targets.len() > 1;
        Some(Self { name, kind, terms: Terms { bid: name.bid, age, term, are_shared }, now })
    }

    /// Whether knowledge of this time needs no renewal yet.
    pub(crate) fn is_young(&self, known: Moment) -> bool {
        self.terms.is_young(known, self.now)
    }

    /// The mark that a page has for this copy while it is current.
    pub(crate) fn mark_of(&self, copy: &Record) -> Option<u64> {
        version::mark_of(self.kind, self.name.digest, copy)
    }

    /// When a copy that is read often must be judged again, so that it finds or orders a page in time.
    pub(crate) fn next_look(&self, known: Moment) -> Moment {
        self.terms.renewal(known).max(self.now.saturating_add(self.terms.age / 32))
    }
}

/// The pages that confirm this owner's copies.
pub(crate) struct Spans {
    all: ShardedLock<All>,
    bytes_max: usize,
    /// Replaces the prices of all origins.
    prices: Option<Prices>,
    /// Each bucket has at most `SPAN_LISTINGS_MAX` orders here.
    orders: mpsc::UnboundedSender<Order>,
    unclaimed: Mutex<Option<mpsc::UnboundedReceiver<Order>>>,
}

#[derive(Default)]
struct All {
    /// By the ID of the bucket.
    buckets: HashMap<u64, Watch>,
    bytes: usize,
}

struct Watch {
    /// The number of saved requests with which a page has paid for itself.
    break_even: u32,
    pages: SpanMap<Page>,
    account: Mutex<Account>,
}

impl Watch {
    fn new(prices: Prices) -> Self {
        let break_even = prices.list.div_ceil(prices.read).max(DEMAND_MIN);
        Self { break_even, pages: SpanMap::default(), account: Mutex::new(Account::new(prices)) }
    }

    /// Whether a listing in progress will go on to this span. Pages that follow each other do not overlap, but pages that
    /// are renewed each from its own beginning keep the overlaps of their first, random order.
    fn is_coming(&self, account: &Account, span: &Span) -> bool {
        let Some((after, ahead)) = account.listing_before(&span.after) else { return false };
        let page = |after: &str| self.pages.following(after).map(|(span, _)| span);
        let chain = std::iter::successors(page(after), |span| page(span.last.as_deref()?));
        chain.take(ahead as usize + 1).any(|coming| coming.after == span.after)
    }
}

impl Spans {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let (orders, unclaimed) = mpsc::unbounded();
        Self {
            all: ShardedLock::default(),
            bytes_max,
            prices: None,
            orders,
            unclaimed: Mutex::new(Some(unclaimed)),
        }
    }

    fn read(&self) -> ShardedLockReadGuard<'_, All> {
        self.all.read().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn write(&self) -> ShardedLockWriteGuard<'_, All> {
        self.all.write().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// When the request began for a page that lists this copy; 0 if there is none. Orders the pages that are due.
    /// `suffices` says whether a page of some time spares this read its check.
    pub(crate) fn confirm(
        &self,
        wish: &Wish<'_>,
        copy: &Record,
        suffices: impl Fn(Moment) -> bool,
    ) -> Moment {
        let Wish { name: of, terms, now, .. } = *wish;
        let (all, name) = (self.read(), of.name.as_str());
        let Some(watch) = all.buckets.get(&of.bid) else { return 0 };
        let Some((span, page)) = watch.pages.with(name) else {
            let mut account = watch.account.lock();
            // The page on its way may have this name too.
            if !account.is_listing_in(watch.pages.gap_around(name)) {
                let after = &name[..name.floor_char_boundary(name.len() - 1)];
                self.order(
                    &mut account,
                    of.bucket,
                    terms,
                    Bid { after, inside: name, ahead: SPANS_AHEAD_MAX, may_pay: true },
                    now,
                );
            }
            return 0;
        };
        let at = wish.mark_of(copy).and_then(|mark| page.find(mark));
        let uses = at.filter(|_| suffices(page.asked)).and_then(|at| page.note_use(at));
        let earns = uses.is_some_and(|uses| uses <= watch.break_even * EARNED_PRICES_MAX);
        let is_young = wish.is_young(page.asked);
        // Shards share the account, so most reads of a young page must leave it alone.
        if !is_young || earns || uses.is_some_and(|uses| uses % 64 == 0) {
            // The other targets read as many names of the page as this one.
            let targets = u32::try_from(of.view.smap.targets.len()).unwrap_or(u32::MAX).max(1);
            let ahead = (page.uses().saturating_mul(targets) / USES_OF_PAGE_AHEAD).min(SPANS_AHEAD_MAX);
            let mut account = watch.account.lock();
            if earns {
                account.note_saving(watch.pages.len());
            }
            if is_young {
                self.order_ahead((&watch.pages, &mut account), of.bucket, terms, span, ahead, now);
            } else if !(terms.can_wait(page.asked, now) && watch.is_coming(&account, span)) {
                let may_pay = page.demand().saturating_mul(targets) >= watch.break_even;
                self.order(
                    &mut account,
                    of.bucket,
                    terms,
                    Bid { after: &span.after, inside: name, ahead, may_pay },
                    now,
                );
            }
        }
        if at.is_some() || injected(Bug::MarksIgnored) { page.asked } else { 0 }
    }

    /// Notes that a copy needs a check of its own, although a page could have confirmed it.
    pub(crate) fn note_check(&self, name: Name<'_>, now: Moment) {
        self.with_watch(name, |watch| {
            watch.account.lock().note_request(now);
            watch.pages.with(name.name.as_str()).inspect(|(_, page)| page.note_check(now));
        });
    }

    /// Notes the download of an object that has a TTL.
    pub(crate) fn note_download(&self, name: Name<'_>, now: Moment) {
        self.with_watch(name, |watch| watch.account.lock().note_request(now));
    }

    fn with_watch(&self, name: Name<'_>, work: impl FnOnce(&Watch)) {
        if let Some(watch) = self.read().buckets.get(&name.bid) {
            return work(watch);
        }
        // Without fees, a page still costs the origin more work than a HEAD.
        let prices = self.prices.or_else(|| Prices::of(name.bucket.origin_kind()?)).unwrap_or(Prices::S3);
        work(self.write().buckets.entry(name.bid).or_insert_with(|| Watch::new(prices)));
    }

    /// Orders the first of the next `pages` after a span that is missing or old.
    fn order_ahead<'s>(
        &self,
        (known, account): (&'s SpanMap<Page>, &mut Account),
        bucket: &Bucket,
        terms: Terms,
        mut span: &'s Span,
        pages: u32,
        now: Moment,
    ) {
        for ahead in (0..pages).rev() {
            let Some(last) = &span.last else { return };
            match known.following(last).filter(|(_, page)| terms.is_young(page.asked, now)) {
                Some((next, _)) => span = next,
                None => {
                    let bid = Bid { after: last, inside: last, ahead, may_pay: true };
                    return self.order(account, bucket, terms, bid, now);
                }
            }
        }
    }

    fn order(&self, account: &mut Account, bucket: &Bucket, terms: Terms, bid: Bid<'_>, now: Moment) {
        let Some((prefix, requests_max)) = account.buy(bid, terms.are_shared, now) else { return };
        let age_max = Duration::from_nanos((terms.age / 2).min(now.saturating_sub(terms.term)));
        let (bucket, after, ahead) = (bucket.clone(), bid.after.to_owned(), bid.ahead);
        let order = Order { bucket, prefix, after, age_max, requests_max, terms, given: now, ahead };
        // The receiver is gone while the process stops.
        let _ = self.orders.unbounded_send(order);
    }
}

impl All {
    fn retain(&mut self, stays: impl Fn(&Page) -> bool) {
        self.buckets.values_mut().for_each(|watch| watch.pages.retain(&stays));
        self.bytes = self.pages().map(|page| page.bytes).sum();
    }

    fn pages(&self) -> impl Iterator<Item = &Page> {
        self.buckets.values().flat_map(|watch| watch.pages.pages())
    }
}

impl Cache {
    /// Replaces the prices of all origins. The pages of a simulated origin are too small to pay at real prices.
    #[must_use]
    pub fn with_prices(mut self, prices: Prices) -> Self {
        self.spans.prices = Some(prices);
        self
    }

    /// The orders for pages. Only the first call gets them.
    pub fn orders(&self) -> Option<mpsc::UnboundedReceiver<Order>> {
        self.spans.unclaimed.lock().take()
    }

    /// Ends an order.
    pub fn listed(&self, order: Order, page: Result<Marks, Unlisted>) {
        let Order { bucket, prefix, after, requests_max, terms, given, ahead, .. } = order;
        let (spans, now) = (&self.spans, self.now());
        let all = &mut *spans.write();
        let watch = all.buckets.get_mut(&terms.bid).expect("a bucket with an order is not idle");
        let account = watch.account.get_mut();
        account.end(&after, page.as_ref().map_or(0, |page| page.unsent));
        let Marks { span, age, marks, .. } = match page {
            Ok(page) if page.span.follows(&after) => page,
            Err(Unlisted::Refused) => return account.note_refusal(&prefix, now),
            Err(Unlisted::Unpaid) => return account.note_unpaid(requests_max, now),
            _ => return account.note_failure(now),
        };
        // The other node has measured the age after `given`. So this time is not too late, whatever the delays were.
        let asked = given.saturating_sub(nanos(age));
        let page = Page::new(&span, marks, asked, terms.age);
        all.bytes += page.bytes;
        all.bytes -= watch.pages.insert(span.clone(), page).iter().map(|(_, gone)| gone.bytes).sum::<usize>();
        // If the origin is so slow that pages arrive old, more of them would not help.
        if terms.is_young(asked, now) {
            spans.order_ahead((&watch.pages, account), &bucket, terms, &span, ahead, now);
        }
        while all.bytes > spans.bytes_max {
            let mut times = Vec::from_iter(all.pages().map(|page| page.asked));
            let share = times.len() / DROPPED_SHARE;
            let oldest = *times.select_nth_unstable(share).1;
            all.retain(|page| page.asked > oldest);
        }
    }

    /// Frees the pages that nobody has renewed for long.
    pub fn tidy(&self) {
        let (now, mut all) = (self.now(), self.spans.write());
        all.retain(|page| page.is_kept(now));
        all.buckets.retain(|_, watch| !watch.pages.is_empty() || !watch.account.get_mut().is_idle(now));
    }
}
