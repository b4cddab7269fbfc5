//! Plain English, as far as it can be counted: forms that make a reader go back to the start of a sentence.

use crate::steps::{root, tracked};
use std::path::Path;

/// Forms that count wherever they stand, and how to say it instead.
const ANYWHERE: &[(&str, &str)] = &[
    ("whoever", "name the one who acts"),
    (" of now", "say which: the current map, the published set"),
    (" by now", "say since when, or leave it out"),
];
/// Words that must not begin a statement: the reader takes them for a question.
const OPENERS: &[&str] = &["what", "who"];

/// Finds the forms in all sources and docs.
pub(crate) fn run() -> Vec<String> {
    let mut found = Vec::new();
    // Skip this file, because it lists the forbidden forms. A report stays as its run wrote it.
    let is_checked = |path: &&String| !path.ends_with("language.rs") && !path.contains("/reports/");
    for path in tracked(&["*.rs", "*.md"]).iter().filter(is_checked) {
        let Ok(text) = std::fs::read_to_string(root().join(path)) else { continue };
        let markdown = Path::new(&path).extension().is_some_and(|e| e == "md");
        for (number, line) in text.lines().enumerate() {
            let forms = if markdown { prose(line) } else { source(line) };
            found.extend(forms.into_iter().map(|form| format!("{path}:{}: {form}", number + 1)));
        }
    }
    found
}

/// The forms in a line of a source: in its comment, its strings and the name of a test.
fn source(line: &str) -> Vec<String> {
    let line = line.trim_start();
    if let Some(name) = line.strip_prefix("fn ") {
        let opened =
            OPENERS.iter().find(|word| name.strip_prefix(**word).is_some_and(|r| r.starts_with('_')));
        return opened
            .map(|word| format!("a name that begins with {word}: name the thing"))
            .into_iter()
            .collect();
    }
    match line.split_once("//") {
        Some((_, comment)) => prose(comment.trim_start_matches(['/', '!'])),
        None => line.split('"').skip(1).step_by(2).flat_map(prose).collect(),
    }
}

/// The forms in a line of text.
fn prose(text: &str) -> Vec<String> {
    let lower = text.to_lowercase();
    let anywhere = ANYWHERE.iter().flat_map(|(form, instead)| {
        lower.match_indices(form).map(move |_| format!("\"{}\": {instead}", form.trim()))
    });
    let mut found: Vec<String> = anywhere.collect();
    if text.contains('?') {
        return found;
    }
    let start = text.trim_start_matches([' ', '*', '-', '|', '#', '>']);
    let mut clauses: Vec<&str> = vec![start];
    for mark in [". ", ": ", "; "] {
        clauses.extend(text.match_indices(mark).map(|(at, _)| &text[at + mark.len()..]));
    }
    for clause in clauses {
        let mut words = clause.split(' ');
        let (Some(first), Some(next)) = (words.next(), words.next()) else { continue };
        // A wrapped line may begin with one of `OPENERS` in the middle of a sentence. So the first word of a line
        // counts only if it is capitalised.
        let begins = std::ptr::eq(clause, start) && !first.starts_with(char::is_uppercase);
        if !begins && OPENERS.contains(&first.to_lowercase().as_str()) && next.starts_with(char::is_lowercase)
        {
            found.push(format!("\"{first} {next} ...\" begins a statement: name the thing and who acts"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms() {
        let check = |line: &str, expected: usize| assert_eq!(source(line).len(), expected, "{line}");
        check("/// What came is kept.", 1);
        check("// It is kept: what came before goes.", 1);
        check("// The body that came", 0);
        check("/// what goes on from the line above", 0);
        check("// What is it?", 0);
        check("// Whoever asks gets the set of now.", 2);
        check("fn who_stands_still() {", 1);
        check("fn whole() {", 0);
        check(r#"let a = error("what came is not here");"#, 0);
        check(r#"let a = error("What came is not here");"#, 1);
        assert_eq!(prose("| What stays | The rest |").len(), 1);
    }
}
