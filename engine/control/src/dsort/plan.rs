//! The second phase: merges the runs of all targets, and cuts the samples into new shards.

use std::sync::Arc;

use futures_util::SinkExt;
use futures_util::future::join3;
use weir_archive::{Content, Piece, PieceOf};
use weir_cluster::{SortOrder, SortPlan};
use weir_dsort::{Cut, Merge, Merged, OutputNames, Planned, Planner, SortError};
use weir_store::ListQuery;
use weir_types::ObjectName;

use super::files::{FileOut, Pages};
use super::{Stop, Work, key_map, of_sort, on_worker};
use crate::LocalPage;
use crate::jobs::{ReadWhat, object_name, passes};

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
}

/// The reason why a worker returns.
enum Turn {
    Needs(Vec<usize>),
    Write,
    End,
}

/// Makes the plan, and returns where it is.
pub(super) async fn run(work: &Work<'_>) -> Result<SortPlan, Stop> {
    loop {
        let runs = runs(work).await?;
        let sorting = Sorting {
            merge: Merge::new(runs.len(), work.order.algorithm.decreasing),
            planner: planner(work).await?,
        };
        let samples = work.begin_file("plan/samples")?;
        let directory = work.begin_file("plan/directory")?;
        let FileOut { name, pages, stored } = samples;
        let FileOut { name: directory, pages: entries, stored: listed } = directory;
        let (made, stored, listed) = join3(merge(work, sorting, runs, pages, entries), stored, listed).await;
        let mut plan = made?;
        match stored.and(listed) {
            Ok(_) => {
                (plan.samples, plan.directory) = (name, directory);
                return Ok(plan);
            }
            // Try again. The next attempt chooses the names of its files anew.
            Err(error) if passes(&error) => work.goes_on()?,
            Err(error) => return Err(Stop::Failed(error.to_string())),
        }
    }
}

/// Finds the runs of all targets.
async fn runs(work: &Work<'_>) -> Result<Vec<Run>, Stop> {
    let job = work.current().ok_or(Stop::Over)?;
    let order = of_sort(&job).ok_or(Stop::Over)?;
    let mut runs = Vec::new();
    for report in order.reports.values() {
        let mut query = ListQuery { prefix: report.runs.clone(), limit: 1000, ..ListQuery::default() };
        loop {
            work.goes_on()?;
            let page = match work.core.list_page(&order.work, &query).await {
                Ok(page) => page,
                // A target is away. Wait for it, because the merge needs its sorted runs.
                Err(error) => {
                    work.pause(&error.to_string()).await;
                    continue;
                }
            };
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

async fn planner(work: &Work<'_>) -> Result<Planner, Stop> {
    let SortOrder { output, output_extension, shard_bytes, .. } = work.order;
    let failed = |error: SortError| Stop::Failed(error.to_string());
    if let Some(map) = key_map::load(work).await? {
        let names = map.templates().iter().map(|template| OutputNames::parse(template));
        let names = names.collect::<Result<Vec<_>, _>>().map_err(failed)?;
        return Ok(Planner::new(names, output_extension, Cut::AtMost(*shard_bytes)));
    }
    let names = OutputNames::parse(output).map_err(failed)?;
    let bytes = match (shard_bytes, names.count()) {
        (0, Some(count)) => {
            let job = work.current().ok_or(Stop::Over)?;
            let all: u64 = of_sort(&job).map_or(0, |order| order.reports.values().map(|r| r.bytes).sum());
            all.div_ceil(count.max(1))
        }
        (bytes, _) => *bytes,
    };
    Ok(Planner::new([names], output_extension, Cut::AtLeast(bytes.max(1))))
}

async fn merge(
    work: &Work<'_>,
    mut sorting: Sorting,
    mut runs: Vec<Run>,
    mut pages: Pages,
    mut entries: Pages,
) -> Result<SortPlan, Stop> {
    let (least, most) = WINDOW_BYTES;
    let window = (WINDOWS_BYTES / runs.len().max(1) as u64).clamp(least, most);
    let mut plan = SortPlan::default();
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
                return Ok(plan);
            }
        }
        match turn {
            Turn::Write => {}
            Turn::Needs(needed) => feed(work, &mut sorting.merge, &mut runs, needed, window).await?,
            Turn::End => {
                for pages in [&mut pages, &mut entries] {
                    // If this send fails, the caller gets the error from the writer.
                    let _ = pages.send(Vec::new()).await;
                }
                return Ok(plan);
            }
        }
    }
}

/// Merges until more bytes are needed, or enough of the plan can be written.
fn step(sorting: &mut Sorting) -> Result<Turn, SortError> {
    for _ in 0..TURN {
        match sorting.merge.step()? {
            Merged::Next(sample) => sorting.planner.push(sample)?,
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
