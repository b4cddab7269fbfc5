//! Requests to `/v1/download`: jobs that create objects from URLs, and their state (AIS: `ext/dload`).

mod links;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_cluster::units::parse_duration;
use weir_cluster::{DownloadOrder, Links, PrefetchKind, PrefetchOrder, Reach, Selection};
use weir_http::Method;
use weir_types::limits::HEAD_BYTES_MAX;
use weir_types::{Bucket, ObjectName};

use crate::error::Unsupported;
use crate::json_fields::Fields;
use crate::list::number_text;
use crate::shapes::bucket_json;
use crate::times::{NEVER, rfc3339};
use crate::{AisError, AisOp, Query};
use links::{name_of, range, several, whole};
pub use links::{name_of_link, shown_link};

/// The request header by which an operator allows URLs of this host and of private networks. The feature flag
/// of the same name allows private networks for every download.
pub const ALLOW_PRIVATE: &str = "dload-allow-private-egress";

/// A request to the downloader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DownloadOp {
    /// Show the jobs, or one job with its files: see [`DownloadQuery`].
    Show,
    /// Start a job: see [`DownloadStart`].
    Start,
    /// Stop a job.
    Abort,
    /// Forget a job that has ended.
    Remove,
    /// The next piece of a file. Only the shard that writes the object asks for it; no request of a client is
    /// routed to it.
    Next {
        /// The object's bucket.
        bucket: Bucket,
        /// The object's name.
        name: ObjectName,
        /// The ticket from the first piece.
        ticket: Option<u64>,
    },
}

/// The operation of a request. `rest` is the path after `/v1/download/`.
pub(crate) fn route(method: Method, rest: &str, _query: &Query<'_>) -> Result<AisOp, AisError> {
    Ok(AisOp::Download(match (method, rest.trim_end_matches('/')) {
        (Method::Get, "") => DownloadOp::Show,
        (Method::Post, "") => DownloadOp::Start,
        (Method::Delete, "abort") => DownloadOp::Abort,
        (Method::Delete, "remove") => DownloadOp::Remove,
        (Method::Get | Method::Post | Method::Delete, _) => {
            return Err(AisError::Path { path: format!("/v1/download/{rest}") });
        }
        _ => return Err(AisError::Method { method: method.as_str(), allow: "GET, POST, DELETE" }),
    }))
}

/// The work that a new job gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DownloadStart {
    /// Create objects from URLs.
    Links(Box<DownloadOrder>),
    /// Download objects of a remote bucket.
    Remote(Box<PrefetchOrder>),
}

impl DownloadStart {
    /// Reads the body.
    pub fn read(body: &[u8]) -> Result<Self, AisError> {
        let json = parse(body)?;
        let fields = Fields::of(&json, "download request")?;
        let missing = |what: &str| AisError::Bad(format!("download request: missing {what:?}"));
        let bucket = bucket_json(fields.get("bucket").ok_or_else(|| missing("bucket"))?)?;
        if !fields.text("etl_name")?.is_empty() {
            return Err(AisError::KubernetesRequired);
        }
        let description = fields.text("description")?.to_owned();
        let links = match fields.text("type")? {
            "backend" => return remote(&fields, bucket, description),
            "single" => {
                let (name, link) = (fields.text("object_name")?, fields.text("link")?);
                if link.is_empty() && fields.flag("from_remote")?.unwrap_or(false) {
                    let selection = Selection::Names(vec![ObjectName::new(name)?.to_string()]);
                    return Ok(Self::Remote(Box::new(prefetch(
                        bucket,
                        selection,
                        description,
                        String::new(),
                    ))));
                }
                let link = whole(link)?;
                let name = if name.is_empty() { name_of(&link)? } else { ObjectName::new(name)?.to_string() };
                Links::Named(BTreeMap::from([(name, link)]))
            }
            "multi" => Links::Named(several(fields.get("objects").ok_or_else(|| missing("objects"))?)?),
            "range" => range(fields.text("template")?, fields.text("subdir")?)?,
            other => {
                let what = format!("download type {other:?}: expected single, range, multi or backend");
                return Err(AisError::Bad(what));
            }
        };
        let limits = fields.get("limits").cloned().unwrap_or_default();
        let limits = Fields::of(&limits, "limits of a download")?;
        let timeout = fields.text("timeout")?;
        let wrong =
            || AisError::Bad(format!("download timeout {timeout:?}: expected a duration such as 10m"));
        let timeout_ms = match timeout {
            "" => 0,
            text => parse_duration(text).and_then(|t| u64::try_from(t.as_millis()).ok()).ok_or_else(wrong)?,
        };
        Ok(Self::Links(Box::new(DownloadOrder {
            bucket,
            bid: 0,
            description,
            links,
            headers: headers(fields.get("headers"))?,
            timeout_ms,
            connections: u32::try_from(limits.number("connections")?).unwrap_or(u32::MAX),
            bytes_per_hour: limits.number("bytes_per_hour")?,
            reach: Reach::default(),
        })))
    }
}

