//! Finds the copies on a disk that go first. A survey reads the index of names and opens no file.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BinaryHeap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::ControlFlow;
use std::rc::Rc;

use weir_cluster::{ClusterView, hrw};
use weir_store::{ListQuery, ListedObject, StoreError, Volume};
use weir_types::{BlocksId, Bucket, limits};

use super::budget::Budget;
use super::history::{Past, State};
use super::now_ms;
use super::policy::{Order, Rank};
use super::stretches::{Found, Position};
use crate::background::{Crew, To, Walker};
use crate::set::Disk;
use crate::uring::RingDisk;

/// Names that are read at a time. The walker does other work in between.
const PAGE_NAMES: usize = 2000;
/// A block may be committed before its header, and a header before its first block. After this many milliseconds
/// both are there.
const PAIRED_MILLIS: u64 = 10_000;
const CLOSED: StoreError = StoreError::Unavailable("the disk is being closed");

/// A class of copies. All copies of one class go before any of the next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    /// Blocks of other nodes' hot objects.
    Extra,
    Usual,
    Last,
    Pinned,
}

/// The copies or the blocks of a remote bucket's objects with one prefix, or all extra copies, or all pages of members.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) remote: Bucket,
    /// The bucket that has the files: `remote`, or the bucket of its blocks.
    pub(super) stored: Bucket,
    pub(super) prefix: String,
    pub(super) tier: Tier,
}

impl Part {
    pub(super) fn both(remote: &Bucket, prefix: &str, is_last: bool) -> [Self; 2] {
        let tier = if is_last { Tier::Last } else { Tier::Usual };
        let part = |stored| Self { remote: remote.clone(), stored, prefix: prefix.to_owned(), tier };
        [part(remote.clone()), part(remote.blocks())]
    }

    pub(super) fn extra() -> Self {
        let stored = Bucket::of_extra_copies();
        Self { remote: stored.clone(), stored, prefix: String::new(), tier: Tier::Extra }
    }

    pub(super) fn member_pages() -> Self {
        let stored = Bucket::of_member_pages();
        Self { remote: stored.clone(), stored, prefix: String::new(), tier: Tier::Usual }
    }

    pub(super) fn holds_pages(&self) -> bool {
        self.stored == Bucket::of_member_pages()
    }

    pub(super) fn has_blocks(&self) -> bool {
        !self.stored.is_remote()
    }

    /// The name of the object that a stored name belongs to, if the object has the prefix.
    pub(super) fn object_of<'n>(&self, name: &'n str) -> Option<&'n str> {
        let block = self.has_blocks().then(|| BlocksId::of_name(name)).flatten();
        Some(block.map_or(name, |(object, ..)| object)).filter(|object| object.starts_with(&self.prefix))
    }
}

/// A copy, block or upload that may be evicted. Candidates are ordered as they go.
pub(super) struct Candidate {
    pub(super) rank: (Tier, Rank),
    pub(super) disk: usize,
    pub(super) part: usize,
    pub(super) name: String,
    /// Set for the parts of an upload of this name.
    pub(super) upload: Option<String>,
    pub(super) bytes: u64,
    pub(super) past: Past,
    /// For an extent: its share of the space that its segment frees, in bytes.
    pub(super) space: Option<u64>,
}

impl Ord for Candidate {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank.cmp(&other.rank)
    }
}
impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl PartialEq for Candidate {
    fn eq(&self, other: &Self) -> bool {
        self.rank == other.rank
    }
}
impl Eq for Candidate {}

/// A partial object, of which a survey has seen the header or a block.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Partial {
    pub(super) part: usize,
    pub(super) object: String,
    pub(super) id: BlocksId,
}

/// One disk, as its walker reads it for the evictor.
pub(super) struct Opened {
    pub(super) walker: Rc<Walker>,
    pub(super) disk: Disk,
    pub(super) volume: Volume<RingDisk>,
}

impl Opened {
    /// Runs `work` on the walker of a disk.
    pub(super) async fn on_walker<T: Send + 'static, F: Future<Output = Result<T, StoreError>> + 'static>(
        crew: &Crew,
        disk: Disk,
        work: impl FnOnce(Self) -> F + Send + 'static,
    ) -> Result<T, StoreError> {
        let done = crew.run(To::Disk(disk.id), move |walker| async move {
            let volume = walker.own().map_err(|_| CLOSED)?;
            work(Self { walker, disk, volume }).await
        });
        done.await.unwrap_or(Err(CLOSED))
    }

    /// Fails if the disk is about to be closed. Its committer ends only after the evictor has let go of it.
    pub(super) fn expect_in_service(&self) -> Result<(), StoreError> {
        let disks = self.walker.volumes.disks();
        let is_in_service = disks.closes_by().is_none() && disks.load().has(self.disk.id);
        is_in_service.then_some(()).ok_or(CLOSED)
    }

