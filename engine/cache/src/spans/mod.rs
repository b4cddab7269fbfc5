//! Confirms copies by pages of the origin's listing, so that a warm epoch waits for no check.
//!
//! The owner keeps one [mark](crate::version::mark) for each of its names on a page. A copy whose mark is there was current
//! when the page was asked for. That holds in every race, so a page needs no lock and no look at a disk. A page never
//! removes a copy: one that it does not confirm gets a check of its own when it is too old.
//!
//! Only reads order pages, and no read waits for one. A read orders the page of its name when its knowledge has two thirds
//! of the greatest age. Some pages beyond it follow, for programs that read in order.

mod account;
mod map;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use crossbeam::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};
use futures_channel::mpsc;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_store::Record;
use weir_types::limits::SPANS_AHEAD_MAX;
use weir_types::{Bucket, OriginKind};

use crate::cache::{Cache, Moment, Name, SECOND, nanos};
use crate::injected::{Bug, injected};
use crate::version;
use account::Account;
pub use map::{Span, SpanMap};

/// With a lower greatest age, a page would be old before it has confirmed much.
const AGE_MIN: u64 = 3 * SECOND;
/// An old page stays this long, because the next epoch can list from the same names at once.
const KEPT_OLD: u64 = 3600 * SECOND;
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
}

