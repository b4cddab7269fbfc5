//! Rules of this source tree that the compiler does not check: dependencies between crates, the place of
//! `unsafe`, and forbidden words.

use crate::arrows;
use crate::steps::{root, tracked};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Words that mark unfinished work, and what to do instead.
const WORDS: &[(&str, &str)] = &[
    ("TODO", "finish it, or say in a sentence what is not supported"),
    ("FIXME", "finish it, or say in a sentence what is not supported"),
    ("XXX", "say it in a sentence"),
    ("HACK", "say in a sentence why it is right"),
    ("todo!", "finish it"),
    ("unimplemented!", "finish it"),
];

/// Texts that must not occur in the production code below a directory, and the reason.
const PLACES: &[(&str, &[&str], &str)] = &[
    ("net/", &["std::net::Tcp", "std::fs::", "std::thread"], "net/ does no I/O and starts no thread"),
    (
        "engine/types/",
        &["std::net", "std::fs::", "std::thread", "Instant::now", "SystemTime::now"],
        "types is pure",
    ),
    (
        "engine/cluster/",
        &["std::net::Tcp", "std::fs::", "std::thread", "Instant::now", "SystemTime::now"],
        "cluster is pure",
    ),
    (
        "engine/store/src/",
        &["std::net", "std::fs::", "Instant::now", "SystemTime::now"],
        "store reaches disks through `Disk`, time as a value",
    ),
];

/// The modules of `datapath/shard`, from the top down. Each may use only those after it.
const SHARD_LAYERS: [&str; 10] =
    ["server", "relay", "object", "peers", "http", "task", "shard", "link", "fail", "records"];

/// Tests that need a program of their own. The first replaces the allocator, and the second is built only for loom.
const APART: [&str; 2] = ["datapath/node/tests/allocations.rs", "datapath/ring/tests/loom_mailbox.rs"];

/// Checks all rules. Returns the errors.
pub(crate) fn run() -> Vec<String> {
    let root = root();
    let files = tracked(&["*.rs"]);
    let mut findings = manifests(&root, &files).unwrap_or_else(|error| vec![error]);
    for path in &files {
        let Ok(text) = std::fs::read_to_string(root.join(path)) else { continue };
        findings.extend(source(path, &text));
    }
    if files.is_empty() {
        findings.push("no source was found: is this a git checkout?".into());
    }
    findings
}

fn source(name: &str, text: &str) -> Vec<String> {
    let mut findings = Vec::new();
    // This file contains the forbidden words itself.
    let own = name.ends_with("xtask/src/tidy.rs");
    let mut in_tests = name.contains("/tests/") || name.ends_with("/tests.rs");
    for (number, line) in text.lines().enumerate() {
        let mut find = |what: String| findings.push(format!("{name}:{}: {what}", number + 1));
        let code = code_of(line);
        if !own {
            for (word, instead) in WORDS {
                if line.contains(word) && has_word(line, word) {
                    find(format!("{word}: {instead}"));
                }
            }
        }
        if !name.starts_with("datapath/ring/")
            && name != "tools/python/src/buffer.rs"
            && has_word(&code, "unsafe")
        {
            find("unsafe is allowed only in datapath/ring and tools/python/src/buffer.rs".into());
        }
        in_tests |= code.trim_start().starts_with("#[cfg(test)]");
        if in_tests {
            continue;
        }
        for above in layers_above(name).iter().filter(|above| has_word(&code, &format!("crate::{above}"))) {
            find(format!("crate::{above}: a request only goes downward; see the table in lib.rs"));
        }
        for (place, words, rule) in PLACES {
            for word in words.iter().filter(|_| name.starts_with(place)) {
                if code.contains(word) {
                    find(format!("{word}: {rule}"));
                }
            }
        }
    }
    findings
}

/// The modules that a file must not use. `shard.rs` holds the caches of `object` and `http`, so it names their types.
fn layers_above(file: &str) -> &'static [&'static str] {
    let Some(path) = file.strip_prefix("datapath/shard/src/") else { return &[] };
    let module = if path == "shard.rs" { Some("object") } else { path.split(['/', '.']).next() };
    SHARD_LAYERS.split(|layer| Some(*layer) == module).next().unwrap_or_default()
}

/// A line of code without its comment and without the content of its strings.
fn code_of(line: &str) -> String {
    let mut code = String::with_capacity(line.len());
    let (mut quoted, mut escaped, mut before) = (false, false, ' ');
    for c in line.chars() {
        match c {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' => quoted = !quoted,
            '/' if !quoted && before == '/' => break,
            _ if !quoted => code.push(c),
            _ => {}
        }
        before = c;
    }
    code
}

fn has_word(text: &str, word: &str) -> bool {
    let part = |c: char| c.is_alphanumeric() || c == '_' || c == '-';
    text.match_indices(word).any(|(at, _)| {
        let after = text[at + word.len()..].chars().next();
        !text[..at].chars().next_back().is_some_and(part) && (word.ends_with('!') || !after.is_some_and(part))
    })
}

/// The crates of the workspace.
#[derive(Debug)]
pub(crate) struct Members {
    /// The directory of each crate, by its name.
    pub(crate) dirs: BTreeMap<String, String>,
    /// The directory and the manifest of each crate.
    pub(crate) manifests: Vec<(String, toml::Table)>,
}

