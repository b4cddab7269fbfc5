//! The first phase: finds the samples of this target's shards, and writes them to sorted runs.
//!
//! The content of members is not read, except for that of keys. Compressed shards are unpacked into the job's bucket
//! first, because the last phase reads their members in another order. A record is a sample with one member.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::{Stream, StreamExt, stream};
use weir_archive::{Content, Format, PieceOf, listed};
use weir_cluster::{SortAlgorithm, hrw};
use weir_dsort::{
    BlockWriter, Grouped, InputShard, KeyMap, Lookup, Member, Position, Sample, group, key_of, sort, stem,
};
use weir_types::limits::{SORT_RUN_BYTES, SORT_SHARDS_TOGETHER};
use weir_types::{ByteRange, ObjectName};

use super::{Stop, Work, key_map, on_worker};
use crate::jobs::{Names, ReadWhat, object_name};

/// Number of a shard's members that are listed with one request.
const MEMBERS: u64 = 32 << 10;
/// Shards with more members are processed one at a time, because each takes much memory.
const MANY: usize = 128 << 10;

/// Carries out the phase.
pub(super) async fn run(work: &Work<'_>) -> Result<(), Stop> {
    // Each attempt names its runs with a random prefix, so that they do not mix with those of an earlier attempt.
    let attempt: [u8; 8] = crate::runtime::random();
    let runs = format!("runs/{}-{:016x}/", work.own, u64::from_le_bytes(attempt));
    work.live.change(|report| {
        (report.shards, report.bytes, report.samples, report.selected) = (0, 0, 0, 0);
        (report.unpacked, report.unpacked_bytes) = (0, 0);
        report.warnings.clear();
        report.runs.clone_from(&runs);
    });
    let extraction = Extraction {
        work,
        map: key_map::load(work).await?.map(Arc::new),
        large: tokio::sync::Mutex::default(),
    };
    let workers = match usize::from(work.order.workers) {
        0 => SORT_SHARDS_TOGETHER,
        asked => asked.min(SORT_SHARDS_TOGETHER),
    };
    let shards = extraction.names().map(|name| async { extraction.samples(name?).await });
    let mut shards = std::pin::pin!(shards.buffer_unordered(workers));
    let (mut run, mut memory, mut number) = (Vec::new(), 0, 0);
    while let Some(samples) = shards.next().await {
        let samples = samples?;
        memory += samples.iter().map(Sample::memory).sum::<usize>();
        run.extend(samples);
        if memory >= SORT_RUN_BYTES {
            write(work, &format!("{runs}{number:06}"), std::mem::take(&mut run)).await?;
            (memory, number) = (0, number + 1);
        }
    }
    if !run.is_empty() {
        write(work, &format!("{runs}{number:06}"), run).await?;
    }
    Ok(())
}

/// Sorts samples, and stores them as a run.
async fn write(work: &Work<'_>, name: &str, mut samples: Vec<Sample>) -> Result<(), Stop> {
    let decreasing = work.order.algorithm.decreasing;
    let run = on_worker(move || {
        sort(&mut samples, decreasing);
        let mut run = BlockWriter::default();
        samples.iter().try_for_each(|sample| run.push(sample))?;
        run.end_block();
        Ok::<_, weir_dsort::SortError>(run.take())
    });
    let run = run.await?.map_err(|error| Stop::Failed(error.to_string()))?;
    work.store(name, Content::Bytes(run), false).await.map(drop)
}

struct Extraction<'e> {
    work: &'e Work<'e>,
    map: Option<Arc<KeyMap>>,
    /// Held while a shard with more than [`MANY`] members is processed, so that only one is in memory at a time.
    large: tokio::sync::Mutex<()>,
}

