//! Finds dead links: those between pages, with their anchors, and the names of pages in all other files.

use std::collections::HashMap;
use std::path::Path;

use crate::steps::root;

/// The text of a file of the tree; empty if it is no text.
pub(crate) fn read(file: &str) -> String {
    std::fs::read_to_string(root().join(file)).unwrap_or_default()
}

/// The lines of a page outside its blocks of commands.
pub(crate) fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2).flat_map(str::lines)
}

/// Checks these files of the tree. Returns the errors.
pub(crate) fn dead(files: &[String]) -> Vec<String> {
    let mut findings = Vec::new();
    // This file has dead links in its tests.
    for file in files.iter().filter(|file| !file.ends_with("xtask/src/links.rs")) {
        let text = read(file);
        if file.ends_with(".md") {
            let dead = targets(&text).filter(|target| !leads_somewhere(file, target));
            findings.extend(dead.map(|target| format!("{file}: the link to {target} is dead")));
        }
        let is_there = |name: &str| files.iter().any(|file| Path::new(file).ends_with(name));
        let unknown = page_names(&text).filter(|name| !is_there(name));
        findings.extend(unknown.map(|name| format!("{file}: there is no page {name}")));
    }
    findings
}

/// The targets of a page's links within the tree.
fn targets(page: &str) -> impl Iterator<Item = &str> {
    let targets =
        prose(page).flat_map(|line| line.split("](").skip(1)).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

fn leads_somewhere(page: &str, target: &str) -> bool {
    let (file, anchor) = target.split_once('#').map_or((target, None), |(file, anchor)| (file, Some(anchor)));
    let path = if file.is_empty() { root().join(page) } else { root().join(page).with_file_name(file) };
    let has =
        |anchor| anchors(&std::fs::read_to_string(&path).unwrap_or_default()).iter().any(|one| one == anchor);
    path.exists() && anchor.is_none_or(has)
}

/// The anchors of a page's headings, as GitHub makes them.
fn anchors(page: &str) -> Vec<String> {
    let mut counts = HashMap::new();
    let headings = prose(page).filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let name: String = words.chars().filter(|c| c.is_alphanumeric() || ['-', '_'].contains(c)).collect();
        match *counts.entry(name.clone()).and_modify(|count| *count += 1).or_insert(0) {
            0 => name,
            count => format!("{name}-{count}"),
        }
    };
    headings.map(anchor).collect()
}

/// The pages that a text names: paths below the manual's directories, and names in capital letters.
fn page_names(text: &str) -> impl Iterator<Item = &str> {
    let is_of_path = |c: char| c.is_ascii_alphanumeric() || ['/', '-', '_', '.'].contains(&c);
    let paths =
        text.match_indices(".md").filter_map(move |(at, _)| text[..at + 3].rsplit(|c| !is_of_path(c)).next());
    paths.filter_map(|path| {
        let below = ["docs/", "guide/", "reference/", "decisions/"].iter().find_map(|dir| path.find(dir));
        let name = path.rsplit('/').next()?;
        let is_capital = name
            .strip_suffix(".md")
            .is_some_and(|stem| stem.len() > 2 && stem.chars().all(|c| c.is_ascii_uppercase()));
        below.map(|at| &path[at..]).filter(|_| name != ".md").or(is_capital.then_some(name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headings_have_the_anchors_of_github() {
        let page = "# `weir init`, and more\n```\n# a comment\n```\n## Limits\n### Limits\n";
        assert_eq!(anchors(page), ["weir-init-and-more", "limits", "limits-1"]);
    }

    #[test]
    fn a_link_needs_its_file_and_its_heading() {
        let page = "[a](ARCHITECTURE.md#crates) [b](../ci) [c](#versions) [d](https://example.org/a.md)
                    [e](GONE.md) [f](ARCHITECTURE.md#gone) [g](#gone)";
        let dead: Vec<_> =
            targets(page).filter(|target| !leads_somewhere("docs/FORMAT.md", target)).collect();
        assert_eq!(dead, ["GONE.md", "ARCHITECTURE.md#gone", "#gone"]);
    }

    #[test]
    fn names_of_pages_are_found_in_code() {
        let code = "// See ../../docs/guide/a.md, OLD.md and file:/usr/doc/weir/guide/b.md. Not notes.md, docs/*.md or x.md5.";
        assert_eq!(Vec::from_iter(page_names(code)), ["docs/guide/a.md", "OLD.md", "guide/b.md"]);
    }
}
