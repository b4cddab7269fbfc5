//! The first phase: finds the samples of this target's shards, and writes them to sorted runs.
//!
//! The content of members is not read, except for that of keys. Compressed shards are unpacked into the job's bucket
//! first, because the last phase reads their members in another order. A record is a sample with one member.

use std::sync::Arc;

use futures_util::StreamExt;
use weir_agreement::runtime;
use weir_archive::{Content, Format, PieceOf, listed};
use weir_cluster::{Gaps, SortAlgorithm, SortGap, hrw};
use weir_dsort::{
    BlockWriter, Grouped, InputShard, KeyMap, Lookup, Member, Position, Sample, group, key_of, records, sort,
};
use weir_types::limits::{SORT_RUN_BYTES, SORT_SHARDS_PER_DISK, SORT_SHARDS_TOGETHER};
use weir_types::{ByteRange, ObjectName};
use weir_work::ReadWhat;

use super::{Stop, Work, inputs, key_map, on_worker};
use crate::kinds::archive_names::object_name;
use crate::runner::window::Gate;

/// Number of a shard's members that are listed with one request.
const MEMBERS: u64 = 32 << 10;
/// Shards with more members are processed one at a time, because each takes much memory.
const MANY: usize = 128 << 10;

/// Carries out the phase.
pub(super) async fn run(work: &Work<'_>) -> Result<(), Stop> {
    // The runs get a random prefix, so that they do not mix with those from before a restart.
    let runs = format!("runs/{}-{:016x}/", work.own, u64::from_le_bytes(runtime::random()));
    work.live.change(|report| {
        (report.shards, report.bytes, report.samples, report.selected) = (0, 0, 0, 0);
        (report.unpacked, report.unpacked_bytes) = (0, 0);
        report.notes.warnings.clear();
        report.notes.gaps.clear();
        report.runs.clone_from(&runs);
    });
    let map = key_map::load(work).await?;
    // Every target reads the map, and one counts its faults.
    if let Some(map) = map.as_ref().filter(|_| work.sorts_for_all()) {
        key_map::note_malformed(work, map)?;
    }
    let extraction = Extraction { work, map: map.map(Arc::new), large: tokio::sync::Mutex::default() };
    let pace = &work.core.parts.pace;
    // Each shard in progress needs a core to scan or unpack it.
    let most = (SORT_SHARDS_PER_DISK * pace.disks()).min(pace.shards()).max(SORT_SHARDS_TOGETHER);
    let workers = match usize::from(work.order.workers) {
        0 => most,
        asked => asked.min(most),
    };
    let gate = Gate::default();
    let shards = inputs::own(work)?.map(|name| async {
        let _pass = gate.enter(1, || pace.width(most)).await;
        extraction.samples(name?).await
    });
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

/// The members of a shard.
#[derive(Default)]
struct Listing<'l> {
    /// The shard's version.
    version: Option<String>,
    members: Vec<Member>,
    unreadable: Gaps,
    /// The lock that lets only one shard with very many members be processed at a time.
    large: Option<tokio::sync::MutexGuard<'l, ()>>,
}

