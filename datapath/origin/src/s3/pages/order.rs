//! Finds out how a server lists: from its `Server` header and its tokens, or else with a few small requests.
//!
//! The order must be known before the first truncated page is returned, because a later page cannot add a key that belongs before
//! it. Each process learns it once for each endpoint.

use std::cmp::Ordering;

use http::HeaderMap;
use parking_lot::Mutex;

use super::directories::walk_order;
use super::{LAST, PROBE_ROWS, Pager, Stop, keys, minio, stems};
use crate::{ListPage, ListQuery};

/// Keys that show whether a server sorts at all. So many are never in order by chance.
const SAMPLE_ROWS: usize = 16;

/// The order of a server's keys. Knowledge only moves to a later variant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    #[default]
    Unknown,
    /// `Bytes` or `Directories`. The two agree about all keys so far.
    Rising,
    Bytes,
    /// Only the server's tokens lead through its keys. rclone sorts them by modification time.
    Arbitrary,
    /// `train/` comes before `train-v2/`.
    Directories,
    /// Byte order, with the faults that [`minio`] avoids.
    Minio,
}

/// The order of an endpoint, as far as this process has learned it.
#[derive(Debug, Default)]
pub(crate) struct KnownOrder(Mutex<Order>);

impl KnownOrder {
    pub(super) fn current(&self) -> Order {
        *self.0.lock()
    }

    /// Whether the server lists `train/` before `train-v2/`.
    pub(crate) fn walks_directories(&self) -> bool {
        self.current() == Order::Directories
    }

    /// Whether the server has shown itself to be MinIO.
    pub(crate) fn is_minio(&self) -> bool {
        self.current() == Order::Minio
    }

    /// Looks at the headers of a response.
    pub(crate) fn note_answer(&self, headers: &HeaderMap) {
        let Some(server) = headers.get(http::header::SERVER) else { return };
        let is_named = |name: &str| server.as_bytes().starts_with(name.as_bytes());
        if is_named("MinIO") {
            self.note(Order::Minio);
        } else if is_named("SeaweedFS") {
            self.note(Order::Directories);
        } else if is_named("AmazonS3") && headers.contains_key("x-amz-bucket-region") {
            // rclone has this name too, but states no region.
            self.note(Order::Bytes);
        }
    }

    /// Looks at a continuation token. A proxy in front of MinIO may replace its name in the header.
    pub(super) fn note_token(&self, token: &str) {
        if minio::is_token(token) {
            self.note(Order::Minio);
        }
    }

    fn note(&self, order: Order) {
        let mut known = self.0.lock();
        *known = order.max(*known);
    }
}

impl Pager<'_, '_> {
    /// Takes over the endpoint's latest order. Restarts the page if that needs other requests.
    pub(super) fn adopt_order(&mut self) -> Result<(), Stop> {
        let before = std::mem::replace(&mut self.order, self.server.order.current());
        if before == self.order || self.order <= Order::Bytes { Ok(()) } else { Err(Stop::Restart) }
    }

    fn note_order(&mut self, order: Order) -> Result<(), Stop> {
        self.server.order.note(order);
        self.adopt_order()
    }

    /// Learns as much as is needed to trust a response that is only a part of its listing.
    pub(super) async fn learn_order(&mut self, response: &ListPage, after: &str) -> Result<(), Stop> {
        if self.order <= Order::Rising
            && !is_sorted(response)
            && (after.is_empty() || self.order == Order::Unknown)
        {
            self.note_order(Order::Arbitrary)?;
        }
        if self.order == Order::Unknown {
            self.probe_sorting().await?;
        }
        if self.order == Order::Rising {
            self.probe_directories(response, after).await?;
        }
        Ok(())
    }

