//! Links, files, tests and messages that the documents name must exist: a renamed test is renamed in
//! docs/GUARANTEES.md too.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Short forms of paths, as docs/GUARANTEES.md and docs/SECURITY.md explain them.
const SHORT: [(&str, &str); 3] =
    [("store/", "engine/store/tests/all/"), ("weir/", "tools/weir/tests/"), ("clients/", "ci/clients/")];
/// Endings of files that are looked for; others, such as `weir.toml`, need not be in the tree.
const SOURCES: [&str; 3] = [".rs", ".py", ".sh"];

struct Tree {
    root: PathBuf,
    files: Vec<String>,
    /// Every word of the sources: names of tests and of functions among them.
    words: HashSet<String>,
}

impl Tree {
    fn read() -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned();
        let listed = Command::new("git").arg("ls-files").current_dir(&root).output().unwrap();
        let files: Vec<String> =
            String::from_utf8(listed.stdout).unwrap().lines().map(str::to_owned).collect();
        let mut words = HashSet::new();
        for file in files.iter().filter(|f| f.ends_with(".rs") || f.ends_with(".py")) {
            let text = std::fs::read_to_string(root.join(file)).unwrap_or_default();
            words.extend(text.split(|c: char| !c.is_alphanumeric() && c != '_').map(str::to_owned));
        }
        Self { root, files, words }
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

/// Targets of links within the tree.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
    targets.filter(|target| !target.is_empty() && !target.contains("://"))
}

#[test]
fn documents_name_files_and_tests_that_exist() {
    let tree = Tree::read();
    let mut missing = Vec::new();
    for page in tree.files.iter().filter(|f| f.ends_with(".md") && !f.contains("/reports/")) {
        let text = std::fs::read_to_string(tree.root.join(page)).unwrap();
        let here = tree.root.join(page).parent().unwrap().to_owned();
        missing.extend(links(&text).filter(|link| !here.join(link).exists()).map(|l| format!("{page}: {l}")));
        // Blocks of commands are not looked into.
        let prose = text.split("```").step_by(2).flat_map(str::lines);
        let code = prose.flat_map(|line| line.split('`').skip(1).step_by(2));
        missing.extend(code.filter(|code| tree.is_missing(code)).map(|code| format!("{page}: {code}")));
    }
    assert!(missing.is_empty(), "documents name what is not there:\n{}", missing.join("\n"));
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

/// Operators search their logs for these words.
#[test]
fn the_operations_guide_quotes_messages_that_exist() {
    let tree = Tree::read();
    let read = |file: &str| std::fs::read_to_string(tree.root.join(file)).unwrap();
    let sources = tree.files.iter().filter(|file| file.ends_with(".rs") && !file.contains("test"));
    let sources: Vec<String> = sources.map(|file| read(file)).collect();
    let code = sources.iter().flat_map(|source| source.lines()).map(str::trim_start);
    // A backslash continues a string on the next line.
    let code: String =
        code.filter(|line| !line.starts_with("//")).map(|line| line.trim_end_matches('\\')).collect();
    let page = read("docs/OPERATIONS.md");
    let parts: Vec<&str> = quoted_messages(&page).flat_map(fixed_parts).collect();
    assert!(!parts.is_empty(), "the tables of messages were not found");
    let missing: Vec<&str> = parts.into_iter().filter(|part| !code.contains(part)).collect();
    assert!(missing.is_empty(), "docs/OPERATIONS.md quotes messages that no source has: {missing:?}");
}
