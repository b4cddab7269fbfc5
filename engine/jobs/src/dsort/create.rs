//! The last phase: creates the new shards that this target owns.
//!
//! A target that entered service after the attempt began has no share in it. The other targets share its new shards:
//! each writes them into the job's bucket, and copies them to their owner.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_channel::mpsc;
use futures_util::future::join;
use futures_util::{SinkExt, StreamExt, stream};
use weir_archive::{Content, Form, Format, MADE_BY, Piece, PieceOf, records};
use weir_cluster::{ClusterView, Node, SortOrder, SortPlan, hrw};
use weir_dsort::{BlockReader, Planned, Sample, stem};
use weir_types::limits::{SORT_SHARDS_PER_DISK, SORT_SHARDS_TOGETHER};
use weir_types::{Bucket, Error, ObjectName};
use weir_work::{CopyCall, CopyWay, MakeCall, Missing};

use super::attempts::Failing;
use super::files::Counted;
use super::keys::{content_of, records_of};
use super::{Stop, Work};
use crate::kinds::archive_names::object_name;
use crate::runner::walk::at_rest;

/// Bytes of the plan to read at a time.
const WINDOW_BYTES: u64 = 1 << 20;
/// Number of members that are sent at a time to the shard thread that writes the archive.
const PAGE: usize = 4096;

/// Carries out the phase. It ends when all new shards exist at all targets. If the owners change meanwhile, each
/// target looks again for shards that it owns.
pub(super) async fn run(work: &Work<'_>, plan: &SortPlan) -> Result<(), Stop> {
    // A rebalance does not end while a target is away. Waiting for it only saves work.
    let all_are_here = || work.core.view().is_ok_and(|view| view.smap.targets.values().all(Node::is_here));
    loop {
        let version = at_rest(work.core, || work.goes_on().is_ok() && all_are_here()).await;
        work.live.change(|report| (report.to_create, report.created, report.created_at) = (0, 0, None));
        all(work, plan).await?;
        work.live.change(|report| report.created_at = Some(version));
        work.report().await?;
        match work.wait(|order| created(work, order, plan, version)).await? {
            Pass::Outdated => {}
            Pass::Created(count) if count >= plan.shards => return Ok(()),
            Pass::Created(count) => {
                let (lacking, all) = (plan.shards - count, plan.shards);
                let what = "new shards were not created: start the sort again";
                return Err(Stop::Failed(format!("{lacking} of {all} {what}")));
            }
        }
    }
}

/// The result of one pass of all targets over the plan.
enum Pass {
    /// The map has changed.
    Outdated,
    /// This many new shards exist.
    Created(u64),
}

/// The result of the pass under a map version. `None` while a target is still at work.
fn created(work: &Work<'_>, order: &SortOrder, plan: &SortPlan, version: u64) -> Option<Pass> {
    if order.is_complete(&work.attempt) {
        return Some(Pass::Created(plan.shards));
    }
    // Check the map after reading the reports. If it is unchanged, all targets have used the same owners.
    if !work.core.view().is_ok_and(|view| view.smap.version == version) {
        return Some(Pass::Outdated);
    }
    let reports = work.reports(order, |report| report.created_at == Some(version))?;
    Some(Pass::Created(reports.iter().map(|report| report.created).sum()))
}

/// Creates all new shards that are this target's share at present.
async fn all(work: &Work<'_>, plan: &SortPlan) -> Result<(), Stop> {
    let mut directory = File::<Planned>::new(&plan.directory, 0, None);
    loop {
        let mut page = Vec::new();
        while page.len() < PAGE {
            match directory.next(work).await? {
                Some(shard) => page.push(shard),
                None => break,
            }
        }
        let is_end = page.len() < PAGE;
        let view = work.core.view().map_err(|error| Stop::Failed(error.to_string()))?;
        page.retain(|shard| creates(work, &view, &shard.name));
        work.live.change(|report| report.to_create += page.len() as u64);
        let (queues, workers) = queues(work, page);
        let create =
            |queue| stream::iter(queue).map(|shard| one(work, plan, shard)).buffer_unordered(workers);
        let mut created = stream::select_all(queues.into_iter().map(create));
        while let Some(done) = created.next().await {
            done?;
        }
        if is_end {
            return Ok(());
        }
    }
}

/// Whether this target creates a new shard under `view`.
fn creates(work: &Work<'_>, view: &ClusterView, name: &str) -> bool {
    let has_part = |target: &&Node| work.is_worker(&target.id);
    match view.owner(&work.order.to, name).filter(has_part) {
        Some(owner) => owner.id == *work.own,
        None => {
            let parts = view.smap.active_targets().filter(has_part).map(|target| &target.id);
            work.is_picked(parts, hrw::object_digest(&work.order.to, name))
        }
    }
}

