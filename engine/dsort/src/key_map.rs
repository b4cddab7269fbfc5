//! The external key map: a user's list of which samples go to which shards.

use std::collections::{BTreeMap, HashMap};

use regex::{RegexSet, RegexSetBuilder};
use serde::de::IgnoredAny;
use weir_types::{folded_classes, large_classes};

use crate::{OutputNames, SortError};

/// Memory of the compiled expressions, in bytes.
const EXPRESSIONS_BYTES_MAX: usize = 256 << 20;
/// Keys of a map.
const KEYS_MAX: usize = 1 << 20;
/// Bytes of all keys. More would not fit into [`EXPRESSIONS_BYTES_MAX`].
const KEYS_BYTES_MAX: usize = 8 << 20;
/// Bytes of the keys that are compiled together. Meanwhile the compiler needs a hundred times as much.
const SET_BYTES: usize = 32 << 10;
/// Classes in all keys that ignore case. Each may take 5 ms to compile.
const FOLDED_CLASSES_MAX: usize = 1024;
/// Characters of a malformed line in a message.
const SHOWN: usize = 80;

/// Which template names the shard of a sample.
#[derive(Clone, Debug)]
pub struct KeyMap {
    /// The keys in sets, with the number of each key's template.
    sets: Vec<(RegexSet, Vec<u32>)>,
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
        let (mut map, bytes) = (Building::default(), weir_types::without_byte_order_mark(bytes));
        if serde_json::from_slice::<IgnoredAny>(bytes).is_ok() {
            // A short key takes more memory than its text, so count them before they are parsed.
            if bytes.iter().filter(|byte| **byte == b'"').count() > 4 * KEYS_MAX {
                return Err(too_many());
            }
            let json: BTreeMap<String, Vec<String>> = serde_json::from_slice(bytes)
                .map_err(|_| bad("expected a JSON object of templates, each with a list of keys"))?;
            for (template, keys) in json.into_iter().filter(|(_, keys)| !keys.is_empty()) {
                let group = map.group(&template)?;
                keys.into_iter().try_for_each(|key| map.add(key, group))?;
            }
        } else {
            let text = std::str::from_utf8(bytes).map_err(|_| bad("expected text in UTF-8"))?;
            let separator = if separator.is_empty() { "\t" } else { separator };
            for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
                match line.split_once(separator) {
                    Some((key, template)) if !template.contains(separator) => {
                        let group = map.group(template)?;
                        map.add(key.to_owned(), group)?;
                    }
                    _ => map.malformed.get_or_insert_with(|| (line.chars().take(SHOWN).collect(), 0)).1 += 1,
                }
            }
        }
        Ok(Self { sets: map.compile()?, templates: map.templates, malformed: map.malformed })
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
        let mut groups = self
            .sets
            .iter()
            .flat_map(|(keys, groups)| keys.matches(name).into_iter().filter_map(|key| groups.get(key)));
        match groups.next() {
            None => Lookup::Missing,
            Some(first) if groups.all(|group| group == first) => Lookup::Group(*first),
            Some(_) => Lookup::Several,
        }
    }
}

#[derive(Default)]
struct Building {
    /// Each key, with the number of its template.
    keys: Vec<(String, u32)>,
    bytes: usize,
    folded_classes: usize,
    templates: Vec<String>,
    numbers: HashMap<String, u32>,
    malformed: Option<(String, u64)>,
}

impl Building {
    /// The number of a template.
    fn group(&mut self, template: &str) -> Result<u32, SortError> {
        if let Some(known) = self.numbers.get(template) {
            return Ok(*known);
        }
        OutputNames::parse(template)?;
        let group = self.templates.len() as u32;
        self.numbers.insert(template.to_owned(), group);
        self.templates.push(template.to_owned());
        Ok(group)
    }

    fn add(&mut self, key: String, group: u32) -> Result<(), SortError> {
        self.bytes += weight(&key);
        self.folded_classes += folded_classes(&key);
        if weight(&key) > SET_BYTES {
            return Err(bad(format!(
                "the key {key:.SHOWN$}... is too long: expected at most {SET_BYTES} bytes, and 127 classes such as \\w"
            )));
        }
        if self.keys.len() >= KEYS_MAX || self.bytes > KEYS_BYTES_MAX {
            return Err(too_many());
        }
        if self.folded_classes > FOLDED_CLASSES_MAX {
            return Err(bad(format!(
                "too many classes with the flag i: expected at most {FOLDED_CLASSES_MAX}"
            )));
        }
        self.keys.push((key, group));
        Ok(())
    }

    /// Each set gets the part of the memory that its keys have of all bytes.
    fn compile(&self) -> Result<Vec<(RegexSet, Vec<u32>)>, SortError> {
        let (mut sets, mut first, mut bytes) = (Vec::new(), 0, 0);
        for (last, (key, _)) in self.keys.iter().enumerate() {
            bytes += weight(key);
            if bytes >= SET_BYTES || last + 1 == self.keys.len() {
                let (keys, groups): (Vec<&str>, _) =
                    self.keys[first..=last].iter().map(|(key, group)| (key.as_str(), *group)).unzip();
                // The last set may be tiny, and still needs some memory.
                let most = EXPRESSIONS_BYTES_MAX / self.bytes * bytes.max(SET_BYTES).min(self.bytes);
                sets.push((RegexSetBuilder::new(keys).size_limit(most).build().map_err(bad)?, groups));
                (first, bytes) = (last + 1, 0);
            }
        }
        Ok(sets)
    }
}

/// The bytes that a key counts as. An empty key takes memory too, and a large class as much as 256 letters.
fn weight(key: &str) -> usize {
    key.len() + 1 + 256 * large_classes(key)
}

fn bad(what: impl ToString) -> SortError {
    SortError::KeyMap(what.to_string())
}

fn too_many() -> SortError {
    let mib = KEYS_BYTES_MAX >> 20;
    bad(format!(
        "too many keys: expected at most {KEYS_MAX}, with {mib} MiB together; use expressions for many samples"
    ))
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
    fn keys_of_all_sets_are_found() {
        let lines: String = (0..5000).map(|n| format!("^sample-{n:05}$\tshard-{}-%d\n", n % 3)).collect();
        let map = KeyMap::read(format!("{lines}00000\tlast-%d").as_bytes(), "").unwrap();
        assert!(map.sets.len() > 2);
        let found =
            ["sample-00001", "sample-04999", "sample-05000", "sample-00000"].map(|name| map.lookup(name));
        assert_eq!(found, [Lookup::Group(1), Lookup::Group(1), Lookup::Missing, Lookup::Several]);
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
