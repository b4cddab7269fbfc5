//! Samples: the members of one shard that belong together (AIS: records).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A member of a shard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    /// Its name, as the shard has it.
    pub name: String,
    /// Where its content is.
    pub position: Position,
    /// Size of its content in bytes.
    pub size: u64,
}

/// The place of a member's content in its shard. Keep the order of the variants: the files of sorts in progress depend
/// on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Position {
    /// The member must be read by name.
    ByName,
    /// The content begins at this offset.
    At(u64),
    /// The content begins at this offset, and has this crc32c.
    Checked(u64, [u8; 4]),
}

/// A shard to sort.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct InputShard {
    /// Name of the object.
    pub name: String,
    /// Name of the shard's unpacked copy in the job's own bucket, if there is one.
    pub unpacked: Option<String>,
    /// The version that the object had when its members were listed.
    pub version: String,
}

/// Members of one shard whose paths are equal up to the first dot of the last component.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sample {
    /// Number of the template that names its new shard. Samples of one group stay together.
    pub group: u32,
    /// The sort key, encoded so that byte order is the sort order.
    pub key: Vec<u8>,
    /// The shard.
    #[serde(with = "shared")]
    pub shard: Arc<InputShard>,
    /// The sample's position within its shard.
    pub place: u32,
    /// Its members, in the order of the shard.
    pub members: Vec<Member>,
}

/// Serializes a sample's shard. In memory, the samples of one shard share one description. In a file, each sample has
/// its own copy, and compression removes the repetition.
mod shared {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Arc, InputShard};

    pub(super) fn serialize<S: Serializer>(shard: &Arc<InputShard>, to: S) -> Result<S::Ok, S::Error> {
        shard.as_ref().serialize(to)
    }

    pub(super) fn deserialize<'d, D: Deserializer<'d>>(from: D) -> Result<Arc<InputShard>, D::Error> {
        InputShard::deserialize(from).map(Arc::new)
    }
}

impl Sample {
    /// The name of the first member. It stands for the sample in messages, and is its key by default.
    pub fn name(&self) -> &str {
        self.members.first().map_or("", |member| &member.name)
    }

    /// Bytes of all members.
    pub fn bytes(&self) -> u64 {
        self.members.iter().map(|member| member.size).sum()
    }

    /// The member with this extension, which includes all dots: `.left.jpg`.
    pub fn with_extension(&self, extension: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name.strip_prefix(stem(&member.name)) == Some(extension))
    }

    /// Memory that it takes, in bytes, roughly.
    pub fn memory(&self) -> usize {
        let members: usize = self.members.iter().map(|member| size_of::<Member>() + member.name.len()).sum();
        size_of::<Self>() + self.key.len() + members
    }
}

/// A path without its extensions: up to the first dot of the last component.
pub fn stem(path: &str) -> &str {
    let base = path.rfind('/').map_or(0, |slash| slash + 1);
    let dot = path.get(base..).and_then(|name| name.find('.'));
    dot.and_then(|dot| path.get(..base + dot)).unwrap_or(path)
}

/// The samples of one shard.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Grouped {
    /// The samples, without keys, in the order of their first members.
    pub samples: Vec<Sample>,
    /// Number of members that were left out because an earlier one has the same name.
    pub duplicates: u64,
    /// The name of the first duplicate.
    pub duplicate: Option<String>,
}

/// Groups the members of a shard into samples. `sample` maps a member's name to its sample's name: see [`stem`].
pub fn group(
    shard: &Arc<InputShard>,
    members: impl IntoIterator<Item = Member>,
    sample: fn(&str) -> &str,
) -> Grouped {
    let mut grouped = Grouped::default();
    let (mut places, mut names) = (HashMap::new(), HashSet::new());
    for member in members {
        if !names.insert(member.name.clone()) {
            grouped.duplicates += 1;
            grouped.duplicate.get_or_insert(member.name);
            continue;
        }
        let next = grouped.samples.len();
        let place = *places.entry(sample(&member.name).to_owned()).or_insert(next);
        match grouped.samples.get_mut(place) {
            Some(sample) => sample.members.push(member),
            None => grouped.samples.push(Sample {
                group: 0,
                key: Vec::new(),
                shard: shard.clone(),
                place: u32::try_from(place).unwrap_or(u32::MAX),
                members: vec![member],
            }),
        }
    }
    grouped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_without_extensions() {
        for (path, expected) in [
            ("a.jpg", "a"),
            ("d.x/a.left.jpg", "d.x/a"),
            ("d.x/a", "d.x/a"),
            ("/d/.hidden", "/d/"),
            ("", ""),
            ("é.ü", "é"),
        ] {
            assert_eq!(stem(path), expected, "{path}");
        }
    }

    #[test]
    fn members_of_a_sample_keep_their_order() {
        let shard = Arc::new(InputShard { name: "s.tar".into(), ..InputShard::default() });
        let names = ["a.jpg", "b.jpg", "a.cls", "b.jpg", "d/a.jpg", "a.jpg.x"];
        let members = names.iter().zip(1..).map(|(name, size)| Member {
            name: (*name).into(),
            position: Position::At(size * 512),
            size,
        });
        let Grouped { samples, duplicates, duplicate } = group(&shard, members, stem);
        let got = samples.iter().map(|s| s.members.iter().map(|m| m.name.as_str()).collect::<Vec<_>>());
        assert!(got.eq([vec!["a.jpg", "a.cls", "a.jpg.x"], vec!["b.jpg"], vec!["d/a.jpg"]]));
        assert_eq!((duplicates, duplicate.as_deref()), (1, Some("b.jpg")));
        assert_eq!((samples[0].bytes(), samples[0].place, samples[2].place), (1 + 3 + 6, 0, 2));
        assert_eq!(samples[0].with_extension(".jpg.x").map(|member| member.size), Some(6));
        assert_eq!(samples[0].with_extension(".x"), None);
    }
}
