//! Builds a client's page out of stored parts of a listing, for any prefix, delimiter and page size. Pure functions.

use weir_store::ListQuery;
use weir_work::RemotePage;

use super::names::{Item, Names, after_all, after_one};

/// A page in progress.
pub struct Reader<'q> {
    query: &'q ListQuery,
    page: Names,
    /// The page has every wanted name before this position.
    at: Vec<u8>,
    /// The position after all wanted names.
    end: Vec<u8>,
    /// Whether a name follows for which the page has no room.
    overflows: bool,
}

impl<'q> Reader<'q> {
    /// An empty page for this query.
    pub fn new(query: &'q ListQuery) -> Self {
        let (at, end) = (position_after(query, &query.start_after), after_all(&query.prefix));
        Self { query, page: Names::default(), at, end, overflows: false }
    }

    /// The position that the next part must cover. `None` if the page needs no further part.
    pub fn wants(&self) -> Option<&[u8]> {
        (!self.overflows && self.at < self.end).then_some(&self.at)
    }

    /// Whether the page has all its entries. A further part can only show whether the listing ends here.
    pub fn is_full(&self) -> bool {
        self.page.len() >= self.query.limit
    }

    /// The name after which an origin must continue the page.
    pub fn after(&self) -> &str {
        self.page.last_key().unwrap_or(&self.query.start_after)
    }

    /// Goes back to the position behind the last entry, where the origin's next page begins.
    pub fn rewind(&mut self) {
        self.at = position_after(self.query, self.after());
    }

    /// Reads a part that has all names from the wanted position to `until`.
    pub fn take(&mut self, names: &Names, until: &[u8]) {
        let mut items = names.between(&self.at, &self.end);
        while let Some(item) = items.next() {
            if self.is_full() {
                self.overflows = true;
                return;
            }
            match common_prefix(self.query, item.key) {
                None => self.page.push(item),
                Some(key) => {
                    self.page.push(Item { key, object: None });
                    self.at = after_all(key);
                    items = names.between(&self.at, &self.end);
                }
            }
        }
        if self.at.as_slice() < until {
            self.at = until.to_vec();
        }
    }

    /// The page, and whether more names may follow.
    pub fn finish(self) -> (Names, bool) {
        (self.page, self.overflows || self.at < self.end)
    }
}

/// The position at which a listing continues after an entry. A common prefix stands for all names below it.
fn position_after(query: &ListQuery, key: &str) -> Vec<u8> {
    if key.is_empty() || key < query.prefix.as_str() {
        return query.prefix.as_bytes().to_vec();
    }
    common_prefix(query, key).map_or_else(|| after_one(key), after_all)
}

/// The positions between which an origin's page has all names, and these names.
pub fn span(query: &ListQuery, page: &RemotePage) -> (Vec<u8>, Vec<u8>, Names) {
    let (from, end) = (position_after(query, &query.start_after), after_all(&query.prefix));
    let names = Names::of(page);
    let until = match page.more {
        true => position_after(query, names.last_key().unwrap_or_default()).min(end),
        false => end,
    };
    // Some servers ignore the prefix, or repeat the common prefix after which the page begins.
    let names = names.between(&from, &until).collect();
    (from, until, names)
}

pub(crate) fn common_prefix<'n>(query: &ListQuery, name: &'n str) -> Option<&'n str> {
    let ListQuery { prefix, delimiter, .. } = query;
    let rest = name.strip_prefix(prefix.as_str()).filter(|_| !delimiter.is_empty())?;
    name.get(..prefix.len() + rest.find(delimiter.as_str())? + delimiter.len())
}
