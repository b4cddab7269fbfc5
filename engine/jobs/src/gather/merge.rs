//! Merges the pages of several holders (targets, or disks of one target) into one page, in the byte order of
//! whole names.
//!
//! Hashing spreads names evenly, so each holder is asked for its share of the page and a little more. A
//! holder whose names run out before the page is full is asked again, for a larger share. A name goes on the page
//! only when no holder can have an earlier name that it has not reported yet.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use weir_store::ListQuery;
use weir_work::{LocalPage, Place};

/// Number of names requested beyond a holder's share, in standard deviations of an even spread. With this
/// value, one page in a thousand needs a second request.
const DEVIATIONS: usize = 4;

/// An object's name or a common prefix.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Item<'p> {
    key: &'p [u8],
    /// The number of its holder.
    holder: usize,
    is_object: bool,
}

/// The last answer of one holder, and how much of it is used.
#[derive(Debug)]
struct Holder {
    number: usize,
    /// Its `next` is the name after which the holder has more entries; `None` if it has reported everything.
    page: LocalPage,
    /// Number of its objects that are used.
    objects_used: Cell<usize>,
    /// Number of its common prefixes that are used.
    prefixes_used: Cell<usize>,
    /// For each of the holder's places, its number on the merged page.
    places: Vec<u16>,
    /// Number of its answers for this page.
    answers: u32,
}

impl Holder {
    fn new(number: usize, page: LocalPage, places: Vec<u16>, answers: u32) -> Self {
        Self { number, page, objects_used: Cell::new(0), prefixes_used: Cell::new(0), places, answers }
    }

    /// The first entry that is not used yet.
    fn head(&self) -> Option<Item<'_>> {
        let object = self.page.rows.name(self.objects_used.get());
        let prefix = self.page.common_prefixes.get(self.prefixes_used.get()).map(String::as_bytes);
        let is_object = match (object, prefix) {
            (Some(object), Some(prefix)) => object < prefix,
            (object, _) => object.is_some(),
        };
        Some(Item { key: if is_object { object? } else { prefix? }, holder: self.number, is_object })
    }

    fn is_silent(&self) -> bool {
        self.page.next.is_some() && self.head().is_none()
    }

    /// Moves the first entry to the merged page, or drops it if it is already there (`is_new` is false).
    /// Of copies that are out of sync, the page gets the latest commit, which their repair will keep.
    fn give(&self, is_object: bool, is_new: bool, page: &mut LocalPage) {
        let used = if is_object { &self.objects_used } else { &self.prefixes_used };
        let at = used.replace(used.get() + 1);
        if is_object {
            let Some(row) = self.page.rows.get(at) else { return };
            if !is_new {
                if !page.rows.last().is_some_and(|listed| row.supersedes(&listed)) {
                    return;
                }
                page.rows.pop();
            }
            page.rows.push(row.at(self.places.get(usize::from(row.place)).copied().unwrap_or(u16::MAX)));
        } else {
            page.common_prefixes.extend(self.page.common_prefixes.get(at).filter(|_| is_new).cloned());
        }
    }
}

/// A merge in progress.
#[derive(Debug)]
pub struct Merge {
    query: ListQuery,
    holders: Vec<Holder>,
    page: LocalPage,
    /// The numbers of the page's places, by target and mountpath. A page may have a place for each disk of the cluster.
    numbers: BTreeMap<[Arc<str>; 2], u16>,
}

impl Merge {
    /// Begins a page for `query` from `holders` holders.
    pub fn new(query: ListQuery, holders: usize) -> Self {
        let unasked = LocalPage { next: Some(query.start_after.clone()), ..LocalPage::default() };
        let holders =
            (0..holders).map(|number| Holder::new(number, unasked.clone(), Vec::new(), 0)).collect();
        Self { query, holders, page: LocalPage::default(), numbers: BTreeMap::new() }
    }