/// Sorts new shards into one queue for each disk, so that no disk is idle. Also returns how many shards of
/// each queue are created at a time. If the job sets `workers`, all shards go into one queue.
fn queues(work: &Work<'_>, shards: Vec<Planned>) -> (Vec<Vec<Planned>>, usize) {
    if work.order.workers > 0 {
        return (vec![shards], usize::from(work.order.workers).min(SORT_SHARDS_TOGETHER));
    }
    let mut disks = BTreeMap::<usize, Vec<Planned>>::new();
    for shard in shards {
        let disk =
            work.core.backend.mountpath_set().map_or(0, |set| set.disk_of(&work.order.to, &shard.name));
        disks.entry(disk).or_default().push(shard);
    }
    let workers = (SORT_SHARDS_TOGETHER / disks.len().max(1)).max(SORT_SHARDS_PER_DISK);
    (disks.into_values().collect(), workers)
}

/// Creates a new shard, unless an earlier pass has.
async fn one(work: &Work<'_>, plan: &SortPlan, shard: Planned) -> Result<(), Stop> {
    let name = object_name(shard.name.clone()).map_err(|error| Stop::Failed(error.to_string()))?;
    let mut failing = Failing::default();
    loop {
        work.goes_on()?;
        let view = work.core.view().map_err(|error| Stop::Failed(error.to_string()))?;
        if !creates(work, &view, &shard.name) {
            // The owners have changed. Another target creates the shard.
            return Ok(());
        }
        let made = match view.is_own(&work.order.to, &shard.name) {
            true => make_once(work, plan, &shard, (&work.order.to, &name)).await,
            false => {
                let extension = Format::shard_extension(&shard.name).map_or("", |(extension, _)| extension);
                let staged = work.own_name(&format!("new/{:016x}{extension}", shard.at))?;
                make_for_owner(work, plan, &shard, staged, &name).await
            }
        };
        match made {
            Ok(()) => break,
            Err(error) if error.is_temporary() => {
                work.pause(&mut failing, &format!("{name}: {error}")).await?
            }
            Err(_) if work.core.view().is_ok_and(|now| now.smap.version != view.smap.version) => {}
            // The writer also fails if the job or the attempt is over.
            Err(error) => return work.goes_on().and(Err(Stop::Failed(format!("{name}: {error}")))),
        }
    }
    work.live.change(|report| report.created += 1);
    Ok(())
}

/// Writes a new shard under a name of this target, unless this attempt has done so.
async fn make_once(
    work: &Work<'_>,
    plan: &SortPlan,
    shard: &Planned,
    (bucket, name): (&Bucket, &ObjectName),
) -> Result<(), Error> {
    let present = work.core.backend.object(bucket, name).await.ok().flatten();
    if present.is_none_or(|record| record.custom.get(MADE_BY) != Some(maker(work).as_str())) {
        work.progress.count(make(work, plan, shard, (bucket, name)).await?);
    }
    Ok(())
}

/// The mark of this attempt in the metadata of its shards. An earlier attempt may have seen other input.
fn maker(work: &Work<'_>) -> String {
    match work.attempt.number {
        0 => work.job.id.to_string(),
        number => format!("{}-{number}", work.job.id),
    }
}

/// Writes a new shard as `staged` in the job's bucket, and copies it to its owner. The staged shard stays until the job
/// ends, so that a later pass neither writes nor copies it again.
async fn make_for_owner(
    work: &Work<'_>,
    plan: &SortPlan,
    shard: &Planned,
    staged: ObjectName,
    name: &ObjectName,
) -> Result<(), Error> {
    let (from, to) = (work.order.work.clone(), work.order.to.clone());
    make_once(work, plan, shard, (&from, &staged)).await?;
    let call =
        CopyCall { from, name: staged, to, as_name: name.clone(), if_absent: false, way: CopyWay::Bytes };
    let copied = work.core.backend.copy_object(&call).await?;
    copied.map(drop).ok_or_else(|| Error::busy("the shard is moving to another target"))
}

async fn make(
    work: &Work<'_>,
    plan: &SortPlan,
    shard: &Planned,
    (bucket, name): (&Bucket, &ObjectName),
) -> Result<u64, Error> {
    let (pages, pieces) = mpsc::channel(0);
    let watch = Arc::new(Counted { progress: work.progress.clone(), bytes: AtomicU64::new(0) });
    let call = MakeCall {
        bucket: bucket.clone(),
        name: name.clone(),
        form: Form::Archive(Format::of_shard(&shard.name).unwrap_or(Format::Tar)),
        append: false,
        pieces,
        unpack: false,
        missing: Missing::Fail,
        made_by: Some(maker(work)),
        watch: watch.clone(),
    };
    let (fed, made) = join(feed(work, plan, shard, pages), work.core.backend.contents()?.make(call)).await;
    if let Err(Stop::Failed(why)) = fed {
        return Err(Error::internal(why));
    }
    made.map(|_| watch.bytes.load(Ordering::Relaxed))
}

