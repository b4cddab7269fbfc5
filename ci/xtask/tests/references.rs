//! Links, files and tests that the documents name must exist: a renamed test is renamed in docs/GUARANTEES.md too.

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
        // Names of tests are sentences: four words or more.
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
