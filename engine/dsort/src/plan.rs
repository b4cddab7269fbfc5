//! Cuts sorted samples into new shards, and writes down which samples each of them gets.
//!
//! The plan has the samples of all new shards, one after the other. Its directory has an entry for each shard, with
//! the part of the plan that belongs to it.

use std::collections::{HashSet, VecDeque};

use serde::{Deserialize, Serialize};
use weir_cluster::{Gaps, hrw};

use crate::{BlockWriter, OutputNames, Sample, SortError};

/// Bytes of an archive for each member, in addition to its content.
const HEADER_BYTES: u64 = 512;
/// Samples of a new shard whose names are compared with each other. It bounds the memory for one huge shard.
const COMPARED_MAX: usize = 1 << 20;

/// When a shard is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cut {
    /// A shard is full as soon as its samples have this many bytes.
    AtLeast(u64),
    /// A shard is full when the next sample would make it larger than this many bytes, headers included.
    AtMost(u64),
    /// All samples are shared among a number of shards, by their bytes. Each shard gets at least one.
    Among {
        /// The number of shards.
        shards: u64,
        /// The number of samples.
        samples: u64,
        /// The bytes of their members.
        bytes: u64,
    },
}

/// A shard that will be created.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Planned {
    /// Name of the object.
    pub name: String,
    /// The byte offset in the plan at which this shard's samples begin.
    pub at: u64,
    /// Size of that part in bytes.
    pub len: u64,
    /// Number of samples.
    pub samples: u64,
    /// Bytes of their members.
    pub bytes: u64,
}

/// A plan that is being written.
pub struct Planner {
    /// The names of each group.
    names: VecDeque<OutputNames>,
    /// The extension of all shards, with its dot. A name that has it already stays as it is.
    extension: String,
    cut: Cut,
    /// Number of the group at the front of `names`.
    group: u32,
    shard: Option<(Planned, u64)>,
    /// Digests of the shard names used so far. The templates of two groups may produce the same name.
    taken: HashSet<u64>,
    /// Digests of the names of the samples in the current shard.
    in_shard: HashSet<u64>,
    duplicates: Gaps,
    plan: BlockWriter<Sample>,
    directory: BlockWriter<Planned>,
    ended: Vec<Planned>,
    /// The samples so far, and their bytes.
    pushed: (u64, u64),
}

impl Planner {
    /// A planner for groups with these names.
    pub fn new(names: impl IntoIterator<Item = OutputNames>, extension: &str, cut: Cut) -> Self {
        Self {
            names: names.into_iter().collect(),
            extension: extension.into(),
            cut,
            group: 0,
            shard: None,
            taken: HashSet::new(),
            in_shard: HashSet::new(),
            duplicates: Gaps::default(),
            plan: BlockWriter::default(),
            directory: BlockWriter::default(),
            ended: Vec::new(),
            pushed: (0, 0),
        }
    }

    /// Adds the next sample in order. `name` is the name that it has in its new shard.
    pub fn push(&mut self, mut sample: Sample, name: &str) -> Result<(), SortError> {
        let charge = sample.bytes() + HEADER_BYTES * sample.members.len() as u64;
        let is_full = |cut, charged: u64| matches!(cut, Cut::AtMost(most) if charged + charge > most);
        if sample.group != self.group
            || self.shard.as_ref().is_some_and(|(_, charged)| is_full(self.cut, *charged))
        {
            self.end_shard()?;
        }
        while self.group < sample.group && self.names.len() > 1 {
            self.names.pop_front();
            self.group += 1;
        }
        let (mut shard, charged) = match self.shard.take() {
            Some(shard) => shard,
            None => (self.begin_shard()?, 0),
        };
        if shard.samples == 0 || self.in_shard.len() == COMPARED_MAX {
            self.in_shard = HashSet::new();
        }
        if !self.in_shard.insert(hrw::digest(name.as_bytes())) {
            let why = "several samples of this new shard have the name, so readers cannot tell them apart";
            self.duplicates.add(&format!("{}/{name}", shard.name), why);
        }
        shard.samples += 1;
        shard.bytes += sample.bytes();
        let bytes = shard.bytes;
        self.pushed = (self.pushed.0 + 1, self.pushed.1 + sample.bytes());
        self.shard = Some((shard, charged + charge));
        // Only the merge needs the key.
        sample.key = Vec::new();
        self.plan.push(&sample)?;
        if self.has_enough(bytes) { self.end_shard() } else { Ok(()) }
    }

    /// Whether the current shard, which has `in_shard` bytes, is complete.
    fn has_enough(&self, in_shard: u64) -> bool {
        match self.cut {
            Cut::AtLeast(least) => in_shard >= least,
            Cut::AtMost(_) => false,
            Cut::Among { shards, samples, bytes } => {
                let begun = self.taken.len() as u64;
                // Each sample counts one byte more, so that empty ones are shared too.
                let weight = |(samples, bytes): (u64, u64)| u128::from(samples) + u128::from(bytes);
                let has_share =
                    weight(self.pushed) * u128::from(shards) >= weight((samples, bytes)) * u128::from(begun);
                begun < shards && (has_share || samples.saturating_sub(self.pushed.0) <= shards - begun)
            }
        }
    }

    /// Ends the last shard.
    pub fn finish(&mut self) -> Result<(), SortError> {
        self.end_shard()?;
        self.directory.end_block();
        Ok(())
    }

