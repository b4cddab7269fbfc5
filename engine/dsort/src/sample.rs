//! Samples: the members of one shard that belong together (AIS: records).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_cluster::Gaps;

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
    fn new(shard: &Arc<InputShard>, place: usize, members: Vec<Member>) -> Self {
        let place = u32::try_from(place).unwrap_or(u32::MAX);
        Self { group: 0, key: Vec::new(), shard: shard.clone(), place, members }
    }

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
    /// The members or records whose name occurs again in the shard.
    pub duplicates: Gaps,
    /// The members that an operating system has added. They belong to no sample.
    pub of_systems: Gaps,
}

/// Groups the members of an archive into samples: see [`stem`]. Of several members with one name, the last takes the
/// place of the first, and the others are left out.
pub fn group(shard: &Arc<InputShard>, members: Vec<Member>) -> Grouped {
    let Grouped { mut samples, mut duplicates, mut of_systems } = Grouped::default();
    let (mut places, mut numbers) = (HashMap::new(), HashMap::new());
    for member in members {
        if is_of_system(&member.name) {
            of_systems
                .add(&format!("{}/{}", shard.name, member.name), "a file of macOS or Windows, not a sample");
            continue;
        }
        let next = samples.len();
        let place = *places.entry(stem(&member.name).to_owned()).or_insert(next);
        if place == next {
            samples.push(Sample::new(shard, place, Vec::with_capacity(1)));
        }
        let Some(Sample { members, .. }) = samples.get_mut(place) else { continue };
        let number = *numbers.entry(member.name.clone()).or_insert(members.len());
        match members.get_mut(number) {
            Some(earlier) => {
                duplicates
                    .add(&format!("{}/{}", shard.name, member.name), "a later member has the same name");
                *earlier = member;
            }
            None => members.push(member),
        }
    }
    Grouped { samples, duplicates, of_systems }
}

/// Whether a file is one that macOS or Windows puts beside the user's files.
fn is_of_system(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.starts_with("._") || matches!(name, ".DS_Store" | "Thumbs.db" | "desktop.ini")
}

/// The name of a file of records without the extensions of its format. Other dots stay, because the number of a file
/// may follow them, as in `train.tfrecord-00001-of-00004`.
fn without_format(shard: &str) -> &str {
    let unpacked = shard.strip_suffix(".gz").unwrap_or(shard);
    let is_format = |extension: &str| extension.bytes().all(|byte| byte.is_ascii_alphabetic());
    unpacked.rsplit_once('.').filter(|(_, extension)| is_format(extension)).map_or(unpacked, |(name, _)| name)
}

/// Makes a sample of each record of a file, also of records with equal keys. A record without a key is named after its
/// shard and its position there.
pub fn records(shard: &Arc<InputShard>, records: Vec<Member>) -> Grouped {
    let (mut grouped, mut names) = (Grouped::default(), HashSet::new());
    for (place, mut record) in records.into_iter().enumerate() {
        if record.name.is_empty() {
            record.name = format!("{}/{place:08}", without_format(&shard.name));
        } else if !names.insert(record.name.clone()) {
            grouped
                .duplicates
                .add(&format!("{}/{}", shard.name, record.name), "several records have this key");
        }
        grouped.samples.push(Sample::new(shard, place, vec![record]));
    }
    grouped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_records_keep_their_numbers() {
        let shards = ["d/a-1.tfrecord.gz", "a.1.msgpack", "a.tfrecord-00001-of-00002"];
        assert_eq!(shards.map(without_format), ["d/a-1", "a.1", "a.tfrecord-00001-of-00002"]);
    }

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

    fn shard_of(names: &[&str]) -> (Arc<InputShard>, Vec<Member>) {
        let members = names.iter().zip(1..).map(|(name, size)| Member {
            name: (*name).into(),
            position: Position::At(size * 512),
            size,
        });
        (Arc::new(InputShard { name: "s.tar".into(), ..InputShard::default() }), members.collect())
    }

    #[test]
    fn records_with_equal_keys_are_all_kept() {
        let (shard, members) = shard_of(&["a", "", "a", "a.b"]);
        let Grouped { samples, duplicates, .. } = records(&shard, members);
        let got: Vec<_> =
            samples.iter().map(|sample| (sample.name(), sample.bytes(), sample.place)).collect();
        assert_eq!(got, [("a", 1, 0), ("s/00000001", 2, 1), ("a", 3, 2), ("a.b", 4, 3)]);
        assert_eq!((duplicates.count, duplicates.first[0].name.as_str()), (1, "s.tar/a"));
    }

    #[test]
    fn members_of_a_sample_keep_their_order() {
        let (shard, members) = shard_of(&["a.jpg", "b.jpg", "a.cls", "b.jpg", "d/a.jpg", "a.jpg.x"]);
        let Grouped { samples, duplicates, .. } = group(&shard, members);
        let got = samples.iter().map(|s| s.members.iter().map(|m| m.name.as_str()).collect::<Vec<_>>());
        assert!(got.eq([vec!["a.jpg", "a.cls", "a.jpg.x"], vec!["b.jpg"], vec!["d/a.jpg"]]));
        assert_eq!((duplicates.count, duplicates.first[0].name.as_str()), (1, "s.tar/b.jpg"));
        assert_eq!(samples[1].bytes(), 4, "the last member of a name counts");
        assert_eq!((samples[0].bytes(), samples[0].place, samples[2].place), (1 + 3 + 6, 0, 2));
        assert_eq!(samples[0].with_extension(".jpg.x").map(|member| member.size), Some(6));
        assert_eq!(samples[0].with_extension(".x"), None);
    }
}
