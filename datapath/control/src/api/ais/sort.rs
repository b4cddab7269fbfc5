//! Answers requests to start, show and stop sorts.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_agreement::Command;
use weir_agreement::runtime::{self, now_ns};
use weir_ais::{AisError, SortEnd, SortInfo, SortOp, SortSpec, What};
use weir_archive::{Format, Pattern};
use weir_cluster::{
    BucketInfo, ClusterView, Features, Job, JobId, JobOrder, KeyMapAt, KeyMapSource, NodeId, Reach,
    Selection, SortKey, SortOrder, SortReport,
};
use weir_dsort::OutputNames;
use weir_jobs::of_sort;
use weir_types::limits::TEMPLATE_NAMES_MAX;
use weir_types::{Access, Bucket, BucketName, Template};

use super::{
    Answer, backing, error, jobs, json, on_bucket, on_cluster, on_creation, on_mask, others, own_jobs,
};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

/// Prefix of the request body by which a node asks a target for its part of a job. The job's ID follows.
const MARK: &[u8] = b"\0sorts ";

/// Answers a request.
pub(super) async fn answer(core: &Arc<ControlCore>, op: SortOp, asked: &Asked<'_>) -> Answer {
    match op {
        SortOp::Start => start(core, asked).await,
        SortOp::Show { id } => {
            own_jobs::own_or(asked, &id, Access::SHOW_CLUSTER)?;
            show(core, &id).await
        }
        SortOp::List { regex, active_only } => {
            on_cluster(asked, Access::SHOW_CLUSTER)?;
            list(core, &regex, active_only).await
        }
        SortOp::Abort { id } => {
            let job = meant(core, &id, asked)?;
            if !job.runs() {
                return Err(bad(format!("job {id} has ended: there is nothing to abort")));
            }
            let stop = Command::StopJob { id: job.id.clone(), why: "user abort".into() };
            core.raft.propose(stop).await.map_err(error::of)?;
            Ok(ControlResponse::new(200))
        }
        SortOp::Remove { id } => {
            let job = meant(core, &id, asked)?;
            if job.runs() {
                let what = format!("dsort[{id}] is still in progress and cannot be removed");
                return Err(AisError::Bad(what));
            }
            core.raft.propose(Command::ForgetJob { id: job.id.clone() }).await.map_err(error::of)?;
            Ok(ControlResponse::new(200))
        }
    }
}

async fn start(core: &ControlCore, asked: &Asked<'_>) -> Answer {
    let spec = SortSpec::read(&asked.body)?;
    let id = own_jobs::new_id(weir_types::SORT_ID_PREFIX, asked)?;
    let order = checked(core, spec, &id, asked).await?;
    jobs::start_as(core, id.clone(), JobOrder::Sort(Box::new(order)), asked).await?;
    Ok(ControlResponse::new(200).body("text/plain; charset=utf-8", id.to_string()))
}

fn bad(what: impl std::fmt::Display) -> AisError {
    AisError::Bad(format!("dsort: {what}"))
}

/// Checks formats, names and rights.
async fn checked(
    core: &ControlCore,
    spec: SortSpec,
    id: &JobId,
    asked: &Asked<'_>,
) -> Result<SortOrder, AisError> {
    let SortSpec { input_bck: from, output_bck, input_format: input, .. } = spec;
    let from = backing::behind(core, from)?;
    let to = backing::behind(core, output_bck.unwrap_or_else(|| from.clone()))?;
    let template = match &input {
        Selection::Template(text) => text.as_str(),
        _ => "",
    };
    let count = Template::parse(template).map_or(0, |template| template.count());
    if count > TEMPLATE_NAMES_MAX {
        return Err(bad(format!(
            "{template:?} expands to {count} names: expected at most {TEMPLATE_NAMES_MAX}"
        )));
    }
    let input_extension = extension("input_extension", &spec.input_extension, template)?;
    let output_extension = extension("output_extension", &spec.output_extension, &spec.output_format)?;
    let output_extension = match (output_extension.as_str(), input_extension.as_str()) {
        ("", "") => ".tar".into(),
        ("", input) => input.to_owned(),
        _ => output_extension,
    };
    let key_map = match spec.ekm_file.as_str() {
        "" => {
            let names = OutputNames::parse(&spec.output_format).map_err(bad)?;
            if names.count().is_none() && spec.output_shard_size == 0 {
                return Err(bad("output shard size must be set (cannot be 0) for names without an end"));
            }
            None
        }
        _ if spec.output_shard_size == 0 => {
            return Err(bad("output shard size must be set (cannot be 0) with an external key map"));
        }
        link => {
            let source = key_map(core, link, asked)?;
            Some(KeyMapAt { source, separator: spec.ekm_file_sep })
        }
    };
    let needed = Access::GET | Access::LIST_OBJECTS;
    on_bucket(asked, needed, &from)?;
    on_bucket(asked, Access::PUT, &to)?;
    let info = core.bucket_with(&from, input.first_prefix()).await.map_err(error::of)?;
    on_mask(asked, needed, &from, &info, "DSORT")?;
    match present(core, &to)? {
        Some(info) => on_mask(asked, Access::PUT, &to, &info, "DSORT")?,
        None if spec.dry_run => {}
        None => on_creation(asked, &to)?,
    }
    let mut algorithm = spec.algorithm;
    if let (SortKey::Random { seed }, false) = (&mut algorithm.key, spec.has_seed) {
        *seed = u64::from_le_bytes(runtime::random());
    }
    let work = Bucket::of_sort(BucketName::new(id.as_str())?);
    Ok(SortOrder {
        from_bid: info.bid,
        from,
        to,
        to_bid: 0,
        work,
        input,
        input_extension,
        output: spec.output_format,
        output_extension,
        key_map,
        shard_bytes: spec.output_shard_size,
        algorithm,
        reactions: spec.reactions,
        workers: spec.workers,
        description: spec.description,
        dry_run: spec.dry_run,
        reports: BTreeMap::new(),
    })
}

