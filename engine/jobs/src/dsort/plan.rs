//! The second phase: merges the runs of all targets, and cuts the samples into new shards.

use std::sync::Arc;

use futures_util::SinkExt;
use futures_util::future::join3;
use weir_archive::{Content, Format, Piece, PieceOf, records};
use weir_cluster::{Gaps, SortOrder, SortPlan, SortReport};
use weir_dsort::{Cut, Merge, Merged, OutputNames, Planned, Planner, Sample, SortError, stem};
use weir_store::ListQuery;
use weir_types::ObjectName;
use weir_work::{LocalPage, ReadWhat};

use super::attempts::Failing;
use super::files::{FileOut, Pages};
use super::{Stop, Work, key_map, on_worker};
use crate::gather::Unreached;
use crate::kinds::archive_names::object_name;

/// Total size of the read buffers of all sorted runs during the merge, in bytes.
const WINDOWS_BYTES: u64 = 64 << 20;
/// The smallest and the largest read buffer of one sorted run, in bytes.
const WINDOW_BYTES: (u64, u64) = (64 << 10, 1 << 20);
/// Bytes of the plan that are written at a time.
const WRITE_BYTES: usize = 1 << 20;
/// Number of samples that a worker merges between two checks whether the job must stop.
const TURN: usize = 100_000;
/// Names that are looked up at a time.
const NAMES: usize = 1000;
/// New shards that a report shows.
const SHOWN: usize = 100;

/// A sorted run, and the position up to which it has been read.
struct Run {
    name: String,
    at: u64,
    size: u64,
}

/// The state of the merge and of the plan. It is passed back and forth between the control thread and a worker.
struct Sorting {
    merge: Merge,
    planner: Planner,
    /// Whether the new shards are files of records.
    to_records: bool,
    /// Number of samples that the targets have put into their runs.
    extracted: u64,
}

/// The reason why a worker returns.
enum Turn {
    Needs(Vec<usize>),
    Write,
    End,
}

/// Makes the plan out of the runs that these reports name, and returns where it is.
pub(super) async fn run(work: &Work<'_>, reports: &[SortReport]) -> Result<SortPlan, Stop> {
    let to_records = Format::of_shard(&work.order.output_extension).and_then(Format::records).is_some();
    let mut failing = Failing::default();
    loop {
        let runs = runs(work, reports).await?;
        let sorting = Sorting {
            merge: Merge::new(runs.len(), work.order.algorithm.decreasing),
            planner: planner(work, reports).await?,
            to_records,
            extracted: reports.iter().map(|report| report.samples).sum(),
        };
        let samples = work.begin_file(&format!("plan/samples-{}", work.attempt.number))?;
        let directory = work.begin_file(&format!("plan/directory-{}", work.attempt.number))?;
        let FileOut { name, pages, stored } = samples;
        let FileOut { name: directory, pages: entries, stored: listed } = directory;
        let (made, stored, listed) = join3(merge(work, sorting, runs, pages, entries), stored, listed).await;
        let (mut plan, duplicates) = made?;
        match stored.and(listed) {
            Ok(_) => {
                work.note_duplicates(&duplicates, to_records)?;
                (plan.samples, plan.directory) = (name, directory);
                return Ok(plan);
            }
            // The next try chooses the names of its files anew.
            Err(error) if error.is_temporary() => work.pause(&mut failing, &error.to_string()).await?,
            Err(error) => return Err(Stop::Failed(error.to_string())),
        }
    }
}

/// Finds the runs of all targets.
async fn runs(work: &Work<'_>, reports: &[SortReport]) -> Result<Vec<Run>, Stop> {
    let mut runs = Vec::new();
    for report in reports {
        let mut query = ListQuery { prefix: report.runs.clone(), limit: 1000, ..ListQuery::default() };
        loop {
            let page = page_of_runs(work, &query).await?;
            let (objects, next) = LocalPage::read(page).map_err(|error| Stop::Failed(error.to_string()))?;
            let run = |(name, object): (ObjectName, weir_store::ListedObject)| Run {
                name: name.to_string(),
                at: 0,
                size: object.size,
            };
            runs.extend(objects.into_iter().map(run));
            match next {
                Some(next) => query.start_after = next,
                None => break,
            }
        }
    }
    Ok(runs)
}

/// Lists runs. Waits for every target that does not answer, except for those without a share in this attempt.
async fn page_of_runs(work: &Work<'_>, query: &ListQuery) -> Result<LocalPage, Stop> {
    work.goes_on()?;
    let mut failing = Failing::default();
    loop {
        let unreached = Unreached::default();
        let page = work.core.list_reached(&work.order.work, query, &unreached, None).await;
        let view = work.core.view().map_err(|error| Stop::Failed(error.to_string()))?;
        let mut needed =
            view.smap.targets.values().filter(|target| target.is_here() || work.is_worker(&target.id));
        let why = match (page, needed.find(|target| unreached.contains(&target.id))) {
            (Ok(page), None) => return Ok(page),
            (Ok(_), Some(target)) => format!("{target} does not list the files of the sort"),
            (Err(error), _) => error.to_string(),
        };
        work.pause(&mut failing, &why).await?;
    }
}

async fn planner(work: &Work<'_>, reports: &[SortReport]) -> Result<Planner, Stop> {
    let SortOrder { output, output_extension, shard_bytes, .. } = work.order;
    let failed = |error: SortError| Stop::Failed(error.to_string());
    if let Some(map) = key_map::load(work).await? {
        let names = map.templates().iter().map(|template| OutputNames::parse(template));
        let names = names.collect::<Result<Vec<_>, _>>().map_err(failed)?;
        return Ok(Planner::new(names, output_extension, Cut::AtMost(*shard_bytes)));
    }
    let names = OutputNames::parse(output).map_err(failed)?;
    let sum = |of: fn(&SortReport) -> u64| reports.iter().map(of).sum();
    let cut = match (shard_bytes, names.count()) {
        (0, Some(shards)) => Cut::Among { shards, samples: sum(|of| of.samples), bytes: sum(|of| of.bytes) },
        (bytes, _) => Cut::AtLeast((*bytes).max(1)),
    };
    Ok(Planner::new([names], output_extension, cut))
}

