//! Which samples a rank reads in each step of an epoch.
//!
//! An epoch is one permutation of all samples, and each step divides its next positions among the ranks. So the
//! progress of a whole job is one position, from which any number of ranks can continue.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Rounds of the Feistel network, an even number. Saved positions depend on the permutation, so it must never change.
const ROUNDS: u64 = 12;
/// Narrower halves would make the shuffle of a tiny dataset visibly uneven.
const HALF_BITS_MIN: u32 = 4;

/// One rank's share of a range of positions.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// The number of samples in the dataset.
    pub samples: u64,
    /// The seed and the epoch, or `None` for the dataset's own order.
    pub shuffle: Option<(u64, u64)>,
    /// The positions that all ranks together read, within `0..samples`.
    pub positions: Range<u64>,
    /// Samples of one rank in a full step, at least 1.
    pub batch_size: u64,
    /// This rank, below `ranks`.
    pub rank: u64,
    /// The number of ranks.
    pub ranks: u64,
}

impl Schedule {
    /// The number of steps, which is the same for all ranks.
    pub fn steps(&self) -> u64 {
        (self.positions.end - self.positions.start).div_ceil(self.batch_size * self.ranks)
    }

    /// The position at which a step begins.
    pub fn position(&self, step: u64) -> u64 {
        let (Range { start, end }, full) = (self.positions.clone(), self.batch_size * self.ranks);
        let position = end.min(start + step * full);
        match end - position {
            // A rank without a batch would stall the others, so the last two steps share their samples.
            rest if (1..self.ranks).contains(&rest) && step > 0 && self.batch_size > 1 => {
                end - (full + rest) / 2
            }
            _ => position,
        }
    }

    /// This rank's samples in a step.
    pub fn batch(&self, step: u64) -> Vec<u64> {
        let positions = self.position(step) + self.rank..self.position(step + 1);
        positions.step_by(self.ranks as usize).map(|position| self.sample(position)).collect()
    }

    /// Permutes without a table: a Feistel network over a power of two, repeated until its result is in range.
    fn sample(&self, mut position: u64) -> u64 {
        let Some((seed, epoch)) = self.shuffle else { return position };
        let bits = (self.samples.ilog2() + 1).max(2 * HALF_BITS_MIN);
        let right_bits = bits / 2;
        // The halves may differ by a bit, and change places in each round.
        let masks = [bits - right_bits, right_bits].map(|bits| (1 << bits) - 1);
        loop {
            let (mut left, mut right) = (position >> right_bits, position & masks[1]);
            for round in 0..ROUNDS {
                let input = [(round << 32 | right).to_le_bytes(), epoch.to_le_bytes(), seed.to_le_bytes()];
                let noise = xxh3_64_with_seed(input.as_flattened(), 0) & masks[round as usize % 2];
                (left, right) = (right, left ^ noise);
            }
            position = left << right_bits | right;
            if position < self.samples {
                return position;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(samples: u64, epoch: u64) -> Schedule {
        Schedule {
            samples,
            shuffle: Some((1, epoch)),
            positions: 0..samples,
            batch_size: samples,
            rank: 0,
            ranks: 1,
        }
    }

    /// The samples of all ranks in the first steps.
    fn consume(job: &Schedule, steps: u64) -> Vec<u64> {
        let can_be_even = job.batch_size > 1 && job.positions.end - job.positions.start >= job.ranks;
        let sizes = u64::from(can_be_even)..=job.batch_size;
        let batches = (0..steps * job.ranks)
            .map(|n| Schedule { rank: n % job.ranks, ..job.clone() }.batch(n / job.ranks));
        batches.inspect(|batch| assert!(sizes.contains(&(batch.len() as u64)), "{job:?}")).flatten().collect()
    }

    #[test]
    fn a_resume_at_any_step_with_other_ranks_gives_each_sample_once() {
        for samples in (1..27).chain([256, 257]) {
            for (batch_size, ranks) in [(1, 7), (2, 4), (3, 8)] {
                let first = Schedule { batch_size, ranks, ..whole(samples, 0) };
                for step in 0..=first.steps() {
                    let second =
                        Schedule { positions: first.position(step)..samples, ranks: 3, ..first.clone() };
                    let mut seen = [consume(&first, step), consume(&second, second.steps())].concat();
                    seen.sort_unstable();
                    assert!(seen.into_iter().eq(0..samples), "{second:?}");
                }
            }
        }
    }

    #[test]
    fn neighbours_come_independently_from_the_whole_dataset() {
        let (mut pairs, batch) = ([0; 16], Schedule { batch_size: 16_000, ..whole(10_000_000, 0) }.batch(0));
        batch.chunks(2).for_each(|pair| pairs[(pair[0] / 2_500_000 * 4 + pair[1] / 2_500_000) as usize] += 1);
        assert!(pairs.iter().all(|count| (420..580).contains(count)), "{pairs:?}");
    }

    #[test]
    fn the_permutation_of_saved_checkpoints_stays() {
        assert_eq!(
            [whole(8, 0).batch(0), whole(8, 1).batch(0)],
            [[5, 1, 0, 2, 7, 6, 4, 3], [4, 0, 2, 1, 5, 3, 7, 6]]
        );
    }
}
