//! Finds the known setting that a misspelt name most likely means.

use crate::settings::Settings;

/// Maximum length of a name to compare, in bytes, to limit the work. The longest known name is half as long.
const NAME_BYTES_MAX: usize = 96;

/// The name among the settings of `T` that is most similar to `key`, if any is similar enough.
pub(crate) fn nearest<T: Settings>(key: &str) -> Option<String> {
    let key = key.trim().to_ascii_lowercase();
    if key.is_empty() || key.len() > NAME_BYTES_MAX {
        return None;
    }
    let mut best: Option<(usize, String)> = None;
    T::names("", &mut |name| {
        if let Some(distance) = distance(&key, name)
            && best.as_ref().is_none_or(|(least, _)| distance < *least)
        {
            best = Some((distance, name.to_owned()));
        }
    });
    best.map(|(_, name)| name)
}

/// The distance between two names; `None` if they differ too much. The distance is 1 if `key` is a section
/// that contains `name`, or is `name` without its leading sections.
fn distance(key: &str, name: &str) -> Option<usize> {
    let is_part = name.strip_prefix(key).is_some_and(|rest| rest.starts_with('.'))
        || name.strip_suffix(key).is_some_and(|rest| rest.ends_with('.'));
    if is_part {
        return Some(1);
    }
    let edits = edits(key.as_bytes(), name.as_bytes());
    (edits <= key.len().div_ceil(4)).then_some(edits)
}

/// The edit distance: number of bytes to insert, remove or replace.
fn edits(from: &[u8], to: &[u8]) -> usize {
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (i, a) in from.iter().enumerate() {
        let mut diagonal = i;
        let mut left = i + 1;
        for (cell, b) in row.iter_mut().skip(1).zip(to) {
            let here = (diagonal + usize::from(a != b)).min(left + 1).min(*cell + 1);
            diagonal = std::mem::replace(cell, here);
            left = here;
        }
        if let Some(first) = row.first_mut() {
            *first = i + 1;
        }
    }
    row.last().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BucketProps, ClusterConfig};

    #[test]
    fn misspelt_names_are_recognised() {
        let check = |key: &str, expected: Option<&str>| {
            assert_eq!(nearest::<BucketProps>(key).as_deref(), expected, "{key}");
        };
        check("mirror.enable", Some("mirror.enabled"));
        check("Mirror.Copys", Some("mirror.copies"));
        check("mirrors.enabled", Some("mirror.enabled"));
        check("checksum.typ", Some("checksum.type"));
        check("checksum", Some("checksum.type"));
        check("copies", Some("mirror.copies"));
        check("extra.aws.profil", Some("extra.aws.profile"));
        check("durabilty", Some("durability"));
        check("nonsense", None);
        check("", None);
        check(&"x".repeat(1 << 20), None);
        assert_eq!(nearest::<ClusterConfig>("net.http.use_http").as_deref(), Some("net.http.use_https"));
    }

    #[test]
    fn edits_are_counted() {
        for (from, to, expected) in
            [("", "abc", 3), ("abc", "", 3), ("kitten", "sitting", 3), ("ab", "ba", 2)]
        {
            assert_eq!(edits(from.as_bytes(), to.as_bytes()), expected, "{from} {to}");
        }
    }
}