/// Sends the list of a new shard's members to the shard thread that writes it.
async fn feed(
    work: &Work<'_>,
    plan: &SortPlan,
    shard: &Planned,
    mut pages: mpsc::Sender<Vec<Piece>>,
) -> Result<(), Stop> {
    let (from, own) = (Arc::new(work.order.from.clone()), Arc::new(work.order.work.clone()));
    let mut samples = File::<Sample>::new(&plan.samples, shard.at, Some(shard.len));
    let has_records = Format::of_shard(&shard.name).is_some_and(|format| format.records().is_some());
    let mut page = Vec::new();
    loop {
        let sample = samples.next(work).await?;
        let is_end = sample.is_none();
        if let Some(sample) = sample {
            let source = source_of(&sample, &from, &own)?;
            add_pieces(&mut page, &sample, &source, has_records)?;
        }
        // A failed send means that the writer has failed. The caller gets the error from the writer.
        if (is_end && !page.is_empty() || page.len() >= PAGE)
            && pages.send(std::mem::take(&mut page)).await.is_err()
        {
            return Ok(());
        }
        if is_end {
            let _ = pages.send(Vec::new()).await;
            return Ok(());
        }
    }
}

/// Adds the pieces of a sample to `page`. `to_records` says that the new shard is a file of records, not an archive.
fn add_pieces(
    page: &mut Vec<Piece>,
    sample: &Sample,
    source: &PieceOf,
    to_records: bool,
) -> Result<(), Stop> {
    if let Some(form) = records_of(source) {
        let name = sample.name();
        page.extend(sample.members.iter().map(|member| match content_of(source, member) {
            Content::Of(piece) => Piece { name: name.into(), content: Content::Record(form, piece) },
            // An empty record: only the name of the sample is left.
            _ if to_records => Piece { name: name.into(), content: Content::Sample(Vec::new()) },
            content => Piece { name: records::file_name(name, ""), content },
        }));
        return Ok(());
    }
    let stem = stem(sample.name());
    let field = |name: &str| name.get(stem.len()..).unwrap_or_default().trim_start_matches('.').to_owned();
    if to_records {
        let fields: Vec<_> = sample.members.iter().map(|member| (field(&member.name), member.size)).collect();
        let mut taken = HashSet::from([records::KEY]);
        if let Some((twice, _)) = fields.iter().find(|(name, _)| !taken.insert(name.as_str())) {
            let (shard, what) = (&sample.shard.name, "rename the member, or sort into an archive");
            return Err(Stop::Failed(format!("{shard}/{stem} would get the field {twice:?} twice: {what}")));
        }
        page.push(Piece { name: stem.into(), content: Content::Sample(fields) });
    }
    page.extend(sample.members.iter().map(|member| Piece {
        name: if to_records { field(&member.name) } else { member.name.clone() },
        content: content_of(source, member),
    }));
    Ok(())
}

/// The object that has the members of a sample.
fn source_of(sample: &Sample, from: &Arc<Bucket>, own: &Arc<Bucket>) -> Result<PieceOf, Stop> {
    let (bucket, name) = match &sample.shard.unpacked {
        Some(name) => (own, name),
        None => (from, &sample.shard.name),
    };
    let object = object_name(name.clone()).map_err(|error| Stop::Failed(error.to_string()))?;
    let version = Some(sample.shard.version.clone());
    Ok(PieceOf { version, ..PieceOf::object(bucket.clone(), object) })
}

/// Reads a range of one of the job's files, one value at a time.
struct File<'f, T> {
    name: &'f str,
    at: u64,
    /// Bytes that are left; `None` up to the end of the file.
    left: Option<u64>,
    reader: BlockReader<T>,
}

impl<'f, T: serde::de::DeserializeOwned> File<'f, T> {
    fn new(name: &'f str, at: u64, left: Option<u64>) -> Self {
        Self { name, at, left, reader: BlockReader::default() }
    }

    async fn next(&mut self, work: &Work<'_>) -> Result<Option<T>, Stop> {
        let failed = |error: weir_dsort::SortError| Stop::Failed(error.to_string());
        loop {
            if let Some(value) = self.reader.read().map_err(failed)? {
                return Ok(Some(value));
            }
            if self.left.is_none() {
                let size = work.size_of_file(self.name).await?;
                self.left = Some(size.saturating_sub(self.at));
            }
            let len = self.left.unwrap_or_default().min(WINDOW_BYTES);
            if len == 0 {
                return self.reader.finish().map(|()| None).map_err(failed);
            }
            let bytes = work.read_files(vec![work.of_file(self.name, self.at, len)?]).await?;
            self.reader.feed(&bytes.concat());
            self.at += len;
            self.left = self.left.map(|left| left - len);
        }
    }
}
