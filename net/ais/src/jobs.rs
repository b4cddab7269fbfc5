//! Jobs (AIS: xactions) in AIS's JSON shapes: queries, snapshots, status.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_cluster::{Gap, Gaps};
use weir_types::Bucket;

use crate::json_fields::Fields;
use crate::list::number_text;
use crate::shapes::bucket_json;
use crate::times::{NEVER, rfc3339};
use crate::{ActionMsg, AisError, BckJson};

/// The buckets by which a request selects jobs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum JobBuckets {
    /// All jobs, including those without a bucket.
    #[default]
    Any,
    /// Jobs on this bucket.
    One(Bucket),
    /// Jobs from the first bucket to the second.
    Pair(Bucket, Bucket),
}

impl JobBuckets {
    /// Reads `bck` and `buckets`. Clients send an unused bucket with an empty name.
    fn read(fields: &Fields<'_>) -> Result<Self, AisError> {
        let mut named = several(fields)?.into_iter();
        Ok(match (one(fields)?, named.next(), named.next(), named.next()) {
            (None, None, ..) => Self::Any,
            (None, Some(from), Some(to), None) => Self::Pair(from, to),
            (Some(bucket), None, ..) | (None, Some(bucket), None, _) => Self::One(bucket),
            (Some(bucket), Some(from), Some(to), None) if bucket == from => Self::Pair(from, to),
            (Some(bucket), Some(same), None, _) if bucket == same => Self::One(bucket),
            _ => {
                let what = "job message: expected one bucket, or the source and the destination of a copy";
                return Err(AisError::Bad(what.into()));
            }
        })
    }

    /// The first bucket, if the request names one.
    pub fn first(&self) -> Option<&Bucket> {
        match self {
            Self::Any => None,
            Self::One(bucket) | Self::Pair(bucket, _) => Some(bucket),
        }
    }
}

/// The bucket in `bck`, unless its name is empty.
fn one(fields: &Fields<'_>) -> Result<Option<Bucket>, AisError> {
    let is_named = |bucket: &&Value| bucket.get("name").is_some_and(|name| name != "" && !name.is_null());
    fields.get("bck").filter(is_named).map(bucket_json).transpose()
}

/// The buckets in `buckets`.
fn several(fields: &Fields<'_>) -> Result<Vec<Bucket>, AisError> {
    match fields.get("buckets") {
        None => Ok(Vec::new()),
        Some(Value::Array(buckets)) => buckets.iter().map(bucket_json).collect(),
        Some(_) => Err(AisError::Bad("invalid \"buckets\": expected an array".into())),
    }
}

/// A request to stop jobs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JobMsg {
    /// The job's ID; empty for all jobs of the kind.
    pub id: String,
    /// Kind or display name; empty for all kinds.
    pub kind: String,
    /// Only jobs on these buckets.
    pub buckets: JobBuckets,
}

impl JobMsg {
    /// Reads the value of `stop`.
    pub fn read(value: &Value) -> Result<Self, AisError> {
        let fields = Fields::of(value, "job message")?;
        let buckets = JobBuckets::read(&fields)?;
        Ok(Self { id: fields.text("id")?.to_owned(), kind: fields.text("kind")?.to_owned(), buckets })
    }
}

/// The flag of `ais storage cleanup --rm-zero-size`.
const REMOVE_EMPTY: u64 = 1;

/// A request to start a job.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StartMsg {
    /// Kind or display name.
    pub kind: String,
    /// The buckets to work on; empty for all.
    pub buckets: Vec<Bucket>,
    /// The one node to run on; empty for all.
    pub node: String,
}

impl StartMsg {
    /// Reads the value of `start`.
    pub fn read(value: &Value) -> Result<Self, AisError> {
        let fields = Fields::of(value, "job message")?;
        if fields.get("flags").and_then(Value::as_u64).is_some_and(|flags| flags & REMOVE_EMPTY != 0) {
            return Err(crate::Unsupported::new("remove", "objects because they are empty").into());
        }
        let buckets = one(&fields)?.into_iter().chain(several(&fields)?).collect();
        let text = |name| fields.text(name).map(str::to_owned);
        Ok(Self { kind: text("kind")?, buckets, node: text("node")? })
    }
}