    /// Calls `visit` for the names with a prefix, in order, until it breaks. Returns the name at which it did.
    pub(super) async fn each(
        &self,
        bucket: &Bucket,
        (prefix, after): (&str, &str),
        mut visit: impl FnMut(&str, &ListedObject) -> ControlFlow<()>,
    ) -> Result<Option<String>, StoreError> {
        let (prefix, start_after) = (prefix.to_owned(), after.to_owned());
        let mut query = ListQuery { prefix, start_after, limit: PAGE_NAMES, ..ListQuery::default() };
        loop {
            self.expect_in_service()?;
            let page = self.volume.list(bucket, &query).await?;
            for row in page.rows.iter() {
                if visit(row.name, &row.object()?).is_break() {
                    return Ok(Some(row.name.to_owned()));
                }
            }
            let Some(next) = page.next else { return Ok(None) };
            query.start_after = next;
            self.walker.volumes.handle().yield_now().await;
        }
    }

    /// The bytes of the copies and blocks under a budget, without those that its tally adds itself.
    pub(super) async fn count(&self, budget: &Budget) -> Result<u64, StoreError> {
        let mut bytes = 0u64;
        for part in &budget.parts {
            let is_known = |name: &str| budget.tally.lock().knows(hrw::object_digest(&part.stored, name));
            let add = |name: &str, listed: &ListedObject| {
                if listed.partial().is_none() && part.object_of(name).is_some() && !is_known(name) {
                    bytes = bytes.saturating_add(listed.size);
                }
                ControlFlow::Continue(())
            };
            self.each(&part.stored, (&part.prefix, ""), add).await?;
        }
        Ok(bytes)
    }
}

/// The question of a survey.
#[derive(Clone, Copy)]
pub(super) struct Survey<'s> {
    pub(super) view: &'s ClusterView,
    /// Sorted by their stored buckets.
    pub(super) parts: &'s [Part],
    /// Copies that a job has asked for after this time stay, in milliseconds since 1970.
    pub(super) held_since_ms: u64,
    /// Whether the blocks stay that a reader awaits.
    pub(super) keeps_awaited: bool,
    /// Whether pinned copies may go.
    pub(super) takes_pins: bool,
    /// Whether only objects with a file of their own may go.
    pub(super) needs_files: bool,
    /// The most bytes of pages of members that count as pinned on one disk.
    pub(super) page_bytes_max: u64,
    /// The bytes to find.
    pub(super) bytes: u64,
}

/// The answer of a survey.
#[derive(Default)]
pub(super) struct Surveyed {
    pub(super) candidates: BinaryHeap<Candidate>,
    candidate_bytes: u64,
    /// A random choice among the partial objects.
    pub(super) partials: BTreeMap<u64, Partial>,
    pub(super) found: Found,
    /// The last name that was read, unless the survey has reached the end.
    pub(super) last: Option<Position>,
}

impl Survey<'_> {
    /// Reads a bounded number of names after a position. `at` is the disk's number for the candidates.
    pub(super) async fn run(
        &self,
        (at, disk): (usize, &Opened),
        order: &Order,
        after: Option<&Position>,
    ) -> Result<Surveyed, StoreError> {
        let now_ms = now_ms();
        let mut all =
            Surveyed { found: Found { oldest_ms: now_ms, ..Found::default() }, ..Surveyed::default() };
        let paired_ms = now_ms.saturating_sub(PAIRED_MILLIS).max(disk.disk.room.attached_ms);
        let mut names = 0;
        for (number, part) in self.parts.iter().enumerate() {
            let after = match after {
                Some((bucket, _)) if part.stored < *bucket => continue,
                Some((bucket, name)) if part.stored == *bucket => name.as_str(),
                _ => "",
            };
            let mut pinned_bytes = if part.holds_pages() { self.page_bytes_max } else { 0 };
            let visit = |name: &str, listed: &ListedObject| {
                if listed.modified_ns / 1_000_000 < paired_ms {
                    all.sample(number, part, name, listed, now_ms);
                }
                if let Some((rank, past)) =
                    self.rank(&disk.disk, order, part, (name, listed), &mut pinned_bytes)
                {
                    let candidate = Candidate {
                        rank,
                        disk: at,
                        part: number,
                        name: String::new(),
                        upload: None,
                        bytes: listed.size,
                        past,
                        space: None,
                    };
                    all.add(candidate, name, self.bytes);
                }
                names += 1;
                if names < limits::SURVEY_NAMES_MAX {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            };
            if let Some(last) = disk.each(&part.stored, (&part.prefix, after), visit).await? {
                all.last = Some((part.stored.clone(), last));
                break;
            }
        }
        all.found.is_spent = all.candidates.is_empty();
        Ok(all)
    }

    /// `None` for a name that must stay. A header stays, because its eviction would drop all blocks of its object.
    ///
    /// A name that is in use counts as pinned if it fits into `pinned_bytes`, from which it then takes its size.
    pub(super) fn rank(
        &self,
        disk: &Disk,
        order: &Order,
        part: &Part,
        (name, listed): (&str, &ListedObject),
        pinned_bytes: &mut u64,
    ) -> Option<((Tier, Rank), Past)> {
        let rules = self.view.cache.of(&part.remote, part.object_of(name)?);
        let arrived_ms = listed.modified_ns / 1_000_000;
        let digest = hrw::object_digest(&part.stored, name);
        if self.keeps_awaited && part.has_blocks() && disk.room.awaited.has(digest, now_ms()) {
            return None;
        }
        if self.needs_files && super::segments::segment_of(disk, part, name).is_some() {
            return None;
        }
        let known = disk.room.history.past(digest);
        let past = known.unwrap_or(Past { read_ms: arrived_ms, reads: 1, state: State::Cached });
        let is_pinned = rules.pinned || takes_share(pinned_bytes, listed.size, past.read_ms.max(arrived_ms));
        if is_pinned && !self.takes_pins || listed.partial().is_some() || self.is_held(past) {
            return None;
        }
        let past = Past { read_ms: past.read_ms.max(arrived_ms), ..past };
        let rank = if rules.no_cache {
            (Tier::Usual, Rank::Unwanted)
        } else {
            let rank =
                if past.is_unread() { self.rank_of_unread(past) } else { order.rank(arrived_ms, past) };
            (if is_pinned { Tier::Pinned } else { part.tier }, rank)
        };
        Some((rank, past))
    }

    /// The time after a read for which a copy counts as in use, in milliseconds.
    pub(super) fn in_use_ms(&self) -> u64 {
        u64::try_from(self.view.config.lru.dont_evict_time.as_millis()).unwrap_or(u64::MAX)
    }

    /// Most written objects are checkpoints that nobody reads. So they go before the copies in use, but after older ones.
    pub(super) fn rank_of_unread(&self, past: Past) -> Rank {
        Rank::Idle(past.read_ms.saturating_sub(self.in_use_ms()))
    }

    pub(super) fn is_held(&self, past: Past) -> bool {
        past.state == State::Prefetched && past.read_ms >= self.held_since_ms
    }
}

