//! Answers AIS requests on the cluster, nodes, buckets and listings.

mod activity;
mod archive;
mod attached;
mod backing;
mod browse;
mod bucket;
mod budgets;
mod cache;
mod cluster;
mod copy;
mod directory;
mod documents;
mod download;
mod error;
mod etl;
mod host;
mod inventory;
mod job_permissions;
mod jobs;
mod list;
mod members;
mod mirror;
mod mount_report;
mod mountpaths;
mod node;
mod on_demand;
mod others;
mod own_jobs;
mod pending;
mod prefetch;
mod promote;
pub(crate) mod redundancy;
mod rename_prefix;
mod selection;
mod shards;
mod sort;
mod summary;
mod users;

use std::net::SocketAddr;
use std::sync::Arc;

use weir_agreement::Command;
use weir_ais::headers::names;
use weir_ais::{
    AisError, AisOp, BucketGet, BucketPost, BucketPut, BucketQuery, CONTENT_JSON, ObjectsPost, What, Where,
};
use weir_auth::Grant;
use weir_cluster::{BucketInfo, Selection};
use weir_http::{Head, Method, percent_decode};
use weir_jobs::is_question;
use weir_types::{Access, Bucket};

use super::{Asked, mask_allows, metrics};
use crate::core::ControlCore;
use crate::{ControlOp, ControlRequest, ControlResponse};

use backing::{behind, query_behind};
pub(crate) use browse::PrefixCounts;
pub(crate) use job_permissions::enforce_forever;
pub(crate) use mountpaths::told_change;
pub(crate) use others::told;

/// The result of every operation in this module.
type Answer = Result<ControlResponse, AisError>;

/// Answers one request.
pub(crate) async fn answer(core: &Arc<ControlCore>, op: AisOp, asked: &Asked<'_>) -> ControlResponse {
    served(core, op, asked).await.unwrap_or_else(|e| error_response(core, &e, &asked.head, asked.peer))
}

/// Answers a health probe.
pub(crate) fn probe(core: &ControlCore, request: &ControlRequest) -> Option<ControlResponse> {
    let ControlOp::Ais(op) = &request.op else { return None };
    let AisOp::Health(query) = &**op else { return None };
    Some(
        cluster::probe(core, *query)?
            .unwrap_or_else(|e| error_response(core, &e, &request.head.head(), request.peer)),
    )
}

/// Answers the permitted HEAD of a known bucket.
pub(crate) fn from_view(core: &ControlCore, op: &AisOp, grant: &Grant) -> Option<ControlResponse> {
    let AisOp::BucketHead { bucket, summary: None, .. } = op else { return None };
    let (view, mut bucket) = (core.view().ok()?, bucket.clone());
    view.use_alias(&mut bucket.namespace);
    let _permit = grant.require(Access::HEAD_BUCKET, &bucket).ok()?;
    let info = view.bmd.get(&bucket).filter(|info| mask_allows(&info.props, Access::HEAD_BUCKET, grant))?;
    Some(bucket::with_props(ControlResponse::new(200), &bucket, info))
}

