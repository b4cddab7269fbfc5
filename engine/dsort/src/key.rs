//! Keys of samples, as bytes whose order is the order of the samples.

use weir_cluster::{KeyType, SortAlgorithm, SortKey, hrw};
use weir_types::{ChecksumKind, checksum};

use crate::{Sample, SortError};

/// Characters of a key in an error message.
const SHOWN: usize = 40;

/// The key of a sample. If the algorithm sorts by content, `content` is the content of the key member.
pub fn key_of(algorithm: &SortAlgorithm, sample: &Sample, content: &[u8]) -> Result<Vec<u8>, SortError> {
    let name = sample.name();
    Ok(match &algorithm.key {
        SortKey::Place => Vec::new(),
        SortKey::Name => name.as_bytes().to_vec(),
        SortKey::Md5 => checksum::of(ChecksumKind::Md5, name.as_bytes()).hex().into_bytes(),
        // The same seed gives the same order, whichever target reads the shard.
        SortKey::Random { seed } => {
            let shard = hrw::mix(seed ^ hrw::digest(sample.shard.name.as_bytes()));
            hrw::mix(shard ^ u64::from(sample.place)).to_be_bytes().to_vec()
        }
        SortKey::Content { of, .. } => {
            let content = weir_types::without_byte_order_mark(content);
            let text = String::from_utf8_lossy(content);
            let text = text.trim();
            let bad = |expected| SortError::BadKey {
                sample: name.into(),
                expected,
                got: text.chars().take(SHOWN).collect(),
            };
            match of {
                KeyType::Text => content.to_vec(),
                KeyType::Integer => {
                    let number: i64 = text.parse().map_err(|_| bad("an integer"))?;
                    (number as u64 ^ 1 << 63).to_be_bytes().to_vec()
                }
                KeyType::Float => {
                    let number: f64 = text.parse().map_err(|_| bad("a number"))?;
                    let bits = number.to_bits();
                    // Negative numbers compare backwards.
                    let ordered = if bits >> 63 == 1 { !bits } else { bits | 1 << 63 };
                    ordered.to_be_bytes().to_vec()
                }
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{InputShard, Member};

    fn sample(name: &str, place: u32) -> Sample {
        let shard = Arc::new(InputShard { name: "s.tar".into(), ..InputShard::default() });
        let members = vec![Member { name: name.into(), position: crate::Position::ByName, size: 1 }];
        Sample { group: 0, key: Vec::new(), shard, place, members }
    }

    fn key(key: SortKey, name: &str, content: &str) -> Result<Vec<u8>, SortError> {
        key_of(&SortAlgorithm { key, decreasing: false }, &sample(name, 0), content.as_bytes())
    }

    #[test]
    fn keys_compare_like_values() {
        let content = |of| SortKey::Content { extension: ".k".into(), of };
        for (of, ordered) in [
            (KeyType::Integer, &["-9223372036854775808", "-7", "-1", " 0\n", "3", "20"][..]),
            (KeyType::Float, &["-inf", "-7.5", "-1e-9", "0", "1e-300", "3", "20.25"]),
            (KeyType::Text, &["", "20", "3", "a"]),
        ] {
            let keys: Vec<_> = ordered.iter().map(|text| key(content(of), "a.jpg", text).unwrap()).collect();
            assert!(keys.is_sorted_by(|a, b| a < b), "{of:?}: {keys:?}");
        }
        let refused = key(content(KeyType::Integer), "a.jpg", "7.5").unwrap_err();
        assert_eq!(refused.to_string(), "key of \"a.jpg\": expected an integer, got \"7.5\"");
    }

    #[test]
    fn a_seed_gives_one_order() {
        let random = |seed, place| {
            let algorithm = SortAlgorithm { key: SortKey::Random { seed }, decreasing: false };
            key_of(&algorithm, &sample("a", place), b"").unwrap()
        };
        assert_eq!(random(1, 5), random(1, 5));
        assert!(random(1, 5) != random(2, 5) && random(1, 5) != random(1, 6));
        assert!(key(SortKey::Md5, "a", "").unwrap() != key(SortKey::Md5, "b", "").unwrap());
    }
}
