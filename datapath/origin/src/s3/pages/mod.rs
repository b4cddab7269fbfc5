//! Builds gapless pages in byte order that begin after any key, whichever order an S3 server lists in. No socket, no clock.
//!
//! | file | its part |
//! |---|---|
//! | `order` | finds out how a server lists |
//! | `tokens` | follows the server's continuation tokens, and checks that they advance |
//! | `minio` | avoids the starts after which MinIO skips keys |
//! | `directories` | reorders the listing of a server that walks directories, such as SeaweedFS |
//! | `versions` | fills the gaps in SeaweedFS's version listings |
//!
//! [Decision 97](../../../../../docs/decisions/0097-origin-listings.md) has the reasons.

mod directories;
mod minio;
mod order;
#[cfg(test)]
mod tests;
mod tokens;
pub(super) mod versions;

use crate::rest::{About, Answer};
use crate::{ListEntry, ListPage, ListQuery, OriginError};

pub(crate) use order::KnownOrder;
use order::Order;

/// Requests for one page. A server that cannot seek needs one for every 1000 keys, while the client waits.
const REQUESTS_MAX: usize = 1024;
/// Empty responses for one page. They do not count as requests, because S3 sends one for each run of delete markers.
const EMPTY_RESPONSES_MAX: usize = 16 * 1024;
/// Rows of a request that only tests for a key. MinIO and SeaweedFS can end a listing of single rows too early.
const PROBE_ROWS: usize = 2;
/// Sorts after every other character.
const LAST: char = char::MAX;

/// A bucket at an S3 server.
pub(super) struct Server<'s> {
    /// Sends one ListObjectsV2 request, and returns the rows in the server's order.
    pub(super) list: &'s (dyn Fn(ListQuery) -> Answer<'s, ListPage> + Sync),
    pub(super) order: &'s KnownOrder,
    /// The greatest `max-keys` to send.
    pub(super) rows_max: usize,
    pub(super) about: About<'s>,
}

impl Server<'_> {
    /// The page for a query. It is not empty if more keys follow, and has the server's token if that continues right after it.
    pub(super) async fn page(&self, query: &ListQuery) -> Result<ListPage, OriginError> {
        let mut pager = Pager {
            server: self,
            query,
            limit: query.limit.clamp(1, self.rows_max),
            order: self.order.current(),
            delimiter: query.delimiter.as_deref(),
            requests: 0,
            empty_responses: 0,
            refused: 0,
        };
        // MinIO and SeaweedFS loop on other delimiters, and rclone takes each for a slash.
        pager.delimiter = pager.delimiter.filter(|text| *text == "/" || pager.order == Order::Bytes);
        loop {
            match pager.page().await {
                Ok(page) => return Ok(page),
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Restart) => (pager.order, pager.refused) = (self.order.current(), 0),
            }
        }
    }
}

/// Why an attempt has produced no page.
enum Stop {
    Failed(OriginError),
    /// The attempt has shown that the server needs other requests.
    Restart,
}

enum Row {
    Object(ListEntry),
    Prefix(String),
}

impl Row {
    fn key(&self) -> &str {
        match self {
            Self::Object(entry) => entry.name.as_str(),
            Self::Prefix(prefix) => prefix,
        }
    }
}

/// All rows from a start up to `until`, in any order. It may also have duplicates, and rows outside that range.
#[derive(Default)]
struct Run {
    rows: Vec<Row>,
    /// `None` at the end of the listing.
    until: Option<String>,
    /// The server's token for the rows after `until`.
    token: Option<String>,
}

impl Run {
    fn add(&mut self, response: ListPage) {
        self.rows.extend(response.entries.into_iter().map(Row::Object));
        self.rows.extend(response.common_prefixes.into_iter().map(Row::Prefix));
    }
}

/// A page in progress.
struct Pager<'p, 's> {
    server: &'p Server<'s>,
    query: &'p ListQuery,
    limit: usize,
    /// The order that this attempt relies on.
    order: Order,
    /// The query's delimiter, unless the keys are grouped here.
    delimiter: Option<&'p str>,
    requests: usize,
    empty_responses: usize,
    refused: usize,
}

impl Pager<'_, '_> {
    async fn page(&mut self) -> Result<ListPage, Stop> {
        let ListQuery { prefix, start_after, continuation, .. } = self.query;
        // Servers disagree about a start outside the prefix.
        let mut after = match start_after.starts_with(prefix) {
            true => start_after.clone(),
            false if start_after < prefix => String::new(),
            false => return Ok(ListPage::default()),
        };
        let groups = self.groups_keys();
        let (mut page, mut token) = (Run::default(), continuation.clone().filter(|_| !groups));
        loop {
            if let Some(common) = self.query.common_prefix(&after).filter(|_| groups) {
                after = format!("{common}{LAST}").max(after);
                token = None;
            }
            let run = match self.order {
                Order::Unknown | Order::Rising | Order::Bytes => {
                    self.follow(prefix, &after, &after, token).await?
                }
                Order::Minio => self.read_minio(&after, token).await?,
                Order::Directories => self.read_directories(&after).await?,
                Order::Arbitrary => self.scan().await?,
            };
            let is_covered = |row: &Row| run.until.as_deref().is_none_or(|until| row.key() <= until);
            page.rows.extend(run.rows.into_iter().filter(is_covered));
            (page.until, page.token) = (run.until, run.token);
            self.normalize(&mut page);
            match &page.until {
                Some(until) if page.rows.len() < if groups { self.limit } else { 1 } => {
                    (after, token) = (until.clone(), page.token.take());
                }
                _ => return Ok(self.finish(page)),
            }
        }
    }