    /// Takes the complete blocks: those of the plan, and those of the plan's directory.
    pub fn take(&mut self) -> (Vec<u8>, Vec<u8>) {
        (self.plan.take(), self.directory.take())
    }

    /// Total bytes of the complete blocks that [`take`](Self::take) would return.
    pub fn pending(&self) -> usize {
        self.plan.len() + self.directory.len()
    }

    /// The shards that were completed since the last call.
    pub fn ended(&mut self) -> Vec<Planned> {
        std::mem::take(&mut self.ended)
    }

    /// The samples that have the name of an earlier sample in their new shard.
    pub fn duplicates(&self) -> &Gaps {
        &self.duplicates
    }

    fn begin_shard(&mut self) -> Result<Planned, SortError> {
        let names = self.names.front_mut().ok_or(SortError::TooFewNames(0))?;
        let mut name = names.take()?;
        if !name.ends_with(&self.extension) {
            name.push_str(&self.extension);
        }
        if !self.taken.insert(hrw::digest(name.as_bytes())) {
            return Err(SortError::SameName(name));
        }
        Ok(Planned { name, at: self.plan.end_block(), len: 0, samples: 0, bytes: 0 })
    }

    fn end_shard(&mut self) -> Result<(), SortError> {
        let Some((mut shard, _)) = self.shard.take() else { return Ok(()) };
        shard.len = self.plan.end_block() - shard.at;
        self.directory.push(&shard)?;
        self.ended.push(shard);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{BlockReader, InputShard, Member};

    fn sample(group: u32, name: &str, size: u64) -> Sample {
        let members = vec![Member { name: name.into(), position: crate::Position::ByName, size }];
        Sample { group, key: vec![1], shard: Arc::new(InputShard::default()), place: 0, members }
    }

    /// Plans these samples. Returns the names of the new shards with those of their samples.
    fn plan(names: &[&str], cut: Cut, samples: &[Sample]) -> Result<Vec<(String, Vec<String>)>, SortError> {
        let mut planner =
            Planner::new(names.iter().map(|text| OutputNames::parse(text).unwrap()), ".tar", cut);
        samples.iter().try_for_each(|sample| planner.push(sample.clone(), sample.name()))?;
        planner.finish()?;
        let (plan, directory) = planner.take();
        let mut entries = BlockReader::<Planned>::default();
        entries.feed(&directory);
        let mut shards = Vec::new();
        while let Some(shard) = entries.read()? {
            let mut part = BlockReader::<Sample>::default();
            part.feed(&plan[shard.at as usize..(shard.at + shard.len) as usize]);
            let own: Vec<String> =
                std::iter::from_fn(|| Some(part.read().unwrap()?.name().to_owned())).collect();
            assert_eq!(own.len() as u64, shard.samples);
            shards.push((shard.name, own));
        }
        assert_eq!(planner.ended().len(), shards.len());
        Ok(shards)
    }

    fn expect(got: Result<Vec<(String, Vec<String>)>, SortError>, expected: &[(&str, &[&str])]) {
        let got = got.unwrap();
        let got: Vec<(&str, Vec<&str>)> =
            got.iter().map(|(name, own)| (name.as_str(), own.iter().map(String::as_str).collect())).collect();
        assert_eq!(got, expected.iter().map(|(name, own)| (*name, own.to_vec())).collect::<Vec<_>>());
    }

    #[test]
    fn shards_are_cut_by_size() {
        let samples: Vec<Sample> =
            [("a", 6), ("b", 5), ("c", 20), ("d", 1)].map(|(name, size)| sample(0, name, size)).into();
        let by_content = plan(&["s-{0..9}"], Cut::AtLeast(10), &samples);
        expect(by_content, &[("s-0.tar", &["a", "b"]), ("s-1.tar", &["c"]), ("s-2.tar", &["d"])]);
        assert_eq!(plan(&["s-{0..1}"], Cut::AtLeast(10), &samples), Err(SortError::TooFewNames(2)));
        expect(plan(&["s-{0..1}"], Cut::AtLeast(10), &[]), &[]);
    }

    #[test]
    fn equal_names_count_only_within_a_new_shard() {
        let mut planner = Planner::new([OutputNames::parse("s-%d").unwrap()], ".tar", Cut::AtLeast(3));
        for name in ["a", "b", "c", "a", "b", "a", "b"] {
            planner.push(sample(0, name, 1), name).unwrap();
        }
        let Gaps { count, first } = planner.duplicates();
        assert_eq!((*count, first[0].name.as_str()), (1, "s-1.tar/a"));
    }

    #[test]
    fn groups_have_shards_of_their_own() {
        let samples = [
            sample(0, "a", 100),
            sample(0, "b", 100),
            sample(0, "c", 9000),
            sample(2, "d", 1),
            sample(2, "e", 1),
        ];
        let names = ["x-%d.tar", "y-%d", "z-%d"];
        let expected: &[(&str, &[&str])] =
            &[("x-0.tar", &["a", "b"]), ("x-1.tar", &["c"]), ("z-0.tar", &["d", "e"])];
        expect(plan(&names, Cut::AtMost(1300), &samples), expected);
        let same = plan(&["x-%d.tar", "y-%d", "x-{0..9}"], Cut::AtMost(1300), &samples);
        assert_eq!(same, Err(SortError::SameName("x-0.tar".into())));
    }
}
