//! Says what a name means, from pages of listings and from the mount's own changes. A page can start at any name, so a
//! lookup in a directory of any size takes one request.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use crate::{DirStamp, Entry, Page, path};

/// Names of a usual page.
const PAGE_NAMES: usize = 1000;
/// Names of a page while the pages do not fit into memory. Each then serves only its own lookup.
const CROWDED_PAGE_NAMES: usize = 16;
/// Pages that start before a name, and among which a lookup searches. Pages may overlap.
const OVERLAPS_MAX: usize = 4;
/// The newest items stay in any case, so that a lookup finds the pages that it has asked for.
const ITEMS_MIN: usize = 8;
/// How long an expired page stays, for lookups during an outage: a day.
const STALE_MAX_NS: u64 = 86_400_000_000_000;
/// For this long after a replacement, no absence is cached. A lookup may be in the gap between the two renames of a swap.
const SWAP_NS: u64 = 2_000_000_000;
/// Memory of a page or a change besides its texts, in bytes.
const ITEM_BYTES: usize = 384;

/// How long knowledge holds, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Lifetimes {
    /// Of names and listings.
    pub name_ns: u64,
    /// Of the absence of a name. At most `name_ns`.
    pub absence_ns: u64,
}

/// A page that the caller must fetch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PageQuery {
    /// The key after which it starts.
    pub after: String,
    /// The most keys.
    pub names: usize,
}

impl PageQuery {
    /// A page of the usual size.
    pub(crate) fn after(key: &str) -> Self {
        Self { after: key.to_owned(), names: PAGE_NAMES }
    }
}

/// The answer about a name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Found {
    /// Its meaning, and until when that holds.
    Known(Option<Entry>, u64),
    /// Fetch this page, and ask again.
    Ask(PageQuery),
}

#[derive(Default)]
struct Directory {
    pages: BTreeMap<Box<str>, Arc<Page>>,
    /// The latest meaning of a name that the mount has changed or seen, and when.
    changes: HashMap<Box<str>, (Option<Entry>, u64)>,
    /// The last moment at which the directory of these names is known to have had its path.
    stamp: Option<DirStamp>,
}

/// A page or a change, in the order of arrival.
struct Item {
    dir: Box<str>,
    key: Box<str>,
    is_page: bool,
    at_ns: u64,
    bytes: usize,
}

/// The known names of all directories, within a limit of memory.
pub struct Listings {
    lifetimes: Lifetimes,
    dirs: HashMap<Box<str>, Directory>,
    items: VecDeque<Item>,
    bytes: usize,
    bytes_max: usize,
    /// The time of the latest change that was dropped. Older pages might contradict it.
    forgotten_ns: u64,
    /// Until this time, pages count as not fitting into memory.
    crowded_until_ns: u64,
    /// When a directory was last found replaced. A page that was in flight then may be of the old one.
    replaced_ns: u64,
}

impl Listings {
    /// Knows no name.
    pub fn new(lifetimes: Lifetimes, bytes_max: usize) -> Self {
        let (dirs, items) = Default::default();
        Self {
            lifetimes,
            dirs,
            items,
            bytes: 0,
            bytes_max,
            forgotten_ns: 0,
            crowded_until_ns: 0,
            replaced_ns: 0,
        }
    }

    /// The meaning of a name for a call that began at `began_ns`. A page that was asked for since then always counts.
    pub fn find(&self, dir: &str, name: &str, began_ns: u64) -> Found {
        let Lifetimes { name_ns, absence_ns } = self.lifetimes;
        let known = |entry: Option<Entry>, at_ns: u64| {
            let is_in_swap = self.replaced_ns != 0 && at_ns < self.replaced_ns + SWAP_NS;
            let absence_ns = if is_in_swap { 0 } else { absence_ns };
            let until_ns = at_ns.saturating_add(if entry.is_some() { name_ns } else { absence_ns });
            (until_ns >= began_ns).then_some(Found::Known(entry, until_ns))
        };
        let change = self.dirs.get(dir).and_then(|known| known.changes.get(name)).copied();
        let changed_ns = change.map_or(0, |(_, at_ns)| at_ns);
        let dir_key = format!("{name}/");
        let covering = |key: &str| {
            self.newest(dir, Excluded(key), |page| page.asked_ns > changed_ns && page.reaches(key))
        };
        let (of_file, of_dir) = (covering(name), covering(&dir_key));
        let listed = match (of_file, of_dir) {
            (_, Some(page)) if page.get(&dir_key).is_some() => known(Some(Entry::Dir), page.asked_ns),
            (Some(file), Some(page)) => {
                known(file.get(name).map(Entry::File), file.asked_ns.min(page.asked_ns))
            }
            _ => None,
        };
        let change = change.filter(|_| of_file.is_none() || of_dir.is_none());
        listed.or_else(|| change.and_then(|(entry, at_ns)| known(entry, at_ns))).unwrap_or_else(|| {
            let has_file =
                of_file.is_some_and(|page| known(page.get(name).map(Entry::File), page.asked_ns).is_some());
            Found::Ask(self.query(dir, if has_file { &dir_key } else { name }, began_ns))
        })
    }