/// A query for jobs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JobQuery {
    /// The job's ID; empty for all.
    pub id: String,
    /// Kind or display name; empty for all.
    pub kind: String,
    /// Only jobs on this node; empty for all.
    pub node: String,
    /// Only running jobs.
    pub active_only: bool,
    /// Only jobs on these buckets.
    pub buckets: JobBuckets,
}

impl JobQuery {
    /// Reads the body of a query for jobs.
    pub fn read(body: &[u8]) -> Result<Self, AisError> {
        if body.iter().all(u8::is_ascii_whitespace) {
            return Ok(Self::default());
        }
        let json = crate::message::tree(body, "job query")?;
        let fields = Fields::of(&json, "job query")?;
        Ok(Self {
            id: fields.text("id")?.to_owned(),
            kind: fields.text("kind")?.to_owned(),
            node: fields.text("node")?.to_owned(),
            active_only: fields.flag("show_active")?.unwrap_or(false),
            buckets: JobBuckets::read(&fields)?,
        })
    }
}

/// Counters of a job's work. JSON shows the numbers as strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct SnapStats {
    #[serde(with = "number_text")]
    pub loc_objs: u64,
    #[serde(with = "number_text")]
    pub loc_bytes: u64,
    #[serde(with = "number_text")]
    pub out_objs: u64,
    #[serde(with = "number_text")]
    pub out_bytes: u64,
    #[serde(with = "number_text")]
    pub in_objs: u64,
    #[serde(with = "number_text")]
    pub in_bytes: u64,
}

/// Weir's own: the input that a job left out. AIS's clients ignore it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    /// Number of inputs.
    pub count: u64,
    /// The first ones.
    pub first: Vec<Gap>,
    /// Both as a sentence. If the job's `err` equals it, nothing else went wrong.
    pub text: String,
}

impl LeftOut {
    /// `None` if nothing was left out.
    pub fn of(gaps: Gaps) -> Option<Self> {
        (gaps.count > 0).then(|| Self { text: gaps.to_string(), count: gaps.count, first: gaps.first })
    }
}

/// The state of a job on one target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct Snap {
    #[serde(rename = "start-time")]
    pub start_time: String,
    #[serde(rename = "end-time")]
    pub end_time: String,
    pub bck: BckJson,
    #[serde(rename = "src-bck")]
    pub src_bck: BckJson,
    #[serde(rename = "dst-bck")]
    pub dst_bck: BckJson,
    pub id: String,
    pub kind: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ctlmsg: String,
    #[serde(rename = "abort-err")]
    pub abort_err: String,
    pub err: String,
    #[serde(rename = "glob.id", with = "number_text")]
    pub packed: u64,
    pub stats: SnapStats,
    pub aborted: bool,
    pub is_idle: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_out: Option<LeftOut>,
}

impl Snap {
    /// Whether this part of the job has ended.
    pub fn has_ended(&self) -> bool {
        self.end_time != NEVER
    }

    /// A job of `kind` that started at `start_ns` (nanoseconds since 1970). `end_ns` is set once it has
    /// ended.
    pub fn new(id: &str, kind: &str, start_ns: u64, end_ns: Option<u64>) -> Self {
        Self {
            start_time: rfc3339(start_ns),
            end_time: end_ns.map_or_else(|| NEVER.to_owned(), rfc3339),
            bck: BckJson::default(),
            src_bck: BckJson::default(),
            dst_bck: BckJson::default(),
            id: id.to_owned(),
            kind: kind.to_owned(),
            ctlmsg: String::new(),
            abort_err: String::new(),
            err: String::new(),
            packed: 0,
            stats: SnapStats::default(),
            aborted: false,
            is_idle: end_ns.is_some(),
            left_out: None,
        }
    }
}

/// The state of a job in the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct JobStatus {
    pub kind: String,
    pub uuid: String,
    pub err: String,
    /// When the job ended, in nanoseconds since 1970; 0 while it runs.
    pub end_time: u64,
    pub aborted: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_out: Option<LeftOut>,
}

/// The name of a job in the answer to `running_all`: `kind[uuid]`.
pub fn running_name(kind: &str, uuid: &str) -> String {
    format!("{kind}[{uuid}]")
}