fn remote(fields: &Fields<'_>, bucket: Bucket, description: String) -> Result<DownloadStart, AisError> {
    if fields.flag("synchronize")?.unwrap_or(false) {
        return Err(Unsupported::new("synchronize", bucket.to_string()).into());
    }
    let selection = Selection::Prefix(fields.text("prefix")?.to_owned());
    let order = prefetch(bucket, selection, description, fields.text("suffix")?.to_owned());
    Ok(DownloadStart::Remote(Box::new(order)))
}

fn prefetch(bucket: Bucket, selection: Selection, description: String, suffix: String) -> PrefetchOrder {
    let as_what = PrefetchKind::Download { description, suffix };
    PrefetchOrder { as_what, bucket, bid: 0, selection, flat: false, latest: false, workers: 0 }
}

/// Reads header fields. Go's clients send a list of values for each name.
fn headers(value: Option<&Value>) -> Result<Vec<(String, String)>, AisError> {
    let wrong = || AisError::Bad("download headers: expected names and values".into());
    let map = match value {
        None => return Ok(Vec::new()),
        Some(value) => value.as_object().ok_or_else(wrong)?,
    };
    let (mut all, mut bytes) = (Vec::new(), 0);
    for (name, value) in map {
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        for value in values {
            let value = value.as_str().ok_or_else(wrong)?;
            // Each value gets its own copy of the name, so the fields can be far larger than the message.
            bytes += name.len() + value.len();
            if bytes > HEAD_BYTES_MAX {
                return Err(AisError::Bad(format!(
                    "download headers: expected at most {HEAD_BYTES_MAX} bytes"
                )));
            }
            all.push((name.clone(), value.to_owned()));
        }
    }
    Ok(all)
}

fn parse(body: &[u8]) -> Result<Value, AisError> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(Value::Null);
    }
    crate::message::tree(body, "download request")
}

/// The response to a [`DownloadStart`].
#[derive(Debug, Serialize, Deserialize)]
pub struct DownloadStarted {
    /// The job's ID.
    pub id: String,
}

/// Selects download jobs (AIS: `AdminBody`).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DownloadQuery {
    /// The job's ID; empty for all.
    pub id: String,
    /// Only jobs whose description matches this regular expression.
    pub regex: String,
    /// Only running jobs; for one job, only its current files.
    pub active_only: bool,
}

impl DownloadQuery {
    /// Reads the body.
    pub fn read(body: &[u8]) -> Result<Self, AisError> {
        let json = parse(body)?;
        let fields = Fields::of(&json, "download query")?;
        let (id, regex) = (fields.text("id")?.to_owned(), fields.text("regex")?.to_owned());
        if !id.is_empty() && !regex.is_empty() {
            return Err(AisError::Bad("download query: expected an ID or a regular expression".into()));
        }
        Ok(Self { id, regex, active_only: fields.flag("only_active_tasks")?.unwrap_or(false) })
    }
}

/// Numbers of files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DownloadCounts {
    /// Files whose download has begun.
    #[serde(rename = "scheduled_cnt")]
    pub scheduled: u64,
    /// Files that are stored as objects, including the skipped ones.
    #[serde(rename = "finished_cnt")]
    pub finished: u64,
    /// Files that were skipped because their objects already existed.
    #[serde(rename = "skipped_cnt")]
    pub skipped: u64,
    /// Files that failed.
    #[serde(rename = "error_cnt")]
    pub errors: u64,
    /// Whether the download of every file has begun.
    pub all_dispatched: bool,
}

