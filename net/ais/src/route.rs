//! Turns method, path and query into an operation. The path is split before it is decoded, so an encoded
//! slash in a bucket's name does not split it. An object's name is everything after the bucket, exactly as
//! sent.

use std::borrow::Cow;

use weir_http::{Method, percent_decode};
use weir_types::{BucketName, ObjectName, Provider};

use crate::archive::{Members, Pick, member_path};
use crate::error::Unsupported;
use crate::op::{AisOp, BucketQuery, GetArgs, HeadArgs, HeadSummary, HealthQuery, ObjectOp};
use crate::read_pipeline;
use crate::{
    AisError, AppendHandle, HeadProps, Query, UsersOp, What, browse, budgets, cache, documents, download,
    etl, sort, users,
};

/// The beginning of the routes that stand in for the Hugging Face hub. No bucket can have the name `v1`.
pub const HUB_PATH: &str = "/v1/hf/";

/// Whether a path belongs to the AIS API; every other path is S3's.
pub fn claims(path: &str) -> bool {
    let path = path.strip_prefix('/').unwrap_or(path);
    matches!(path.split('/').next(), Some("v1" | "gs" | "az" | "ais" | "metrics"))
}

/// The operation of a request. `path` and `query` are as received, not decoded.
pub fn route(method: Method, path: &str, query: &str) -> Result<AisOp, AisError> {
    let query = Query::parse(query)?;
    let rest = path.strip_prefix('/').unwrap_or(path);
    let (first, rest) = rest.split_once('/').unwrap_or((rest, ""));
    match first {
        "v1" => {}
        "metrics" => return only(method, &[Method::Get, Method::Head], "GET, HEAD").map(|()| AisOp::Metrics),
        "gs" | "az" | "ais" => return easy_url(method, first, rest, &query),
        _ => return Err(unknown(path)),
    }
    let (level, rest) = rest.split_once('/').unwrap_or((rest, ""));
    match level {
        "objects" => objects(method, rest, &query, None),
        "buckets" => buckets(method, rest, &query, None),
        // A browser cannot send the body that a listing needs with GET.
        "list" => {
            only(method, &[Method::Post], "POST").and_then(|()| buckets(Method::Get, rest, &query, None))
        }
        "caller" | "rights" | "entries" | "usage" | "jobs" if rest.is_empty() => {
            only(method, &[Method::Get], "GET").and_then(|()| browse::route(level, &query)).map(AisOp::Browse)
        }
        "health" => {
            only(method, &[Method::Get, Method::Head], "GET, HEAD").map(|()| AisOp::Health(health(&query)))
        }
        "daemon" => daemon(method, rest, &query, false),
        "reverse" => match rest.strip_prefix("daemon") {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => {
                daemon(method, rest.strip_prefix('/').unwrap_or(rest), &query, true)
            }
            _ => Err(unknown(path)),
        },
        "cluster" => cluster(method, rest, &query),
        "tokens" => match method {
            Method::Post => Ok(AisOp::TokenCheck),
            Method::Delete => Ok(AisOp::Users(UsersOp::Withdraw)),
            _ => Err(AisError::Method { method: method.as_str(), allow: "POST, DELETE" }),
        },
        "etl" => etl::route(method, rest, &query),
        "sort" => sort::route(method, rest, &query),
        "download" => download::route(method, rest, &query),
        "cache" => cache::route(method, rest, &query).map(AisOp::Cache),
        "documents" => documents::route(method, rest, &query),
        "s3" if rest.is_empty() => only(method, &[Method::Get, Method::Put], "GET, PUT")
            .map(|()| AisOp::S3Settings { changes: method == Method::Put }),
        "activity" => crate::activity::route(method, rest, &query).map(AisOp::Activity),
        "quotas" | "rates" => budgets::route(method, level, rest).map(AisOp::Budgets),
        "users" | "keys" | "blocked" => users::route(method, level, rest).map(AisOp::Users),
        _ => Err(unknown(path)),
    }
}

fn unknown(path: &str) -> AisError {
    AisError::Path { path: path.into() }
}

fn unsupported(action: &str, what: impl Into<String>) -> Result<AisOp, AisError> {
    Ok(AisOp::Unsupported(Unsupported::new(action, what)))
}

pub(crate) fn only(method: Method, served: &[Method], allow: &'static str) -> Result<(), AisError> {
    if served.contains(&method) { Ok(()) } else { Err(AisError::Method { method: method.as_str(), allow }) }
}

