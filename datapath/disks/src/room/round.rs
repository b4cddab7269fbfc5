//! One round of eviction: frees a number of bytes on some disks, which share a file system or a budget. Each
//! disk's walker surveys and evicts its own copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use weir_cluster::{ClusterView, hrw};
use weir_store::{Change, StoreError};
use weir_types::{BlocksId, ObjectName, limits};

use super::budget::Budget;
use super::partial::update_header;
use super::policy::Rank;
use super::queue::{Ask, Need};
use super::stretches::Stretches;
use super::survey::{Candidate, Opened, Part, Partial, Survey, Tier, on_disk};
use super::{FILE_BYTES, fetching_since_ms, now_ms, segments, uploads};
use crate::background::{Crew, Walker};
use crate::change::change_by_name;
use crate::set::Disk;

/// The disks and names of a round.
pub(super) struct Round {
    pub(super) view: Arc<ClusterView>,
    pub(super) disks: Vec<Disk>,
    /// Sorted by their stored buckets.
    pub(super) parts: Vec<Part>,
    /// The budget that the round is for; `None` if it is for a file system.
    pub(super) budget: Option<Arc<Budget>>,
    pub(super) goal: Goal,
}

/// How much a round frees. All numbers are bytes.
pub(super) struct Goal {
    pub(super) used: u64,
    /// The size of the file system, or the share of the budget.
    pub(super) total: u64,
    /// The round ends when the used bytes and the requests together are down to this mark.
    pub(super) end: u64,
    /// Pinned copies go only until this mark is reached, and only for [`Need::Store`].
    pub(super) end_of_pins: u64,
    /// Whether the round frees inodes. Each file then counts as [`FILE_BYTES`].
    pub(super) counts_files: bool,
    /// Idle copies that were not read for `lru.dont_evict_time` go down to this mark.
    pub(super) low: u64,
    /// This much of the copies that were read within `lru.dont_evict_time` stays. So a disk that other data keeps
    /// above the watermark still caches a little.
    pub(super) kept: u64,
    /// The requests, with the number of each.
    pub(super) asks: Vec<(Ask, u64)>,
}

impl Goal {
    /// The goal for a request with [`Need::Spare`].
    pub(super) fn of_spare(ask: Ask, used: u64, total: u64, end: u64) -> Self {
        Self {
            used,
            total,
            end,
            end_of_pins: end,
            counts_files: false,
            low: used,
            kept: 0,
            asks: vec![(ask, 1)],
        }
    }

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

/// The bytes of all copies and uploads that the surveys have seen.
fn evictable(stretches: &[Stretches], candidates: &[Candidate]) -> u64 {
    let uploads = candidates.iter().filter(|one| one.upload.is_some()).map(|one| one.bytes);
    stretches.iter().map(|stretches| stretches.popularity().bytes()).chain(uploads).sum()
}

impl Round {
    /// Runs the round. `stretches` has an entry for each disk.
    pub(super) async fn run(
        self: &Arc<Self>,
        crew: &Crew,
        stretches: &mut [Stretches],
    ) -> Result<Freed, StoreError> {
        let goal = &self.goal;
        stretches.iter_mut().for_each(Stretches::begin_round);
        let (mut freed, mut bytes_max) = (Freed::default(), u64::MAX);
        let needed = |bytes_max| goal.wanted(bytes_max).saturating_sub(goal.end);
        let needed_of_pins = |bytes_max| goal.wanted(bytes_max).saturating_sub(goal.end_of_pins);
        let most = needed(u64::MAX).max(goal.used.saturating_sub(goal.low));
        let stale_ms = now_ms().saturating_sub(self.question(0).in_use_ms());
        while freed.bytes < needed(bytes_max) {
            let mut candidates = self
                .survey_all(crew, if goal.counts_files { u64::MAX } else { most - freed.bytes }, stretches)
                .await?;
            candidates.sort_unstable();
            let mut left = evictable(stretches, &candidates);
            if stretches.iter().all(Stretches::is_one) {
                // No copy goes for a request that would not fit without all of them.
                bytes_max = goal.total.saturating_add(left + freed.bytes).saturating_sub(goal.used);
            }
            let mut planned = freed.bytes;
            let goes = |candidate: &Candidate| {
                let is_stale = candidate.past.read_ms <= stale_ms || candidate.rank.1 <= Rank::Unwanted;
                let is_in_use = candidate.rank.1 > Rank::Idle(u64::MAX) && goal.need() == Need::Spare;
                let may_go = !is_in_use && (is_stale || left > goal.kept) || candidate.rank.0 == Tier::Extra;
                let needed = if candidate.rank.0 == Tier::Pinned {
                    needed_of_pins(bytes_max)
                } else {
                    needed(bytes_max)
                };
                let is_needed = planned < needed && may_go;
                let is_useless =
                    is_stale && candidate.rank.0 < Tier::Last && candidate.rank.1 <= Rank::Idle(u64::MAX);
                let goes = is_needed || (is_useless && planned < goal.used.saturating_sub(goal.low));
                if goes {
                    planned += self.weight(candidate.bytes);
                    left = left.saturating_sub(on_disk(candidate.bytes));
                }
                goes
            };
            candidates.retain(goes);
            let bytes = self.evict_all(crew, candidates, stretches).await?;
            freed.bytes += bytes;
            if bytes == 0 && freed.bytes < needed(bytes_max) {
                if goal.need() == Need::Store && freed.bytes >= needed_of_pins(bytes_max) {
                    break;
                }
                return Ok(Freed { refused_bytes: Some(0), ..freed });
            }
        }
        let is_refused = goal.asks.iter().any(|(ask, _)| ask.bytes > bytes_max);
        Ok(Freed { refused_bytes: is_refused.then(|| bytes_max + 1), ..freed })
    }

