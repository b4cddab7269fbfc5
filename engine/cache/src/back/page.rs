//! Lays pending changes over a page of the origin's listing. Pure functions.
//!
//! The caller must read the pending changes first, and the origin second. In the other order, a change that arrives in
//! between would be in neither.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_store::ListQuery;
use weir_types::ObjectName;
use weir_work::{RemoteEntry, RemotePage};

use super::entry::Stored;
use crate::listing::common_prefix;

/// The effect of pending changes on a name or a common prefix.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Item {
    /// The name has this object since this time, in nanoseconds since 1970.
    Object(Stored, u64),
    /// The name has no object.
    Deleted,
    /// The common prefix has an object.
    Directory,
    /// Some objects of the common prefix are deleted. The origin may have others.
    Thinned,
}

/// The first names and common prefixes of a listing that have pending changes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PendingPage {
    items: BTreeMap<String, Item>,
    /// If more follow: the page tells nothing about the names after this one.
    until: Option<String>,
}

/// A page of the origin with the pending changes.
#[derive(Debug)]
pub struct Overlaid {
    /// It may be empty although more names follow.
    pub page: RemotePage,
    /// Its common prefixes that may have lost their last object. The caller must look into each.
    pub thinned: Vec<String>,
    /// If more names follow, they begin after this one.
    pub until: Option<String>,
}

impl PendingPage {
    /// The page for a query. `names` are in order, have its prefix, and follow its start.
    pub(super) fn of<'n>(names: impl Iterator<Item = (&'n str, Item)>, query: &ListQuery) -> Self {
        let mut page = Self::default();
        for (name, item) in names {
            let (key, item) = match (common_prefix(query, name), item) {
                // As in S3, a listing that begins within a common prefix does not show it.
                (Some(common), _) if common <= query.start_after.as_str() => continue,
                (Some(common), Item::Deleted) => (common, Item::Thinned),
                (Some(common), _) => (common, Item::Directory),
                (None, item) => (name, item),
            };
            if page.items.len() >= query.limit.max(1) && !page.items.contains_key(key) {
                page.until = page.items.keys().next_back().cloned();
                break;
            }
            page.add(key.to_owned(), item);
        }
        page
    }

    fn add(&mut self, key: String, item: Item) {
        let present = self.items.entry(key).or_insert(Item::Thinned);
        if *present == Item::Thinned {
            *present = item;
        }
    }

    /// Adds the page of another owner, or of another rule.
    #[must_use]
    pub fn with(mut self, other: Self) -> Self {
        other.items.into_iter().for_each(|(key, item)| self.add(key, item));
        Self { until: self.until.into_iter().chain(other.until).min(), ..self }
    }

    /// Leaves only the changes of one name.
    #[must_use]
    pub fn only(mut self, name: &str) -> Self {
        self.items.retain(|key, _| key == name);
        Self { until: None, ..self }
    }

    /// The names that have a pending object, and the common prefixes with any change. If more follow, also returns the
    /// name after which they begin.
    pub fn into_names(self) -> (impl Iterator<Item = String>, Option<String>) {
        (self.items.into_iter().filter(|(_, item)| *item != Item::Deleted).map(|(key, _)| key), self.until)
    }

    /// The origin's page as it will be once the origin has the changes, with at most `limit` names and common prefixes.
    pub fn over(self, origin: RemotePage, limit: usize) -> Overlaid {
        let of_origin = origin.last().filter(|_| origin.more).map(str::to_owned);
        let mut until = self.until.into_iter().chain(of_origin).min();
        let objects = origin.entries.into_iter().map(|entry| (entry.name.to_string(), Some(entry)));
        let mut all = BTreeMap::from_iter(
            objects.chain(origin.common_prefixes.into_iter().map(|common| (common, None))),
        );
        for (key, item) in &self.items {
            match (item, ObjectName::new(key.as_str())) {
                (Item::Object(Stored { size, etag }, time), Ok(name)) => {
                    let (size, etag, modified_ns) = (*size, Some(etag.clone()), Some(*time));
                    let entry =
                        RemoteEntry { name, size, etag, version: None, modified_ns, storage_class: None };
                    all.insert(key.clone(), Some(entry))
                }
                (Item::Directory, _) => all.insert(key.clone(), None),
                (Item::Deleted, _) => all.remove(key),
                (Item::Thinned | Item::Object(..), _) => None,
            };
        }
        all.retain(|key, _| until.as_ref().is_none_or(|until| key <= until));
        if let Some(first_left) = all.keys().nth(limit.max(1)).cloned() {
            drop(all.split_off(&first_left));
            until = all.keys().next_back().cloned();
        }
        let thinned =
            all.keys().filter(|key| self.items.get(*key) == Some(&Item::Thinned)).cloned().collect();
        let mut page = RemotePage { more: until.is_some(), ..RemotePage::default() };
        for (key, object) in all {
            match object {
                Some(entry) => page.entries.push(entry),
                None => page.common_prefixes.push(key),
            }
        }
        Overlaid { page, thinned, until }
    }
}
