//! Pages of a flat listing, by the span of names that each covers.

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

use serde::{Deserialize, Serialize};

/// The names that a page tells about: those with the prefix that follow `after`, up to `last`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Span {
    /// The prefix that was listed.
    pub prefix: String,
    /// The name after which the page begins.
    pub after: String,
    /// Its last name. `None` if no name with the prefix follows.
    pub last: Option<String>,
}

impl Span {
    /// The span of a page with these names, in any order. `None` if `more` follow but the page does not advance.
    ///
    /// A span only says where to look for a mark. So gaps and disorder in a listing cost checks, and confirm no wrong copy.
    pub fn of_page<'n>(
        prefix: &str,
        after: &str,
        names: impl Iterator<Item = &'n str>,
        more: bool,
    ) -> Option<Self> {
        let last = names.filter(|name| *name > after && name.starts_with(prefix)).max();
        let last = if more { Some(last?.to_owned()) } else { None };
        Some(Self { prefix: prefix.to_owned(), after: after.to_owned(), last })
    }

    /// Whether the span has this name.
    pub fn has(&self, name: &str) -> bool {
        self.after.as_str() < name && self.reaches(name) && name.starts_with(&self.prefix)
    }

    /// Whether the span has the names that directly follow this one.
    pub fn follows(&self, name: &str) -> bool {
        self.after.as_str() <= name && self.reaches(name) && self.last.as_deref() != Some(name)
    }

    fn reaches(&self, name: &str) -> bool {
        match &self.last {
            Some(last) => name <= last.as_str(),
            None => name < self.prefix.as_str() || name.starts_with(&self.prefix),
        }
    }

    /// The memory that it takes in a map, in bytes.
    pub fn bytes(&self) -> usize {
        256 + self.prefix.len() + 2 * self.after.len() + self.last.as_ref().map_or(0, String::len)
    }
}

/// Pages by their spans. A page that is added takes its span from the others.
#[derive(Debug)]
pub struct SpanMap<T>(BTreeMap<String, (Span, T)>);

impl<T> Default for SpanMap<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> SpanMap<T> {
    /// The page that has this name.
    pub fn with(&self, name: &str) -> Option<&(Span, T)> {
        let (_, page) = self.0.range::<str, _>((Unbounded, Excluded(name))).next_back()?;
        page.0.has(name).then_some(page)
    }

    /// The page that has the names directly after this one.
    pub fn following(&self, name: &str) -> Option<&(Span, T)> {
        let (_, page) = self.0.range::<str, _>((Unbounded, Included(name))).next_back()?;
        page.0.follows(name).then_some(page)
    }

    /// The names between the two pages around a name that no page has.
    pub(super) fn gap_around(&self, name: &str) -> (Bound<&str>, Bound<&str>) {
        let before = self.0.range::<str, _>((Unbounded, Excluded(name))).next_back();
        let behind = self.0.range::<str, _>((Included(name), Unbounded)).next();
        let [start, end] =
            [before, behind].map(|page| page.map_or(Unbounded, |(after, _)| Excluded(after.as_str())));
        (start, end)
    }

    /// Adds a page, and returns those that have no span left.
    pub fn insert(&mut self, span: Span, page: T) -> Vec<(Span, T)> {
        let later =
            self.0.range::<str, _>((Included(span.after.as_str()), Unbounded)).map(|(after, _)| after);
        let within = Vec::from_iter(later.take_while(|after| span.follows(after)).cloned());
        let mut gone = Vec::from_iter(within.iter().filter_map(|after| self.0.remove(after)));
        if let Some(last) = &span.last
            && !self.0.contains_key(last)
            && let Some((rest, page)) = gone.pop_if(|(old, _)| old.follows(last))
        {
            self.0.insert(last.clone(), (Span { after: last.clone(), ..rest }, page));
        }
        gone.extend(self.0.insert(span.after.clone(), (span, page)));
        gone
    }

    /// Keeps only some pages.
    pub fn retain(&mut self, mut stays: impl FnMut(&T) -> bool) {
        self.0.retain(|_, (_, page)| stays(page));
    }

    /// All pages.
    pub fn pages(&self) -> impl Iterator<Item = &T> {
        self.0.values().map(|(_, page)| page)
    }

    /// The number of pages.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no page.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_page_takes_its_span_from_the_others() {
        let mut map = SpanMap::default();
        let mut insert = |prefix: &str, after: &str, last: Option<&str>, page| {
            let span = Span { prefix: prefix.into(), after: after.into(), last: last.map(Into::into) };
            Vec::from_iter(map.insert(span, page).into_iter().map(|(_, gone)| gone))
        };
        assert!(insert("", "a", Some("c"), 1).is_empty() && insert("", "c", Some("e"), 2).is_empty());
        assert!(insert("", "e", Some("g"), 3).is_empty() && insert("x/", "x", None, 4).is_empty());
        assert_eq!(insert("", "b", Some("f"), 5), [2]);
        let page = |name| map.with(name).map_or(0, |(_, page)| *page);
        assert_eq!(
            ["a", "b", "c", "f", "g", "h", "x-", "x/", "x/z", "y"].map(page),
            [0, 1, 5, 5, 3, 0, 0, 4, 4, 0]
        );
        assert_eq!(
            ["b", "f", "g"].map(|name| map.following(name).map(|(_, page)| *page)),
            [Some(5), Some(3), None]
        );
    }
}