async fn served(core: &Arc<ControlCore>, op: AisOp, asked: &Asked<'_>) -> Answer {
    // Nodes send their internal questions about jobs through the same queries as clients. Refuse these
    // questions here, because the right to see jobs does not cover all of their answers.
    if is_question(&asked.body) {
        return Err(AisError::Bad("invalid body: expected JSON".into()));
    }
    match attached::by_alias(core, op) {
        AisOp::Health(weir_ais::HealthQuery::Problems) => {
            on_cluster(asked, Access::MONITOR)?;
            cluster::problems(core).await
        }
        AisOp::Health(query) => cluster::health(core, query).await,
        AisOp::TokenCheck => Ok(ControlResponse::new(200)),
        AisOp::MountReport(bucket) => mount_report::answer(core, bucket, asked).await,
        AisOp::Budgets(op) => {
            on_cluster(asked, Access::ADMIN)?;
            match op.change(&asked.body)? {
                None => Ok(json(&budgets::listed(core, &*core.view().map_err(error::of)?, op))),
                Some(change) => {
                    let change = budgets::with_stored_name(&*core.view().map_err(error::of)?, change)?;
                    core.raft.propose(Command::Budgets(change)).await.map_err(error::of)?;
                    Ok(ControlResponse::new(200))
                }
            }
        }
        AisOp::Activity(op) => activity::answer(core, op, asked).await,
        AisOp::Browse(op) => browse::answer(core, op, asked).await,
        AisOp::Cache(op) => cache::answer(core, op, asked).await,
        AisOp::Document { bucket, kind, of } => documents::answer(core, bucket, (kind, of), asked).await,
        AisOp::S3Settings { changes } => documents::settings(core, changes, asked).await,
        AisOp::Users(op) => users::answer(core, op, asked).await,
        AisOp::Metrics => {
            on_cluster(asked, Access::MONITOR)?;
            Ok(metrics::answer(core, asked.under_way).await)
        }
        AisOp::Daemon(what) => {
            on_cluster(asked, to_ask(&what))?;
            node::about(core, &node::own(core)?, what, &asked.body).await
        }
        AisOp::Reverse(what) => {
            on_cluster(asked, to_ask(&what))?;
            others::about(core, &others::addressed(core, asked)?, what, &asked.body).await
        }
        AisOp::Cluster(what) => {
            own_jobs::own_or(asked, &own_jobs::watched(&what, &asked.body), to_ask(&what))?;
            cluster::about(core, what, asked).await
        }
        AisOp::DaemonPut { assignments } => {
            on_cluster(asked, Access::ADMIN)?;
            node::change(core, assignments, &asked.body).await
        }
        AisOp::ReversePut { assignments } => {
            on_cluster(asked, Access::ADMIN)?;
            others::change(core, &others::addressed(core, asked)?, assignments, &asked.body).await
        }
        AisOp::Mountpaths { reverse, no_resilver, label } => {
            on_cluster(asked, Access::ADMIN)?;
            mountpaths::change(core, reverse, no_resilver, label, asked).await
        }
        AisOp::ClusterPut { assignments, transient } => {
            let stopped = if assignments.is_none() { own_jobs::stopped(&asked.body) } else { String::new() };
            own_jobs::own_or(asked, &stopped, Access::ADMIN)?;
            cluster::change(core, assignments, transient, asked).await
        }
        AisOp::Backup => {
            on_cluster(asked, Access::ADMIN)?;
            let backup = core.raft.backup().await.map_err(error::of)?;
            Ok(ControlResponse::new(200).body("application/octet-stream", backup))
        }
        AisOp::Attach => {
            on_cluster(asked, Access::ADMIN)?;
            attached::attach(core, asked).await
        }
        AisOp::Detach => {
            on_cluster(asked, Access::ADMIN)?;
            attached::detach(core, asked).await
        }
        AisOp::SetPrimary { gateway } => {
            on_cluster(asked, Access::ADMIN)?;
            members::set_primary(core, &gateway).await
        }
        AisOp::LoadCertificate { node } => {
            on_cluster(asked, Access::ADMIN)?;
            others::load_certificate(core, node.as_deref()).await
        }
        AisOp::BucketGet(query) => match BucketGet::read(&asked.body, name_of(&query))? {
            BucketGet::ListBuckets { name } => bucket::list(core, &query, name, asked).await,
            BucketGet::ListObjects(msg) => list::objects(core, &query_behind(core, query)?, msg, asked).await,
            BucketGet::Summary(msg) => summary::answer(core, &query_behind(core, query)?, msg, asked).await,
            BucketGet::ShardSummary(msg) => {
                shards::summarize(core, &query_behind(core, query)?, msg, asked).await
            }
            BucketGet::Inventories { name } => {
                inventory::show(core, &query_behind(core, query)?, &name, asked).await
            }
        },
        AisOp::BucketHead { bucket, dont_add, presence, summary } => match summary {
            None => bucket::head(core, &bucket, dont_add, presence, asked).await,
            Some(query) => summary::head(core, &bucket, query, asked).await,
        },
        AisOp::BucketPost { bucket, to, presence, dont_head_remote } => {
            let from = behind(core, bucket.clone())?;
            let to = to.map(|to| behind(core, to)).transpose()?;
            match BucketPost::read(&asked.body, &from, to.as_ref(), presence)? {
                BucketPost::Create(props) => {
                    bucket::create(core, bucket, props, dont_head_remote, asked).await
                }
                BucketPost::Copy(order) => copy::begin(core, *order, asked).await,
                BucketPost::Transform(order) => etl::begin(core, *order, asked).await,
                BucketPost::Prefetch(order) => prefetch::begin(core, *order, asked).await,
                BucketPost::Selection(msg) => selection::begin(core, from, msg, asked).await,
                BucketPost::MakeCopies(copies) => mirror::make_copies(core, from, copies, asked).await,
                BucketPost::IndexShards { prefix } => shards::index(core, from, prefix, asked).await,
                BucketPost::Encode(props) => mirror::protect(core, from, props, asked).await,
                BucketPost::CreateInventory(msg) => inventory::create(core, from, msg, asked).await,
                BucketPost::RenamePrefix { token, order } => {
                    rename_prefix::answer(core, &token, *order, asked).await
                }
                BucketPost::Unsupported(what) => Err(what.into()),
            }
        }
        AisOp::ObjectsPost { bucket } => match ObjectsPost::read(&asked.body)? {
            ObjectsPost::Promote(msg) => promote::begin(core, behind(core, bucket)?, msg, asked).await,
            ObjectsPost::BlobDownload { name, latest } => {
                prefetch::blob(core, behind(core, bucket)?, &name, latest, asked).await
            }
        },
        AisOp::BucketPut { bucket } => {
            let BucketPut::Archive { mut order, mime } =
                BucketPut::read(&asked.body, &behind(core, bucket)?)?;
            order.to = behind(core, order.to)?;
            archive::begin(core, *order, &mime, asked).await
        }
        AisOp::BucketPatch { bucket } => bucket::patch(core, bucket, asked).await,
        AisOp::BucketDelete { bucket, keep_md } => bucket::delete(core, bucket, keep_md, asked).await,
        AisOp::Sort(op) => sort::answer(core, op, asked).await,
        AisOp::Download(op) => download::answer(core, op, asked).await,
        AisOp::Etl(op) => etl::answer(core, op, asked).await,
        AisOp::Unsupported(what) => Err(what.into()),
        AisOp::Object { .. } => {
            Err(AisError::Internal("an object operation came to the control core".into()))
        }
    }
}

