//! Searches the tree of a commit. [`weir_types::hub::Subject::Tree`] describes its lines. They are searched as they
//! are, so a request costs a few comparisons, however large the repository is.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The characters that a name or a value in a query has encoded.
pub(super) const WORD: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The characters that the paths of a tree, and those of URLs, have encoded.
const PATH: &AsciiSet = &WORD.remove(b'/');

/// A path as trees and URLs have it.
pub(super) fn encoded(path: &str) -> String {
    utf8_percent_encode(path, PATH).to_string()
}

/// The lines of a tree.
#[derive(Clone, Copy)]
pub struct Tree<'t>(pub &'t [u8]);

/// A file or a directory.
pub struct Row<'t> {
    /// Its path, encoded.
    pub path: &'t [u8],
    /// The hub's description of it.
    pub json: &'t [u8],
}

impl<'t> Tree<'t> {
    /// The row of a path.
    pub fn find(self, path: &str) -> Option<Row<'t>> {
        let path = encoded(path);
        self.from(path.as_bytes()).next().filter(|row| row.path == path.as_bytes())
    }

    /// The rows within a directory, beginning with the path `first`. Without `recursive`, only its own entries.
    pub fn within(
        self,
        directory: &str,
        first: &str,
        recursive: bool,
    ) -> impl Iterator<Item = Row<'t>> + use<'t> {
        let prefix = if directory.is_empty() { String::new() } else { encoded(directory) + "/" };
        let mut rest = self.from(encoded(first).max(prefix.clone()).as_bytes());
        std::iter::from_fn(move || {
            loop {
                let row = rest.next()?;
                let depth = row.path.strip_prefix(prefix.as_bytes())?.iter().position(|byte| *byte == b'/');
                match depth.filter(|_| !recursive) {
                    // `0` is the character after the slash.
                    Some(slash) => rest = rest.from(&[&row.path[..prefix.len() + slash], b"0"].concat()),
                    None => return Some(row),
                }
            }
        })
    }

    /// All rows. The lines need not be sorted.
    pub(super) fn rows(mut self) -> impl Iterator<Item = Row<'t>> {
        std::iter::from_fn(move || self.next())
    }

    /// The lines from the first one whose path is not less than `path`.
    fn from(self, path: &[u8]) -> Self {
        let (mut low, mut high) = (0, self.0.len());
        while low < high {
            let middle = low.midpoint(high);
            let start =
                self.0[low..middle].iter().rposition(|byte| *byte == b'\n').map_or(low, |end| low + end + 1);
            let mut after = Self(&self.0[start..]);
            match after.next() {
                Some(row) if row.path < path => low = self.0.len() - after.0.len(),
                _ => high = start,
            }
        }
        Self(&self.0[low..])
    }

    /// Takes the first line.
    fn next(&mut self) -> Option<Row<'t>> {
        let (line, rest) = self.0.split_at(self.0.iter().position(|byte| *byte == b'\n')? + 1);
        self.0 = rest;
        let (path, json) = line.split_at(line.iter().position(|byte| *byte == b' ')?);
        Some(Row { path, json: json.trim_ascii() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATHS: [&str; 9] = ["a", "a b", "a-1", "a/b", "a/b/c", "a/b0", "a/é\n", "a0", "z"];

    fn lines() -> String {
        let mut lines = PATHS.map(|path| format!("{} {path:?}\n", encoded(path)));
        lines.sort();
        lines.concat()
    }

    #[test]
    fn every_path_is_found_and_no_other() {
        let lines = lines();
        for path in PATHS {
            assert_eq!(Tree(lines.as_bytes()).find(path).unwrap().json, format!("{path:?}").as_bytes());
        }
        for path in ["", "a/", "a/b/", "b", "zz", "A"] {
            assert!(Tree(lines.as_bytes()).find(path).is_none() && Tree(b"").find(path).is_none(), "{path}");
        }
    }

    #[test]
    fn a_directory_lists_its_entries() {
        let lines = lines();
        for (directory, first, recursive, expected) in [
            ("", "", false, "a a%20b a-1 a0 z"),
            ("", "a-1", false, "a-1 a0 z"),
            ("a", "", false, "a/%C3%A9%0A a/b a/b0"),
            ("a", "a/b", true, "a/b a/b/c a/b0"),
            ("z", "", true, ""),
        ] {
            let rows = Tree(lines.as_bytes()).within(directory, first, recursive);
            assert_eq!(
                Vec::from_iter(rows.map(|row| row.path)).join(&b' '),
                expected.as_bytes(),
                "{directory}"
            );
        }
    }
}