/// `/gs/B/O` and similar paths, rewritten to the long form with the provider.
fn easy_url(method: Method, scheme: &str, rest: &str, query: &Query<'_>) -> Result<AisOp, AisError> {
    let provider = Provider::parse(scheme);
    match rest.split_once('/') {
        Some((_, object)) if !object.is_empty() => objects(method, rest, query, provider),
        _ => {
            only(method, &[Method::Get, Method::Head], "GET, HEAD")?;
            buckets(method, rest, query, provider)
        }
    }
}

fn objects(
    method: Method,
    rest: &str,
    query: &Query<'_>,
    forced: Option<Provider>,
) -> Result<AisOp, AisError> {
    let (bucket, object) = rest.split_once('/').unwrap_or((rest, ""));
    let mut bucket = query.bucket(&percent_decode(bucket)?)?;
    bucket.provider = forced.unwrap_or(bucket.provider);
    if object.is_empty() {
        return match method {
            // Only `promote` and `blob-download` come without an object name.
            Method::Post => Ok(AisOp::ObjectsPost { bucket }),
            _ => Err(AisError::Bad(format!("{method} {bucket}: expected an object name after the bucket"))),
        };
    }
    let object = ObjectName::new(percent_decode(object)?.into_owned())?;
    if query.get("versionId").is_some() {
        return unsupported("versionId", format!("{bucket}/{object}"));
    }
    let op = match method {
        Method::Get => Ok(get(query, &object)?),
        Method::Head => match Members::read(query, &object)? {
            Some(members) if matches!(members.pick, Pick::One(_)) => Ok(ObjectOp::HeadMember(members)),
            _ => Ok(ObjectOp::Head(HeadArgs {
                presence: query.presence()?,
                latest: query.flag("latest-ver"),
                props: query.get("props").map(|list| HeadProps::parse(&list)).transpose()?,
            })),
        },
        Method::Put => put(query, &bucket, &object)?,
        Method::Delete => Ok(ObjectOp::Delete { upload: upload(query) }),
        Method::Patch => Ok(ObjectOp::Patch { replace: query.flag("set-new-custom") }),
        Method::Post => Ok(ObjectOp::Post { upload: upload(query) }),
        Method::Options => {
            return Err(AisError::Method { method: "OPTIONS", allow: "GET, HEAD, PUT, POST, DELETE, PATCH" });
        }
    };
    match op {
        Ok(op) => Ok(AisOp::Object { bucket, object, op, marker: query.marker() }),
        Err(unsupported) => Ok(AisOp::Unsupported(unsupported)),
    }
}

fn upload(query: &Query<'_>) -> Option<String> {
    query.text("uploadId").map(Cow::into_owned)
}

/// The inner error is a feature that only AIS has; the outer one is an invalid request.
type Served<T> = Result<Result<T, Unsupported>, AisError>;

fn get(query: &Query<'_>, object: &ObjectName) -> Result<ObjectOp, AisError> {
    let args = GetArgs { latest: query.flag("latest-ver"), silent: query.flag("sln") };
    Ok(match (Members::read(query, object)?, read_pipeline(query)?) {
        (None, None) => ObjectOp::Get(args),
        (Some(members), None) => ObjectOp::GetMembers(members),
        (None, Some(pipeline)) => ObjectOp::GetTransformed(pipeline, args),
        (Some(_), Some(_)) => {
            return Err(AisError::Bad("a member of an archive cannot be read through an etl".into()));
        }
    })
}

fn put(query: &Query<'_>, bucket: &weir_types::Bucket, object: &ObjectName) -> Served<ObjectOp> {
    // Check for an upload first. Clients write a part with their append calls, so the request also has the parameters
    // of an append.
    if let Some(upload) = upload(query) {
        let number = query.get("partNumber").unwrap_or_default();
        let part = number.parse().ok().filter(|n| (1..=weir_types::limits::PARTS_MAX).contains(n));
        let part = part.ok_or_else(|| {
            let max = weir_types::limits::PARTS_MAX;
            AisError::Bad(format!("invalid partNumber {number:?}: expected 1 to {max}"))
        })?;
        return Ok(Ok(ObjectOp::PutPart { upload, part }));
    }
    if let Some(kind) = query.text("append_type") {
        return append(&kind, query, bucket, object).map(Ok);
    }
    let pipeline = read_pipeline(query)?;
    if let Some((to, name)) = query.object_to()? {
        if query.flag("synchronize") {
            return Ok(Err(Unsupported::new("synchronize", format!("{bucket}/{object}"))));
        }
        return Ok(Ok(match pipeline {
            None => ObjectOp::Copy { to, name, latest: query.flag("latest-ver") },
            Some(pipeline) => {
                let job = query.get("uuid").unwrap_or_default().into_owned();
                ObjectOp::Transform { to, name, pipeline, job }
            }
        }));
    }
    if pipeline.is_some() {
        return Err(AisError::Bad("a PUT with etl_name: expected object_to, the name of the result".into()));
    }
    if let Some(path) = query.text("archpath") {
        let path = member_path(&path, object)?.to_owned();
        let mime = query.get("archmime").unwrap_or_default().into_owned();
        return Ok(Ok(ObjectOp::PutMember { path, mime }));
    }
    Ok(Ok(ObjectOp::Put { skip_vc: query.flag("skip_vc") }))
}

