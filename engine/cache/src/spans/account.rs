//! Decides whether an owner can afford another page of a bucket's listing.
//!
//! Without a cache, each read costs one GET. A read that needs a HEAD or a download costs the same, and a read that a
//! page has confirmed costs nothing. Pages are bought at their price, and only with this credit:
//!
//! | a read | adds to the credit |
//! |---|---|
//! | was confirmed by a page | at most the price of the GET that it saved |
//! | went to the origin | at most a fiftieth of that price, to find out whether pages pay |
//!
//! So **the fees never exceed 1.02 times those of no cache**, for each owner and thus for a cluster of any size.

use std::collections::BTreeMap;
use std::ops::Bound::{self, Included, Unbounded};

use weir_types::Prices;
use weir_types::limits::SPAN_LISTINGS_MAX;

use crate::cache::{Moment, SECOND};

/// A read that goes to the origin earns its price divided by this number.
const ALLOWANCE_DIVISOR: u32 = 50;
/// Such reads raise the credit to at most this many pages, so that a prefetch does not pay for a burst of useless ones.
const ALLOWANCE_PAGES: u64 = 2;
/// Savings raise the credit to at most this many pages, and two more for each page that will need a renewal.
const SAVED_PAGES: u64 = 16;
/// The most requests that one page may take. Some origins send empty pages, or must be read from an earlier key.
const PAGE_REQUESTS_MAX: u32 = 16;
/// The time for which a refusal of the origin counts.
const REFUSAL_LASTS: u64 = 600 * SECOND;
/// The pause after a page has failed.
const FAILURE_PAUSE: u64 = 2 * SECOND;
/// The pause after the keeper has lacked a page. It bounds the useless calls that sparse reads cause.
const MISS_PAUSE: u64 = SECOND / 100;
/// An account without pages is dropped after this time without a read.
const IDLE_AFTER: u64 = 3600 * SECOND;

pub(super) struct Account {
    prices: Prices,
    /// In the unit of [`Prices`].
    credit: u64,
    /// The orders in progress, by the name after which their pages begin.
    listing: BTreeMap<String, Listing>,
    /// The number of requests that the next page is expected to take.
    page_requests: u32,
    last_read: Moment,
    paused_until: Moment,
    /// Until this time, the owner asks for no page that it would not pay for.
    sharing_paused_until: Moment,
    /// The number of directories that a listing must name, and when to try with none again. The origin's key may be
    /// limited to a prefix.
    depth: (usize, Moment),
}

struct Listing {
    /// The number of pages that will follow.
    ahead: u32,
    /// The number of requests that are paid in advance.
    prepaid: u32,
}

/// A page that an owner would like to have.
#[derive(Clone, Copy)]
pub(super) struct Bid<'b> {
    /// The page begins after this name.
    pub(super) after: &'b str,
    /// A name of the wanted directory.
    pub(super) inside: &'b str,
    /// The number of pages that will follow.
    pub(super) ahead: u32,
    /// Whether the page may be worth its price.
    pub(super) may_pay: bool,
}

impl Account {
    pub(super) fn new(prices: Prices) -> Self {
        Self {
            prices,
            credit: 0,
            listing: BTreeMap::new(),
            page_requests: 1,
            last_read: 0,
            paused_until: 0,
            sharing_paused_until: 0,
            depth: (0, 0),
        }
    }

    /// Notes a read that went to the origin.
    pub(super) fn note_request(&mut self, now: Moment) {
        self.last_read = now;
        self.earn(self.prices.read / ALLOWANCE_DIVISOR, ALLOWANCE_PAGES * u64::from(self.page_requests));
    }

    /// Notes a read that a page has confirmed. The owner holds this many pages.
    pub(super) fn note_saving(&mut self, pages: usize) {
        self.earn(self.prices.read, SAVED_PAGES + 2 * pages as u64);
    }

    fn earn(&mut self, amount: u32, pages_max: u64) {
        let most = pages_max * u64::from(self.prices.list);
        self.credit = (self.credit + u64::from(amount)).min(most).max(self.credit);
    }

    fn price_of(&self, requests: u32) -> u64 {
        u64::from(requests) * u64::from(self.prices.list)
    }

