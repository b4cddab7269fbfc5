//! Answers requests to the downloader.

use std::sync::Arc;

use weir_agreement::Command;
use weir_ais::{
    ALLOW_PRIVATE, AisError, DownloadCounts, DownloadError, DownloadJob, DownloadOp, DownloadPart,
    DownloadQuery, DownloadStart, DownloadStarted, Unsupported, What,
};
use weir_archive::Pattern;
use weir_cluster::{
    BucketInfo, BucketPropsPatch, ClusterView, Done, DownloadOrder, Features, Job, JobId, JobOrder, Links,
    NodeId, PrefetchKind, Reach, Selection,
};
use weir_types::{Access, Bucket, ObjectName, Template};

use super::{
    Answer, error, jobs, json, on_bucket, on_cluster, on_creation, on_mask, others, own_jobs, prefetch,
};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;
use crate::download::{PART_QUESTION, Piece, custom};

pub(super) async fn answer(core: &Arc<ControlCore>, op: DownloadOp, asked: &Asked<'_>) -> Answer {
    match op {
        DownloadOp::Show => {
            let short = asked.body.get(..own_jobs::QUERY_BYTES_MAX).unwrap_or(&asked.body);
            let id = DownloadQuery::read(short).map(|query| query.id).unwrap_or_default();
            own_jobs::own_or(asked, &id, Access::SHOW_CLUSTER)?;
            show(core, &DownloadQuery::read(&asked.body)?).await
        }
        DownloadOp::Start => start(core, asked).await,
        DownloadOp::Abort => {
            let job = meant(core, asked)?;
            let stop = Command::StopJob { id: job.id.clone(), why: "user abort".into() };
            core.raft.propose(stop).await.map_err(error::of)?;
            Ok(ControlResponse::new(200))
        }
        DownloadOp::Remove => {
            let job = meant(core, asked)?;
            if job.runs() {
                return Err(AisError::Bad(format!("download job {} still runs: abort it first", job.id)));
            }
            core.raft.propose(Command::ForgetJob { id: job.id.clone() }).await.map_err(error::of)?;
            Ok(ControlResponse::new(200))
        }
        DownloadOp::Next { bucket, name, ticket } => next(core, bucket, name, ticket).await,
    }
}

/// Starts a job, and returns its ID.
async fn start(core: &ControlCore, asked: &Asked<'_>) -> Answer {
    let id = own_jobs::new_id("dnl-", asked)?;
    let order = match DownloadStart::read(&asked.body)? {
        DownloadStart::Remote(order) => {
            JobOrder::Prefetch(Box::new(prefetch::checked(core, *order, asked).await?))
        }
        DownloadStart::Links(order) => JobOrder::Download(Box::new(checked(core, *order, asked).await?)),
    };
    jobs::start_as(core, id.clone(), order, asked).await?;
    Ok(json(&DownloadStarted { id: id.to_string() }))
}

/// Checks the rights for a download. Creates a missing bucket, as AIS does.
async fn checked(
    core: &ControlCore,
    order: DownloadOrder,
    asked: &Asked<'_>,
) -> Result<DownloadOrder, AisError> {
    if let Links::Template { template, .. } = &order.links {
        jobs::bounded(&Selection::Template(template.clone()))?;
    }
    on_bucket(asked, Access::PUT, &order.bucket)?;
    if order.bucket.is_remote() {
        return Err(Unsupported::new("download", format!("to {}", order.bucket)).into());
    }
    let reach = reach(core, asked)?;
    let info = match bucket(core, &order.bucket)? {
        Some(info) => info,
        None => {
            on_creation(asked, &order.bucket)?;
            core.keep_remote_name(&order.bucket).await.map_err(error::of)?;
            let props = BucketPropsPatch::new([], false)?;
            super::redundancy::create(core, order.bucket.clone(), props).await.map_err(error::of)?
        }
    };
    on_mask(asked, Access::PUT, &order.bucket, &info, "DOWNLOAD")?;
    Ok(DownloadOrder { bid: info.bid, reach, ..order })
}

fn bucket(core: &ControlCore, bucket: &Bucket) -> Result<Option<BucketInfo>, AisError> {
    Ok(core.view().map_err(error::of)?.bmd.get(bucket).cloned())
}

/// The addresses that the download may contact. A request header can add this host and private networks, but
/// only an administrator may use it.
fn reach(core: &ControlCore, asked: &Asked<'_>) -> Result<Reach, AisError> {
    match asked.head.header(ALLOW_PRIVATE) {
        Some("true") => on_cluster(asked, Access::ADMIN).map(|()| Reach::Host),
        None | Some("false") => {
            let config = core.view().map_err(error::of)?.config.clone();
            Ok(if config.features.has(Features::PRIVATE_DOWNLOADS) { Reach::Private } else { Reach::Public })
        }
        Some(other) => Err(AisError::Bad(format!("{ALLOW_PRIVATE}: expected true or false, got {other:?}"))),
    }
}

/// The job that a request to abort or remove refers to. The caller needs the right to write to the job's bucket.
fn meant(core: &ControlCore, asked: &Asked<'_>) -> Result<Arc<Job>, AisError> {
    let query = DownloadQuery::read(&asked.body)?;
    let view = core.view().map_err(error::of)?;
    let job = view.jobs.get(&query.id).filter(|job| job.order.kind() == "download").cloned();
    // Somebody without rights must not learn which jobs exist.
    match job.as_ref().and_then(|job| job.order.bucket()) {
        Some(bucket) => on_bucket(asked, Access::PUT, bucket)?,
        None => on_cluster(asked, Access::SHOW_CLUSTER)?,
    }
    job.ok_or_else(|| not_found(&query.id))
}

fn not_found(id: &str) -> AisError {
    AisError::JobNotFound(format!("\"download[{id}]\""))
}

