//! Each module uses only those above it in the tables of `lib.rs` and `fs/mod.rs`, so there is no circle between them.

use std::collections::BTreeSet;
use std::fs;

/// The modules in a table, in their order, each with its code.
fn modules(dir: &str, index: &str) -> Vec<(String, String)> {
    let read = |file: &str| fs::read_to_string(format!("{}/{dir}/{file}", env!("CARGO_MANIFEST_DIR")));
    let table = read(index).unwrap();
    let names = table.lines().filter_map(|line| line.strip_prefix("//! | `")?.split('`').next());
    let code = |name: &str| {
        let text = read(&format!("{name}.rs")).ok()?;
        let lines = text.split("#[cfg(test)]\nmod").next()?.lines();
        Some((name.to_owned(), lines.filter(|line| !line.trim_start().starts_with("//")).collect()))
    };
    let modules = Vec::from_iter(names.filter_map(code));
    let declared = table.lines().filter(|line| line.contains("mod ") && line.ends_with(';')).count();
    assert_eq!(modules.len() + 1, declared, "the table of {index} lacks a module");
    modules
}

fn words(code: &str) -> Vec<&str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty()).collect()
}

/// The keyword and the name of each function and type.
fn definitions(code: &str) -> BTreeSet<(&str, &str)> {
    let words = words(code);
    let pairs = words.windows(2).map(|pair| (pair[0], pair[1]));
    pairs.filter(|(kind, _)| ["fn", "struct", "enum", "trait"].contains(kind)).collect()
}

#[test]
fn no_module_uses_a_later_one() {
    for (dir, index) in [("src", "lib.rs"), ("src/fs", "mod.rs")] {
        let all = modules(dir, index);
        let defined = Vec::from_iter(all.iter().map(|(_, code)| definitions(code)));
        for (at, (user, code)) in all.iter().enumerate() {
            let (code, own) = (code.replace(' ', ""), &defined[at]);
            let imports =
                String::from_iter(code.split("usecrate::").skip(1).filter_map(|rest| rest.split(';').next()));
            let imports = words(&imports);
            for ((later, _), theirs) in all.iter().zip(&defined).skip(at + 1) {
                assert!(!code.contains(&format!("super::{later}::")), "{user} imports {later}");
                assert!(dir != "src" || !imports.contains(&&**later), "{user} imports {later}");
                for (kind, name) in theirs.difference(own) {
                    let is_used = match *kind {
                        "fn" => code.contains(&format!("self.{name}(")),
                        _ => imports.contains(name),
                    };
                    assert!(!is_used, "{user} uses {name} of {later}");
                }
            }
        }
    }
}