/// The file extension of shards: the one that the user stated, or else the one in the name template. Fails if
/// the two name different formats.
fn extension(what: &str, stated: &str, template: &str) -> Result<String, AisError> {
    let (of_template, format_of_template) = Format::shard_extension(template).unzip();
    let of_template = of_template.unwrap_or_default();
    if stated.is_empty() {
        return Ok(of_template.to_owned());
    }
    let dotted = format!(".{}", stated.trim_start_matches('.'));
    let format =
        Format::of_shard(&dotted).ok_or_else(|| bad(format!("{what}: unknown extension {stated:?}")))?;
    match format_of_template {
        Some(other) if other != format => Err(bad(format!("{what}: {stated:?} vs {of_template:?}"))),
        Some(_) => Ok(of_template.to_owned()),
        None => Ok(dotted),
    }
}

fn present(core: &ControlCore, bucket: &Bucket) -> Result<Option<BucketInfo>, AisError> {
    Ok(core.view().map_err(error::of)?.bmd.get(bucket).cloned())
}

/// Finds the source of a sort's external key map. A URL of this cluster is read as an object. Any other URL is
/// downloaded, with the same limits on addresses as a download job.
fn key_map(core: &ControlCore, link: &str, asked: &Asked<'_>) -> Result<KeyMapSource, AisError> {
    let view = core.view().map_err(error::of)?;
    let object = match link.strip_prefix("ais://").and_then(|rest| rest.split_once('/')) {
        Some((bucket, name)) => Some((format!("/v1/objects/{bucket}/{name}"), "provider=ais".to_owned())),
        None => own_path(&view, link, asked.head.header("host").unwrap_or_default()),
    };
    if let Some((path, query)) = object {
        let op = weir_ais::route(weir_http::Method::Get, &path, &query)?;
        let weir_ais::AisOp::Object { bucket, object, .. } = op else {
            return Err(bad(format!("ekm_file {link:?}: expected the URL of an object")));
        };
        let bucket = backing::behind(core, bucket)?;
        on_bucket(asked, Access::GET, &bucket)?;
        return Ok(KeyMapSource::Object(bucket, object));
    }
    let reach =
        if view.config.features.has(Features::PRIVATE_DOWNLOADS) { Reach::Private } else { Reach::Public };
    Ok(KeyMapSource::Link(link.to_owned(), reach))
}

/// Path and query of a URL, if its host is a node of this cluster or the host to which the client sent its request.
fn own_path(view: &ClusterView, link: &str, asked: &str) -> Option<(String, String)> {
    let rest = link.strip_prefix("http://").or_else(|| link.strip_prefix("https://"))?;
    let (host, path) = rest.split_once('/')?;
    let nodes = view.smap.gateways.values().chain(view.smap.targets.values());
    let is_own = host == asked || nodes.into_iter().any(|node| node.public.authority() == host);
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    is_own.then(|| (format!("/{path}"), query.to_owned()))
}