    /// Begins an order. Returns the prefix to list, and the number of requests that the origin may get for it. That is 0
    /// for a page that another owner must have bought, which is possible only if pages `are_shared`.
    pub(super) fn buy(&mut self, bid: Bid<'_>, are_shared: bool, now: Moment) -> Option<(String, u32)> {
        let Bid { after, inside, ahead, may_pay } = bid;
        let pays = may_pay && self.credit >= self.price_of(self.page_requests);
        let shares = are_shared && now >= self.sharing_paused_until;
        let is_busy = self.listing.len() >= SPAN_LISTINGS_MAX || self.listing.contains_key(after);
        if is_busy || now < self.paused_until || !(pays || shares) {
            return None;
        }
        let prefix = match if now < self.depth.1 { self.depth.0 } else { 0 } {
            0 => "",
            depth => &inside[..=inside.match_indices('/').nth(depth - 1)?.0],
        };
        let prepaid = if pays { self.page_requests } else { 0 };
        self.credit -= self.price_of(prepaid);
        self.listing.insert(after.to_owned(), Listing { ahead, prepaid });
        Some((prefix.to_owned(), prepaid))
    }

    /// The last listing in progress that begins at this name or before it, and the number of pages that will follow it.
    pub(super) fn listing_before(&self, name: &str) -> Option<(&str, u32)> {
        let (after, listing) = self.listing.range::<str, _>((Unbounded, Included(name))).next_back()?;
        Some((after, listing.ahead))
    }

    /// Whether a listing in progress begins in this range.
    pub(super) fn is_listing_in(&self, range: (Bound<&str>, Bound<&str>)) -> bool {
        self.listing.range::<str, _>(range).next().is_some()
    }

    /// Ends the order for the page after a name, and refunds the requests that the origin did not get.
    pub(super) fn end(&mut self, after: &str, unsent: u32) {
        let listing = self.listing.remove(after).expect("only a page that was ordered is listed");
        self.credit += self.price_of(unsent.min(listing.prepaid));
    }

    pub(super) fn note_failure(&mut self, now: Moment) {
        self.paused_until = now + FAILURE_PAUSE;
    }

    /// Notes that a page needs more than the `prepaid` requests.
    pub(super) fn note_unpaid(&mut self, prepaid: u32, now: Moment) {
        match prepaid {
            0 => self.sharing_paused_until = now + MISS_PAUSE,
            _ => self.page_requests = self.page_requests.max(2 * prepaid).min(PAGE_REQUESTS_MAX),
        }
    }

    /// Notes that the origin has refused to list a prefix.
    pub(super) fn note_refusal(&mut self, prefix: &str, now: Moment) {
        let known = if now < self.depth.1 { self.depth.0 } else { 0 };
        self.depth = (known.max(prefix.matches('/').count() + 1), now + REFUSAL_LASTS);
    }

    /// Whether the account may be dropped.
    pub(super) fn is_idle(&self, now: Moment) -> bool {
        self.listing.is_empty() && now > self.depth.1.max(self.last_read + IDLE_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use weir_cluster::hrw::mix;
    use weir_types::Provider;

    use super::*;

    /// Each seed mixes reads, orders and their outcomes in its own proportions, which change twice.
    #[test]
    fn no_sequence_of_events_costs_more_than_the_allowance() {
        let mut all_pages = 0;
        for seed in 0..300 {
            let prices = Prices::of([Provider::Aws, Provider::Oci][seed as usize % 2].into()).unwrap();
            let (mut account, mut open) = (Account::new(prices), Vec::new());
            let (mut reads, mut heads, mut pages) = (0, 0, 0);
            for step in 0..3000 {
                let (now, random) = (step * SECOND / 10, |salt: u64| mix(seed << 32 | step << 4 | salt));
                reads += 1;
                if random(1) % 100 < [0, 0, 1, 10, 50, 99][mix(seed * 3 + step / 1000) as usize % 6] {
                    account.note_saving(random(2) as usize % 100);
                } else {
                    heads += 1;
                    account.note_request(now);
                }
                let after = format!("a/b/{}", random(3) % 50);
                let bid = Bid { after: &after, inside: &after, ahead: 0, may_pay: random(4) % 4 > 0 };
                if let Some((_, prepaid)) = account.buy(bid, seed % 3 > 0, now) {
                    let unsent = random(5) as u32 % (prepaid + 1);
                    pages += prepaid - unsent;
                    open.push((after, prepaid, unsent));
                }
                if let Some((after, prepaid, unsent)) = open.pop_if(|_| random(6) % 2 == 0) {
                    account.end(&after, unsent);
                    match random(7) % 100 {
                        0 => account.note_failure(now),
                        1 => account.note_refusal("", now),
                        2 => account.note_unpaid(prepaid, now),
                        _ => {}
                    }
                }
                let fee = heads * prices.read + pages * prices.list;
                assert!(fee * 50 <= reads * prices.read * 51, "seed {seed}: {reads} {heads} {pages}");
            }
            all_pages += pages;
        }
        assert!(all_pages > 10_000, "{all_pages}");
    }
}
