//! Merges pages while objects move between their holders (targets, or disks of one target). If two holders
//! have the same name, the later commit counts.
//!
//! Every holder is asked twice, and the second round begins after all have answered the first. So an object
//! that moves is not missed. Either its old holder reports it in the first round, or it had left before that
//! request. In the latter case its new holder reports it in the second round.
//!
//! An entry is used only if all answers of both rounds reach that far.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use weir_store::{Row, StoreError};
use weir_work::{LocalPage, Place};

/// The first `limit` names and common prefixes of all pages, up to the point that every page covers.
pub fn union(pages: &[LocalPage], limit: usize) -> Result<LocalPage, StoreError> {
    let end = pages.iter().filter_map(|page| page.next.as_deref()).min();
    let covered = |key: &str| end.is_none_or(|end| key <= end);
    // The value `None` stands for a common prefix.
    let mut all: BTreeMap<&str, Option<(Row<'_>, Place)>> = BTreeMap::new();
    for page in pages {
        for prefix in page.common_prefixes.iter().filter(|prefix| covered(prefix)) {
            all.insert(prefix, None);
        }
        for row in page.rows.iter().filter(|row| covered(row.name)) {
            match all.entry(row.name) {
                Entry::Vacant(free) => drop(free.insert(Some((row, page.place(&row))))),
                Entry::Occupied(mut there) => match there.get_mut() {
                    Some((known, place)) if known.object()?.commit < row.object()?.commit => {
                        (*known, *place) = (row, page.place(&row));
                    }
                    _ => {}
                },
            }
        }
    }
    let more = all.len() > limit;
    let mut page = LocalPage::default();
    let mut last = None;
    for (key, item) in all.into_iter().take(limit) {
        last = Some(key);
        match item {
            Some((row, place)) => {
                let place = page.place_number(place);
                page.rows.push(row.at(place));
            }
            None => page.common_prefixes.push(key.to_owned()),
        }
    }
    page.next = if more { last } else { end }.map(str::to_owned);
    Ok(page)
}

#[cfg(test)]
mod tests {
    use weir_store::{CommitId, Record, Rows};

    use super::*;

    fn page(names: &[(&str, u64)], prefixes: &[&str], next: Option<&str>) -> LocalPage {
        let mut rows = Rows::default();
        for (name, sequence) in names {
            let commit = CommitId { map_version: 1, sequence: *sequence };
            rows.push_record(name, 0, &Record { commit, ..Record::default() });
        }
        LocalPage {
            rows,
            places: vec![Place::default()],
            common_prefixes: prefixes.iter().map(|p| (*p).to_owned()).collect(),
            next: next.map(str::to_owned),
        }
    }

    fn check(pages: Vec<LocalPage>, limit: usize, want: (&[(&str, u64)], &[&str], Option<&str>)) {
        let got = union(&pages, limit).unwrap();
        let sequence = |row: Row<'_>| row.object().unwrap().commit.sequence;
        let names: Vec<_> = got.rows.iter().map(|row| (row.name, sequence(row))).collect();
        assert_eq!(names, want.0);
        assert_eq!(got.common_prefixes, want.1);
        assert_eq!(got.next.as_deref(), want.2);
    }

    #[test]
    fn a_name_that_two_have_is_one_of_the_later_commit() {
        let pages = || {
            vec![
                page(&[("a", 1), ("c", 5)], &["d/"], None),
                page(&[("a", 2), ("b", 1), ("c", 3)], &["d/"], None),
            ]
        };
        check(pages(), 9, (&[("a", 2), ("b", 1), ("c", 5)], &["d/"], None));
        check(pages(), 2, (&[("a", 2), ("b", 1)], &[], Some("b")));
        check(pages(), 4, (&[("a", 2), ("b", 1), ("c", 5)], &["d/"], None));
    }

    #[test]
    fn names_not_reported_by_all_wait_for_the_next_page() {
        let pages = vec![page(&[("a", 1), ("c", 1)], &[], Some("c")), page(&[("b", 1), ("d", 1)], &[], None)];
        check(pages, 9, (&[("a", 1), ("b", 1), ("c", 1)], &[], Some("c")));
        check(vec![page(&[], &[], None)], 9, (&[], &[], None));
    }
}