    /// Surveys the disks without evicting, and returns the bytes that a round could free at least.
    pub(super) async fn estimate(
        self: &Arc<Self>,
        crew: &Crew,
        stretches: &mut [Stretches],
    ) -> Result<u64, StoreError> {
        stretches.iter_mut().for_each(Stretches::begin_round);
        let candidates = self.survey_all(crew, 1, stretches).await?;
        Ok(evictable(stretches, &candidates))
    }

    /// The first candidates of each disk, which have `bytes` together.
    async fn survey_all(
        self: &Arc<Self>,
        crew: &Crew,
        bytes: u64,
        stretches: &mut [Stretches],
    ) -> Result<Vec<Candidate>, StoreError> {
        let surveys =
            self.disks.iter().zip(stretches).enumerate().map(|(at, (disk, stretches))| async move {
                let (round, mut own) = (self.clone(), std::mem::take(stretches));
                let surveyed = Opened::on_walker(crew, disk.clone(), move |disk| async move {
                    let found = round.survey(&round.question(bytes), (at, &disk), &mut own).await;
                    Ok((found, own))
                });
                let (found, own) = surveyed.await?;
                *stretches = own;
                found
            });
        let found: Result<Vec<_>, _> = join_all(surveys).await.into_iter().collect();
        Ok(found?.into_iter().flatten().collect())
    }

    /// Evicts the candidates of all disks at once. Returns the bytes freed.
    async fn evict_all(
        self: &Arc<Self>,
        crew: &Crew,
        all: Vec<Candidate>,
        stretches: &[Stretches],
    ) -> Result<u64, StoreError> {
        let mut by_disk: BTreeMap<usize, Vec<Candidate>> = BTreeMap::new();
        all.into_iter().for_each(|candidate| by_disk.entry(candidate.disk).or_default().push(candidate));
        let evictions = by_disk.into_iter().map(|(at, own)| {
            let (round, hot_reads) = (self.clone(), stretches[at].popularity().hot_reads());
            Opened::on_walker(crew, self.disks[at].clone(), move |disk| async move {
                if round.budget.is_some() || round.goal.counts_files {
                    return round.evict(&disk, &own).await;
                }
                let mut order = disk.disk.room.trend.order(now_ms());
                order.hot_reads = hot_reads;
                let (own, emptied) = segments::widen((&round.question(0), &order), &disk, own).await;
                let freed = round.evict(&disk, &own).await;
                segments::free(&disk, &round.parts[0], &emptied).await;
                freed
            })
        });
        join_all(evictions).await.into_iter().sum()
    }

    fn question(&self, bytes: u64) -> Survey<'_> {
        let keeps_awaited = self.goal.need() < Need::Write;
        let fetching_ms = fetching_since_ms(&self.view).filter(|_| keeps_awaited);
        let (held_since_ms, takes_pins) = (fetching_ms.unwrap_or(u64::MAX), self.goal.need() == Need::Store);
        let page_bytes_max = self.goal.total / limits::MEMBER_PAGE_PARTS / self.disks.len().max(1) as u64;
        Survey {
            view: &self.view,
            parts: &self.parts,
            held_since_ms,
            keeps_awaited,
            takes_pins,
            needs_files: self.goal.counts_files,
            page_bytes_max,
            bytes,
        }
    }

    /// The bytes that an eviction frees: a budget counts sizes, and a file system counts its blocks.
    fn weight(&self, bytes: u64) -> u64 {
        match self.budget {
            Some(_) => bytes,
            None if self.goal.counts_files => FILE_BYTES,
            None => on_disk(bytes),
        }
    }