    /// Merges as many entries as possible. Then returns the requests that are needed to continue, each with
    /// the number of its holder. An empty result means that the page is complete.
    pub fn questions(&mut self) -> Vec<(usize, ListQuery)> {
        let Self { query, holders, page, .. } = self;
        let mut heads: BinaryHeap<_> = holders.iter().filter_map(Holder::head).map(Reverse).collect();
        let mut must_ask = holders.iter().any(Holder::is_silent);
        while let Some(Reverse(Item { key, holder, is_object })) = heads.pop() {
            // Several holders may have names below the same prefix, or copies of the same object. All of them drop the
            // last entry, so that those who end with it are asked again together.
            let is_new = last(page) != Some(key);
            if is_new && (must_ask || taken(page) >= query.limit) {
                break;
            }
            let Some(holder) = holders.get(holder) else { continue };
            holder.give(is_object, is_new, page);
            match holder.head() {
                Some(head) => heads.push(Reverse(head)),
                None => must_ask |= holder.is_silent(),
            }
        }
        let left = query.limit.saturating_sub(taken(page));
        let ask = |holder: &Holder| {
            let (start_after, limit) =
                (holder.page.next.clone()?, share(left, holders.len(), holder.answers));
            Some((holder.number, ListQuery { start_after, limit, ..query.clone() }))
        };
        holders.iter().filter(|holder| left > 0 && holder.is_silent()).filter_map(ask).collect()
    }

    /// Adds a holder's answer to its request.
    pub fn answer(&mut self, holder: usize, page: LocalPage) {
        let places = page.places.iter().map(|place| self.number_of(place)).collect();
        if let Some(holder) = self.holders.get_mut(holder) {
            *holder = Holder::new(holder.number, page, places, holder.answers + 1);
        }
    }

    /// Returns the merged page, after [`Self::questions`] has returned none.
    pub fn finish(self) -> LocalPage {
        let Self { holders, mut page, .. } = self;
        let has_more = holders.iter().any(|holder| holder.page.next.is_some() || holder.head().is_some());
        page.next = last(&page).filter(|_| has_more).map(|end| String::from_utf8_lossy(end).into_owned());
        page
    }

    fn number_of(&mut self, place: &Place) -> u16 {
        *self.numbers.entry([place.target.clone(), place.mountpath.clone()]).or_insert_with(|| {
            self.page.places.push(place.clone());
            u16::try_from(self.page.places.len() - 1).unwrap_or(u16::MAX)
        })
    }
}

fn taken(page: &LocalPage) -> usize {
    page.rows.len() + page.common_prefixes.len()
}

/// The last name or common prefix of a page.
fn last(page: &LocalPage) -> Option<&[u8]> {
    let object = page.rows.len().checked_sub(1).and_then(|at| page.rows.name(at));
    object.max(page.common_prefixes.last().map(String::as_bytes))
}