    /// The meaning of a name, of any age.
    pub(crate) fn last_known(&self, dir: &str, name: &str) -> Option<Option<Entry>> {
        match self.find(dir, name, 0) {
            Found::Known(entry, _) => Some(entry),
            Found::Ask(_) => None,
        }
    }

    /// Most directories fit into their first page, so that page comes first unless it is known to end too early.
    fn query(&self, dir: &str, key: &str, now_ns: u64) -> PageQuery {
        let is_large = self.dirs.get(dir).is_some_and(|known| match known.pages.first_key_value() {
            // Outdated pages between the first one and the key would hide it.
            _ if known.pages.range::<str, _>((Unbounded, Excluded(key))).nth(OVERLAPS_MAX).is_some() => true,
            Some((after, first)) => !after.is_empty() || !first.reaches(key),
            None => false,
        });
        // A page that this call has fetched may have ended between its start and the key.
        let short = self.newest(dir, Excluded(key), |page| page.asked_ns >= now_ns && !page.reaches(key));
        let after = path::before(key).max(short.and_then(|page| page.until()).unwrap_or_default().to_owned());
        match (is_large, self.is_crowded(now_ns)) {
            (_, true) => PageQuery { after, names: CROWDED_PAGE_NAMES },
            (true, _) => PageQuery { after, names: PAGE_NAMES },
            _ => PageQuery { after: String::new(), names: PAGE_NAMES },
        }
    }

    /// The newest page that covers a name, of any age.
    pub(crate) fn page_of(&self, dir: &str, name: &str) -> Option<&Arc<Page>> {
        self.newest(dir, Excluded(name), |page| page.reaches(name))
    }

    /// See [`Page::is_undated`].
    pub(crate) fn is_undated(&self, dir: &str, name: &str) -> bool {
        self.page_of(dir, name).is_some_and(|page| page.is_undated(name))
    }

    /// Whether current pages were dropped lately for lack of memory.
    pub(crate) fn is_crowded(&self, now_ns: u64) -> bool {
        now_ns < self.crowded_until_ns
    }

    fn newest(
        &self,
        dir: &str,
        start: std::ops::Bound<&str>,
        fits: impl Fn(&Page) -> bool,
    ) -> Option<&Arc<Page>> {
        let pages = self.dirs.get(dir)?.pages.range::<str, _>((Unbounded, start)).rev().take(OVERLAPS_MAX);
        let usable =
            pages.map(|(_, page)| page).filter(|page| page.asked_ns > self.forgotten_ns && fits(page));
        usable.max_by_key(|page| page.asked_ns)
    }

    fn is_current(&self, at_ns: u64, now_ns: u64) -> bool {
        at_ns.saturating_add(self.lifetimes.name_ns) >= now_ns
    }

    /// A current page that continues a listing after this key, or else the query for one.
    pub fn page_after(&self, dir: &str, after: &str, now_ns: u64) -> Result<Arc<Page>, PageQuery> {
        let fits = |page: &Page| {
            self.is_current(page.asked_ns, now_ns) && page.until().is_none_or(|until| after < until)
        };
        let query = || PageQuery::after(after);
        self.newest(dir, Included(after), fits).cloned().ok_or_else(query)
    }

    /// The names of a directory that have changed, and that a current page may not show yet.
    pub fn changes_in(&self, dir: &str, now_ns: u64) -> Vec<(String, Option<Entry>)> {
        let Some(Directory { pages, changes, .. }) = self.dirs.get(dir) else { return Vec::new() };
        let oldest_ns =
            pages.values().map(|page| page.asked_ns).filter(|ns| self.is_current(*ns, now_ns)).min();
        // An absence must not hide a name of pages that are all fetched after it.
        let recent = changes.iter().filter(|(_, (entry, at_ns))| {
            self.is_current(*at_ns, now_ns) && (entry.is_some() || oldest_ns.is_some_and(|ns| ns <= *at_ns))
        });
        let latest = |name: &str, entry| match self.find(dir, name, now_ns) {
            Found::Known(latest, _) => latest,
            Found::Ask(_) => entry,
        };
        recent.map(|(name, (entry, _))| (name.to_string(), latest(name, *entry))).collect()
    }

