//! Tells the requests that every origin takes from those that one may refuse. Pure functions.

use xxhash_rust::xxh3::Xxh3;

/// The longest segment of a key that stores on a file system take, in bytes.
const SEGMENT_BYTES_MAX: usize = 255;
/// Azure with a hierarchical namespace allows 63 segments, and counts the account and the container.
const SEGMENTS_MAX: usize = 61;
/// S3 allows 2 KiB of metadata, but stores count it in different ways.
const METADATA_BYTES_MAX: usize = 1024;
/// MinIO stores a directory marker with this suffix in place of its slash.
const MARKER_SUFFIX: &str = "__XLDIR__";
/// With this metadata, MinIO unpacks the body, and refuses one that is no archive.
const AUTO_EXTRACT: &str = "snowball-auto-extract";

/// Whether an origin may refuse a change although it takes the rule's test write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Risk {
    /// It has no reason to.
    None,
    /// It may refuse the set of headers with this digest, unless it has accepted that set before.
    Headers(u64),
    /// It may refuse the key, or a header whose validity depends on the time or the body.
    Unpredictable,
    /// Only the origin can carry the request out, or evaluate its condition.
    NeedsOrigin,
}

/// The headers of a write.
#[derive(Default)]
pub struct Headers<'h> {
    /// Those that ask for a feature of the origin, such as a storage class or an encryption key.
    pub features: Vec<(&'h str, &'h str)>,
    /// Those that the origin only stores, such as user metadata.
    pub metadata: Vec<(&'h str, &'h str)>,
}

impl Headers<'_> {
    /// Whether the metadata is within the limits of all origins.
    pub fn fit_everywhere(&self) -> bool {
        bytes_of(&self.metadata) <= METADATA_BYTES_MAX
    }
}

fn bytes_of(metadata: &[(&str, &str)]) -> usize {
    metadata.iter().map(|(name, value)| "x-amz-meta-".len() + name.len() + value.len()).sum()
}

impl Risk {
    /// The risk of an unconditional change. A deletion has no headers, and is empty.
    pub fn of(key: &str, is_empty: bool, Headers { features: mut unusual, metadata }: Headers<'_>) -> Self {
        // An empty object whose key ends with a slash is the common mark of a directory.
        let marker = key.strip_suffix('/').filter(|_| is_empty);
        if !is_usual_key(marker.unwrap_or(key))
            || marker.is_some_and(|dir| !is_usual_key(&[dir, MARKER_SUFFIX].concat()))
            || metadata.iter().any(|(name, _)| name.eq_ignore_ascii_case(AUTO_EXTRACT))
        {
            return Self::Unpredictable;
        }
        let bytes = bytes_of(&metadata);
        let is_usual = |(name, value): &(&str, &str)| {
            name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
                && value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
        };
        unusual.extend(metadata.iter().filter(|pair| !is_usual(pair)));
        if unusual.is_empty() && bytes <= METADATA_BYTES_MAX {
            return Self::None;
        }
        unusual.sort_unstable();
        let mut digest = Xxh3::with_seed(bytes.max(METADATA_BYTES_MAX) as u64);
        unusual
            .iter()
            .flat_map(|(name, value)| [name, "\0", value, "\0"])
            .for_each(|text| digest.update(text.as_bytes()));
        Self::Headers(digest.digest())
    }
}

fn is_usual_key(key: &str) -> bool {
    let is_usual = |segment: &str| {
        // MinIO trims a segment before it looks for `.` and `..`, and Azure drops a final dot.
        let trimmed = segment.trim();
        !trimmed.is_empty()
            && !trimmed.ends_with('.')
            && segment.len() <= SEGMENT_BYTES_MAX
            && segment != "xl.meta"
    };
    key.split('/').all(is_usual)
        && key.split('/').count() <= SEGMENTS_MAX
        && !key.contains(|char: char| char.is_control() || matches!(char, '\\' | '\u{fffe}' | '\u{ffff}'))
        // Google reserves this prefix.
        && !key.starts_with(".well-known/acme-challenge/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_some_origin_refuses_write_through() {
        let risk = |key: &str, is_empty| Risk::of(key, is_empty, Headers::default());
        for key in ["run/.metadata", "epoch=1-step=2.ckpt", "ü/ñ b+%2F", "dir/", &"k".repeat(255)] {
            assert_eq!(risk(key, true), Risk::None, "{key}");
        }
        for key in [
            "a//b",
            "./a",
            "a/../b",
            "/a",
            "a//",
            "a/ . /b",
            "a\\b",
            "a\nb",
            "a.",
            "a/xl.meta",
            &"k".repeat(256),
            &"a/".repeat(62),
        ] {
            assert_eq!(risk(key, true), Risk::Unpredictable, "{key}");
        }
        assert_eq!(risk("dir/", false), Risk::Unpredictable);
    }

    #[test]
    fn a_set_of_headers_is_known_by_the_parts_that_an_origin_checks() {
        let risk = |features: &[_], value| {
            Risk::of("a", false, Headers { features: features.to_vec(), metadata: vec![("step", value)] })
        };
        let (class, key, long) = (("class", "STANDARD_IA"), ("key", "1"), "x".repeat(2040));
        assert_eq!(risk(&[], "7"), Risk::None);
        assert_eq!(risk(&[class, key], "7"), risk(&[key, class], "10"));
        let all = [
            Risk::None,
            risk(&[class], ""),
            risk(&[key], ""),
            risk(&[("key", "2")], ""),
            risk(&[], "ü"),
            risk(&[], &long),
            risk(&[], &long[9..]),
        ];
        assert!(all.iter().all(|one| all.iter().filter(|other| *other == one).count() == 1), "{all:?}");
    }
}