/// The permission for a `what=` query. A log has the names, keys and addresses of all users.
fn to_ask(what: &What) -> Access {
    if matches!(what, What::Log { .. }) { Access::ADMIN } else { Access::SHOW_CLUSTER }
}

/// The bucket name in the path; empty if there is none.
fn name_of(query: &BucketQuery) -> &str {
    query.name.as_ref().map_or("", |name| name.as_str())
}

/// Fails unless the caller may create this bucket.
fn on_creation(asked: &Asked<'_>, bucket: &Bucket) -> Result<(), AisError> {
    asked.grant.require_to_create(&bucket.name).map(drop).map_err(AisError::of)
}

/// Fails unless the grant has a right on the whole cluster.
fn on_cluster(asked: &Asked<'_>, access: Access) -> Result<(), AisError> {
    let _permit = asked.grant.require_cluster(access).map_err(AisError::of)?;
    Ok(())
}

/// Fails unless the grant has a right on one bucket.
fn on_bucket(asked: &Asked<'_>, access: Access, bucket: &Bucket) -> Result<(), AisError> {
    let _permit = asked.grant.require(access, bucket).map_err(AisError::of)?;
    Ok(())
}

/// Like [`on_bucket`], for a job that touches the selected names only.
fn on_selection(
    asked: &Asked<'_>,
    access: Access,
    bucket: &Bucket,
    selection: &Selection,
) -> Result<(), AisError> {
    let _permit = asked.grant.require_for_job(access, bucket, selection.prefixes()).map_err(AisError::of)?;
    Ok(())
}

/// Fails unless the grant has the right to destroy or rename this bucket.
fn on_removal(asked: &Asked<'_>, access: Access, bucket: &Bucket) -> Result<(), AisError> {
    let _permit = asked.grant.require_to_remove(access, bucket).map_err(AisError::of)?;
    Ok(())
}

/// Fails unless the grant has a right for all objects of a bucket whose names begin with `prefix`.
fn below(asked: &Asked<'_>, access: Access, bucket: &Bucket, prefix: &str) -> Result<(), AisError> {
    let _permit = asked.grant.require_below(access, bucket, prefix).map_err(AisError::of)?;
    Ok(())
}

/// Fails unless the bucket's own access mask allows the operation. The mask may allow less than the grant.
fn on_mask(
    asked: &Asked<'_>,
    access: Access,
    bucket: &Bucket,
    info: &BucketInfo,
    action: &'static str,
) -> Result<(), AisError> {
    if mask_allows(&info.props, access, &asked.grant) {
        return Ok(());
    }
    Err(AisError::AccessDenied { bucket: bucket.clone(), action })
}

/// A response with a JSON value.
fn json<T: serde::Serialize>(value: &T) -> ControlResponse {
    ControlResponse::new(200).body(CONTENT_JSON, weir_ais::json(value))
}

/// JSON that is valid in a header: non-ASCII characters are escaped.
fn header_json<T: serde::Serialize>(value: &T) -> String {
    let mut out = String::new();
    for c in String::from_utf8_lossy(&weir_ais::json(value)).chars() {
        if c.is_ascii() {
            out.push(c);
        } else {
            let mut units = [0; 2];
            c.encode_utf16(&mut units).iter().for_each(|unit| out.push_str(&format!("\\u{unit:04x}")));
        }
    }
    out
}

fn error_response(
    core: &ControlCore,
    error: &AisError,
    head: &Head<'_>,
    peer: SocketAddr,
) -> ControlResponse {
    let path = percent_decode(head.path).unwrap_or(head.path.into());
    let (node, remote) = (node_name(core), peer.to_string());
    let at = Where { method: head.method.as_str(), path: &path, remote: &remote, node: &node };
    let mut response = ControlResponse::failed(error.status(), error.tcode(), error.to_string());
    if let Some(seconds) = error.retry_after_s() {
        response = response.with("Retry-After", seconds.to_string());
    }
    if let Some(allow) = error.allow() {
        response = response.with("Allow", allow);
    }
    if let Some(range) = error.content_range() {
        response = response.with("Content-Range", range);
    }
    if head.method == Method::Head {
        return response.with(names::ERROR, error.hdr_error(&at));
    }
    let (content_type, body) = error.body(&at);
    response.with("X-Content-Type-Options", "nosniff").body(content_type, body)
}

/// This process's name in AIS messages: the gateway's, if it is one.
fn node_name(core: &ControlCore) -> String {
    let me = core.raft.published().me();
    match (&me.gateway, &me.target) {
        (Some(gateway), _) => format!("p[{gateway}]"),
        (None, target) => format!("t[{}]", target.as_ref().map_or("", |id| id.as_str())),
    }
}