    /// The candidates of the next stretch of a disk that has any.
    async fn survey(
        &self,
        survey: &Survey<'_>,
        disk: (usize, &Opened),
        stretches: &mut Stretches,
    ) -> Result<Vec<Candidate>, StoreError> {
        let room = &disk.1.disk.room;
        let mut order = self.budget.as_ref().map_or(&room.trend, |budget| &budget.trend).order(now_ms());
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
        if self.budget.is_none() {
            // An upload that cannot be read must not stop the eviction of other data.
            match uploads::candidates(survey, disk).await {
                Ok(found) => candidates.extend(found),
                Err(error) => tracing::debug!("uploads are not evicted: {error}"),
            }
        }
        Ok(candidates)
    }

    /// Evicts the candidates of one disk, in batches. Returns the bytes freed.
    async fn evict(&self, disk: &Opened, own: &[Candidate]) -> Result<u64, StoreError> {
        let survey = self.question(0);
        let (mut freed, mut partials) = (0, BTreeSet::new());
        if own.iter().any(|candidate| matches!(candidate.rank.1, Rank::Surplus(_) | Rank::Valued(_))) {
            self.budget.as_ref().map_or(&disk.disk.room.crowded, |budget| &budget.crowded).begin(now_ms());
        }
        for batch in own.chunks(limits::EVICTIONS_TOGETHER_MAX) {
            disk.expect_in_service()?;
            let done = join_all(batch.iter().map(|candidate| self.evict_one(disk, &survey, candidate))).await;
            let mut counts: BTreeMap<usize, (u64, u64)> = BTreeMap::new();
            for (candidate, _) in batch.iter().zip(done).filter(|(_, is_evicted)| *is_evicted) {
                let is_block = self.parts[candidate.part].has_blocks();
                let is_object = !is_block && candidate.upload.is_none();
                let (objects, bytes) = counts.entry(candidate.part).or_default();
                (*objects, *bytes) = (*objects + u64::from(is_object), *bytes + candidate.bytes);
                freed += candidate.space.unwrap_or(self.weight(candidate.bytes));
                if let Some((object, id, _)) = BlocksId::of_name(&candidate.name).filter(|_| is_block) {
                    partials.insert(Partial { part: candidate.part, object: object.to_owned(), id });
                }
            }
            for (part, (objects, bytes)) in
                counts.into_iter().filter(|(at, _)| self.parts[*at].remote.is_remote())
            {
                self.view.ledger.evicted(&self.parts[part].remote, objects, bytes);
            }
        }
        let Walker { volumes, state, .. } = &*disk.walker;
        let partials = partials.iter().take_while(|_| disk.expect_in_service().is_ok());
        let headers = stream::iter(partials).for_each_concurrent(limits::JOB_OBJECTS_OF_DISK, |partial| {
            update_header(volumes, state, &self.parts[partial.part].remote, &partial.object, partial.id)
        });
        headers.await;
        Ok(freed)
    }

    /// Evicts a candidate, unless it was pinned or has gained in value since the survey. Returns whether it did.
    async fn evict_one(&self, disk: &Opened, survey: &Survey<'_>, candidate: &Candidate) -> bool {
        if let Some(upload) = &candidate.upload {
            return uploads::evict(disk, survey, candidate, upload).await;
        }
        let Walker { volumes, state, .. } = &*disk.walker;
        let (part, room) = (&self.parts[candidate.part], &disk.disk.room);
        let (Ok(name), Some(view)) = (ObjectName::new(&candidate.name), state.views().now()) else {
            return false;
        };
        let digest = hrw::object_digest(&part.stored, &candidate.name);
        let past = room.history.past(digest).filter(|past| past.read_ms > candidate.past.read_ms);
        let is_wanted = match candidate.rank.1 {
            Rank::Idle(_) if self.goal.need() < Need::Write => past.is_some(),
            _ => past.is_some_and(|past| survey.is_held(past)),
        };
        let object = part.object_of(&candidate.name).unwrap_or_default();
        let is_newly_pinned = candidate.rank.0 != Tier::Pinned && view.cache.of(&part.remote, object).pinned;
        if candidate.rank.1 != Rank::Garbage && (is_wanted || is_newly_pinned) {
            return false;
        }
        let change = Change::Evict { bucket: part.stored.clone(), name };
        if let Err(error) = change_by_name(volumes, state, change).await {
            tracing::debug!(bucket = %part.remote, name = candidate.name, "not evicted: {error}");
            return false;
        }
        room.history.evict(digest, past.unwrap_or(candidate.past));
        let name = &candidate.name;
        let budgets = room.budgets.load();
        let covering = budgets.iter().filter(|budget| budget.covers(&part.stored, name));
        covering.for_each(|budget| budget.tally.lock().subtract(candidate.bytes));
        true
    }
}