/// Shows one job with its files, or all jobs that match.
async fn show(core: &ControlCore, query: &DownloadQuery) -> Answer {
    let view = core.view().map_err(error::of)?;
    let regex = Pattern::new("regexp", &query.regex).map_err(|error| AisError::Bad(error.to_string()))?;
    let mut shown = Vec::new();
    for job in view.jobs.iter().filter(|job| job.order.kind() == "download") {
        let is_meant = match query.id.as_str() {
            "" => (job.runs() || !query.active_only) && regex.fits(description(&job.order).as_bytes()),
            id => job.id.as_str() == id,
        };
        if is_meant {
            shown.push(state(core, &view, job).await);
        }
    }
    if query.id.is_empty() {
        for job in &mut shown {
            job.part = DownloadPart { counts: job.part.counts, ..DownloadPart::default() };
        }
        return Ok(json(&shown));
    }
    let mut job = shown.pop().ok_or_else(|| not_found(&query.id))?;
    if query.active_only {
        job.part.finished.clear();
        job.part.errors.clear();
    }
    Ok(json(&job))
}

/// The state of a job, from all its targets.
async fn state(core: &ControlCore, view: &ClusterView, job: &Job) -> DownloadJob {
    let mut shown = DownloadJob::new(job.id.as_str(), description(&job.order), job.started_ns, job.ended_ns);
    shown.aborted = job.stopped.is_some();
    let all_dispatched = true;
    shown.part.counts = DownloadCounts { all_dispatched, ..DownloadCounts::default() };
    for (target, part) in &job.parts {
        let is_here = view.smap.targets.get(target).is_some_and(|target| target.is_here());
        let told = if is_here { told(core, target, &job.id).await } else { None };
        // Fall back to the job's record if the target has restarted or cannot be asked.
        let mut its = told.unwrap_or_else(|| counted(&part.done));
        // An idle part may still gain files, or find gaps.
        its.counts.all_dispatched = part.ended_ns.is_some();
        // A part may also fail as a whole. Clients look only at the files, so that counts as a failed file.
        if let Some(error) = part.done.error.clone().filter(|_| its.counts.errors == 0) {
            (its.counts.scheduled, its.counts.errors) = (its.counts.scheduled + 1, 1);
            its.errors.push(DownloadError { name: format!("t[{target}]"), error });
        }
        shown.part.add(its);
    }
    shown.total = match &job.order {
        JobOrder::Download(order) if job.runs() => match &order.links {
            Links::Named(links) => links.len() as u64,
            Links::Template { template, .. } => {
                Template::parse(template).map_or(1, |template| template.count())
            }
        },
        _ => shown.part.counts.scheduled,
    };
    shown
}

/// Asks a target for its part of a job.
async fn told(core: &ControlCore, target: &NodeId, job: &JobId) -> Option<DownloadPart> {
    let question = [PART_QUESTION, job.as_str().as_bytes()].concat();
    let answer = others::about(core, target, What::JobSnaps, &question).await.ok()?;
    serde_json::from_slice(&answer.body).ok()
}

/// Answers another node's request for this target's part of a job. `None` if the body is not such a request.
pub(super) fn part(core: &ControlCore, view: &ClusterView, body: &[u8]) -> Option<Answer> {
    let id = std::str::from_utf8(body.strip_prefix(PART_QUESTION)?).ok()?;
    let part = view.jobs.get(id).and_then(|job| {
        let tasks = core.downloads.tasks(&job.id).map(|tasks| tasks.part());
        tasks.or_else(|| core.parts.progress(&job.id).map(|(done, _)| counted(&done)))
    });
    Some(part.map(|part| json(&part)).ok_or_else(|| not_found(id)))
}

/// Describes a part from the job's record, which has the totals and the first gaps.
fn counted(done: &Done) -> DownloadPart {
    let (finished, errors) = (done.objects, done.gaps.count);
    let counts =
        DownloadCounts { scheduled: finished + errors, finished, errors, ..DownloadCounts::default() };
    let errors =
        done.gaps.first.iter().map(|gap| DownloadError { name: gap.name.clone(), error: gap.why.clone() });
    DownloadPart { counts, errors: errors.collect(), ..DownloadPart::default() }
}

fn description(order: &JobOrder) -> String {
    let given = match order {
        JobOrder::Download(order) => order.description.as_str(),
        JobOrder::Prefetch(order) => match &order.as_what {
            PrefetchKind::Download { description, .. } => description.as_str(),
            _ => "",
        },
        _ => "",
    };
    match (given, order.bucket()) {
        ("", Some(bucket)) => format!("download -> {bucket}"),
        (given, _) => given.to_owned(),
    }
}

/// Gives a shard of this process the next piece of a file. The shard's `fetch.rs` reads these answers.
async fn next(core: &ControlCore, bucket: Bucket, name: ObjectName, ticket: Option<u64>) -> Answer {
    let Some((ticket, piece)) = core.downloads.next(bucket, name, ticket).await else {
        return Ok(ControlResponse::new(404));
    };
    Ok(match piece {
        Piece::Head(head) => {
            let mut response = ControlResponse::new(201).with("ticket", ticket.to_string());
            if let Some(size) = head.size {
                response = response.with("size", size.to_string());
            }
            if let Some(kind) = &head.content_type {
                response = response.with("content-type", kind);
            }
            if let Some(encoding) = &head.encoding {
                response = response.with("content-encoding", encoding);
            }
            custom(&head)
                .into_iter()
                .fold(response, |r, (key, value)| r.with("custom", format!("{key}={value}")))
        }
        Piece::Bytes(bytes) => ControlResponse { status: 200, body: bytes, ..ControlResponse::default() },
        Piece::End => ControlResponse::new(204),
    })
}
