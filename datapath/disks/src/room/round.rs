//! One round of eviction: frees a number of bytes on some disks, which share a file system or a budget.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join_all, try_join_all};
use weir_cluster::{ClusterView, hrw};
use weir_store::{Change, StoreError};
use weir_types::{BlocksId, ObjectName, limits};

use super::budget::Budget;
use super::partial::drop_if_empty;
use super::policy::Rank;
use super::queue::{Ask, Need};
use super::stretches::Stretches;
use super::survey::{Candidate, Opened, Part, Partial, Survey, on_disk};
use super::{fetching_since_ms, now_ms};
use crate::change::change_by_name;
use crate::handles::Volumes;
use crate::locks::NameLocks;

/// The disks and names of a round.
pub(super) struct Round<'r> {
    pub(super) volumes: &'r Volumes,
    pub(super) moves: &'r NameLocks,
    pub(super) view: &'r ClusterView,
    pub(super) disks: &'r [Opened<'r>],
    /// Sorted by their stored buckets.
    pub(super) parts: Vec<Part>,
    /// The budget that the round is for; `None` if it is for a file system.
    pub(super) budget: Option<&'r Budget>,
    pub(super) goal: Goal,
}

/// How much a round frees. All numbers are bytes.
pub(super) struct Goal {
    pub(super) used: u64,
    /// The size of the file system, or the share of the budget.
    pub(super) total: u64,
    /// The round ends when the used bytes and the requests together are down to this mark.
    pub(super) end: u64,
    /// Idle copies that were not read for `lru.dont_evict_time` go down to this mark.
    pub(super) low: u64,
    /// This much of the copies that were read within `lru.dont_evict_time` stays. So a disk that other data keeps
    /// above the watermark still caches a little.
    pub(super) kept: u64,
    /// The requests, with the number of each.
    pub(super) asks: Vec<(Ask, u64)>,
}

impl Goal {
    pub(super) fn need(&self) -> Need {
        self.asks.iter().map(|(ask, _)| ask.need).max().unwrap_or(Need::Fill)
    }

    /// The used bytes, if all requests of at most `bytes_max` were met.
    pub(super) fn wanted(&self, bytes_max: u64) -> u64 {
        let asks = self.asks.iter().filter(|(ask, _)| ask.bytes <= bytes_max);
        asks.fold(self.used, |sum, (ask, count)| sum.saturating_add(ask.bytes.saturating_mul(*count)))
    }
}

/// The result of a round.
#[derive(Default)]
pub(super) struct Freed {
    pub(super) bytes: u64,
    /// Requests of this many bytes and more cannot be met.
    pub(super) refused_bytes: Option<u64>,
}