/// The download progress of one file. Until the download ends, `end_time` is Go's zero time.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DownloadTask {
    /// Name of the object.
    pub name: String,
    /// Bytes received.
    #[serde(with = "number_text")]
    pub downloaded: u64,
    /// Size in bytes; 0 while it is not known.
    #[serde(with = "number_text")]
    pub total: u64,
    start_time: String,
    end_time: String,
}

impl DownloadTask {
    /// A file whose download began at `started_ns` and ended at `ended_ns` (nanoseconds since 1970). The latter
    /// is 0 while it runs.
    pub fn new(name: &str, downloaded: u64, total: u64, started_ns: u64, ended_ns: u64) -> Self {
        Self {
            name: name.to_owned(),
            downloaded,
            total,
            start_time: rfc3339(started_ns),
            end_time: time(ended_ns),
        }
    }
}

/// A file that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownloadError {
    /// Name of the object.
    pub name: String,
    /// The cause.
    pub error: String,
}

/// A target's part of a job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "see the types")]
pub struct DownloadPart {
    #[serde(flatten)]
    pub counts: DownloadCounts,
    #[serde(rename = "current_tasks", default, skip_serializing_if = "Vec::is_empty")]
    pub current: Vec<DownloadTask>,
    #[serde(rename = "finished_tasks", default, skip_serializing_if = "Vec::is_empty")]
    pub finished: Vec<DownloadTask>,
    #[serde(rename = "download_errors", default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<DownloadError>,
}

impl DownloadPart {
    /// Adds the part of another target.
    pub fn add(&mut self, other: Self) {
        let (mine, its) = (&mut self.counts, other.counts);
        mine.scheduled += its.scheduled;
        mine.finished += its.finished;
        mine.skipped += its.skipped;
        mine.errors += its.errors;
        mine.all_dispatched &= its.all_dispatched;
        self.current.extend(other.current);
        self.finished.extend(other.finished);
        self.errors.extend(other.errors);
    }
}

/// A job as `/v1/download` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct DownloadJob {
    pub id: String,
    pub xaction_id: String,
    pub description: String,
    pub started_time: String,
    pub finished_time: String,
    pub aborted: bool,
    /// Number of files; 0 while it is not known.
    pub total: u64,
    #[serde(flatten)]
    pub part: DownloadPart,
}

impl DownloadJob {
    /// A job that began at `started_ns` and ended at `ended_ns` (nanoseconds since 1970).
    pub fn new(id: &str, description: String, started_ns: u64, ended_ns: Option<u64>) -> Self {
        Self {
            id: id.to_owned(),
            xaction_id: id.to_owned(),
            description,
            started_time: rfc3339(started_ns),
            finished_time: time(ended_ns.unwrap_or(0)),
            aborted: false,
            total: 0,
            part: DownloadPart::default(),
        }
    }
}

