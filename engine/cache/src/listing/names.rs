//! Consecutive entries of an origin's listing in one piece of memory. Stored listings, inventories and the answers
//! of other nodes all have this form.

use serde::{Deserialize, Serialize};
use weir_types::ObjectName;
use weir_work::{KeyState, RemoteEntry, RemotePage};

/// An object or a common prefix.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Item<'n> {
    /// The object's name, or the common prefix.
    pub key: &'n str,
    /// `None` for a common prefix.
    #[serde(borrow)]
    pub object: Option<Facts<'n>>,
}

/// The fields of a [`RemoteEntry`] besides its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Facts<'n> {
    pub(crate) size: u64,
    pub(crate) etag: Option<&'n str>,
    pub(crate) version: Option<&'n str>,
    pub(crate) modified_ns: Option<u64>,
    pub(crate) storage_class: Option<&'n str>,
}

/// Items in the byte order of their keys.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Names {
    #[serde(with = "serde_bytes")]
    bytes: Vec<u8>,
    /// The offset of each item.
    starts: Vec<u32>,
}

impl Names {
    /// The objects and common prefixes of a page.
    pub fn of(page: &RemotePage) -> Self {
        let objects = page.entries.iter().map(|entry| Item {
            key: entry.name.as_str(),
            object: Some(Facts {
                size: entry.size,
                etag: entry.etag.as_deref(),
                version: entry.version.as_deref(),
                modified_ns: entry.modified_ns,
                storage_class: entry.storage_class.as_deref(),
            }),
        });
        let prefixes = page.common_prefixes.iter().map(|key| Item { key, object: None });
        let mut items: Vec<Item<'_>> = objects.chain(prefixes).collect();
        items.sort_by_key(|item| item.key);
        items.into_iter().collect()
    }

    /// The page with these items.
    pub fn page(&self, more: bool) -> RemotePage {
        let mut page = RemotePage { more, ..RemotePage::default() };
        for Item { key, object } in self.between(b"", END) {
            match object {
                None => page.common_prefixes.push(key.to_owned()),
                Some(facts) => page.entries.extend(ObjectName::new(key).ok().map(|name| RemoteEntry {
                    name,
                    size: facts.size,
                    etag: facts.etag.map(str::to_owned),
                    version: facts.version.map(str::to_owned),
                    modified_ns: facts.modified_ns,
                    storage_class: facts.storage_class.map(str::to_owned),
                    created_ns: None,
                    state: KeyState::Unknown,
                })),
            }
        }
        page
    }

    /// Adds an item whose key follows all others.
    pub fn push(&mut self, item: Item<'_>) {
        self.starts.push(u32::try_from(self.bytes.len()).expect("a page has less than 4 GiB"));
        let bytes = postcard::to_extend(&item, std::mem::take(&mut self.bytes));
        self.bytes = bytes.expect("writing to memory cannot fail");
    }

    /// The number of items.
    pub fn len(&self) -> usize {
        self.starts.len()
    }

    /// Whether there are no items.
    pub fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// The memory that the items take, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.capacity() + self.starts.capacity() * size_of::<u32>()
    }

    /// The key of the last item.
    pub fn last_key(&self) -> Option<&str> {
        self.decode(*self.starts.last()?)
    }

    /// The last item whose key is not after this one.
    pub(crate) fn up_to(&self, key: &str) -> Option<Item<'_>> {
        let end =
            self.starts.partition_point(|start| self.decode::<&str>(*start).is_none_or(|own| own <= key));
        self.decode(*self.starts.get(end.checked_sub(1)?)?)
    }

    /// The items whose keys are at least `from` and less than `end`.
    pub fn between<'n>(&'n self, from: &[u8], end: &[u8]) -> impl Iterator<Item = Item<'n>> + use<'n> {
        let [first, end] = [from, end].map(|bound| {
            let is_before =
                |start: &u32| self.decode::<&str>(*start).is_none_or(|key| key.as_bytes() < bound);
            self.starts.partition_point(is_before)
        });
        self.starts.get(first..end).unwrap_or_default().iter().filter_map(|start| self.decode(*start))
    }

    /// Decodes an item, or only its key, which comes first.
    fn decode<'n, T: Deserialize<'n>>(&'n self, start: u32) -> Option<T> {
        postcard::from_bytes(self.bytes.get(start as usize..)?).ok()
    }
}

impl<'n> FromIterator<Item<'n>> for Names {
    fn from_iter<I: IntoIterator<Item = Item<'n>>>(items: I) -> Self {
        let mut names = Self::default();
        items.into_iter().for_each(|item| names.push(item));
        names.bytes.shrink_to_fit();
        names.starts.shrink_to_fit();
        names
    }
}

/// A position after every name. UTF-8 does not have this byte.
pub const END: &[u8] = &[u8::MAX];

/// The first position after all names that begin with `prefix`.
pub fn after_all(prefix: &str) -> Vec<u8> {
    match prefix.as_bytes().split_last() {
        Some((last, rest)) => [rest, &[last + 1]].concat(),
        None => END.to_vec(),
    }
}

/// The first position after this name.
pub fn after_one(name: &str) -> Vec<u8> {
    [name.as_bytes(), &[0]].concat()
}
