//! Builds pages in byte order that begin after any name. Azure offers neither.
//!
//! A Data Lake account sorts the slash before all other characters. So it lists `train/1` before `train-extra/1`, and
//! byte order has them the other way round. Call `train-extra/` and `train.csv` *neighbours* of the directory `train/`.
//! Only a directory and its neighbours change places. So a page that reads some of Azure's rows can lack two kinds of
//! names, and lists their prefixes separately:
//!
//! | the page | may lack | prefixes |
//! |---|---|---|
//! | ends in a directory | its neighbours, which Azure lists later | `train-`, `train.` |
//! | begins at a marker in a neighbour | the directory, which Azure has listed earlier | `train/` |
//!
//! [Decision 61](../../../../docs/decisions/0061-azure-and-google.md) has the reasons.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::limits::S3_PAGE_MAX;

use super::Azure;
use super::list::{self, Part, Row, Scope};
use crate::rest::{Answer, Web};
use crate::{ListEntry, ListPage, ListQuery, OriginError, RemoteBucket};

/// Rows that are asked for to find a directory's first neighbour. The directory itself may precede it.
const PROBE_ROWS: usize = 3;

/// Begins a token that holds a name. Any other token is a marker of Azure: XML cannot have this character.
const BY_NAME: char = '\0';

/// The page after `token`, or after the query's name.
pub(super) async fn page(
    origin: &Azure,
    web: &Web,
    bucket: &RemoteBucket,
    query: &ListQuery,
    token: Option<&str>,
) -> Result<ListPage, OriginError> {
    let name = token.and_then(|token| token.strip_prefix(BY_NAME));
    let (after, limit) = (name.unwrap_or(&query.start_after), query.limit.clamp(1, S3_PAGE_MAX));
    let listing = Listing { origin, web, bucket, query, after, limit };
    let marker = token.filter(|_| name.is_none() && !listing.is_lake());
    let found = listing.first(query.prefix.clone(), marker).await?;
    let by_name = found.until().map(|name| format!("{BY_NAME}{name}"));
    let (more, continuation, refused) = (found.more, found.marker.or(by_name), found.refused);
    let mut page = ListPage { more, continuation, refused, ..ListPage::default() };
    for (name, entry) in found.names {
        match entry {
            Some(entry) => page.entries.push(entry),
            None => page.common_prefixes.push(name),
        }
    }
    Ok(page)
}

struct Listing<'a> {
    origin: &'a Azure,
    web: &'a Web,
    bucket: &'a RemoteBucket,
    query: &'a ListQuery,
    /// The page has only greater names.
    after: &'a str,
    limit: usize,
}

/// The first names of a page, without a gap.
#[derive(Default)]
struct Found {
    /// Objects, and common prefixes without an entry. Never empty if `more` is set.
    names: BTreeMap<String, Option<ListEntry>>,
    /// Whether greater names may follow.
    more: bool,
    /// The marker of exactly those greater names, if there is one.
    marker: Option<String>,
    refused: usize,
}

impl Found {
    /// The name at which the knowledge ends. `None` if no name follows.
    fn until(&self) -> Option<&String> {
        self.names.keys().next_back().filter(|_| self.more)
    }

    fn truncate(&mut self, limit: usize) {
        while self.names.len() > limit {
            self.names.pop_last();
            (self.more, self.marker) = (true, None);
        }
    }

    /// Adds the names of another prefix, as far as both have no gap.
    fn merge(&mut self, other: Self) {
        let until = self.until().into_iter().chain(other.until()).min().cloned();
        self.names.extend(other.names);
        self.names.retain(|name, _| until.as_ref().is_none_or(|until| name <= until));
        self.more |= other.more;
    }
}

