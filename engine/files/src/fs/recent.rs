//! Spares round trips to the origin. If the origin has answered about a name within the last second, and the key's owner has
//! seen no write since, only a direct writer at the origin can have changed it.

use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::state::{FileSystem, nanos};
use crate::{Found, Retry, SECOND_NS, path};

/// The time that an owner vouches for. It includes the age of the answer, and the way of the request.
const VOUCHED: Duration = Duration::from_secs(3);

pub(super) fn digest(path: &str) -> u64 {
    xxh3_64(path.as_bytes())
}

impl FileSystem {
    /// Whether no host has written a key since the origin was asked about it at `asked_ns`.
    pub(super) fn is_unwritten_since(&self, key: &str, asked_ns: u64) -> bool {
        let is_covered = || self.host.now_ns() < asked_ns + VOUCHED.as_nanos() as u64;
        self.cluster.is_remote() && is_covered() && self.cluster.is_unwritten(key, VOUCHED) && is_covered()
    }

    /// The earliest time of a listing that may stand in for a request. `None` if no listing may.
    fn recent_ns(&self) -> Option<u64> {
        let age_ns = nanos(self.options.ttl).min(SECOND_NS);
        (age_ns > 0 && self.cluster.is_remote()).then(|| self.host.now_ns().saturating_sub(age_ns))
    }

    /// Whether a thread has just read a file's directory, and the file is still as listed.
    pub(super) fn is_as_listed(&self, path: &str, thread: u32) -> bool {
        let (dir, name) = path::split(path);
        let asked_ns = self.listings.lock().page_of(dir, name).map_or(0, |page| page.asked_ns);
        self.with_caller(thread, |caller| caller.listed == Some(digest(dir)))
            && self.recent_ns().is_some_and(|recent_ns| asked_ns >= recent_ns)
            && self.is_unwritten_since(path, asked_ns)
    }

    /// For a thread that creates one file after the other, as `tar` does: when the origin said that a name is free, if it still is.
    /// The kernel looks each new name up first, and does not say why.
    pub(super) fn free_since(&self, path: &str, thread: u32) -> Option<u64> {
        let recent_ns = self
            .recent_ns()
            .filter(|_| self.with_caller(thread, |caller| caller.is_filling(digest(path))))?;
        let (dir, name) = path::split(path);
        let find = || self.listings.lock().find_since(dir, name, recent_ns);
        if let Found::Ask(query) = find() {
            self.unless_down(&self.soft.undated_until_ns, || self.fetch_page(dir, &query, Retry::Never))
                .ok()?;
        }
        let is_free = matches!(find(), Found::Known(None, _))
            && self.cluster.lists_all(dir)
            && [path, &path::marker(path)].iter().all(|key| self.is_unwritten_since(key, recent_ns));
        is_free.then_some(recent_ns)
    }
}