/// Writes the plan. Also returns the samples whose names occur twice in a new shard.
async fn merge(
    work: &Work<'_>,
    mut sorting: Sorting,
    mut runs: Vec<Run>,
    mut pages: Pages,
    mut entries: Pages,
) -> Result<(SortPlan, Gaps), Stop> {
    let (least, most) = WINDOW_BYTES;
    let window = (WINDOWS_BYTES / runs.len().max(1) as u64).clamp(least, most);
    let (mut plan, mut planned) = (SortPlan::default(), 0);
    loop {
        work.goes_on()?;
        let turn;
        (sorting, turn) = on_worker(move || {
            let turn = step(&mut sorting);
            (sorting, turn)
        })
        .await?;
        let turn = turn.map_err(|error| Stop::Failed(error.to_string()))?;
        let ended = sorting.planner.ended();
        expect_new_names(work, &ended).await?;
        for shard in ended {
            planned += shard.samples;
            plan.shards += 1;
            plan.bytes += shard.bytes;
            if plan.first.len() < SHOWN {
                plan.first.push((shard.name, shard.samples, shard.bytes));
            }
        }
        let (samples, directory) = sorting.planner.take();
        for (pages, bytes) in [(&mut pages, samples), (&mut entries, directory)] {
            let piece = Piece { name: String::new(), content: Content::Bytes(bytes) };
            if !matches!(&piece.content, Content::Bytes(bytes) if bytes.is_empty())
                && pages.send(vec![piece]).await.is_err()
            {
                // The writer has failed. The caller gets the error from the writer.
                return Ok((plan, Gaps::default()));
            }
        }
        match turn {
            Turn::Write => {}
            Turn::Needs(needed) => feed(work, &mut sorting.merge, &mut runs, needed, window).await?,
            Turn::End if planned < sorting.extracted => {
                let (lost, all) = (sorting.extracted - planned, sorting.extracted);
                let what = "are missing from the files of the sort: start the sort again";
                return Err(Stop::Failed(format!("{lost} of {all} samples {what}")));
            }
            Turn::End => {
                for pages in [&mut pages, &mut entries] {
                    // If this send fails, the caller gets the error from the writer.
                    let _ = pages.send(Vec::new()).await;
                }
                return Ok((plan, sorting.planner.duplicates().clone()));
            }
        }
    }
}

/// Merges until more bytes are needed, or enough of the plan can be written.
fn step(sorting: &mut Sorting) -> Result<Turn, SortError> {
    for _ in 0..TURN {
        match sorting.merge.step()? {
            Merged::Next(sample) => {
                let name = new_name(&sample, sorting.to_records);
                sorting.planner.push(sample, &name)?;
            }
            Merged::Needs(needed) => return Ok(Turn::Needs(needed)),
            Merged::End => {
                sorting.planner.finish()?;
                return Ok(Turn::End);
            }
        }
        if sorting.planner.pending() >= WRITE_BYTES {
            break;
        }
    }
    Ok(Turn::Write)
}

/// The name that a sample has in its new shard.
fn new_name(sample: &Sample, to_records: bool) -> String {
    match Format::of_shard(&sample.shard.name).and_then(Format::records) {
        None => stem(sample.name()).into(),
        Some(_) if to_records => sample.name().into(),
        Some(_) => records::file_name(sample.name(), ""),
    }
}

/// Reads the next piece of each of these runs.
async fn feed(
    work: &Work<'_>,
    merge: &mut Merge,
    runs: &mut [Run],
    needed: Vec<usize>,
    window: u64,
) -> Result<(), Stop> {
    let (mut numbers, mut pieces) = (Vec::new(), Vec::new());
    for number in needed {
        let Some(run) = runs.get_mut(number) else { continue };
        let len = window.min(run.size - run.at);
        if len == 0 {
            merge.feed(number, &[]);
            continue;
        }
        pieces.push(work.of_file(&run.name, run.at, len)?);
        numbers.push(number);
        run.at += len;
    }
    if !pieces.is_empty() {
        for (number, bytes) in numbers.into_iter().zip(work.read_files(pieces).await?) {
            merge.feed(number, &bytes);
        }
    }
    Ok(())
}

/// Refuses new shards that would replace input shards, because the job still needs the samples in those.
async fn expect_new_names(work: &Work<'_>, shards: &[Planned]) -> Result<(), Stop> {
    let order = work.order;
    if order.from != order.to {
        return Ok(());
    }
    let bucket = Arc::new(order.to.clone());
    for shards in shards.chunks(NAMES) {
        let pieces = shards.iter().map(|shard| {
            let name = object_name(shard.name.clone()).map_err(|error| Stop::Failed(error.to_string()))?;
            Ok(PieceOf::object(bucket.clone(), name))
        });
        let present = work.read(pieces.collect::<Result<_, Stop>>()?, ReadWhat::Size).await?;
        let present =
            shards.iter().zip(present).filter(|(_, size)| size.is_some()).map(|(shard, _)| &shard.name);
        if let Some(name) = present.into_iter().find(|name| order.selects(name)) {
            let what = "would replace an input shard: choose other names or another bucket";
            return Err(Stop::Failed(format!("the new shard {name} {what}")));
        }
    }
    Ok(())
}
