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

use super::names::{Facts, Item, Names};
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
        // A write that failed must not hide the one before it.
        if outcome != WriteOutcome::Unknown {
            known.outcome = outcome;
        }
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
                let is_unchanged = || later(&self.writes, at, page).next().is_none();
                tick > demand.tick || (is_young && tick > self.doubted_before && is_unchanged())
            };
            let Some(page) = covering(&mut self.levels, level, at).find(is_current) else { return };
            page.used = page.used.max(demand.tick);
            reader.take(&page.names, &page.until);
        }
    }

    /// Whether any page covers the position, however old it is.
    pub fn covers(&mut self, level: &Level, at: &[u8]) -> bool {
        covering(&mut self.levels, level, at).next().is_some()
    }

    /// Gives the reader the newest page that covers its position, with the known writes applied. This is for the time
    /// in which the origin does not answer.
    pub fn read_expired(&mut self, level: &Level, reader: &mut Reader<'_>, tick: u64) {
        let Some(at) = reader.wants() else { return };
        let Some(page) = covering(&mut self.levels, level, at).max_by_key(|page| page.asked.0) else {
            return;
        };
        page.used = page.used.max(tick);
        let mut items: BTreeMap<&str, Item<'_>> =
            page.names.between(at, &page.until).map(|item| (item.key, item)).collect();
        for (key, outcome) in later(&self.writes, at, page) {
            match outcome {
                WriteOutcome::Stored { size, etag, modified_ns } => {
                    let (size, etag, modified_ns) = (*size, etag.as_deref(), *modified_ns);
                    let object = Some(Facts { size, etag, modified_ns, ..Facts::default() });
                    items.insert(key, Item { key, object });
                }
                WriteOutcome::Seen(Some((size, etag))) => {
                    let listed = items.get(key).and_then(|item| item.object).unwrap_or_default();
                    items.insert(
                        key,
                        Item { key, object: Some(Facts { size: *size, etag: etag.as_deref(), ..listed }) },
                    );
                }
                // A common prefix stays, because other names may be below it.
                WriteOutcome::Deleted | WriteOutcome::Seen(None)
                    if items.get(key).is_some_and(|item| item.object.is_some()) =>
                {
                    items.remove(key);
                }
                WriteOutcome::Deleted | WriteOutcome::Seen(None) | WriteOutcome::Unknown => {}
            }
        }
        reader.take(&items.into_values().collect(), &page.until);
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

/// The writes that a page may lack, from a position in its span on.
fn later<'w>(
    writes: &'w Writes,
    at: &[u8],
    page: &'w Page,
) -> impl Iterator<Item = (&'w str, &'w WriteOutcome)> + use<'w> {
    let asked = page.asked.0;
    let within = writes.range::<[u8], _>((Included(at), Excluded(page.until.as_slice())));
    within.filter(move |(_, write)| write.tick > asked).filter_map(move |(name, write)| {
        let name = std::str::from_utf8(name).ok()?;
        let is_listed =
            matches!(&write.outcome, WriteOutcome::Seen(seen) if page.agrees(name, seen.as_ref()));
        (write.changed > asked || !is_listed).then_some((name, &write.outcome))
    })
}

#[cfg(test)]
mod tests;