impl Listing<'_> {
    fn is_lake(&self) -> bool {
        *self.origin.is_lake.lock() == Some(true)
    }

    /// The first names with a prefix. Each nested call has a longer prefix.
    fn first<'s>(&'s self, prefix: String, marker: Option<&'s str>) -> Answer<'s, Found> {
        Box::pin(async move {
            let scope = Scope { prefix, delimiter: self.query.delimiter.clone() };
            let (mut part, resumed) = self.start(&scope, marker).await?;
            let mut found = Found::default();
            loop {
                part.rows.into_iter().for_each(|(name, row)| self.add(&mut found, name, row));
                if part.next.is_none() || !found.names.is_empty() {
                    break;
                }
                part = self.part(&scope, part.next, S3_PAGE_MAX).await?;
            }
            let has_unread = part.next.is_some();
            (found.more, found.marker) = (has_unread, part.next.filter(|_| !self.is_lake()));
            found.truncate(self.limit);
            if !self.is_lake() {
                return Ok(found);
            }
            let last = found.until().filter(|_| has_unread).cloned().unwrap_or_default();
            let mut lacking = self.neighbours(&last, scope.prefix.len()).await?;
            lacking.extend(stems(&resumed, scope.prefix.len(), |c| c < '/').map(|stem| format!("{stem}/")));
            for prefix in lacking {
                if self.has_wanted(&prefix) && found.until().is_none_or(|until| prefix <= *until) {
                    found.merge(self.first(prefix, None).await?);
                    found.truncate(self.limit);
                }
            }
            Ok(found)
        })
    }

    /// The first part to read. If it is from a remembered marker, its smallest name comes with it.
    async fn start(&self, scope: &Scope, marker: Option<&str>) -> Result<(Part, String), OriginError> {
        let (after, key) = (self.after, (&self.bucket.name, scope));
        if marker.is_some() || after < scope.prefix.as_str() || after.is_empty() {
            return Ok((self.part(scope, marker.map(str::to_owned), self.limit).await?, String::new()));
        }
        // A marker must lead to a name up to `after`. Otherwise a new blob may lie between that name and the marker.
        while let Some((marker, name)) = self.origin.markers.before(key, after) {
            match self.part(scope, Some(marker), S3_PAGE_MAX).await {
                Ok(part) => {
                    if let Some(least) = part.least().filter(|least| *least <= after).map(str::to_owned) {
                        return Ok((part, least));
                    }
                }
                // Azure does not promise how long a marker is valid.
                Err(OriginError::Denied { status: 400, .. }) => {}
                Err(error) => return Err(error),
            }
            self.origin.markers.forget(key, name);
        }
        Ok((self.part(scope, None, S3_PAGE_MAX).await?, String::new()))
    }

    /// Reads a part, and remembers its marker.
    async fn part(
        &self,
        scope: &Scope,
        marker: Option<String>,
        rows_max: usize,
    ) -> Result<Part, OriginError> {
        let part = list::part(self.origin, self.web, (self.bucket, scope), marker.clone(), rows_max).await?;
        if let Some((marker, least)) = marker.zip(part.least()) {
            self.origin.markers.note((&self.bucket.name, scope), least, marker);
        }
        Ok(part)
    }

    fn add(&self, found: &mut Found, name: String, row: Row) {
        // A nested listing has a longer prefix, so Azure may not have grouped the name as the query does.
        let (name, row) = match self.query.common_prefix(&name) {
            Some(common) => (common.to_owned(), Row::Prefix),
            None => (name, row),
        };
        match row {
            _ if name.as_str() <= self.after => {}
            Row::Blob(entry) => drop(found.names.insert(name, Some(entry))),
            Row::Prefix => drop(found.names.insert(name, None)),
            Row::Directory => {}
            Row::Refused => found.refused += 1,
        }
    }

    /// Whether a name with this prefix can show in the page.
    fn has_wanted(&self, prefix: &str) -> bool {
        let after = self.after;
        match self.query.common_prefix(prefix) {
            Some(common) => common > after,
            None => prefix > after || after.starts_with(prefix),
        }
    }

    /// Prefixes that cover the neighbours of the directories around `name`. Slashes before `from` do not count.
    async fn neighbours(&self, name: &str, from: usize) -> Result<BTreeSet<String>, OriginError> {
        let mut prefixes = BTreeSet::new();
        for stem in stems(name, from, |c| c == '/') {
            if self.after < format!("{stem}/").as_str()
                && let Some(first) = self.first_neighbour(stem).await?
            {
                prefixes.extend((first..'/').map(|c| format!("{stem}{c}")));
            }
        }
        Ok(prefixes)
    }

    /// The character that follows `stem` in the first neighbour of the directory `stem/`.
    async fn first_neighbour(&self, stem: &str) -> Result<Option<char>, OriginError> {
        let (scope, mut marker) = (Scope { prefix: stem.to_owned(), delimiter: Some("/".into()) }, None);
        loop {
            let part = list::part(self.origin, self.web, (self.bucket, &scope), marker, PROBE_ROWS).await?;
            let following = part.rows.iter().filter_map(|(name, _)| name.strip_prefix(stem)?.chars().next());
            let first = following.filter(|c| *c != '/').min();
            if first.is_some() || part.next.is_none() {
                return Ok(first.filter(|c| *c < '/'));
            }
            marker = part.next;
        }
    }
}

/// The beginnings of `name` that are at least `from` bytes long, and are followed by such a character.
fn stems(name: &str, from: usize, is_end: fn(char) -> bool) -> impl Iterator<Item = &str> + Send {
    name.char_indices().filter(move |(at, c)| *at >= from && is_end(*c)).map(|(at, _)| &name[..at])
}
