//! Spares round trips to the origin. If the origin has answered about a name within the last second, and the key's owner has
//! seen no write since, only a direct writer at the origin can have changed it.

use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::state::{FileSystem, nanos};
use crate::{SECOND_NS, path};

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

    /// Whether a thread has just read a file's directory, and the file is still as listed.
    pub(super) fn is_as_listed(&self, path: &str, thread: u32) -> bool {
        let ((dir, name), age_ns) = (path::split(path), nanos(self.options.ttl).min(SECOND_NS));
        let asked_ns = self.listings.lock().page_of(dir, name).map_or(0, |page| page.asked_ns);
        self.with_caller(thread, |caller| caller.listed == Some(digest(dir)))
            && age_ns > 0
            && self.host.now_ns() <= asked_ns + age_ns
            && self.is_unwritten_since(path, asked_ns)
    }
}