/// How many of the `left` missing names to request from one of `holders` holders. A holder that was asked before has
/// more than an even share, for example all directories. So the number doubles with each request.
pub(super) fn share(left: usize, holders: usize, asked_before: u32) -> usize {
    if holders <= 1 {
        return left;
    }
    let fair = left.div_ceil(holders);
    let even = fair + DEVIATIONS * fair.isqrt() + DEVIATIONS;
    even.saturating_mul(2_usize.saturating_pow(asked_before)).min(left)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use weir_store::{CommitId, Record};

    use super::*;

    /// Answers a query as the store does, for a holder with these names.
    fn page_of(names: &BTreeSet<String>, query: &ListQuery) -> LocalPage {
        let mut page = LocalPage::default();
        let mut last = String::new();
        for name in names.iter().filter(|n| n.starts_with(&query.prefix)) {
            let rest = &name[query.prefix.len()..];
            let cut = if query.delimiter.is_empty() { None } else { rest.find(&query.delimiter) };
            let key =
                cut.map_or(name.clone(), |at| name[..query.prefix.len() + at + query.delimiter.len()].into());
            if key.as_str() <= query.start_after.as_str() || key == last {
                continue;
            }
            if taken(&page) == query.limit {
                page.next = Some(last);
                break;
            }
            last.clone_from(&key);
            match cut {
                Some(_) => page.common_prefixes.push(key),
                None => page.rows.push_record(&key, 0, &Record::default()),
            }
        }
        page
    }

    #[test]
    fn copies_that_are_out_of_sync_are_listed_with_the_latest_commit() {
        let mut merge = Merge::new(ListQuery { limit: 2, ..ListQuery::default() }, 3);
        for (holder, sizes) in [[1, 9], [3, 8], [2, 9]].into_iter().enumerate() {
            let mut page = LocalPage::default();
            for (name, size) in ["a", "b"].into_iter().zip(sizes) {
                let commit = CommitId { map_version: 1, sequence: size };
                page.rows.push_record(name, 0, &Record { commit, size, ..Record::default() });
            }
            merge.answer(holder, page);
        }
        assert!(merge.questions().is_empty());
        assert_eq!(Vec::from_iter(merge.finish().rows.iter().map(|row| row.object().unwrap().size)), [3, 9]);
    }

    fn merged(holders: &[BTreeSet<String>], query: &ListQuery, questions_max: usize) -> LocalPage {
        let mut merge = Merge::new(query.clone(), holders.len());
        for _ in 0..questions_max {
            let questions = merge.questions();
            if questions.is_empty() {
                return merge.finish();
            }
            for (holder, question) in questions {
                assert!(question.limit > 0 && question.limit <= query.limit);
                merge.answer(holder, page_of(&holders[holder], &question));
            }
        }
        panic!("too many questions");
    }

    fn names(page: &LocalPage) -> (Vec<&str>, Vec<&str>, Option<&str>) {
        let entries = page.rows.iter().map(|row| row.name).collect();
        (entries, page.common_prefixes.iter().map(String::as_str).collect(), page.next.as_deref())
    }

    proptest! {
        /// However the names are spread, the merged page equals the page of a single holder with all names.
        #[test]
        fn pages_are_those_of_one_holder(
            names_and_holders in prop::collection::vec(("[ab/]{1,5}", 0..4usize), 0..60),
            prefix in "[ab/]{0,2}",
            start_after in "[ab/]{0,3}",
            delimiter in prop::sample::select(vec!["", "/", "a/"]),
            limit in 1..20usize,
        ) {
            let mut holders = vec![BTreeSet::new(); 4];
            for (name, holder) in &names_and_holders {
                // Each name has one owner.
                if holders.iter().all(|h: &BTreeSet<String>| !h.contains(name)) {
                    holders[*holder].insert(name.clone());
                }
            }
            let all = holders.iter().flatten().cloned().collect();
            let mut query = ListQuery { prefix, start_after, delimiter: delimiter.into(), limit };
            loop {
                let expected = page_of(&all, &query);
                let got = merged(&holders, &query, 100);
                prop_assert_eq!(&names(&got).0, &names(&expected).0);
                prop_assert_eq!(&names(&got).1, &names(&expected).1);
                // The last page says that no more follow.
                prop_assert_eq!(&got.next, &expected.next);
                match expected.next {
                    Some(next) => query.start_after = next,
                    None => break,
                }
            }
        }
    }

    #[test]
    fn an_even_spread_takes_one_question() {
        let mut holders = vec![BTreeSet::new(); 3];
        for i in 0..30_000 {
            // Spread the names as a hash does.
            let holder = (weir_cluster::hrw::mix(i) % 3) as usize;
            holders[holder].insert(format!("{i:08}"));
        }
        let query = ListQuery { limit: 10_000, ..ListQuery::default() };
        assert!(share(query.limit, 3, 0) < 3700);
        let page = merged(&holders, &query, 2);
        assert_eq!((page.rows.len(), page.next.as_deref()), (10_000, Some("00009999")));
    }

    #[test]
    fn directories_that_all_holders_have_take_few_rounds() {
        let names = |holder: usize| (0..1100).map(|i| format!("{i:04}/{holder}")).collect();
        let holders: Vec<BTreeSet<String>> = (0..64).map(names).collect();
        let query = ListQuery { delimiter: "/".into(), limit: 1000, ..ListQuery::default() };
        let page = merged(&holders, &query, 8);
        assert_eq!((page.common_prefixes.len(), page.next.as_deref()), (1000, Some("0999/")));
    }

    #[test]
    fn rows_keep_their_places() {
        let mut merge = Merge::new(ListQuery { limit: 9, ..ListQuery::default() }, 2);
        let place = |target: &str| Place { mountpath: "/mp".into(), target: target.into() };
        for (holder, target, name, next) in
            [(0, "t0", "a", Some("a")), (1, "t1", "b", None), (0, "t0", "c", None)]
        {
            assert!(merge.questions().iter().any(|(asked, _)| *asked == holder));
            let mut page = LocalPage { places: vec![place(target)], ..LocalPage::default() };
            page.rows.push_record(name, 0, &Record::default());
            page.next = next.map(str::to_owned);
            merge.answer(holder, page);
        }
        assert!(merge.questions().is_empty());
        let page = merge.finish();
        let places: Vec<Place> = page.rows.iter().map(|row| page.place(&row)).collect();
        assert_eq!((places, page.places.len()), (["t0", "t1", "t0"].map(place).to_vec(), 2));
    }

    #[test]
    fn one_holder_of_everything_is_asked_again() {
        let mut holders = vec![BTreeSet::new(); 5];
        holders[2] = (0..100).map(|i| format!("{i:03}")).collect();
        let page = merged(&holders, &ListQuery { limit: 100, ..ListQuery::default() }, 10);
        assert_eq!((page.rows.len(), page.next), (100, None));
    }
}