    /// Keeps a page, in place of the older ones within its range.
    pub fn add(&mut self, dir: &str, page: Arc<Page>) {
        if page.asked_ns < self.replaced_ns {
            return;
        }
        let Directory { pages, stamp, .. } = self.dirs.entry(dir.into()).or_default();
        *stamp = stamp.or(page.stamp);
        if pages.get(&page.after).is_some_and(|known| known.asked_ns > page.asked_ns) {
            return;
        }
        let within = pages.range::<str, _>((Included(&*page.after), Unbounded));
        let within = within.take_while(|(after, _)| page.reaches(after));
        let is_replaced = |old: &Page| {
            old.asked_ns < page.asked_ns
                && old.until().map_or(page.until.is_none(), |until| page.reaches(until))
        };
        for after in
            Vec::from_iter(within.filter(|(_, old)| is_replaced(old)).map(|(after, _)| after.clone()))
        {
            pages.remove(&after);
        }
        let (key, at_ns, bytes) = (page.after.clone(), page.asked_ns, page.bytes());
        pages.insert(key.clone(), page);
        self.push(Item { dir: dir.into(), key, is_page: true, at_ns, bytes });
    }

    pub(crate) fn stamp(&self, dir: &str) -> Option<DirStamp> {
        self.dirs.get(dir)?.stamp
    }

    /// Notes that a directory has not been replaced until this moment.
    pub(crate) fn confirm(&mut self, dir: &str, now: DirStamp) {
        if let Some(stamp) = self.dirs.get_mut(dir).and_then(|known| known.stamp.as_mut())
            && stamp.index <= now.index
        {
            *stamp = DirStamp { time_ns: now.time_ns.max(stamp.time_ns), ..now };
        }
    }

    /// Drops the names below a directory that was replaced.
    pub(crate) fn forget_within(&mut self, dir: &str, now_ns: u64) {
        self.dirs.retain(|known, _| !dir.is_empty() && !path::is_within(known, dir));
        self.replaced_ns = now_ns;
    }

    /// Notes the present meaning of a path. A file also proves the directories above it.
    pub fn note(&mut self, path: &str, entry: Option<Entry>, now_ns: u64) {
        let above = path::ancestors(path).filter(|_| entry.is_some()).map(|dir| (dir, Some(Entry::Dir)));
        for (path, entry) in above.chain([(path, entry)]) {
            let (dir, name) = path::split(path);
            self.dirs.entry(dir.into()).or_default().changes.insert(name.into(), (entry, now_ns));
            self.push(Item { dir: dir.into(), key: name.into(), is_page: false, at_ns: now_ns, bytes: 0 });
        }
    }

    fn push(&mut self, mut item: Item) {
        item.bytes += ITEM_BYTES + 2 * (item.dir.len() + item.key.len());
        self.bytes += item.bytes;
        let now_ns = item.at_ns;
        self.items.push_back(item);
        self.trim(now_ns);
    }

    /// Drops the oldest items while they exceed the limit, or have been outdated for a while.
    pub fn trim(&mut self, now_ns: u64) {
        const GRACE_NS: u64 = 60_000_000_000;
        while self.items.len() > ITEMS_MIN
            && let Some(item) = self.items.pop_front_if(|item| {
                let end_ns = item.at_ns.saturating_add(self.lifetimes.name_ns);
                self.bytes > self.bytes_max || end_ns.saturating_add(STALE_MAX_NS) < now_ns
            })
        {
            self.bytes -= item.bytes;
            let Some(known) = self.dirs.get_mut(&item.dir) else { continue };
            if item.is_page && known.pages.get(&item.key).is_some_and(|page| page.asked_ns == item.at_ns) {
                known.pages.remove(&item.key);
                if item.at_ns.saturating_add(self.lifetimes.name_ns) > now_ns {
                    self.crowded_until_ns = now_ns + GRACE_NS;
                }
            } else if !item.is_page
                && known.changes.get(&item.key).is_some_and(|change| change.1 == item.at_ns)
            {
                known.changes.remove(&item.key);
                self.forgotten_ns = self.forgotten_ns.max(item.at_ns);
            }
            if known.pages.is_empty() && known.changes.is_empty() {
                self.dirs.remove(&item.dir);
            }
        }
    }
}

#[cfg(test)]
mod tests;