impl Members {
    pub(crate) fn read(root: &Path) -> Result<Self, String> {
        let read = |path: &Path| -> Result<toml::Table, String> {
            let text = std::fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))?;
            text.parse().map_err(|e| format!("{}: {e}", path.display()))
        };
        let workspace = read(&root.join("Cargo.toml"))?;
        let listed =
            workspace.get("workspace").and_then(|w| w.get("members")).and_then(toml::Value::as_array);
        let mut members = Self { dirs: BTreeMap::new(), manifests: Vec::new() };
        for dir in listed.into_iter().flatten().filter_map(toml::Value::as_str) {
            let manifest = read(&root.join(dir).join("Cargo.toml"))?;
            let name = manifest.get("package").and_then(|p| p.get("name")).and_then(toml::Value::as_str);
            members.dirs.insert(name.unwrap_or_default().to_owned(), dir.to_owned());
            members.manifests.push((dir.to_owned(), manifest));
        }
        Ok(members)
    }
}

fn manifests(root: &Path, files: &[String]) -> Result<Vec<String>, String> {
    let members = Members::read(root)?;
    let architecture = std::fs::read_to_string(root.join("docs/ARCHITECTURE.md"));
    let table = arrows::table(&architecture.map_err(|e| format!("docs/ARCHITECTURE.md: {e}"))?)?;
    let mut findings = Vec::new();
    for (dir, manifest) in &members.manifests {
        findings.extend(arrows::check(dir, manifest, &members.dirs, &table));
        findings.extend(absent(dir, manifest));
        findings.extend(arrows::confined(dir, manifest));
        let all = std::fs::read_to_string(root.join(dir).join("tests/all.rs")).ok();
        findings.extend(test_programs(dir, files, all.as_deref()));
    }
    Ok(findings)
}

/// Checks that a crate has one program of integration tests. If `tests/all.rs` is that program, `all` is its text, and
/// it must declare each file beside it: cargo would pass over the others without a word.
fn test_programs(dir: &str, files: &[String], all: Option<&str>) -> Vec<String> {
    let tests = format!("{dir}/tests/");
    let below = files
        .iter()
        .filter(|file| !APART.contains(&file.as_str()))
        .filter_map(|file| file.strip_prefix(&tests));
    let Some(all) = all else {
        let programs: Vec<&str> =
            below.filter(|file| file.split_once('/').is_none_or(|(_, rest)| rest == "main.rs")).collect();
        let finding =
            format!("{tests}: expected one test program, not {programs:?}: declare them in tests/all.rs");
        return (programs.len() > 1).then_some(finding).into_iter().collect();
    };
    let modules: BTreeSet<&str> = below.filter_map(|file| file.split(['/', '.']).next()).collect();
    let missing = modules.into_iter().filter(|name| *name != "all" && !all.contains(&format!("mod {name};")));
    missing.map(|name| format!("{tests}all.rs: expected `mod {name};`, or those tests never run")).collect()
}

fn absent(dir: &str, manifest: &toml::Table) -> Vec<String> {
    let mut findings = Vec::new();
    let used = manifest.get("dependencies").and_then(toml::Value::as_table);
    for (dirs, names) in arrows::ABSENT.iter().filter(|(dirs, _)| dirs.contains(&dir)) {
        for name in names.iter().filter(|n| used.is_some_and(|u| u.contains_key(**n))) {
            // serde_json is forbidden here too: JSON belongs to net/ais.
            let dirs = dirs.join(", ");
            findings.push(format!("{dir}/Cargo.toml: {name} is not allowed in {dirs}"));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_has_one_test_program_with_all_its_files() {
        let check = |files: &[&str], all: Option<&str>, expected: usize| {
            let files: Vec<String> = files.iter().map(|file| format!("a/tests/{file}")).collect();
            assert_eq!(test_programs("a", &files, all).len(), expected, "{files:?}");
        };
        check(&["all/main.rs", "all/b.rs", "rig/mod.rs"], None, 0);
        check(&["all/main.rs", "b.rs"], None, 1);
        check(&["all.rs", "b.rs", "c/mod.rs", "c/d.rs"], Some("mod b;\nmod c;"), 0);
        check(&["all.rs", "b.rs", "c/main.rs"], Some("mod bb;"), 2);
    }

    #[test]
    fn forbidden_texts_are_found_in_lines() {
        let check = |name: &str, text: &str, expected: usize| {
            assert_eq!(source(name, text).len(), expected, "{name}: {text}");
        };
        check("net/s3/src/a.rs", "let a = 1; // fine", 0);
        check("net/s3/src/a.rs", "unsafe { a() }", 1);
        check("datapath/ring/src/a.rs", "unsafe { a() }", 0);
        check("net/s3/src/a.rs", "// nothing unsafe here\nlet a = \"rm-unsafe\";", 0);
        check("net/s3/src/a.rs", "#![forbid(unsafe_code)]", 0);
        check("net/s3/src/a.rs", "// TODO later", 1);
        check("net/s3/src/a.rs", "    todo!()", 1);
        check("net/s3/src/a.rs", "// a XXXL case", 0);
        check("net/s3/src/a.rs", "use std::fs::File;", 1);
        check("net/s3/src/a.rs", "#[cfg(test)]\nmod tests {\nuse std::fs::File;", 0);
        check("net/s3/tests/a.rs", "use std::fs::File;", 0);
        check("engine/store/src/a.rs", "let now = Instant::now();", 1);
        check("datapath/shard/src/a.rs", "let now = Instant::now();", 0);
        check("datapath/shard/src/object/a.rs", "use crate::peers::Link;", 0);
        check("datapath/shard/src/peers/a.rs", "use crate::object::get;", 1);
    }
}