impl Extraction<'_> {
    /// The samples of a shard, with their keys.
    async fn samples(&self, name: ObjectName) -> Result<Vec<Sample>, Stop> {
        let work = self.work;
        let format = Format::of_shard(name.as_str());
        let format =
            format.ok_or_else(|| Stop::Failed(format!("{name}: expected the extension of a shard")))?;
        let bucket = Arc::new(work.order.from.clone());
        let mut source = PieceOf::object(bucket, name.clone());
        // New shards at an origin must not have outdated samples. One check is enough: later reads name the version.
        let look = if work.order.to.is_remote() { ReadWhat::LatestSize } else { ReadWhat::Size };
        if work.read(vec![source.clone()], look).await?.iter().all(Option::is_none) {
            work.leave_out_one(SortGap::MissingShard, name.as_str(), "the shard does not exist")?;
            return Ok(Vec::new());
        }
        let mut unpacked = None;
        let mut listing = None;
        if format.codec().is_none() {
            // Members without an offset show that the shard is compressed, although its name does not.
            let is_direct = |member: &Member| format == Format::Zip || member.position != Position::ByName;
            listing = Some(self.members(&name, &source).await?).filter(|of| of.members.iter().all(is_direct));
        }
        if listing.is_none() {
            let kind = if format.records().is_some() { "tfrecord" } else { "tar" };
            let digest = hrw::digest(name.as_str().as_bytes());
            let path = format!("shards/{digest:016x}-{}.{kind}", work.attempt.number);
            let copy = work.store(&path, Content::Of(source.clone()), true).await?;
            source.bucket = Arc::new(work.order.work.clone());
            source.object = object_name(copy.clone()).map_err(|error| Stop::Failed(error.to_string()))?;
            unpacked = Some(copy);
        }
        let Listing { version, members, unreadable, large: _large } = match listing {
            Some(listing) => listing,
            None => self.members(&name, &source).await?,
        };
        work.leave_out(SortGap::Unreadable, &unreadable)?;
        let shard = InputShard { name: name.to_string(), unpacked, version: version.unwrap_or_default() };
        let (shard, are_records) = (Arc::new(shard), format.records().is_some());
        let grouped = on_worker({
            let shard = shard.clone();
            move || if are_records { records(&shard, members) } else { group(&shard, members) }
        });
        let Grouped { samples, duplicates, of_systems } = grouped.await?;
        super::first_of(&of_systems)
            .into_iter()
            .for_each(|first| work.live.warn(format!("left out {first}")));
        work.note_duplicates(&duplicates, are_records)?;
        let bytes: u64 = samples.iter().map(Sample::bytes).sum();
        work.live.change(|report| {
            report.shards += 1;
            report.bytes += bytes;
            if shard.unpacked.is_some() {
                report.unpacked += 1;
                report.unpacked_bytes += bytes;
            }
        });
        let contents = work.contents(&source, &samples).await?;
        self.with_keys(samples, contents).await
    }

    /// Lists the members of the shard `name`, or of its unpacked copy.
    async fn members(&self, name: &ObjectName, source: &PieceOf) -> Result<Listing<'_>, Stop> {
        let damaged =
            || Stop::Failed(format!("{}: the list of its members has an unknown format", source.object));
        let changed =
            || Stop::Failed(format!("{name} was changed or removed meanwhile: start the sort again"));
        let mut listing = Listing::default();
        for start in (0..).step_by(MEMBERS as usize) {
            let piece = PieceOf { range: Some(ByteRange { start, len: MEMBERS }), ..source.clone() };
            let read = self.work.read(vec![piece], ReadWhat::Members).await?;
            let list = read.into_iter().flatten().next().ok_or_else(changed)?;
            if list.is_empty() {
                break;
            }
            let (of, files) = listed(&list).ok_or_else(damaged)?;
            let of = String::from_utf8_lossy(of).into_owned();
            if listing.version.get_or_insert_with(|| of.clone()) != &of {
                return Err(changed());
            }
            for file in files {
                if let Some(kind) = file.unreadable {
                    let path = format!("{name}/{}", String::from_utf8_lossy(file.name));
                    listing.unreadable.add(&path, &format!("the member is {kind}"));
                    continue;
                }
                let name = String::from_utf8(file.name.to_vec()).map_err(|error| {
                    let name = String::from_utf8_lossy(error.as_bytes()).into_owned();
                    Stop::Failed(format!("{}: the name {name:?} is not UTF-8", source.object))
                })?;
                let position = match (file.offset, file.crc32c) {
                    (None, _) => Position::ByName,
                    (Some(offset), None) => Position::At(offset),
                    (Some(offset), Some(sum)) => Position::Checked(offset, sum.to_le_bytes()),
                };
                listing.members.push(Member { name, position, size: file.size });
            }
            if listing.members.len() > MANY && listing.large.is_none() {
                listing.large = Some(self.large.lock().await);
            }
        }
        Ok(listing)
    }

    /// Gives the samples their keys and groups. Leaves out samples that the key map does not have.
    async fn with_keys(&self, mut samples: Vec<Sample>, contents: Vec<Vec<u8>>) -> Result<Vec<Sample>, Stop> {
        let (algorithm, map) = (self.work.order.algorithm.clone(), self.map.clone());
        let keyed = on_worker(move || {
            let lost = keyed(&algorithm, map.as_deref(), &mut samples, &contents)?;
            Ok::<_, weir_dsort::SortError>((samples, lost))
        });
        let (samples, lost) = keyed.await?.map_err(|error| Stop::Failed(error.to_string()))?;
        self.work.leave_out(SortGap::MissingKey, &lost)?;
        self.work.live.change(|report| report.samples += samples.len() as u64);
        Ok(samples)
    }
}

/// Sets the key of each sample, and its group if there is a key map. Removes the samples for which the map
/// has no single group, and returns their names.
fn keyed(
    algorithm: &SortAlgorithm,
    map: Option<&KeyMap>,
    samples: &mut Vec<Sample>,
    contents: &[Vec<u8>],
) -> Result<Gaps, weir_dsort::SortError> {
    for (number, sample) in samples.iter_mut().enumerate() {
        let content = contents.get(number).map(Vec::as_slice).unwrap_or_default();
        sample.key = key_of(algorithm, sample, content)?;
    }
    let mut lost = Gaps::default();
    let Some(map) = map else { return Ok(lost) };
    samples.retain_mut(|sample| match map.lookup(sample.name()) {
        Lookup::Group(group) => {
            sample.group = group;
            true
        }
        other => {
            let why =
                if other == Lookup::Missing { "no key matches" } else { "keys of several shards match" };
            lost.add(
                &format!("{}/{}", sample.shard.name, sample.name()),
                &format!("external key map: {why} the name of this sample"),
            );
            false
        }
    });
    Ok(lost)
}