impl JobQuery {
    /// The error for a query that matches no job.
    pub fn not_found(&self) -> AisError {
        let name = if self.id.is_empty() { self.kind.clone() } else { format!("{}[{}]", self.kind, self.id) };
        AisError::JobNotFound(format!("{name:?}"))
    }
}

impl TryFrom<&ActionMsg> for JobMsg {
    type Error = AisError;
    fn try_from(msg: &ActionMsg) -> Result<Self, AisError> {
        Self::read(&msg.value()?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn queries() {
        let read = |body: &str| JobQuery::read(body.as_bytes()).unwrap();
        let sdk = read(r#"{"ID":"Vx93lqYo1","Kind":"","DaemonID":"","Bck":null,"Buckets":null}"#);
        assert_eq!(sdk, JobQuery { id: "Vx93lqYo1".into(), ..JobQuery::default() });
        assert_eq!(sdk.not_found().to_string(), "xaction \"[Vx93lqYo1]\" not found");
        assert_eq!(sdk.not_found().status(), 404);
        assert!(read(r#"{"kind":"lru","node":"","show_active":true}"#).active_only);
        assert!(!read(r#"{"show_active":null}"#).active_only);
        assert_eq!(read(""), JobQuery::default());
        assert!(JobQuery::read(b"[").is_err());
    }

    #[test]
    fn buckets_of_jobs() {
        let bucket = |name: &str| bucket_json(&json!({"name": name, "provider": "ais"})).unwrap();
        let read = |value: Value| JobMsg::read(&value).map(|msg| msg.buckets).map_err(|error| error.status());
        let nobody = json!({"name": "", "provider": "", "namespace": {"uuid": "", "name": ""}});
        assert_eq!(read(json!({"Bck": nobody, "Buckets": null})), Ok(JobBuckets::Any));
        assert_eq!(read(json!({"bck": null})), Ok(JobBuckets::Any));
        assert_eq!(read(json!({"Bck": {"name": "a"}})), Ok(JobBuckets::One(bucket("a"))));
        assert_eq!(read(json!({"buckets": [{"name": "a"}]})), Ok(JobBuckets::One(bucket("a"))));
        let pair = json!([{"name": "a"}, {"name": "b"}]);
        assert_eq!(read(json!({"buckets": pair})), Ok(JobBuckets::Pair(bucket("a"), bucket("b"))));
        assert_eq!(
            read(json!({"bck": {"name": "a"}, "buckets": pair})),
            Ok(JobBuckets::Pair(bucket("a"), bucket("b")))
        );
        for bad in [
            json!({"bck": {"name": "c"}, "buckets": pair}),
            json!({"buckets": [{"name": "a"}, {"name": "b"}, {"name": "c"}]}),
            json!({"buckets": 1}),
            json!({"bck": {"name": "a b"}}),
        ] {
            assert_eq!(read(bad.clone()), Err(400), "{bad}");
        }
    }

    #[test]
    fn snapshots() {
        let snap = Snap::new("kN3lq0Yx9", "list", 1_763_685_131_123_456_789, None);
        let got = serde_json::to_value(&snap).unwrap();
        let none = json!({"name": "", "provider": "", "namespace": {"uuid": "", "name": ""}});
        assert_eq!(
            got,
            json!({"start-time": "2025-11-21T00:32:11.123456789Z", "end-time": "0001-01-01T00:00:00Z",
                   "bck": none, "src-bck": none, "dst-bck": none, "id": "kN3lq0Yx9", "kind": "list", "abort-err": "",
                   "err": "", "glob.id": "0", "aborted": false, "is_idle": false,
                   "stats": {"loc-objs": "0", "loc-bytes": "0", "out-objs": "0", "out-bytes": "0", "in-objs": "0", "in-bytes": "0"}})
        );
        assert!(Snap::new("x", "list", 1, Some(2)).is_idle);
        let status = JobStatus { kind: "lru".into(), uuid: "u".into(), ..JobStatus::default() };
        assert_eq!(
            serde_json::to_value(status).unwrap(),
            json!({"kind": "lru", "uuid": "u", "err": "", "end_time": 0, "aborted": false})
        );
        assert_eq!(running_name("list", "u"), "list[u]");
    }
}
