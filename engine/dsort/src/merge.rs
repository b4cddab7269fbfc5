//! Merges sorted runs into one order.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use crate::{BlockReader, Sample, SortError};

/// Compares two samples. Samples with equal keys are ordered by shard name, then by position in the shard, so that a
/// sort is reproducible.
fn compare(a: &Sample, b: &Sample, decreasing: bool) -> Ordering {
    let keys = || if decreasing { b.key.cmp(&a.key) } else { a.key.cmp(&b.key) };
    let places = || (&a.shard.name, a.place).cmp(&(&b.shard.name, b.place));
    a.group.cmp(&b.group).then_with(keys).then_with(places)
}

/// Sorts the samples of one run.
pub fn sort(samples: &mut [Sample], decreasing: bool) {
    samples.sort_unstable_by(|a, b| compare(a, b, decreasing));
}

/// A run's first unmerged sample.
struct Head {
    sample: Sample,
    run: usize,
    decreasing: bool,
}

impl Ord for Head {
    /// The heap gives the greatest first, so the order is reversed.
    fn cmp(&self, other: &Self) -> Ordering {
        compare(&other.sample, &self.sample, self.decreasing).then_with(|| other.run.cmp(&self.run))
    }
}
impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl PartialEq for Head {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}
impl Eq for Head {}

/// A run that is being read.
#[derive(Default)]
struct Run {
    reader: BlockReader<Sample>,
    /// Whether all its bytes were fed.
    is_complete: bool,
}

/// The next step of a merge.
#[derive(Debug, PartialEq, Eq)]
pub enum Merged {
    /// The next sample.
    Next(Sample),
    /// These runs must be fed first.
    Needs(Vec<usize>),
    /// All runs are merged.
    End,
}

/// A merge in progress.
pub struct Merge {
    runs: Vec<Run>,
    heads: BinaryHeap<Head>,
    /// Runs whose first sample is not in the heap.
    headless: Vec<usize>,
    decreasing: bool,
}

impl Merge {
    /// A merge of this many runs.
    pub fn new(runs: usize, decreasing: bool) -> Self {
        let headless = (0..runs).collect();
        let runs = std::iter::repeat_with(Run::default).take(runs).collect();
        Self { runs, heads: BinaryHeap::new(), headless, decreasing }
    }

    /// Adds the next bytes of a run. An empty slice marks the end of the run.
    pub fn feed(&mut self, run: usize, bytes: &[u8]) {
        if let Some(run) = self.runs.get_mut(run) {
            run.is_complete |= bytes.is_empty();
            run.reader.feed(bytes);
        }
    }

    /// The next sample in order, or the runs that must be fed.
    pub fn step(&mut self) -> Result<Merged, SortError> {
        let mut needs = Vec::new();
        while let Some(number) = self.headless.pop() {
            let Some(run) = self.runs.get_mut(number) else { continue };
            match run.reader.read()? {
                Some(sample) => self.heads.push(Head { sample, run: number, decreasing: self.decreasing }),
                None if run.is_complete => run.reader.finish()?,
                None => needs.push(number),
            }
        }
        if !needs.is_empty() {
            self.headless.clone_from(&needs);
            return Ok(Merged::Needs(needs));
        }
        let Some(head) = self.heads.pop() else { return Ok(Merged::End) };
        self.headless.push(head.run);
        Ok(Merged::Next(head.sample))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::{BlockWriter, InputShard, Member};

    fn sample(group: u32, key: u8, shard: u8, place: u32) -> Sample {
        let shard = Arc::new(InputShard { name: format!("s{shard}"), ..InputShard::default() });
        let members =
            vec![Member { name: format!("{key}-{place}"), position: crate::Position::ByName, size: 1 }];
        Sample { group, key: vec![key], shard, place, members }
    }

    proptest! {
        #[test]
        fn runs_merge_to_the_order_of_all(
            keys in prop::collection::vec((0..2u32, any::<u8>(), 0..5u8), 0..300),
            runs in 1..7usize,
            piece in 1..200usize,
            decreasing: bool,
        ) {
            let mut all: Vec<Sample> =
                keys.iter().zip(0..).map(|((group, key, shard), place)| sample(*group, *key, *shard, place)).collect();
            let files: Vec<Vec<u8>> = (0..runs).map(|run| {
                let mut own: Vec<Sample> = all.iter().skip(run).step_by(runs).cloned().collect();
                sort(&mut own, decreasing);
                let mut writer = BlockWriter::default();
                own.iter().for_each(|sample| writer.push(sample).unwrap());
                writer.end_block();
                writer.take()
            }).collect();
            let mut pieces: Vec<_> = files.iter().map(|file| file.chunks(piece)).collect();
            let mut merge = Merge::new(runs, decreasing);
            let mut got = Vec::new();
            loop {
                match merge.step().unwrap() {
                    Merged::Next(sample) => got.push(sample),
                    Merged::Needs(needs) => {
                        needs.into_iter().for_each(|run| merge.feed(run, pieces[run].next().unwrap_or_default()));
                    }
                    Merged::End => break,
                }
            }
            sort(&mut all, decreasing);
            prop_assert_eq!(got, all);
        }
    }
}