fn append(
    kind: &str,
    query: &Query<'_>,
    bucket: &weir_types::Bucket,
    object: &ObjectName,
) -> Result<ObjectOp, AisError> {
    let handle = query.text("append_handle").map(|h| AppendHandle::parse(&h)).transpose()?;
    match (kind, handle) {
        ("append", handle) => Ok(ObjectOp::Append { handle }),
        ("flush", Some(handle)) => Ok(ObjectOp::Flush { handle }),
        ("flush", None) => Err(AisError::Bad(format!(
            "flush of {bucket}/{object} without an append before it: expected an append handle"
        ))),
        _ => Err(AisError::Bad(format!("invalid append_type {kind:?}: expected append or flush"))),
    }
}

fn buckets(
    method: Method,
    rest: &str,
    query: &Query<'_>,
    forced: Option<Provider>,
) -> Result<AisOp, AisError> {
    let (name, after) = rest.split_once('/').unwrap_or((rest, ""));
    let name = percent_decode(name)?;
    let with_provider = || {
        let mut bucket = query.bucket(&name)?;
        bucket.provider = forced.unwrap_or(bucket.provider);
        Ok::<_, AisError>(bucket)
    };
    if !after.is_empty() && method != Method::Head {
        return Err(AisError::Bad(format!("expected one bucket name, got {rest:?}")));
    }
    Ok(match method {
        Method::Get => {
            let mut scope = if name.is_empty() { query.filter()? } else { query.scope()? };
            scope.provider = forced.or(scope.provider);
            let name = (!name.is_empty()).then(|| BucketName::new(name.as_ref())).transpose()?;
            AisOp::BucketGet(BucketQuery { scope, name, presence: query.presence()? })
        }
        Method::Head => {
            let bucket = with_provider()?;
            let summary = query.text("bsumm_remote").map(|remote| -> Result<_, AisError> {
                let prefix = percent_decode(after)?.into_owned();
                let uuid = query.text("uuid").map(Cow::into_owned);
                Ok(HeadSummary { remote: crate::query::is_true(&remote), prefix, uuid })
            });
            let summary = summary.transpose()?;
            if summary.is_none() && !after.is_empty() {
                return Err(AisError::Bad(format!("expected one bucket name, got {rest:?}")));
            }
            let dont_add = query.flag("dont_add_remote_bck_md");
            AisOp::BucketHead { bucket, dont_add, presence: query.presence()?, summary }
        }
        Method::Post if query.get("tid").is_some() => {
            return unsupported("tid", with_provider()?.to_string());
        }
        Method::Post => AisOp::BucketPost {
            bucket: with_provider()?,
            to: query.bucket_to()?,
            presence: query.text("presence").map(|_| query.presence()).transpose()?,
            dont_head_remote: query.flag("dont_head_remote_bck"),
        },
        Method::Put => AisOp::BucketPut { bucket: with_provider()? },
        Method::Patch => AisOp::BucketPatch { bucket: with_provider()? },
        Method::Delete => {
            AisOp::BucketDelete { bucket: with_provider()?, keep_md: query.flag("keep_bck_md") }
        }
        Method::Options => {
            return Err(AisError::Method { method: "OPTIONS", allow: "GET, HEAD, PUT, POST, DELETE, PATCH" });
        }
    })
}

fn health(query: &Query<'_>) -> HealthQuery {
    match () {
        () if query.flag("cii-apr") => HealthQuery::State { primary: true },
        () if query.flag("cii") => HealthQuery::State { primary: false },
        () if query.flag("problems") => HealthQuery::Problems,
        () if query.flag("serving") => HealthQuery::Serving,
        () if query.flag("prr") => HealthQuery::PrimaryReady,
        () if query.flag("in_service") => HealthQuery::InService,
        () if query.flag("apr") => HealthQuery::IsPrimary,
        () if query.flag("readiness") => HealthQuery::Ready,
        () => HealthQuery::Alive,
    }
}