impl Extraction<'_> {
    /// The names of this target's shards.
    fn names(&self) -> impl Stream<Item = Result<ObjectName, Stop>> {
        let Work { core, order, progress, live, .. } = self.work;
        let names = Names::of(core, &order.from, &order.input, false).map_err(Stop::Failed);
        stream::unfold(Some((names, VecDeque::<String>::new())), move |state| async move {
            let (names, mut page) = state?;
            let mut names = match names {
                Ok(names) => names,
                Err(error) => return Some((Err(error), None)),
            };
            loop {
                while let Some(name) = page.pop_front() {
                    let Some(name) = order.shard_name(&name) else { continue };
                    live.change(|report| report.selected += 1);
                    if self.is_own(&name) {
                        let name = object_name(name).map_err(|error| Stop::Failed(error.to_string()));
                        return Some((name, Some((Ok(names), page))));
                    }
                }
                // Expanding a template never waits, so yield the thread to other tasks here.
                tokio::task::yield_now().await;
                page = match names.page(progress).await {
                    _ if progress.is_over() => return Some((Err(Stop::Over), None)),
                    Ok(page) if page.is_empty() => return None,
                    Ok(page) => page,
                    Err(error) => return Some((Err(Stop::Failed(error)), None)),
                };
            }
        })
    }

    /// Whether this target reads a shard. Each shard is read by the target that owned it when the job began,
    /// even if the owners have changed since.
    fn is_own(&self, name: &str) -> bool {
        self.work.is_picked(self.work.job.parts.keys(), hrw::object_digest(&self.work.order.from, name))
    }

    /// The samples of a shard, with their keys.
    async fn samples(&self, name: ObjectName) -> Result<Vec<Sample>, Stop> {
        let work = self.work;
        let is_listed = !matches!(work.order.input, weir_cluster::Selection::Prefix(_));
        let format = match Format::of_shard(name.as_str()) {
            Some(format) => format,
            None if !is_listed => return Ok(Vec::new()),
            None => return Err(Stop::Failed(format!("{name}: expected the extension of a shard"))),
        };
        let bucket = Arc::new(work.order.from.clone());
        let mut source = PieceOf::object(bucket, name.clone());
        // New shards at an origin must not have outdated samples. One check is enough: later reads name the version.
        let look = if work.order.to.is_remote() { ReadWhat::LatestSize } else { ReadWhat::Size };
        if work.read(vec![source.clone()], look).await?.iter().all(Option::is_none) {
            let missing = format!("{}/{name} does not exist", work.order.from);
            return work.react(work.order.reactions.missing_shards, missing).map(|()| Vec::new());
        }
        let mut unpacked = None;
        if format.codec().is_some() {
            let kind = if format.records().is_some() { "tfrecord" } else { "tar" };
            let path = format!("shards/{:016x}.{kind}", hrw::digest(name.as_str().as_bytes()));
            let copy = work.store(&path, Content::Of(source.clone()), true).await?;
            source.bucket = Arc::new(work.order.work.clone());
            source.object = object_name(copy.clone()).map_err(|error| Stop::Failed(error.to_string()))?;
            unpacked = Some(copy);
        }
        let (version, mut members, _large) = self.members(&source).await?;
        let Some(version) = version else { return Ok(Vec::new()) };
        let shard = Arc::new(InputShard { name: name.to_string(), unpacked, version });
        let grouped = on_worker({
            let (shard, is_archive) = (shard.clone(), format.records().is_none());
            move || {
                // A record without a name is named after its shard and its position there.
                for (number, member) in members.iter_mut().enumerate().filter(|(_, m)| m.name.is_empty()) {
                    member.name = format!("{}/{number:08}", stem(&shard.name));
                }
                group(&shard, members, if is_archive { stem } else { |name| name })
            }
        });
        let Grouped { samples, duplicates, duplicate } = grouped.await?;
        if let Some(duplicate) = duplicate {
            let what = format!("{name}: {duplicates} members have the name of another, as {duplicate:?} has");
            work.react(work.order.reactions.duplicates, what)?;
        }
        let bytes: u64 = samples.iter().map(Sample::bytes).sum();
        work.live.change(|report| {
            report.shards += 1;
            report.bytes += bytes;
            report.samples += samples.len() as u64;
            if shard.unpacked.is_some() {
                report.unpacked += 1;
                report.unpacked_bytes += bytes;
            }
        });
        let contents = work.contents(&source, &samples).await?;
        self.with_keys(samples, contents).await
    }

    /// The version of a shard, and its members. For a shard with very many members, also returns the lock
    /// that lets only one such shard be processed at a time.
    async fn members(
        &self,
        source: &PieceOf,
    ) -> Result<(Option<String>, Vec<Member>, Option<tokio::sync::MutexGuard<'_, ()>>), Stop> {
        let damaged =
            || Stop::Failed(format!("{}: the list of its members has an unknown format", source.object));
        let (mut version, mut members, mut large) = (None, Vec::new(), None);
        for start in (0..).step_by(MEMBERS as usize) {
            let piece = PieceOf { range: Some(ByteRange { start, len: MEMBERS }), ..source.clone() };
            let read = self.work.read(vec![piece], ReadWhat::Members).await?;
            let Some(list) = read.into_iter().flatten().next().filter(|list| !list.is_empty()) else { break };
            let (of, files) = listed(&list).ok_or_else(damaged)?;
            let of = String::from_utf8_lossy(of).into_owned();
            if version.get_or_insert_with(|| of.clone()) != &of {
                return Err(Stop::Failed(format!("{} was changed meanwhile", source.object)));
            }
            for file in files {
                let name = String::from_utf8(file.name.to_vec()).map_err(|error| {
                    let name = String::from_utf8_lossy(error.as_bytes()).into_owned();
                    Stop::Failed(format!("{}: the name {name:?} is not UTF-8", source.object))
                })?;
                let position = match (file.offset, file.crc32c) {
                    (None, _) => Position::ByName,
                    (Some(offset), None) => Position::At(offset),
                    (Some(offset), Some(sum)) => Position::Checked(offset, sum.to_le_bytes()),
                };
                members.push(Member { name, position, size: file.size });
            }
            if members.len() > MANY && large.is_none() {
                large = Some(self.large.lock().await);
            }
        }
        Ok((version, members, large))
    }

    /// Gives the samples their keys and groups. Leaves out samples that the key map does not have.
    async fn with_keys(&self, mut samples: Vec<Sample>, contents: Vec<Vec<u8>>) -> Result<Vec<Sample>, Stop> {
        let (algorithm, map) = (self.work.order.algorithm.clone(), self.map.clone());
        let keyed = on_worker(move || {
            let lost = keyed(&algorithm, map.as_deref(), &mut samples, &contents)?;
            Ok::<_, weir_dsort::SortError>((samples, lost))
        });
        let (samples, lost) = keyed.await?.map_err(|error| Stop::Failed(error.to_string()))?;
        if let Some(what) = lost {
            self.work.react(self.work.order.reactions.missing_keys, what)?;
        }
        Ok(samples)
    }
}

/// Sets the key of each sample, and its group if there is a key map. Removes the samples for which the map
/// has no single group, and returns a message about the first of them.
fn keyed(
    algorithm: &SortAlgorithm,
    map: Option<&KeyMap>,
    samples: &mut Vec<Sample>,
    contents: &[Vec<u8>],
) -> Result<Option<String>, weir_dsort::SortError> {
    for (number, sample) in samples.iter_mut().enumerate() {
        let content = contents.get(number).map(Vec::as_slice).unwrap_or_default();
        sample.key = key_of(algorithm, sample, content)?;
    }
    let Some(map) = map else { return Ok(None) };
    let mut lost = None;
    samples.retain_mut(|sample| match map.lookup(sample.name()) {
        Lookup::Group(group) => {
            sample.group = group;
            true
        }
        other => {
            let why =
                if other == Lookup::Missing { "no key matches" } else { "keys of several shards match" };
            lost.get_or_insert_with(|| format!("external key map: {:?}: {why}", sample.name()));
            false
        }
    });
    Ok(lost)
}
