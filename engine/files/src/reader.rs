//! The position of a program in a directory. The reader holds the names of one page at a time.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Page;

/// The name at an offset, or how to get it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next<'r> {
    /// The name, and whether it is a directory.
    Name(&'r str, bool),
    /// Give [`Tree::add_page`](crate::Tree::add_page) a page that continues after this key.
    Page(&'r str),
    /// The directory has no more names.
    End,
}

/// Where a batch of names begins.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Mark {
    offset: u64,
    /// `None` after the last page.
    after: Option<String>,
    /// Files of earlier pages. A directory of the same name, which hides the file, may still follow.
    undecided: Vec<String>,
}

/// The batch of names that a program is reading. The directory may change, so a new worker could not make it again.
#[derive(Serialize, Deserialize)]
pub(crate) struct Position(Mark, Vec<(String, bool)>);

/// An open directory. It lists the mount's own names first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reader {
    /// Whether each own name is a directory. `None` if it was removed.
    own: BTreeMap<String, Option<bool>>,
    /// The beginning of each batch after the own names. The last mark follows `batch`.
    marks: Vec<Mark>,
    batch: Vec<(String, bool)>,
}

impl Reader {
    /// A reader for which these names take precedence over the pages. Of two with one name, the later one counts.
    pub fn new(own: impl IntoIterator<Item = (String, Option<bool>)>) -> Self {
        let mut reader = Self { own: BTreeMap::new(), marks: Vec::new(), batch: Vec::new() };
        reader.own.extend(own);
        reader.rewind();
        reader
    }

    fn rewind(&mut self) {
        self.batch = self.own.iter().filter_map(|(name, is_dir)| Some((name.clone(), (*is_dir)?))).collect();
        self.marks =
            vec![Mark { offset: self.batch.len() as u64, after: Some(String::new()), ..Mark::default() }];
    }

    fn end(&self) -> &Mark {
        self.marks.last().expect("a rewind leaves one mark")
    }

    /// The name with this number, counted from 0. After a seek, the reader asks again for the page that has it.
    pub fn at(&mut self, offset: u64) -> Next<'_> {
        if offset < self.end().offset - self.batch.len() as u64 {
            self.marks.truncate(self.marks.partition_point(|mark| mark.offset <= offset));
            self.batch.clear();
            if self.marks.is_empty() {
                self.rewind();
            }
        }
        let first = self.end().offset - self.batch.len() as u64;
        match (usize::try_from(offset - first).ok().and_then(|at| self.batch.get(at)), &self.end().after) {
            (Some((name, is_dir)), _) => Next::Name(name, *is_dir),
            (None, Some(after)) => Next::Page(after),
            (None, None) => Next::End,
        }
    }

    pub(crate) fn position(&self) -> Position {
        Position(self.end().clone(), self.batch.clone())
    }

    pub(crate) fn resume(&mut self, Position(end, batch): Position) {
        (self.marks, self.batch) = (vec![end], batch);
    }

    /// Takes the page that [`Next::Page`] has asked for.
    pub(crate) fn add(&mut self, page: &Page) {
        let Mark { offset, after, undecided } = self.end().clone();
        let (after, mut next) = (after.unwrap_or_default(), Mark::default());
        self.batch.clear();
        for key in undecided.iter().map(String::as_str).chain(page.keys_after(&after)) {
            let (name, dir_key) = (key.trim_end_matches('/'), format!("{key}/"));
            match name.len() < key.len() {
                _ if self.own.contains_key(name) => {}
                true => self.batch.push((name.to_owned(), true)),
                false if !page.reaches(&dir_key) => next.undecided.push(name.to_owned()),
                false if page.get(&dir_key).is_none() => self.batch.push((name.to_owned(), false)),
                false => {}
            }
        }
        (next.offset, next.after) = (offset + self.batch.len() as u64, page.until().map(str::to_owned));
        self.marks.push(next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Version;

    #[test]
    fn a_program_can_seek_to_any_name_that_it_has_seen() {
        let mut reader = Reader::new([("own".to_owned(), Some(true)), ("c".to_owned(), None)]);
        let mut at = |offset| loop {
            let (after, until, keys) = match reader.at(offset) {
                Next::Name(name, _) => return Some(name.to_owned()),
                Next::End => return None,
                Next::Page("") => ("", Some("b"), ["a", "b"]),
                Next::Page("b") => ("b", Some("d"), ["c", "d"]),
                Next::Page(_) => ("d", None, ["d/", "e"]),
            };
            reader.add(&Page::new((after, until), 0, keys.map(|key| (key, Version::default()))));
        };
        let names = ["own", "a", "b", "d", "e"];
        for offset in [0, 1, 2, 3, 4, 5, 2, 4, 0, 9, 3, 1] {
            assert_eq!(at(offset).as_deref(), names.get(offset as usize).copied(), "{offset}");
        }
    }
}