impl Surveyed {
    /// Keeps the first candidates that have `bytes` together. Only those get their names.
    fn add(&mut self, candidate: Candidate, name: &str, bytes: u64) {
        self.found.popularity.add(candidate.past.reads, on_disk(candidate.bytes));
        if !matches!(candidate.rank.1, Rank::Valued(_)) {
            let read_ms =
                if let Rank::Idle(read_ms) = candidate.rank.1 { read_ms } else { candidate.past.read_ms };
            self.found.oldest_ms = self.found.oldest_ms.min(read_ms.max(1));
        }
        let is_full = self.candidate_bytes >= bytes || self.candidates.len() >= limits::EVICTIONS_MAX;
        if is_full && self.candidates.peek().is_none_or(|last| candidate >= *last) {
            return;
        }
        self.candidate_bytes += candidate.bytes;
        self.candidates.push(Candidate { name: name.to_owned(), ..candidate });
        while let Some(last) = self.candidates.peek()
            && (self.candidate_bytes - last.bytes >= bytes || self.candidates.len() > limits::EVICTIONS_MAX)
        {
            self.candidate_bytes -= last.bytes;
            self.candidates.pop();
        }
    }

    /// Each survey chooses other partial objects, because the time is part of their keys.
    fn sample(&mut self, number: usize, part: &Part, name: &str, listed: &ListedObject, now_ms: u64) {
        let block = || BlocksId::of_name(name).map(|(object, id, _)| (object, id));
        let partial = if part.has_blocks() { block() } else { listed.partial().map(|id| (name, id)) };
        let Some((object, id)) = partial else { return };
        let key = BuildHasherDefault::<DefaultHasher>::new().hash_one((number, id, now_ms));
        let is_full = self.partials.len() >= limits::SURVEY_PARTIALS_MAX;
        if !is_full || self.partials.last_key_value().is_some_and(|(last, _)| key < *last) {
            self.partials.entry(key).or_insert_with(|| Partial {
                part: number,
                object: object.to_owned(),
                id,
            });
            if self.partials.len() > limits::SURVEY_PARTIALS_MAX {
                self.partials.pop_last();
            }
        }
    }
}

/// Subtracts a page of members from the bytes that may still count as pinned, if it fits and is in use.
fn takes_share(left: &mut u64, bytes: u64, read_ms: u64) -> bool {
    let is_in_use = || now_ms().saturating_sub(read_ms) / 1000 < limits::MEMBER_PAGE_IDLE_SECONDS_MAX;
    let rest = left.checked_sub(on_disk(bytes)).filter(|_| is_in_use());
    rest.inspect(|rest| *left = *rest).is_some()
}

/// About the space that a file of this size takes.
pub(super) fn on_disk(bytes: u64) -> u64 {
    bytes.max(1).div_ceil(4096).saturating_mul(4096)
}
