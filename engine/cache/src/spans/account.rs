//! Decides whether another page of a bucket is worth its request.
//!
//! A page costs the origin about as much as twelve HEADs, and the node much more. It pays only where many of its names are
//! read. So pages are bought with credit, which the copies earn that they confirm. Checks of single names earn a little too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use weir_types::limits::SPAN_LISTINGS_MAX;

use crate::cache::{Moment, SECOND};

/// The price of a page, in checks of single names.
const PAGE: u64 = 64;
/// The credit for a copy that a page has confirmed. A page pays for the next one if four of its names are read.
const USE: u64 = 16;
const CREDIT_MAX: u64 = 2 * SPAN_LISTINGS_MAX as u64 * PAGE;
/// If this many names need a check within [`TRIAL_WITHIN`], the bucket gets credit for [`TRIAL_PAGES`].
const TRIAL_NAMES: usize = 8;
const TRIAL_WITHIN: u64 = 60 * SECOND;
const TRIAL_PAGES: u64 = 64;
/// The pause between two such trials, and the time for which a refusal of the origin counts.
const TRIAL_PAUSE: u64 = 600 * SECOND;
/// The pause after a page has failed.
const FAILURE_PAUSE: u64 = 2 * SECOND;

#[derive(Default)]
pub(super) struct Account {
    credit: u64,
    /// The names after which pages are being listed, each with the number of pages that will follow.
    listing: BTreeMap<String, u32>,
    /// The digests of names that have wanted a page, and when the first of them did.
    wanted: (BTreeSet<u64>, Moment),
    next_trial: Moment,
    paused_until: Moment,
    /// The number of directories that a listing must name, and when to try with none again. The origin's key may be
    /// limited to a prefix.
    depth: (usize, Moment),
}

impl Account {
    /// Adds the credit for checks of single names, and for copies that pages have confirmed.
    pub(super) fn earn(&mut self, checks: u64, uses: u64) {
        self.credit = (self.credit + checks + uses * USE).min(CREDIT_MAX);
    }

    /// Notes that a name has no young page.
    pub(super) fn want(&mut self, digest: u64, now: Moment) {
        if now < self.next_trial || self.credit >= PAGE {
            return;
        }
        if now > self.wanted.1 + TRIAL_WITHIN {
            self.wanted = (BTreeSet::new(), now);
        }
        self.wanted.0.insert(digest);
        if self.wanted.0.len() >= TRIAL_NAMES {
            (self.credit, self.next_trial) = (TRIAL_PAGES * PAGE, now + TRIAL_PAUSE);
        }
    }

    /// Buys the page after a name, and returns the prefix to list. `inside` is a name of the wanted directory.
    pub(super) fn buy(&mut self, after: &str, inside: &str, ahead: u32, now: Moment) -> Option<String> {
        let is_busy = self.listing.len() >= SPAN_LISTINGS_MAX || self.listing.contains_key(after);
        if is_busy || self.credit < PAGE || now < self.paused_until {
            return None;
        }
        let prefix = match if now < self.depth.1 { self.depth.0 } else { 0 } {
            0 => "",
            depth => &inside[..=inside.match_indices('/').nth(depth - 1)?.0],
        };
        self.credit -= PAGE;
        self.listing.insert(after.to_owned(), ahead);
        Some(prefix.to_owned())
    }

    /// The last listing in progress that begins at this name or before it, and the number of pages that will follow it.
    pub(super) fn listing_before(&self, name: &str) -> Option<(&str, u32)> {
        let (after, ahead) = self.listing.range::<str, _>((Unbounded, Included(name))).next_back()?;
        Some((after, *ahead))
    }

    /// Notes that the listing after a name has ended.
    pub(super) fn end(&mut self, after: &str) {
        assert!(self.listing.remove(after).is_some(), "only a page that was bought is listed");
    }

    pub(super) fn note_failure(&mut self, now: Moment) {
        (self.credit, self.paused_until) = (self.credit + PAGE, now + FAILURE_PAUSE);
    }

    /// Notes that the origin has refused to list a prefix.
    pub(super) fn note_refusal(&mut self, prefix: &str, now: Moment) {
        let known = if now < self.depth.1 { self.depth.0 } else { 0 };
        self.depth = (known.max(prefix.matches('/').count() + 1), now + TRIAL_PAUSE);
        self.credit += PAGE;
    }

    /// Whether a new account would do the same.
    pub(super) fn is_idle(&self, now: Moment) -> bool {
        self.listing.is_empty() && now > self.next_trial.max(self.depth.1).max(self.wanted.1 + TRIAL_WITHIN)
    }
}