fn time(ns: u64) -> String {
    if ns == 0 { NEVER.to_owned() } else { rfc3339(ns) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(body: &Value) -> Result<DownloadStart, u16> {
        DownloadStart::read(body.to_string().as_bytes()).map_err(|error| error.status())
    }

    fn links(mut body: Value) -> Result<Links, u16> {
        body["bucket"] = json!({"name": "b", "provider": "ais"});
        match read(&body)? {
            DownloadStart::Links(order) => Ok(order.links),
            DownloadStart::Remote(order) => panic!("{order:?}"),
        }
    }

    fn named(pairs: &[(&str, &str)]) -> Result<Links, u16> {
        Ok(Links::Named(pairs.iter().map(|(name, link)| ((*name).into(), (*link).into())).collect()))
    }

    #[test]
    fn files_and_the_names_of_their_objects() {
        let single = |link: &str| links(json!({"type": "single", "link": link}));
        assert_eq!(
            single("https://h/d/a%20b.tar?x=/y#z"),
            named(&[("a b.tar", "https://h/d/a%20b.tar?x=/y#z")])
        );
        assert_eq!(single("h/a"), named(&[("a", "http://h/a")]));
        for bad in ["", "http://h", "http://h/", "ftp://h/a", "gs://b/o"] {
            assert_eq!(single(bad), Err(400), "{bad}");
        }
        let body = json!({"type": "single", "link": "http://h", "object_name": "d/n"});
        assert_eq!(links(body), named(&[("d/n", "http://h")]));
        let multi = |objects: Value| links(json!({"type": "multi", "objects": objects}));
        assert_eq!(
            multi(json!(["http://h/a", "http://h/b"])),
            named(&[("a", "http://h/a"), ("b", "http://h/b")])
        );
        assert_eq!(multi(json!(["http://h/a", "h/a"])), named(&[("a", "http://h/a")]), "one URL twice");
        for other in ["http://h/de/a", "http://h/a?part=2", "http://h/%61", "http://other/a/"] {
            assert_eq!(multi(json!(["http://h/a", "http://h/b", other])), Err(400), "{other}");
        }
        assert_eq!(multi(json!({"n": "http://h/a"})), named(&[("n", "http://h/a")]));
        for bad in [json!(7), json!([7]), json!({"n": 7}), json!({"": "http://h/a"}), json!(null)] {
            assert_eq!(multi(bad.clone()), Err(400), "{bad}");
        }
        let range = |template: &str| links(json!({"type": "range", "template": template, "subdir": "/d/"}));
        let template = "http://h/s-{1..9}.tar?a".to_owned();
        assert_eq!(
            range(&template),
            Ok(Links::Template { template: template.clone(), directory: "d/".into() })
        );
        assert_eq!(range("http://h/{1..9}/a"), Err(400), "nine files of one name");
        assert_eq!(range("http://h/a{1..2}?part={1..9}"), Err(400), "nine files of each name");
        assert_eq!(links(json!({"type": "cloud"})), Err(400));
    }

    #[test]
    fn options() {
        let bucket = json!({"name": "b", "provider": "aws"});
        let body = json!({"type": "single", "bucket": bucket, "link": "http://h/a", "timeout": "10m", "description": "d",
            "limits": {"connections": 3, "bytes_per_hour": 7}, "headers": {"A": ["1", "2"], "B": "3"}});
        let Ok(DownloadStart::Links(order)) = read(&body) else { panic!() };
        assert_eq!((order.timeout_ms, order.connections, order.bytes_per_hour), (600_000, 3, 7));
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(order.headers, [pair("A", "1"), pair("A", "2"), pair("B", "3")]);
        for (field, bad) in [
            ("timeout", json!("x")),
            ("limits", json!({"connections": -1})),
            ("headers", json!([1])),
            ("bucket", json!(null)),
        ] {
            let mut body = body.clone();
            body[field] = bad;
            assert_eq!(read(&body), Err(400), "{field}");
        }
        let body = json!({"type": "backend", "bucket": bucket, "prefix": "p/", "suffix": ".tar"});
        let Ok(DownloadStart::Remote(order)) = read(&body) else { panic!() };
        assert_eq!((&order.selection, order.kind()), (&Selection::Prefix("p/".into()), "download"));
        assert_eq!(read(&json!({"type": "backend", "bucket": bucket, "synchronize": true})), Err(501));
        assert!(DownloadQuery::read(br#"{"id":"a","regex":"b"}"#).is_err());
    }

    #[test]
    fn jobs() {
        let mut job = DownloadJob::new("dnl-1", "d".into(), 1, None);
        job.part = DownloadPart {
            counts: DownloadCounts { finished: 1, ..Default::default() },
            ..Default::default()
        };
        job.part.current.push(DownloadTask::new("n", 5, 9, 1, 0));
        let shown = serde_json::to_value(&job).unwrap();
        assert_eq!((&shown["finished_cnt"], &shown["finished_time"]), (&json!(1), &json!(NEVER)));
        assert_eq!(shown["current_tasks"][0]["downloaded"], "5");
        assert!(shown.get("download_errors").is_none());
    }
}
