//! The stored listing of one bucket: pages of its origin, and the writes through Weir that outdate them. This file
//! knows no origin, no other node and no clock.
//!
//! Each page covers a span of positions, and has every name that the origin had in that span. *Ticks* order the events
//! of this process: a page is outdated by a write in its span that became known after its request began. A version that a
//! read has seen counts as a write, unless the page has it.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::time::{Duration, Instant};

use weir_store::ListQuery;
use weir_types::limits::LISTING_WRITES_BYTES_MAX;
use weir_types::{Bucket, ObjectName, OriginKind, WriteOutcome};

use super::names::{Item, Names};
use super::reader::Reader;
use crate::version::opaque;

/// Memory that counts for a page besides its names, in bytes. It covers the keys of the maps, and bounds the number of
/// small pages.
const PAGE_BYTES: usize = 4096;
/// Memory for a write besides its name, in bytes.
const WRITE_BYTES: usize = 160;

/// A kind of listing whose pages fit together. The default is the flat listing of the whole bucket: pages of any
/// prefix belong to it, and it can answer every query.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Level {
    prefix: String,
    delimiter: String,
}

impl Level {
    /// The level of the pages that the origin gives for this query.
    pub fn of(bucket: &Bucket, query: &ListQuery) -> Self {
        let is_flat = bucket.origin_kind().is_some_and(OriginKind::has_flat_names);
        match is_flat && query.delimiter.is_empty() {
            true => Self::default(),
            false => Self { prefix: query.prefix.clone(), delimiter: query.delimiter.clone() },
        }
    }
}

/// A page of the origin. Its span begins at its key in the map.
#[derive(Debug)]
pub struct Page {
    /// The position after the span.
    pub until: Vec<u8>,
    /// The names in the span.
    pub names: Names,
    /// Tick and time at which the request for the page began.
    pub asked: (u64, Instant),
    /// Tick of the last read.
    pub used: u64,
}

impl Page {
    fn bytes(&self) -> usize {
        self.names.bytes() + PAGE_BYTES
    }

    /// Whether the page agrees with the size and the ETag that a read has seen, or with a name's absence.
    fn agrees(&self, name: &str, seen: Option<&(u64, Option<String>)>) -> bool {
        match (self.names.up_to(name), seen) {
            (Some(Item { key, object: None }), _) if name.starts_with(key) => true,
            (Some(Item { key, object: Some(listed) }), seen) if key == name => {
                seen.is_some_and(|(size, etag)| {
                    let etags = listed.etag.zip(etag.as_deref());
                    listed.size == *size && etags.is_none_or(|(listed, seen)| opaque(listed) == opaque(seen))
                })
            }
            (_, seen) => seen.is_none(),
        }
    }

    fn part(&self, from: &[u8], until: &[u8]) -> Self {
        Self { until: until.to_vec(), names: self.names.between(from, until).collect(), ..*self }
    }
}

/// A client's request, as far as it decides which pages are current.
#[derive(Clone, Copy)]
pub struct Demand {
    /// Tick of the request's arrival. A page that was asked for later is as good as the origin's own answer.
    pub tick: u64,
    /// The time of its arrival.
    pub now: Instant,
    /// The greatest age of a page.
    pub ttl: Duration,
}

/// The last news of a name.
#[derive(Debug)]
struct Write {
    /// The tick at which it became known.
    tick: u64,
    /// The last tick with news that no page can be compared with: a write, or a second version that reads have seen.
    changed: u64,
    outcome: WriteOutcome,
}

type Writes = BTreeMap<Vec<u8>, Write>;

/// The stored listing of a bucket.
#[derive(Debug, Default)]
pub struct Shelf {
    /// The spans of one level do not overlap.
    levels: HashMap<Level, BTreeMap<Vec<u8>, Page>>,
    pages_bytes: usize,
    /// The names that were written, each with the tick at which its last write became known.
    writes: Writes,
    writes_bytes: usize,
    /// Pages that were asked for before this tick may lack writes that are not in `writes`.
    doubted_before: u64,
}

impl Shelf {
    /// The memory that it takes, in bytes.
    pub fn bytes(&self) -> usize {
        self.pages_bytes + self.writes_bytes
    }

