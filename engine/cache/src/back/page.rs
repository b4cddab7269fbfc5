//! Lays pending changes over a page of the origin's listing, or of the cached objects. Pure functions.
//!
//! The caller must read the pending changes first, and that page second. In the other order, a change that arrives in
//! between would be in neither.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_store::{ListQuery, Record, RemoteIdentity};
use weir_types::{ObjectName, Provider};
use weir_work::{KeyState, LocalPage, Place, RemoteEntry, RemotePage};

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
    /// Its common prefixes that may have no object. The caller must look into each.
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

    /// The keys and common prefixes with any change, and the key after which more follow.
    pub fn into_changed(self) -> (impl Iterator<Item = String>, Option<String>) {
        (self.items.into_keys(), self.until)
    }

    /// The origin's page as it will be once the origin has the changes, with at most `limit` names and common prefixes.
    pub fn over(self, origin: RemotePage, limit: usize) -> Overlaid {
        let of_origin = origin.last().filter(|_| origin.more).map(str::to_owned);
        let objects = origin.entries.into_iter().map(|entry| (entry.name.to_string(), entry));
        let (all, until) = self.merge(objects, origin.common_prefixes, of_origin, limit);
        let is_thinned = |(key, row): &(&String, &Merged<'_, _>)| match self.items.get(*key) {
            Some(item) => *item == Item::Thinned,
            // While MinIO stores or deletes an object, it may list the object's key as a common prefix.
            None => {
                matches!(row, Merged::Prefix)
                    && key.strip_suffix('/').is_some_and(|key| self.items.contains_key(key))
            }
        };
        let thinned = all.iter().filter(is_thinned).map(|(key, _)| key.clone()).collect();
        let mut page = RemotePage { more: until.is_some(), ..RemotePage::default() };
        for (key, row) in all {
            match row {
                Merged::Listed(entry) => page.entries.push(entry),
                Merged::Pending(stored, time) => {
                    page.entries.extend(ObjectName::new(key).ok().map(|name| RemoteEntry {
                        name,
                        size: stored.size,
                        etag: Some(stored.etag.clone()),
                        version: None,
                        modified_ns: Some(time),
                        storage_class: None,
                        created_ns: stored.created_ns,
                        state: KeyState::Pending,
                    }))
                }
                Merged::Prefix => page.common_prefixes.push(key),
            }
        }
        Overlaid { page, thinned, until }
    }

    /// A page of cached objects with the changes. Pending objects have [`Place::pending`]. It may be empty although more follow.
    pub fn over_cached(self, provider: Provider, cached: LocalPage, limit: usize) -> LocalPage {
        if self == Self::default() {
            return cached;
        }
        let objects = cached.rows.iter().map(|row| (row.name.to_owned(), row));
        let (all, next) = self.merge(objects, cached.common_prefixes.clone(), cached.next.clone(), limit);
        let mut page = LocalPage { next, ..LocalPage::default() };
        let pending = page.place_number(Place::pending());
        for (key, row) in all {
            match row {
                Merged::Listed(row) => {
                    let place = page.place_number(cached.place(&row));
                    page.rows.push(row.at(place));
                }
                Merged::Pending(stored, modified_ns) => {
                    let etag = Some(stored.etag.clone());
                    let remote = Some(RemoteIdentity {
                        provider,
                        etag,
                        version: None,
                        modified_ns: Some(modified_ns),
                    });
                    page.rows.push_record(
                        &key,
                        pending,
                        &Record { size: stored.size, modified_ns, remote, ..Record::default() },
                    );
                }
                Merged::Prefix => page.common_prefixes.push(key),
            }
        }
        page
    }

    /// Applies the changes to the rows of a page that is complete up to `until`. Returns the first rows, as far as both sides
    /// tell, and the key after which more follow.
    fn merge<T>(
        &self,
        objects: impl Iterator<Item = (String, T)>,
        prefixes: Vec<String>,
        until: Option<String>,
        limit: usize,
    ) -> (BTreeMap<String, Merged<'_, T>>, Option<String>) {
        let mut until = self.until.clone().into_iter().chain(until).min();
        let mut all = BTreeMap::from_iter(objects.map(|(key, object)| (key, Merged::Listed(object))));
        all.extend(prefixes.into_iter().map(|common| (common, Merged::Prefix)));
        for (key, item) in &self.items {
            match item {
                Item::Object(stored, time) => all.insert(key.clone(), Merged::Pending(stored, *time)),
                Item::Directory => all.insert(key.clone(), Merged::Prefix),
                Item::Deleted => all.remove(key),
                Item::Thinned => None,
            };
        }
        all.retain(|key, _| until.as_ref().is_none_or(|until| key <= until));
        if let Some(first_left) = all.keys().nth(limit.max(1)).cloned() {
            drop(all.split_off(&first_left));
            until = all.keys().next_back().cloned();
        }
        (all, until)
    }
}

/// A row of a page with the pending changes.
enum Merged<'p, T> {
    Listed(T),
    Pending(&'p Stored, u64),
    Prefix,
}

#[cfg(test)]
mod tests;
