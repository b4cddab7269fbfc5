//! Links, files, tests and messages that the documents name must exist: a renamed test is renamed in
//! docs/internals/guarantee-tests.md too.

use std::collections::HashSet;

use crate::links::{self, read};
use crate::steps::tracked;

/// The page with the log lines and errors.
const MESSAGES: &str = "docs/reference/monitoring.md";
/// Short forms of paths, as the pages of guarantees and of security explain them.
const SHORT: [(&str, &str); 3] =
    [("store/", "engine/store/tests/all/"), ("weir/", "tools/weir/tests/"), ("clients/", "ci/clients/")];
/// Endings of files that are looked for; others, such as `weir.toml`, need not be in the tree.
const SOURCES: [&str; 3] = [".rs", ".py", ".sh"];

struct Tree {
    files: Vec<String>,
    /// Every word of the sources: names of tests and of functions among them.
    words: HashSet<String>,
}

impl Tree {
    fn read() -> Self {
        let files = tracked(&[]);
        let mut words = HashSet::new();
        for file in files.iter().filter(|f| f.ends_with(".rs") || f.ends_with(".py")) {
            let text = read(file);
            words.extend(text.split(|c: char| !c.is_alphanumeric() && c != '_').map(str::to_owned));
        }
        Self { files, words }
    }

    fn has(&self, name: &str) -> bool {
        let behind = format!("/{name}");
        self.files.iter().any(|file| file == name || file.ends_with(&behind))
    }

    /// Whether a text between backticks names something that is missing.
    fn is_missing(&self, code: &str) -> bool {
        let long =
            SHORT.iter().find_map(|(short, long)| Some(format!("{long}{}", code.strip_prefix(short)?)));
        let candidates = [Some(code.to_owned()), long];
        let file_is_there = |text: &String| text.split("::").next().is_some_and(|file| self.has(file));
        let (file, test) = code.split_once("::").map_or((code, None), |(file, test)| (file, Some(test)));
        if SOURCES.iter().any(|ending| file.ends_with(ending)) && !file.contains([' ', '*', '<']) {
            let test_is_there = test.is_none_or(|test| self.words.contains(test));
            return !candidates.iter().flatten().any(file_is_there) || !test_is_there;
        }
        // Four or more lower-case words, joined by underscores, are taken for the name of a test.
        let is_word = |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase());
        code.split('_').all(is_word) && code.split('_').count() > 3 && !self.words.contains(code)
    }
}

/// Checks all pages and sources. Returns the errors.
pub(crate) fn run() -> Vec<String> {
    let tree = Tree::read();
    let mut findings = links::dead(&tree.files);
    for page in tree.files.iter().filter(|f| f.ends_with(".md") && !f.contains("/reports/")) {
        let text = read(page);
        let code = links::prose(&text).flat_map(|line| line.split('`').skip(1).step_by(2));
        findings.extend(
            code.filter(|code| tree.is_missing(code)).map(|code| format!("{page}: there is no {code}")),
        );
    }
    findings.extend(unknown_messages(&tree));
    findings
}

/// The messages that the first column of a table quotes, in tables that have a heading such as "message" there.
fn quoted_messages(page: &str) -> impl Iterator<Item = &str> {
    let tables =
        page.split("\n\n").filter(|block| block.starts_with("| message") || block.starts_with("| line"));
    let cells = tables.flat_map(str::lines).filter_map(|row| row.split('|').nth(1));
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2))
}

/// The runs of three or more words in a message, between its punctuation and placeholders such as `PATH` and `N`.
fn fixed_parts(message: &str) -> impl Iterator<Item = &str> {
    let parts = message.split(|c: char| !c.is_ascii_lowercase() && c != ' ');
    parts.map(str::trim).filter(|part| part.split(' ').count() >= 3)
}

/// The quoted messages that no source has. Operators search their logs for these words.
fn unknown_messages(tree: &Tree) -> Vec<String> {
    let sources = tree.files.iter().filter(|file| file.ends_with(".rs") && !file.contains("test"));
    let sources: Vec<String> = sources.map(|file| read(file)).collect();
    let code = sources.iter().flat_map(|source| source.lines()).map(str::trim_start);
    // A backslash continues a string on the next line.
    let code: String =
        code.filter(|line| !line.starts_with("//")).map(|line| line.trim_end_matches('\\')).collect();
    let pages = tree.files.iter().filter(|file| *file == MESSAGES || file.starts_with("docs/guide/"));
    let pages = pages.map(|page| read(page)).collect::<Vec<_>>().join("\n\n");
    let parts: Vec<&str> = quoted_messages(&pages).flat_map(fixed_parts).collect();
    if parts.is_empty() {
        return vec![format!("{MESSAGES}: expected tables of messages")];
    }
    let missing = parts.into_iter().filter(|part| !code.contains(part));
    missing.map(|part| format!("the manual quotes a message that no source has: {part:?}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_files_and_tests_are_found() {
        let words = ["a_test_that_exists".to_owned()].into();
        let tree = Tree { files: vec!["tools/weir/tests/relay.rs".into()], words };
        for there in ["weir/relay.rs", "relay.rs::a_test_that_exists", "a_test_that_exists", "weir.toml"] {
            assert!(!tree.is_missing(there), "{there}");
        }
        for missing in ["weir/other.rs", "relay.rs::other", "a_test_that_is_gone"] {
            assert!(tree.is_missing(missing), "{missing}");
        }
    }

    #[test]
    fn the_fixed_parts_of_messages_are_read_from_tables() {
        let page = "| message | cause |\n|---|---|\n| `PATH is not a disk: N files` | `three more words` |";
        assert_eq!(Vec::from_iter(quoted_messages(page).flat_map(fixed_parts)), ["is not a disk"]);
    }
}