    /// Stores a page whose span begins at `from`. Other pages lose that span.
    pub fn insert(&mut self, level: Level, from: Vec<u8>, page: Page) {
        let pages = self.levels.entry(level).or_default();
        let before_end = pages.range::<[u8], _>((Unbounded, Excluded(page.until.as_slice()))).rev();
        let overlapped = before_end.take_while(|(_, old)| old.until > from);
        let mut added = Vec::new();
        for start in overlapped.map(|(start, _)| start.clone()).collect::<Vec<_>>() {
            let Some(old) = pages.remove(&start) else { continue };
            self.pages_bytes -= old.bytes();
            if old.until > page.until {
                added.push((page.until.clone(), old.part(&page.until, &old.until)));
            }
            if start < from {
                added.push((start.clone(), old.part(&start, &from)));
            }
        }
        added.push((from, page));
        self.pages_bytes += added.iter().map(|(_, page)| page.bytes()).sum::<usize>();
        pages.extend(added);
    }

    /// Notes a write that became known at `tick`.
    pub fn note(&mut self, name: &ObjectName, outcome: WriteOutcome, tick: u64) {
        if self.writes_bytes > LISTING_WRITES_BYTES_MAX {
            (self.writes, self.writes_bytes) = (Writes::new(), 0);
            self.doubt(tick);
        }
        let known = self.writes.entry(name.as_str().into()).or_insert_with(|| {
            self.writes_bytes += name.as_str().len() + WRITE_BYTES;
            Write { tick, changed: 0, outcome: WriteOutcome::Unknown }
        });
        match (&known.outcome, &outcome) {
            (WriteOutcome::Seen(before), WriteOutcome::Seen(now)) if before != now => known.changed = tick,
            (_, WriteOutcome::Seen(_)) => {}
            _ => known.changed = tick,
        }
        known.tick = tick;
        known.outcome = outcome;
    }

    /// Notes that writes before `tick` may be unknown.
    pub fn doubt(&mut self, tick: u64) {
        self.doubted_before = tick;
    }

    /// Gives the reader pages, as long as there are current ones.
    pub fn read_current(&mut self, level: &Level, reader: &mut Reader<'_>, demand: Demand) {
        while let Some(at) = reader.wants() {
            let is_current = |page: &&mut Page| {
                let (tick, time) = page.asked;
                let is_young = demand.now.saturating_duration_since(time) < demand.ttl;
                let is_unchanged = || !lacks_write(&self.writes, at, page);
                tick > demand.tick || (is_young && tick > self.doubted_before && is_unchanged())
            };
            let Some(page) = covering(&mut self.levels, level, at).find(is_current) else { return };
            page.used = page.used.max(demand.tick);
            reader.take(&page.names, &page.until);
        }
    }

    /// The tick of each page's last read.
    pub fn uses(&self) -> impl Iterator<Item = u64> {
        self.levels.values().flat_map(BTreeMap::values).map(|page| page.used)
    }

    /// Drops the pages that were last read at `tick` or before. Returns whether any page is left.
    pub fn drop_unused(&mut self, tick: u64) -> bool {
        self.levels.retain(|_, pages| {
            pages.retain(|_, page| page.used > tick);
            !pages.is_empty()
        });
        self.pages_bytes = self.levels.values().flat_map(BTreeMap::values).map(Page::bytes).sum();
        !self.levels.is_empty()
    }
}

/// The pages that cover a position and can answer a query of this level.
fn covering<'s>(
    levels: &'s mut HashMap<Level, BTreeMap<Vec<u8>, Page>>,
    level: &Level,
    at: &[u8],
) -> impl Iterator<Item = &'s mut Page> {
    let flat = Level::default();
    let usable =
        if *level == flat { [levels.get_mut(level), None] } else { levels.get_disjoint_mut([level, &flat]) };
    usable.into_iter().flatten().filter_map(move |pages| {
        let (_, page) = pages.range_mut::<[u8], _>((Unbounded, Included(at))).next_back()?;
        (page.until.as_slice() > at).then_some(page)
    })
}

/// Whether a page may lack a write, from a position in its span on.
fn lacks_write(writes: &Writes, at: &[u8], page: &Page) -> bool {
    let asked = page.asked.0;
    let within = writes.range::<[u8], _>((Included(at), Excluded(page.until.as_slice())));
    within.filter(|(_, write)| write.tick > asked).any(|(name, write)| {
        let is_listed =
            |name| matches!(&write.outcome, WriteOutcome::Seen(seen) if page.agrees(name, seen.as_ref()));
        write.changed > asked || !std::str::from_utf8(name).is_ok_and(is_listed)
    })
}

#[cfg(test)]
mod tests;