    fn groups_keys(&self) -> bool {
        self.delimiter.is_none() && self.query.delimiter.is_some()
    }

    /// Groups and sorts the rows, and keeps those of the page.
    fn normalize(&self, run: &mut Run) {
        for row in &mut run.rows {
            if let Some(common) = self.query.common_prefix(row.key()) {
                *row = Row::Prefix(common.to_owned());
            }
        }
        run.rows.retain(|row| row.key() > self.query.start_after.as_str());
        run.rows.sort_by(|a, b| a.key().cmp(b.key()));
        run.rows.dedup_by(|a, b| a.key() == b.key());
        if run.rows.len() > self.limit {
            run.rows.truncate(self.limit);
            (run.until, run.token) = (run.rows.last().map(|row| row.key().to_owned()), None);
        }
    }

    fn finish(&self, Run { rows, until, token }: Run) -> ListPage {
        assert!(until.is_none() || !rows.is_empty(), "a truncated page has a key to continue after");
        let (more, continuation) = (until.is_some(), token.filter(|_| !self.groups_keys()));
        let mut page = ListPage { more, continuation, refused: self.refused, ..ListPage::default() };
        for row in rows {
            match row {
                Row::Object(entry) => page.entries.push(entry),
                Row::Prefix(prefix) => page.common_prefixes.push(prefix),
            }
        }
        page
    }

    fn request(&self, prefix: &str, start: &str, rows: usize) -> ListQuery {
        assert!(prefix.starts_with(&self.query.prefix), "the caller may list only its own prefix");
        ListQuery {
            prefix: prefix.to_owned(),
            start_after: start.to_owned(),
            delimiter: self.delimiter.map(str::to_owned),
            limit: rows.min(self.server.rows_max.max(PROBE_ROWS)),
            continuation: None,
        }
    }

    /// Sends one request. The result has only rows with its prefix.
    async fn send(&mut self, request: &ListQuery) -> Result<ListPage, Stop> {
        count_request(&mut self.requests, self.server.about).map_err(Stop::Failed)?;
        let mut response = (self.server.list)(request.clone()).await.map_err(Stop::Failed)?;
        response.continuation.iter().for_each(|token| self.server.order.note_token(token));
        if response.more && keys(&response).next().is_none() && self.empty_responses < EMPTY_RESPONSES_MAX {
            crate::quota::note_empty_page();
            self.empty_responses += 1;
            self.requests -= 1;
        }
        self.adopt_order()?;
        response.entries.retain(|entry| entry.name.as_str().starts_with(&request.prefix));
        response.common_prefixes.retain(|common| common.starts_with(&request.prefix));
        Ok(response)
    }

    /// The error for a key that contradicts the server's known order. Earlier pages may lack it, so the listing must not go on.
    fn out_of_order(&self, key: &str, after: &str) -> Stop {
        let got = format!("{key:?} after {after:?}");
        Stop::Failed(self.server.about.protocol("a listing in ascending order", got))
    }
}

/// Counts a request of a page, and fails if it is one too many.
fn count_request(requests: &mut usize, about: About<'_>) -> Result<(), OriginError> {
    *requests += 1;
    if *requests > REQUESTS_MAX {
        let why = format!("one page of its listing takes over {REQUESTS_MAX} requests: list a longer prefix");
        return Err(about.unsupported(&why));
    }
    Ok(())
}

/// The keys and common prefixes of a response.
fn keys(response: &ListPage) -> impl Iterator<Item = &str> {
    let objects = response.entries.iter().map(|entry| entry.name.as_str());
    objects.chain(response.common_prefixes.iter().map(String::as_str))
}

/// The beginnings of `key` that have at least `from` bytes, could name a directory, and are followed by such a character.
fn stems(key: &str, from: usize, is_end: fn(char) -> bool) -> Vec<&str> {
    let ends = key.char_indices().filter(|(at, c)| *at >= from && is_end(*c));
    ends.map(|(at, _)| &key[..at]).filter(|stem| !stem.is_empty() && !stem.ends_with('/')).collect()
}

/// Whether `key` is a *neighbour* of the directory `stem/`, as `train-v2/1` and `train.csv` are of `train/`. Byte order has the
/// neighbours before the directory, and a walk through directories has them after it.
fn is_neighbour(key: &str, stem: &str) -> bool {
    key.strip_prefix(stem).is_some_and(|rest| rest.starts_with(|c| c < '/'))
}