/// Why an order brought no page.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Unlisted {
    /// The origin does not allow the listing.
    Refused,
    /// The origin or another node has failed.
    Failed,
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
        Some(Self { name, kind, terms: Terms { bid: name.bid, age, term }, now })
    }

    /// Whether knowledge of this time needs no renewal yet.
    pub(crate) fn is_young(&self, known: Moment) -> bool {
        self.terms.is_young(known, self.now)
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

#[derive(Default)]
struct Watch {
    pages: SpanMap<Page>,
    account: Mutex<Account>,
}

impl Watch {
    /// Whether a listing in progress will go on to this span. Pages that follow each other do not overlap, but pages that
    /// are renewed each from its own beginning keep the overlaps of their first, random order.
    fn is_coming(&self, account: &Account, span: &Span) -> bool {
        let Some((after, ahead)) = account.listing_before(&span.after) else { return false };
        let page = |after: &str| self.pages.following(after).map(|(span, _)| span);
        let chain = std::iter::successors(page(after), |span| page(span.last.as_deref()?));
        chain.take(ahead as usize + 1).any(|coming| coming.after == span.after)
    }
}

struct Page {
    asked: Moment,
    /// When the page is dropped.
    ends: Moment,
    marks: Box<[u64]>,
    /// One bit for each mark that has confirmed a copy, and the number of these bits.
    used: Box<[AtomicU64]>,
    uses: AtomicU32,
    bytes: usize,
}

impl Page {
    /// Notes that a mark has confirmed a copy. Returns the number of such marks if it is a new one.
    fn note_use(&self, at: usize) -> Option<u32> {
        let (word, bit) = (&self.used[at / 64], 1 << (at % 64));
        let is_new =
            word.load(Ordering::Relaxed) & bit == 0 && word.fetch_or(bit, Ordering::Relaxed) & bit == 0;
        is_new.then(|| self.uses.fetch_add(1, Ordering::Relaxed) + 1)
    }
}

impl Spans {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let (orders, unclaimed) = mpsc::unbounded();
        Self { all: ShardedLock::default(), bytes_max, orders, unclaimed: Mutex::new(Some(unclaimed)) }
    }

    fn read(&self) -> ShardedLockReadGuard<'_, All> {
        self.all.read().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn write(&self) -> ShardedLockWriteGuard<'_, All> {
        self.all.write().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// When the request began for a page that lists this copy; 0 if there is none. Orders the pages that are due.
    pub(crate) fn confirm(&self, wish: &Wish<'_>, copy: &Record) -> Moment {
        let Wish { name: of, kind, terms, now } = *wish;
        let (all, name) = (self.read(), of.name.as_str());
        let Some(watch) = all.buckets.get(&of.bid) else {
            drop(all);
            self.write().buckets.entry(of.bid).or_default().account.lock().want(of.digest, now);
            return 0;
        };
        let Some((span, page)) = watch.pages.with(name) else {
            let mut account = watch.account.lock();
            account.want(of.digest, now);
            let before = &name[..name.floor_char_boundary(name.len() - 1)];
            self.order(&mut account, of.bucket, terms, (before, name), SPANS_AHEAD_MAX, now);
            return 0;
        };
        let at =
            version::mark_of(kind, of.digest, copy).and_then(|mark| page.marks.binary_search(&mark).ok());
        // A page counts only while it can spare a check.
        let counts = |_: &usize| page.asked >= terms.term && now < page.asked.saturating_add(terms.age);
        let uses = at.filter(counts).and_then(|at| page.note_use(at));
        // The other targets read as many names of the page as this one.
        let targets = u32::try_from(of.view.smap.targets.len()).unwrap_or(u32::MAX).clamp(1, 1000);
        let ahead = (page.uses.load(Ordering::Relaxed).saturating_mul(targets) / USES_OF_PAGE_AHEAD)
            .min(SPANS_AHEAD_MAX);
        // Shards share the account, so most reads of a young page must leave it alone.
        let earned =
            uses.filter(|uses| uses.is_power_of_two() || uses % 64 == 0).map(|uses| uses.div_ceil(2).min(64));
        let is_young = wish.is_young(page.asked);
        if !is_young || earned.is_some() {
            let mut account = watch.account.lock();
            account.earn(0, u64::from(earned.unwrap_or(0)) * u64::from(targets));
            if is_young {
                self.order_ahead((&watch.pages, &mut account), of.bucket, terms, span, ahead, now);
            } else if !(terms.can_wait(page.asked, now) && watch.is_coming(&account, span)) {
                account.want(of.digest, now);
                self.order(&mut account, of.bucket, terms, (&span.after, name), ahead, now);
            }
        }
        if at.is_some() || injected(Bug::MarksIgnored) { page.asked } else { 0 }
    }

    /// Notes that a copy needs a check of its own, although a page could have confirmed it.
    pub(crate) fn note_check(&self, name: Name<'_>) {
        let targets = name.view.smap.targets.len().clamp(1, 8) as u64;
        self.read().buckets.get(&name.bid).inspect(|watch| watch.account.lock().earn(targets, 0));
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
                None => return self.order(account, bucket, terms, (last, last), ahead, now),
            }
        }
    }

    fn order(
        &self,
        account: &mut Account,
        bucket: &Bucket,
        terms: Terms,
        (after, inside): (&str, &str),
        ahead: u32,
        now: Moment,
    ) {
        let Some(prefix) = account.buy(after, inside, ahead, now) else { return };
        let age_max = Duration::from_nanos((terms.age / 2).min(now.saturating_sub(terms.term)));
        let (bucket, after) = (bucket.clone(), after.to_owned());
        // The receiver is gone while the process stops.
        let _ =
            self.orders.unbounded_send(Order { bucket, prefix, after, age_max, terms, given: now, ahead });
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
    /// The orders for pages. Only the first call gets them.
    pub fn orders(&self) -> Option<mpsc::UnboundedReceiver<Order>> {
        self.spans.unclaimed.lock().take()
    }

    /// Ends an order.
    pub fn listed(&self, order: Order, page: Result<Marks, Unlisted>) {
        let Order { bucket, prefix, after, terms, given, ahead, .. } = order;
        let (spans, now) = (&self.spans, self.now());
        let all = &mut *spans.write();
        let watch = all.buckets.get_mut(&terms.bid).expect("a bucket with an order is not idle");
        let account = watch.account.get_mut();
        account.end(&after);
        let Marks { span, age, marks } = match page {
            Ok(page) if page.span.follows(&after) => page,
            Err(Unlisted::Refused) => return account.note_refusal(&prefix, now),
            _ => return account.note_failure(now),
        };
        // The other node has measured the age after `given`. So this time is not too late, whatever the delays were.
        let asked = given.saturating_sub(nanos(age));
        let page = Page {
            asked,
            ends: asked.saturating_add(terms.age).saturating_add(KEPT_OLD),
            used: (0..marks.len().div_ceil(64)).map(|_| AtomicU64::new(0)).collect(),
            uses: AtomicU32::new(0),
            bytes: span.bytes() + size_of_val(marks.as_slice()) * 65 / 64,
            marks: marks.into(),
        };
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
        all.retain(|page| now < page.ends);
        all.buckets.retain(|_, watch| !watch.pages.is_empty() || !watch.account.get_mut().is_idle(now));
    }
}
