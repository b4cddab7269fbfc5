//! One page of a directory's listing. A *key* is the name of a file, or the name of a directory with a slash.

use std::sync::OnceLock;

use crate::{DirStamp, Version, path};

/// All keys of a directory after `after`, up to and including `until`.
#[derive(Debug)]
pub struct Page {
    pub(crate) after: Box<str>,
    /// `None` at the end of the directory.
    pub(crate) until: Option<Box<str>>,
    /// When the request for it began.
    pub(crate) asked_ns: u64,
    keys: Box<str>,
    /// The end of each key in `keys`, with the version of a file.
    rows: Box<[(u32, Version)]>,
    /// The number of listed names that no file can have.
    pub hidden: usize,
    /// Whether an object has the name of the directory with a slash, as some programs make for an empty directory.
    pub has_marker: bool,
    /// When the last of its files or its marker was created, in nanoseconds since 1970.
    pub(crate) newest_ns: u64,
    /// The latest of the files that `newest_ns` leaves out.
    pub(crate) undated: Option<Box<Undated>>,
    /// The earliest known time of its files and its marker, or `u64::MAX`.
    oldest_ns: u64,
    /// A moment before the listing. `None` if no mount can replace a directory.
    pub stamp: Option<DirStamp>,
}

/// An uncached object under write-back. It is listed with the time of its upload, which may be long after its write.
#[derive(Debug)]
pub(crate) struct Undated {
    pub(crate) key: Box<str>,
    pub(crate) uploaded_ns: u64,
    pub(crate) written_ns: OnceLock<u64>,
    /// For each row of the page, whether it is such an object too.
    rows: Box<[bool]>,
}

impl Page {
    /// A page with these keys, in any order.
    pub fn new<'k>(
        (after, until): (&str, Option<&str>),
        asked_ns: u64,
        listed: impl IntoIterator<Item = (&'k str, Version)>,
    ) -> Self {
        let (mut kept, mut hidden, mut has_marker, mut newest_ns) = (Vec::new(), 0, false, 0);
        let mut oldest_ns = u64::MAX;
        for (key, version) in listed {
            if !key.ends_with('/') && version.modified_ns != 0 {
                oldest_ns = oldest_ns.min(version.modified_ns);
            }
            newest_ns = newest_ns.max(if key.ends_with('/') { 0 } else { version.modified_ns });
            match key {
                "" => has_marker = true,
                // An origin repeats a directory if the listing starts within it.
                _ if key <= after => {}
                _ if path::is_name(key.strip_suffix('/').unwrap_or(key)) => kept.push((key, version)),
                _ => hidden += 1,
            }
        }
        kept.sort_unstable_by_key(|(key, _)| *key);
        kept.dedup_by_key(|(key, _)| *key);
        let mut keys = String::new();
        let pack = |(key, version): (&str, Version)| {
            keys.push_str(key);
            (keys.len() as u32, version)
        };
        let rows = kept.into_iter().map(pack).collect();
        let (after, until) = (after.into(), until.map(Into::into));
        Self {
            after,
            until,
            asked_ns,
            keys: keys.into(),
            rows,
            hidden,
            has_marker,
            newest_ns,
            undated: None,
            oldest_ns,
            stamp: None,
        }
    }

    /// Replaces the times that count for the directory. Each key has a time, and whether that is only of its upload.
    pub fn date<'k>(&mut self, times: impl Iterator<Item = (&'k str, u64, bool)>) {
        let (mut newest_ns, mut undated, mut rows) = (0, None, vec![false; self.rows.len()]);
        for (key, time_ns, is_of_upload) in times.filter(|(key, ..)| !key.ends_with('/')) {
            if is_of_upload && self.get(key).is_some() {
                rows[self.position(key)] = true;
            }
            match is_of_upload {
                // A marker is written before its files, but may be uploaded together with them.
                true => undated = undated.max(Some((!key.is_empty(), time_ns, key))),
                false => newest_ns = newest_ns.max(time_ns),
            }
        }
        self.newest_ns = newest_ns;
        self.undated = undated.map(|(_, uploaded_ns, key)| {
            Box::new(Undated { key: key.into(), uploaded_ns, written_ns: OnceLock::new(), rows: rows.into() })
        });
    }

    /// Whether a file is listed with the time of its upload.
    pub(crate) fn is_undated(&self, key: &str) -> bool {
        self.undated
            .as_ref()
            .is_some_and(|undated| self.get(key).is_some() && undated.rows[self.position(key)])
    }

    /// The latest listed time, of a write or an upload. 0 without files and marker.
    pub(crate) fn listed_ns(&self) -> u64 {
        self.newest_ns.max(self.undated.as_ref().map_or(0, |file| file.uploaded_ns))
    }

    /// The earliest time of its files and its marker, or `u64::MAX` if it has no key or no time. `None` if it has only directories.
    pub(crate) fn oldest_ns(&self) -> Option<u64> {
        let has_only_dirs =
            !self.has_marker && !self.rows.is_empty() && self.keys_after("").all(|key| key.ends_with('/'));
        (!has_only_dirs).then_some(self.oldest_ns)
    }

    /// The key after which the next page starts. `None` at the end of the directory.
    pub fn until(&self) -> Option<&str> {
        self.until.as_deref()
    }

    /// The number of its keys, including the hidden ones.
    pub(crate) fn count(&self) -> usize {
        self.rows.len() + self.hidden
    }

    /// Whether this first page shows that there is no such directory.
    pub fn is_void(&self) -> bool {
        !self.has_marker && self.count() == 0 && self.until.is_none()
    }

    /// Changes with its keys after this one. The sum over a directory does not depend on where its pages end.
    pub(crate) fn digest(&self, after: &str) -> u64 {
        self.keys_after(after)
            .map(|key| xxhash_rust::xxh3::xxh3_64(key.as_bytes()))
            .fold(0, u64::wrapping_add)
    }

    fn key(&self, at: usize) -> &str {
        let start = at.checked_sub(1).map_or(0, |before| self.rows[before].0);
        &self.keys[start as usize..self.rows[at].0 as usize]
    }

    /// The number of keys before `key`.
    pub(crate) fn position(&self, key: &str) -> usize {
        let (mut low, mut high) = (0, self.rows.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.key(middle) < key { low = middle + 1 } else { high = middle }
        }
        low
    }

    pub(crate) fn get(&self, key: &str) -> Option<Version> {
        let at = self.position(key);
        self.rows.get(at).filter(|_| self.key(at) == key).map(|(_, version)| *version)
    }

    /// The keys after this one.
    pub fn keys_after<'p>(&'p self, after: &'p str) -> impl Iterator<Item = &'p str> {
        (self.position(after)..self.rows.len()).map(|at| self.key(at)).filter(move |key| *key != after)
    }

    pub(crate) fn reaches(&self, key: &str) -> bool {
        self.until.as_deref().is_none_or(|until| key <= until)
    }

    /// The memory that it takes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.keys.len() + size_of_val(&*self.rows) + 4 * self.after.len()
    }
}