impl Round<'_> {
    /// Runs the round. `stretches` has an entry for each disk.
    pub(super) async fn run(&self, stretches: &mut [Stretches]) -> Result<Freed, StoreError> {
        let goal = &self.goal;
        stretches.iter_mut().for_each(Stretches::begin_round);
        let (mut freed, mut bytes_max) = (Freed::default(), u64::MAX);
        let needed = |bytes_max| goal.wanted(bytes_max).saturating_sub(goal.end);
        let most = needed(u64::MAX).max(goal.used.saturating_sub(goal.low));
        let stale_ms = u64::try_from(self.view.config.lru.dont_evict_time.as_millis()).unwrap_or(u64::MAX);
        let stale_ms = now_ms().saturating_sub(stale_ms);
        while freed.bytes < needed(bytes_max) {
            let survey = Survey {
                view: self.view,
                parts: &self.parts,
                held_since_ms: fetching_since_ms(self.view)
                    .filter(|_| goal.need() < Need::Write)
                    .unwrap_or(u64::MAX),
                bytes: most - freed.bytes,
            };
            let surveys = self.disks.iter().enumerate().zip(stretches.iter_mut());
            let found =
                try_join_all(surveys.map(|(disk, stretches)| self.survey(&survey, disk, stretches))).await?;
            let mut candidates = Vec::from_iter(found.into_iter().flatten());
            candidates.sort_unstable();
            let mut left: u64 = stretches.iter().map(|stretches| stretches.popularity().bytes()).sum();
            if stretches.iter().all(Stretches::is_one) {
                // No copy goes for a request that would not fit without all of them.
                bytes_max = goal.total.saturating_add(left + freed.bytes).saturating_sub(goal.used);
            }
            let mut planned = freed.bytes;
            let goes = |candidate: &Candidate| {
                let is_stale = candidate.past.read_ms <= stale_ms || candidate.rank.1 <= Rank::Unwanted;
                let is_needed = planned < needed(bytes_max) && (is_stale || left > goal.kept);
                let is_useless = is_stale && !candidate.rank.0 && candidate.rank.1 <= Rank::Idle(u64::MAX);
                let goes = is_needed || (is_useless && planned < goal.used.saturating_sub(goal.low));
                if goes {
                    planned += self.weight(candidate.bytes);
                    left = left.saturating_sub(on_disk(candidate.bytes));
                }
                goes
            };
            candidates.retain(goes);
            let by_disk = (0..self.disks.len()).map(|at| self.evict(&survey, at, &candidates));
            let bytes: u64 = try_join_all(by_disk).await?.into_iter().sum();
            freed.bytes += bytes;
            if bytes == 0 && freed.bytes < needed(bytes_max) {
                return Ok(Freed { refused_bytes: Some(0), ..freed });
            }
        }
        let is_refused = goal.asks.iter().any(|(ask, _)| ask.bytes > bytes_max);
        Ok(Freed { refused_bytes: is_refused.then(|| bytes_max + 1), ..freed })
    }

    /// The bytes that an eviction frees: a budget counts sizes, and a file system counts its blocks.
    fn weight(&self, bytes: u64) -> u64 {
        if self.budget.is_some() { bytes } else { on_disk(bytes) }
    }

    /// The candidates of the next stretch of a disk that has any.
    async fn survey(
        &self,
        survey: &Survey<'_>,
        disk: (usize, &Opened<'_>),
        stretches: &mut Stretches,
    ) -> Result<Vec<Candidate>, StoreError> {
        let room = &disk.1.disk.room;
        let mut order = self.budget.map_or(&room.trend, |budget| &budget.trend).order(now_ms());
        let latest_fill = room.latest_fill.lock().clone();
        let mut candidates = Vec::new();
        while candidates.is_empty()
            && let Some(after) = stretches.next(&order, latest_fill.as_ref())
        {
            order.hot_reads = stretches.popularity().hot_reads();
            let mut all = survey.run(disk, &order, after.as_ref()).await?;
            stretches.note(after.clone(), all.last.take(), all.found);
            if std::mem::replace(&mut order.hot_reads, stretches.popularity().hot_reads()) != order.hot_reads
            {
                // The copies have changed so much since the last survey that others are hot.
                all = survey.run(disk, &order, after.as_ref()).await?;
            }
            candidates = all.candidates.into_vec();
            self.check(disk, all.partials.into_values(), &mut candidates).await?;
        }
        Ok(candidates)
    }

    /// Evicts the candidates of one disk, in batches. Returns the bytes freed.
    async fn evict(&self, survey: &Survey<'_>, at: usize, all: &[Candidate]) -> Result<u64, StoreError> {
        let own = Vec::from_iter(all.iter().filter(|candidate| candidate.disk == at));
        let (mut freed, mut partials) = (0, BTreeSet::new());
        for batch in own.chunks(limits::EVICTIONS_TOGETHER_MAX) {
            self.disks[at].expect_in_service()?;
            let done = join_all(batch.iter().map(|candidate| self.evict_one(survey, candidate))).await;
            let mut counts: BTreeMap<usize, (u64, u64)> = BTreeMap::new();
            for (candidate, _) in batch.iter().zip(done).filter(|(_, is_evicted)| *is_evicted) {
                let is_block = self.parts[candidate.part].has_blocks();
                let (objects, bytes) = counts.entry(candidate.part).or_default();
                (*objects, *bytes) = (*objects + u64::from(!is_block), *bytes + candidate.bytes);
                freed += self.weight(candidate.bytes);
                if let Some((object, id, _)) = BlocksId::of_name(&candidate.name).filter(|_| is_block) {
                    partials.insert(Partial { part: candidate.part, object: object.to_owned(), id });
                }
            }
            for (part, (objects, bytes)) in counts {
                self.view.ledger.evicted(&self.parts[part].remote, objects, bytes);
            }
        }
        for partial in &partials {
            self.disks[at].expect_in_service()?;
            drop_if_empty(
                self.volumes,
                self.moves,
                &self.parts[partial.part].remote,
                &partial.object,
                partial.id,
            )
            .await;
        }
        Ok(freed)
    }

    /// Evicts a candidate, unless it was pinned or has gained in value since the survey. Returns whether it did.
    async fn evict_one(&self, survey: &Survey<'_>, candidate: &Candidate) -> bool {
        let (part, room) = (&self.parts[candidate.part], &self.disks[candidate.disk].disk.room);
        let (Ok(name), Some(view)) = (ObjectName::new(&candidate.name), self.moves.view()) else {
            return false;
        };
        let digest = hrw::object_digest(&part.stored, &candidate.name);
        let past = room.history.past(digest).filter(|past| past.read_ms > candidate.past.read_ms);
        let is_wanted = match candidate.rank.1 {
            Rank::Idle(_) if self.goal.need() < Need::Write => past.is_some(),
            _ => past.is_some_and(|past| survey.is_held(past)),
        };
        let object = part.object_of(&candidate.name).unwrap_or_default();
        if candidate.rank.1 != Rank::Garbage && (is_wanted || view.cache.of(&part.remote, object).pinned) {
            return false;
        }
        let change = Change::Evict { bucket: part.stored.clone(), name };
        if let Err(error) = change_by_name(self.volumes, self.moves, change).await {
            tracing::debug!(bucket = %part.remote, name = candidate.name, "not evicted: {error}");
            return false;
        }
        room.history.evict(digest, past.unwrap_or(candidate.past));
        let name = &candidate.name;
        let budgets = room.budgets.load();
        let covering = budgets.iter().filter(|budget| budget.covers(&part.stored, name));
        covering.for_each(|budget| budget.correct(candidate.bytes, 0));
        true
    }
}