/// The job that a request to abort or remove refers to. The caller needs the right to change the job's bucket.
fn meant(core: &ControlCore, id: &str, asked: &Asked<'_>) -> Result<Arc<Job>, AisError> {
    let view = core.view().map_err(error::of)?;
    let job = view.jobs.get(id).filter(|job| of_sort(job).is_some()).cloned();
    // Somebody without rights must not learn which jobs exist.
    match job.as_ref().and_then(|job| of_sort(job)) {
        Some(order) => on_bucket(asked, Access::PUT, &order.to)?,
        None => on_cluster(asked, Access::SHOW_CLUSTER)?,
    }
    job.ok_or_else(|| not_found(id))
}

fn not_found(id: &str) -> AisError {
    AisError::JobNotFound(format!("\"dsort[{id}]\""))
}

async fn show(core: &ControlCore, id: &str) -> Answer {
    let view = core.view().map_err(error::of)?;
    let job = view.jobs.get(id).ok_or_else(|| not_found(id))?;
    let order = of_sort(job).ok_or_else(|| not_found(id))?;
    let mut reports = reports(core, &view, job, order).await;
    // The first target shows the gaps of all, so that clients need not merge them.
    if let Some(((_, first), others)) = reports.split_first_mut() {
        for (kind, gaps) in others.iter_mut().flat_map(|(_, report)| std::mem::take(&mut report.notes.gaps)) {
            first.notes.leave_out(kind, &gaps);
        }
    }
    let end = end(job, order);
    let info = |(target, report): &(&NodeId, SortReport)| {
        (target.to_string(), SortInfo::new(id, order, report, &end, now_ns()))
    };
    Ok(json(&reports.iter().map(info).collect::<BTreeMap<_, _>>()))
}

async fn list(core: &ControlCore, regex: &str, active_only: bool) -> Answer {
    let view = core.view().map_err(error::of)?;
    let regex = Pattern::new("regexp", regex).map_err(bad)?;
    let mut jobs = Vec::new();
    for job in view.jobs.iter().filter(|job| job.runs() || !active_only) {
        let Some(order) = of_sort(job).filter(|order| regex.fits(order.description.as_bytes())) else {
            continue;
        };
        let mut reports = reports(core, &view, job, order).await.into_iter().map(|(_, report)| report);
        let mut all = reports.next().unwrap_or_default();
        reports.for_each(|report| all.add(&report));
        jobs.push(SortInfo::new(job.id.as_str(), order, &all, &end(job, order), now_ns()));
    }
    Ok(json(&jobs))
}

/// The progress of each target that has a share in the latest attempt.
async fn reports<'j>(
    core: &ControlCore,
    view: &ClusterView,
    job: &'j Job,
    order: &SortOrder,
) -> Vec<(&'j NodeId, SortReport)> {
    let (mut reports, attempt) = (Vec::new(), order.attempt());
    for target in job.parts.keys().filter(|target| !attempt.absent.contains(*target)) {
        let live = live_report(core, view, job, target).await.filter(|live| live.notes.attempt == attempt);
        reports.push((target, live.or_else(|| order.report(target, &attempt).cloned()).unwrap_or_default()));
    }
    reports
}

/// The progress of a target from the target itself, while its part runs.
async fn live_report(
    core: &ControlCore,
    view: &ClusterView,
    job: &Job,
    target: &NodeId,
) -> Option<SortReport> {
    let runs = job.parts.get(target).is_some_and(|part| part.ended_ns.is_none());
    let is_here = view.smap.targets.get(target).is_some_and(|target| target.is_here());
    if !runs || !is_here {
        return None;
    }
    let question = [MARK, job.id.as_str().as_bytes()].concat();
    let told = others::about(core, target, What::JobSnaps, &question).await;
    serde_json::from_slice(&told.ok()?.body).ok()
}

/// Answers another node's request for this target's progress in a sort. `None` if the body is not such a request.
pub(super) fn part(core: &ControlCore, body: &[u8]) -> Option<Answer> {
    let id = std::str::from_utf8(body.strip_prefix(MARK)?).ok()?;
    let report = JobId::new(id).ok().and_then(|id| core.sorts.of(&id));
    Some(report.map(|report| json(&report)).ok_or_else(|| not_found(id)))
}

fn end(job: &Job, order: &SortOrder) -> SortEnd {
    let mut errors: Vec<String> =
        job.stopped.as_deref().into_iter().chain(job.error()).map(str::to_owned).collect();
    let (aborted, attempt) = (!errors.is_empty(), order.attempt());
    let created: u64 = order.reports_of(&attempt).map(|report| report.created).sum();
    let plan = order.plan(&attempt).filter(|plan| aborted && !order.dry_run && created < plan.shards);
    errors.extend(
        plan.map(|plan| format!("up to {} of {} new shards are missing", plan.shards - created, plan.shards)),
    );
    SortEnd { ended_ns: job.ended_ns, aborted, errors }
}