/// Reads `what=` of a request to a node or the cluster.
fn what(query: &Query<'_>) -> Result<What, AisError> {
    let name = query.get("what").unwrap_or_default();
    Ok(match name.as_ref() {
        "smap" => What::Smap,
        "bmd" => What::Bmd,
        "config" => What::Config,
        "cluster_config" => What::ClusterConfig,
        "snode" => What::Snode,
        "sysinfo" => What::SysInfo,
        "node_stats" => What::NodeStats,
        "node_status" => What::NodeStatus,
        "metrics" => What::Metrics,
        "mountpaths" => What::Mountpaths,
        "disk" => What::Disk,
        "remote" => What::Remote,
        "backends" => What::Backends,
        "target_ips" => What::TargetIps,
        "software_version" => What::SoftwareVersion,
        "tls_certificate" => What::TlsCertificate,
        "log" => What::Log {
            severity: query
                .text("severity")
                .and_then(|s| s.chars().next())
                .map_or('i', |c| c.to_ascii_lowercase()),
            offset: query.text("offset").and_then(|o| o.parse().ok()).unwrap_or(0),
            all: query.flag("all"),
        },
        "status" => What::JobStatus,
        "status_all" => What::JobStatusAll,
        "qryxstats" | "getxstats" => What::JobSnaps,
        "running_all" => What::JobsRunning,
        other => return Err(AisError::Bad(format!("unknown query what={other:?}"))),
    })
}

fn assignments(query: &Query<'_>) -> Vec<(String, String)> {
    let named = query.pairs().filter(|(name, _)| name != "transient");
    named.map(|(name, value)| (name.into_owned(), value.into_owned())).collect()
}

fn daemon(method: Method, rest: &str, query: &Query<'_>, reverse: bool) -> Result<AisOp, AisError> {
    let rest = rest.trim_end_matches('/');
    match (method, rest) {
        (Method::Get, "") if reverse => what(query).map(AisOp::Reverse),
        (Method::Get, "") => what(query).map(AisOp::Daemon),
        (Method::Put, "" | "set-config") => {
            let assignments = (rest == "set-config").then(|| assignments(query));
            Ok(if reverse { AisOp::ReversePut { assignments } } else { AisOp::DaemonPut { assignments } })
        }
        (Method::Put | Method::Post | Method::Delete, "mountpaths") => {
            let label = query.get("mountpath_label").unwrap_or_default().into_owned();
            Ok(AisOp::Mountpaths { reverse, no_resilver: query.flag("dntres"), label })
        }
        (Method::Get | Method::Put, other) => Err(AisError::Path { path: other.into() }),
        _ => Err(AisError::Method { method: method.as_str(), allow: "GET, PUT" }),
    }
}

fn cluster(method: Method, rest: &str, query: &Query<'_>) -> Result<AisOp, AisError> {
    let rest = rest.trim_end_matches('/');
    match (method, rest) {
        (Method::Get, "") => what(query).map(AisOp::Cluster),
        (Method::Put, "" | "set-config") => Ok(AisOp::ClusterPut {
            assignments: (rest == "set-config").then(|| assignments(query)),
            transient: query.flag("transient"),
        }),
        (Method::Get, "backup") => Ok(AisOp::Backup),
        (Method::Put, "attach") => Ok(AisOp::Attach),
        (Method::Put, "detach") => Ok(AisOp::Detach),
        (Method::Put, "load-x509") => Ok(AisOp::LoadCertificate { node: None }),
        (Method::Put, action) if let Some(id) = action.strip_prefix("load-x509/") => {
            Ok(AisOp::LoadCertificate { node: Some(percent_decode(id)?.into_owned()) })
        }
        (Method::Put, action) if action.strip_prefix("proxy/").is_some_and(|id| !id.is_empty()) => {
            let id = action.strip_prefix("proxy/").unwrap_or_default();
            Ok(AisOp::SetPrimary { gateway: percent_decode(id)?.into_owned() })
        }
        (Method::Put | Method::Post | Method::Delete, action) => {
            let action = action.split('/').next().unwrap_or_default();
            unsupported(if action.is_empty() { method.as_str() } else { action }, "cluster")
        }
        _ => Err(AisError::Method { method: method.as_str(), allow: "GET, PUT, POST, DELETE" }),
    }
}