    /// Finds out whether the server sorts by key. A sample alone would mislead if it sorts by time, and the keys were written in
    /// order. But such a server cannot place a start that is not one of its keys.
    async fn probe_sorting(&mut self) -> Result<(), Stop> {
        let prefix = &self.query.prefix;
        let end = format!("{prefix}{LAST}");
        let request = self.request(prefix, &end, PROBE_ROWS);
        if keys(&self.first_rows(request).await?).any(|key| key < end.as_str()) {
            return self.note_order(Order::Arbitrary);
        }
        let request = ListQuery { prefix: prefix.clone(), limit: SAMPLE_ROWS, ..ListQuery::default() };
        match self.first_rows(request).await? {
            sample if sample.entries.is_empty() => Ok(()),
            sample => self.note_order(if is_sorted(&sample) { Order::Rising } else { Order::Arbitrary }),
        }
    }

    /// Tells byte order from a walk through directories, if any key near the response is placed differently by the two.
    async fn probe_directories(&mut self, response: &ListPage, after: &str) -> Result<(), Stop> {
        let prefix = &self.query.prefix;
        let mut found = witness(response, prefix);
        if found.is_none()
            && let Some(stem) = stems(after, prefix.len(), |c| c <= '/').first()
        {
            let request = self.request(stem, "", SAMPLE_ROWS);
            found = witness(&self.first_rows(request).await?, prefix);
        }
        let Some((key, stem)) = found else { return Ok(()) };
        // In byte order the directory follows its last possible neighbour, and no neighbour follows the directory.
        let directory = format!("{stem}/");
        let is_inside = key.starts_with(&directory);
        let start = format!("{stem}{}{LAST}", if is_inside { '.' } else { '/' });
        let request = self.request(prefix, &start, PROBE_ROWS);
        let is_same_side =
            |row: &str| if is_inside { row.starts_with(&directory) } else { row < directory.as_str() };
        let follows = keys(&self.first_rows(request).await?).any(is_same_side);
        if !follows {
            self.expect_listed(&key).await?;
        }
        self.note_order(if follows == is_inside { Order::Bytes } else { Order::Directories })
    }

    /// Restarts the page if a key is gone. Its absence from a probe has then proved nothing.
    async fn expect_listed(&mut self, key: &str) -> Result<(), Stop> {
        // A common prefix may be an empty directory, which shows only in its parent.
        let prefix =
            key.strip_suffix('/').filter(|stem| stem.len() >= self.query.prefix.len()).unwrap_or(key);
        let request = self.request(prefix, "", PROBE_ROWS);
        keys(&self.first_rows(request).await?).next().map(drop).ok_or(Stop::Restart)
    }
}

/// A key that is in a directory, or else a neighbour of a possible one, with the name of that directory.
fn witness(response: &ListPage, prefix: &str) -> Option<(String, String)> {
    let find = |from, is_end| {
        keys(response).find_map(|key| Some((key.to_owned(), (*stems(key, from, is_end).first()?).to_owned())))
    };
    // SeaweedFS does not leave the directory that the prefix names, so a probe from there would show no neighbour.
    find(prefix.len(), |c| c == '/').or_else(|| find(prefix.len() + 1, |c| c < '/'))
}

fn is_sorted(response: &ListPage) -> bool {
    descent(response, str::cmp).is_none() || descent(response, walk_order).is_none()
}

/// The first object of a response that sorts before its predecessor, and that predecessor.
pub(super) fn descent(response: &ListPage, order: fn(&str, &str) -> Ordering) -> Option<(&str, &str)> {
    let names = || response.entries.iter().map(|entry| entry.name.as_str());
    names().skip(1).zip(names()).find(|(key, before)| order(key, before).is_lt())
}

/// A row that sorts before the start, and the start. S3 may repeat the common prefix around the start, which does not count.
pub(super) fn regression<'r>(
    response: &'r ListPage,
    start: &'r str,
    order: fn(&str, &str) -> Ordering,
) -> Option<(&'r str, &'r str)> {
    let is_around = |key: &str| {
        start.starts_with(key)
            && (key.ends_with('/') || response.common_prefixes.iter().any(|common| common == key))
    };
    keys(response).find(|key| order(key, start).is_lt() && !is_around(key)).map(|key| (key, start))
}
