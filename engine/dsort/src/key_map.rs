//! The external key map: a user's list of which samples go to which shards.

use std::collections::HashMap;

use regex::{RegexSet, RegexSetBuilder};
use serde_json::Value;

use crate::{OutputNames, SortError};

/// Memory of the compiled expressions, in bytes.
const EXPRESSIONS_BYTES_MAX: usize = 256 << 20;
/// Characters of a malformed line in a message.
const SHOWN: usize = 80;

/// Which template names the shard of a sample.
#[derive(Clone, Debug)]
pub struct KeyMap {
    keys: RegexSet,
    /// For each key, the number of its template.
    group_of: Vec<u32>,
    templates: Vec<String>,
    /// The first malformed line, and the total number of malformed lines.
    malformed: Option<(String, u64)>,
}

/// The result of a lookup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lookup {
    /// The number of the template.
    Group(u32),
    /// No key matches.
    Missing,
    /// Keys of several templates match.
    Several,
}

impl KeyMap {
    /// Reads a map: either JSON, `{"template": ["key", ...]}`, or lines with a key, the separator and a template.
    pub fn read(bytes: &[u8], separator: &str) -> Result<Self, SortError> {
        let bad = |what: String| SortError::KeyMap(what);
        let mut map = Building::default();
        if let Ok(json) = serde_json::from_slice::<Value>(bytes) {
            let wrong = || bad("expected a JSON object of templates, each with a list of keys".into());
            for (template, keys) in json.as_object().ok_or_else(wrong)? {
                for key in keys.as_array().ok_or_else(wrong)? {
                    map.add(key.as_str().ok_or_else(wrong)?, template);
                }
            }
        } else {
            let text = std::str::from_utf8(bytes).map_err(|_| bad("expected text in UTF-8".into()))?;
            let separator = if separator.is_empty() { "\t" } else { separator };
            for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
                match line.split_once(separator) {
                    Some((key, template)) if !template.contains(separator) => map.add(key, template),
                    _ => map.malformed.get_or_insert((line.chars().take(SHOWN).collect(), 0)).1 += 1,
                }
            }
        }
        for template in &map.templates {
            OutputNames::parse(template)?;
        }
        let keys = RegexSetBuilder::new(&map.keys).size_limit(EXPRESSIONS_BYTES_MAX).build();
        Ok(Self {
            keys: keys.map_err(|e| bad(e.to_string()))?,
            group_of: map.group_of,
            templates: map.templates,
            malformed: map.malformed,
        })
    }

    /// The templates, by their numbers.
    pub fn templates(&self) -> &[String] {
        &self.templates
    }

    /// The first malformed line, and the total number of malformed lines.
    pub fn malformed(&self) -> Option<(&str, u64)> {
        self.malformed.as_ref().map(|(line, count)| (line.as_str(), *count))
    }

    /// The template for a sample. A key is a regular expression that may match anywhere in the sample's name.
    pub fn lookup(&self, name: &str) -> Lookup {
        let mut groups = self.keys.matches(name).into_iter().filter_map(|key| self.group_of.get(key));
        match groups.next() {
            None => Lookup::Missing,
            Some(first) if groups.all(|group| group == first) => Lookup::Group(*first),
            Some(_) => Lookup::Several,
        }
    }
}

#[derive(Default)]
struct Building {
    keys: Vec<String>,
    group_of: Vec<u32>,
    templates: Vec<String>,
    numbers: HashMap<String, u32>,
    malformed: Option<(String, u64)>,
}

impl Building {
    fn add(&mut self, key: &str, template: &str) {
        let next = self.templates.len() as u32;
        let group = *self.numbers.entry(template.to_owned()).or_insert(next);
        if group == next {
            self.templates.push(template.to_owned());
        }
        self.group_of.push(group);
        self.keys.push(key.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_give_the_same_map() {
        let lines = "d/a[.]jpg\tx-{0..9}.tar\n\n b\ty-%d \nd/c\tx-{0..9}.tar\n";
        let json = r#"{"x-{0..9}.tar": ["d/a[.]jpg", "d/c"], "y-%d": ["b"]}"#;
        for (map, separator) in [(lines, ""), (&lines.replace('\t', " -> ")[..], " -> "), (json, "")] {
            let map = KeyMap::read(map.as_bytes(), separator).unwrap();
            let template = |name: &str| match map.lookup(name) {
                Lookup::Group(group) => map.templates()[group as usize].as_str(),
                Lookup::Missing => "missing",
                Lookup::Several => "several",
            };
            for (name, expected) in [
                ("/d/a.jpg", "x-{0..9}.tar"),
                ("d/c.cls", "x-{0..9}.tar"),
                ("d/a.jpg/d/c", "x-{0..9}.tar"),
                ("b", "y-%d"),
                ("d/cb", "several"),
                ("d/a-jpg", "missing"),
            ] {
                assert_eq!(template(name), expected, "{name}");
            }
            assert_eq!(map.malformed(), None);
        }
    }

    #[test]
    fn malformed_maps() {
        let map = KeyMap::read(b"a\tx-%d\nnothing\nb\tc\td\n", "").unwrap();
        assert_eq!(map.malformed(), Some(("nothing", 2)));
        for bad in ["[1]", r#"{"x-%d": "a"}"#, "(\tx-%d", "a\tplain", "\"text\""] {
            assert!(KeyMap::read(bad.as_bytes(), "").is_err(), "{bad}");
        }
    }
}
