//! Divides the names of a disk into stretches that one survey can read, and chooses the next stretch. So the work for
//! each evicted copy is bounded, however many names the disk has. Most disks have one stretch.

use weir_types::Bucket;

use super::policy::{Order, Popularity};

/// A bucket and a name in it. Positions are ordered as surveys read them.
pub(super) type Position = (Bucket, String);

#[derive(Clone, Default)]
struct Stretch {
    /// The stretch has the names after this position, up to the next stretch. `None`: from the first name on.
    after: Option<Position>,
    found: Found,
}

/// The result of the last survey of a stretch.
#[derive(Clone, Copy, Default)]
pub(super) struct Found {
    /// No copy that the policy would give up was last read before this time, in milliseconds since 1970.
    pub(super) oldest_ms: u64,
    pub(super) popularity: Popularity,
    /// Whether the current round has found nothing to evict here.
    pub(super) is_spent: bool,
}

/// The stretches of a disk, in order. There is always a first one.
pub(super) struct Stretches(Vec<Stretch>);

impl Default for Stretches {
    fn default() -> Self {
        Self(vec![Stretch::default()])
    }
}

impl Stretches {
    pub(super) fn begin_round(&mut self) {
        self.0.iter_mut().for_each(|stretch| stretch.found.is_spent = false);
    }

    /// The start of the stretch to survey next; `None` if all are spent. Idle copies are most likely in the stretch
    /// with the oldest one, and new copies in the stretch of the latest fill.
    pub(super) fn next(&self, order: &Order, latest_fill: Option<&Position>) -> Option<Option<Position>> {
        let open = |stretch: &&Stretch| !stretch.found.is_spent;
        let oldest = self.0.iter().filter(open).min_by_key(|stretch| stretch.found.oldest_ms)?;
        let filled = self.0.iter().rfind(|stretch| stretch.after.as_ref() < latest_fill).filter(open);
        let is_due = oldest.found.oldest_ms == 0 || order.is_idle(oldest.found.oldest_ms);
        Some(filled.filter(|_| !is_due).unwrap_or(oldest).after.clone())
    }

    /// Notes a survey of the names after `after`, up to `last`. Without `last`, the survey has reached the end.
    pub(super) fn note(&mut self, after: Option<Position>, last: Option<Position>, found: Found) {
        let rest = last.as_ref().and_then(|last| {
            let around = self.0.iter().rfind(|stretch| stretch.after.as_ref() <= Some(last))?;
            // The names of a stretch that the survey has read from its start are not counted twice.
            let found = if around.after == after { Found::default() } else { around.found };
            Some(Stretch { after: Some(last.clone()), found })
        });
        self.0.retain(|stretch| stretch.after < after || (last.is_some() && stretch.after > last));
        let at = self.0.partition_point(|stretch| stretch.after < after);
        self.0.splice(at..at, [Stretch { after, found }].into_iter().chain(rest));
    }

    /// The copies of all stretches, as far as they were surveyed.
    pub(super) fn popularity(&self) -> Popularity {
        self.0.iter().fold(Popularity::default(), |all, stretch| all.merge(&stretch.found.popularity))
    }

    /// Whether the last survey has read all names.
    pub(super) fn is_one(&self) -> bool {
        self.0.len() == 1
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use weir_types::{BucketName, Provider};

    use super::super::policy::Trend;
    use super::*;

    /// Surveys of 100 names evict 10 each. The oldest 300 of 2000 names are in the middle.
    #[test]
    fn surveys_find_the_oldest_names_with_bounded_work() {
        let bucket = Bucket::global(Provider::Aws, BucketName::new("b").unwrap());
        let read_ms = |n: u64| if (900..1200).contains(&n) { 10 } else { 5000 + n };
        let mut names =
            BTreeMap::from_iter((0..2000).map(|n| ((bucket.clone(), format!("{n:04}")), read_ms(n))));
        let (mut stretches, order) = (Stretches::default(), Trend::default().order(10_000));
        let mut surveys = 0;
        while names.values().any(|read_ms| *read_ms == 10) {
            let after = stretches.next(&order, None).unwrap();
            let rest = names.iter().filter(|(name, _)| Some(*name) > after.as_ref());
            let mut read = Vec::from_iter(rest.take(100).map(|(name, read_ms)| (*read_ms, name.clone())));
            let last = read.get(99).map(|(_, name)| name.clone());
            read.sort();
            let oldest_ms = read.first().map_or(10_000, |(read_ms, _)| *read_ms);
            stretches.note(after, last, Found { oldest_ms, ..Found::default() });
            names.retain(|name, _| read.iter().take(10).all(|(_, evicted)| evicted != name));
            surveys += 1;
        }
        // One lap over all names, then 30 surveys for the oldest and a few in vain.
        assert!(surveys <= 21 + 30 + 5 && stretches.0.len() <= 25, "{surveys}, {}", stretches.0.len());
        assert!(stretches.0.is_sorted_by(|one, next| one.after < next.after));
    }
}
