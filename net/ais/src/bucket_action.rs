//! Reads the action message of a bucket request into a typed action.

use serde_json::Value;
use weir_cluster::{
    BucketProps, BucketPropsPatch, CopyOrder, EtlOrder, PrefetchKind, PrefetchOrder, RenameOrder,
    RenamePhase, Selection,
};
use weir_types::limits::TEMPLATE_BYTES_MAX;
use weir_types::{Bucket, ObjectName, Template};

use crate::copy_action::{bucket_copy, objects_copy, rename, workers};
use crate::error::Unsupported;
use crate::json_fields::Fields;
use crate::settings_json::assignments;
use crate::{
    ActionMsg, AisError, InventoryMsg, LsoMsg, Pipeline, Presence, SelectionAction, SelectionMsg, SummaryMsg,
};

/// Upper limit of copies per object.
const COPIES_MAX: u8 = 32;

/// The action of a GET of buckets.
#[derive(Debug, Clone, PartialEq)]
pub enum BucketGet {
    /// List the buckets.
    ListBuckets {
        /// Only buckets of this name; empty for all.
        name: String,
    },
    /// List the objects of one bucket.
    ListObjects(LsoMsg),
    /// Count objects and add up their sizes.
    Summary(SummaryMsg),
    /// Count the shards that have an index.
    ShardSummary(SummaryMsg),
    /// Describe inventories.
    Inventories {
        /// Only inventories of this name; empty for all.
        name: String,
    },
}

impl BucketGet {
    /// Reads the body. `path` is the bucket's name in the path, empty if there is none. An empty body, or a
    /// message without a value, lists buckets.
    pub fn read(body: &[u8], path: &str) -> Result<Self, AisError> {
        let msg = ActionMsg::parse(body)?;
        let (value, named) = (msg.value()?, !path.is_empty());
        Ok(match msg.action.as_str() {
            "summary-bck" => Self::Summary(SummaryMsg::read(&value)?),
            "summary-shard" => Self::ShardSummary(SummaryMsg::read(&value)?),
            "show-inventory" => Self::Inventories { name: msg.name },
            "list" if value.is_null() => Self::ListBuckets { name: one_name(path, msg.name)? },
            "list" if named => Self::ListObjects(LsoMsg::read(&value)?),
            "list" => return Err(AisError::Bad("list-objects: expected a bucket name".into())),
            "" if named && !value.is_null() => Self::ListObjects(LsoMsg::read(&value)?),
            "" if body.is_empty() || value.is_null() => Self::ListBuckets { name: one_name(path, msg.name)? },
            _ => return Err(msg.unknown("GET bucket")),
        })
    }
}

/// The bucket name of a request, taken from its path or its message.
fn one_name(path: &str, name: String) -> Result<String, AisError> {
    match (path, name.as_str()) {
        (path, "") => Ok(path.to_owned()),
        ("", _) => Ok(name),
        (path, other) if path == other => Ok(name),
        (path, other) => {
            Err(AisError::Bad(format!("list-buckets: the path names bucket {path:?}, the message {other:?}")))
        }
    }
}

/// The action of a POST to a bucket.
#[derive(Debug, Clone, PartialEq)]
pub enum BucketPost {
    /// Create the bucket. The patch changes properties from their defaults.
    Create(BucketPropsPatch),
    /// Copy or rename the bucket, or copy some of its objects.
    Copy(Box<CopyOrder>),
    /// Transform the bucket's objects, or some of them, into another bucket.
    Transform(Box<EtlOrder>),
    /// Download remote objects.
    Prefetch(Box<PrefetchOrder>),
    /// Delete, evict or prefetch objects and folders.
    Selection(SelectionMsg),
    /// Keep this many copies of each object.
    MakeCopies(u8),
    /// Set these properties of section `ec`, and bring the replicas of all objects where they belong.
    Encode(BucketPropsPatch),
    /// Build the indexes that shards lack.
    IndexShards {
        /// The prefix of the shards.
        prefix: String,
    },
    /// Save the listing of a remote bucket.
    CreateInventory(InventoryMsg),
    /// Rename a directory.
    RenamePrefix {
        /// The client's idempotency token.
        token: String,
        /// The job, without the bucket's ID.
        order: Box<RenameOrder>,
    },
    /// Not implemented.
    Unsupported(Unsupported),
}

impl BucketPost {
    /// Reads the body of a request to `bucket`; `to` is the destination in its query. A copy includes only
    /// objects in the cluster, unless `presence` says otherwise.
    pub fn read(
        body: &[u8],
        bucket: &Bucket,
        to: Option<&Bucket>,
        presence: Option<Presence>,
    ) -> Result<Self, AisError> {
        let msg = ActionMsg::parse(body)?;
        let outside = presence.is_some_and(|presence| !presence.in_cluster_only());
        let selected = |action| SelectionMsg::read(action, msg.value()?, bucket).map(Self::Selection);
        Ok(match msg.action.as_str() {
            "create-bck" => Self::Create(assignments::<BucketProps>(&msg.value()?)?),
            "copy-bck" => Self::Copy(Box::new(bucket_copy(&msg.value()?, bucket, to, outside)?)),
            "copy-listrange" => Self::Copy(Box::new(objects_copy(&msg.value()?, bucket)?)),
            "move-bck" => Self::Copy(Box::new(rename(bucket, to)?)),
            "make-n-copies" => Self::MakeCopies(copies(&msg.value()?)?),
            "prefetch-listrange" => Self::Prefetch(Box::new(prefetch(&msg.value()?, bucket)?)),
            "delete-selection" => selected(SelectionAction::Delete)?,
            "evict-selection" => selected(SelectionAction::Evict)?,
            "prefetch-selection" => selected(SelectionAction::Prefetch)?,
            "ec-encode" => {
                Self::Encode(assignments::<BucketProps>(&serde_json::json!({ "ec": msg.value()? }))?)
            }
            "index-shard" => Self::IndexShards {
                prefix: Fields::of(&msg.value()?, "message of index-shard")?.text("prefix")?.to_owned(),
            },
            "create-inventory" => Self::CreateInventory(InventoryMsg::read(&msg.value()?, bucket)?),
            "rename-prefix" => rename_prefix(&msg.value()?, bucket)?,
            "rechunk" => Self::Unsupported(Unsupported::new(msg.action, bucket.to_string())),
            "etl-bck" => {
                let copy = bucket_copy(&msg.value()?, bucket, to, outside)?;
                Self::Transform(Box::new(transform(&msg.value()?, copy)?))
            }
            "etl-listrange" => {
                let copy = objects_copy(&msg.value()?, bucket)?;
                Self::Transform(Box::new(transform(&msg.value()?, copy)?))
            }
            _ => return Err(msg.unknown("POST bucket")),
        })
    }
}

fn rename_prefix(value: &Value, bucket: &Bucket) -> Result<BucketPost, AisError> {
    let fields = Fields::of(value, "message of rename-prefix")?;
    let bad = |expected| Err(AisError::Bad(format!("rename-prefix: expected {expected}")));
    let token = fields.text("id")?.to_owned();
    if token.len() != 16 || !token.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return bad("an id of 16 hexadecimal digits");
    }
    let (from, to) = (fields.text("from")?.to_owned(), fields.text("to")?.to_owned());
    for prefix in [&from, &to] {
        let is_path = |path: &str| !path.split('/').any(|part| matches!(part, "." | ".."));
        if !prefix.strip_suffix('/').is_some_and(is_path) {
            return bad("prefixes in from and to that end with a slash, without '.' or '..'");
        }
        ObjectName::new(prefix.as_str())?;
    }
    if from.starts_with(&to) || to.starts_with(&from) {
        return bad("two prefixes of which neither contains the other");
    }
    let order = RenameOrder {
        bucket: bucket.clone(),
        bid: 0,
        from,
        to,
        phase: RenamePhase::Checking,
        copied_index: 0,
    };
    Ok(BucketPost::RenamePrefix { token, order: Box::new(order) })
}

/// Adds the transformers that the message names to a copy order.
fn transform(value: &Value, copy: CopyOrder) -> Result<EtlOrder, AisError> {
    let fields = Fields::of(value, "message of an etl job")?;
    let more = fields.get("pipeline").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let stages = std::iter::once(fields.text("id")?).chain(more.iter().filter_map(Value::as_str));
    if fields.text("id")?.is_empty() {
        return Err(AisError::Bad("etl job: expected the name of an etl in id".into()));
    }
    let keeps_names = copy.prepend.is_empty() && copy.extensions.is_empty();
    if copy.from == copy.to && keeps_names && !copy.dry_run {
        return Err(AisError::Bad(format!("cannot transform objects of {} onto themselves", copy.to)));
    }
    let Pipeline { stages, args } = crate::etl::pipeline(stages, fields.text("etl_args")?.to_owned())?;
    Ok(EtlOrder { copy, stages, args, continue_on_error: fields.flag("coer")?.unwrap_or(false) })
}

/// Reads which objects to download. The thresholds and sizes for blob downloads in the message are hints: a
/// target chooses its own.
fn prefetch(value: &Value, bucket: &Bucket) -> Result<PrefetchOrder, AisError> {
    if !bucket.is_remote() {
        return Err(AisError::NotRemote { action: "prefetch-listrange", bucket: bucket.clone() });
    }
    let fields = Fields::of(value, "prefetch message")?;
    Ok(PrefetchOrder {
        as_what: PrefetchKind::Objects,
        bucket: bucket.clone(),
        bid: 0,
        selection: selection(value)?,
        flat: fields.flag("non-recurs")?.unwrap_or(false),
        latest: fields.flag("latest-ver")?.unwrap_or(false),
        workers: workers(fields.get("num-workers"))?,
    })
}

/// Reads a number of copies, given as a JSON number or a string.
fn copies(value: &Value) -> Result<u8, AisError> {
    let number = match value {
        Value::Number(number) => number.as_u64(),
        Value::String(text) => text.parse().ok(),
        _ => None,
    };
    let copies = number.and_then(|n| u8::try_from(n).ok()).filter(|n| (1..=COPIES_MAX).contains(n));
    copies.ok_or_else(|| AisError::Bad(format!("make-n-copies: expected 1 to {COPIES_MAX}, got {value}")))
}

/// The action of a PATCH of a bucket.
#[derive(Debug, Clone, PartialEq)]
pub enum BucketPatch {
    /// Change these properties.
    Set(BucketPropsPatch),
    /// Reset all properties to the cluster's defaults.
    Reset,
}

impl BucketPatch {
    /// Reads the body.
    pub fn read(body: &[u8]) -> Result<Self, AisError> {
        let msg = ActionMsg::parse(body)?;
        match msg.action.as_str() {
            "set-bprops" => Ok(Self::Set(assignments::<BucketProps>(&msg.value()?)?)),
            "reset-bprops" => Ok(Self::Reset),
            _ => Err(msg.unknown("PATCH bucket")),
        }
    }
}

/// The action of a DELETE of a bucket.
#[derive(Debug, Clone, PartialEq)]
pub enum BucketDelete {
    /// Delete the bucket with all its objects.
    Destroy,
    /// Delete the cluster's copy of a remote bucket.
    Evict,
    /// Delete some objects of an `ais://` bucket, or evict the cached copies of remote objects.
    Objects(Selection),
    /// Delete some objects of a remote bucket at its origin.
    AtOrigin(Selection),
    /// Delete the bucket's inventory.
    Inventory {
        /// Only an inventory of this name; empty for any.
        name: String,
    },
}

impl BucketDelete {
    /// Reads the body; `bucket` is named in error messages.
    pub fn read(body: &[u8], bucket: &Bucket) -> Result<Self, AisError> {
        let msg = ActionMsg::parse(body)?;
        match msg.action.as_str() {
            "destroy-bck" => Ok(Self::Destroy),
            "evict-remote-bck" if !bucket.is_remote() => {
                Err(AisError::NotRemote { action: "evict-remote-bck", bucket: bucket.clone() })
            }
            "evict-remote-bck" => Ok(Self::Evict),
            "evict-listrange" if !bucket.is_remote() => {
                Err(AisError::NotRemote { action: "evict-listrange", bucket: bucket.clone() })
            }
            "delete-listrange" if bucket.is_remote() => {
                let value = msg.value()?;
                let selected = selection(&value)?;
                // An empty list of names must not delete the whole bucket.
                if selected == Selection::Prefix(String::new()) && value.get("template").is_none() {
                    return Err(AisError::Bad(format!(
                        "delete-listrange of {bucket}: expected names in objnames, or a template; got neither"
                    )));
                }
                Ok(Self::AtOrigin(selected))
            }
            "delete-listrange" | "evict-listrange" => Ok(Self::Objects(selection(&msg.value()?)?)),
            "destroy-inventory" => Ok(Self::Inventory { name: msg.name }),
            _ => Err(msg.unknown("DELETE bucket")),
        }
    }
}

/// Reads a selection of objects: a list of names, a numbered template, or a prefix. An empty selection means
/// all objects.
pub(crate) fn selection(value: &Value) -> Result<Selection, AisError> {
    let fields = Fields::of(value, "selection of objects")?;
    let names = match fields.get("objnames") {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(names)) => {
            let texts = names.iter().map(|name| name.as_str().map(str::to_owned)).collect::<Option<Vec<_>>>();
            texts.ok_or_else(|| AisError::Bad("objnames: expected texts".into()))?
        }
        Some(other) => {
            return Err(AisError::Bad(format!("objnames: expected an array of names, got {other}")));
        }
    };
    if !names.is_empty() {
        return Ok(Selection::Names(names));
    }
    let text = short_template(fields.text("template")?)?.to_owned();
    // `literal` is Weir's own. Without it, no request could name a prefix that has the form of a template.
    let is_template = fields.flag("literal")? != Some(true) && Template::parse(&text).is_some();
    Ok(if is_template { Selection::Template(text) } else { Selection::Prefix(text) })
}

/// Refuses a text that is too long for a template.
pub(crate) fn short_template(text: &str) -> Result<&str, AisError> {
    if text.len() > TEMPLATE_BYTES_MAX {
        let what = format!("a template of {} bytes: expected at most {TEMPLATE_BYTES_MAX}", text.len());
        return Err(AisError::Bad(what));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    fn bucket(provider: Provider) -> Bucket {
        Bucket::global(provider, BucketName::new("b").unwrap())
    }

    #[test]
    fn gets() {
        let read = |body: &str, path| BucketGet::read(body.as_bytes(), path);
        for (body, path, name) in [
            ("", "", ""),
            ("", "b", "b"),
            (r#"{"action":"list","name":"","value":null}"#, "", ""),
            (r#"{"action":"list","name":"b","value":null}"#, "b", "b"),
            (r#"{"action":"list","name":"b","value":null}"#, "", "b"),
            (r#"{"action":"list","value":null}"#, "b", "b"),
        ] {
            assert_eq!(read(body, path), Ok(BucketGet::ListBuckets { name: name.into() }), "{body} {path}");
        }
        assert!(matches!(read(r#"{"action":"list","value":{}}"#, "b"), Ok(BucketGet::ListObjects(_))));
        assert!(matches!(
            read(r#"{"action":"summary-bck","value":{"uuid":""}}"#, ""),
            Ok(BucketGet::Summary(_))
        ));
        assert!(matches!(read(r#"{"action":"show-inventory"}"#, "b"), Ok(BucketGet::Inventories { .. })));
        for (body, path) in [
            (r#"{"action":"list","value":{}}"#, ""),
            (r#"{"action":"list","name":"a","value":null}"#, "b"),
            (r#"{"action":"x"}"#, "b"),
            ("{", "b"),
        ] {
            assert_eq!(read(body, path).unwrap_err().status(), 400, "{body}");
        }
    }

    #[test]
    fn changes() {
        let post = |body: &str| BucketPost::read(body.as_bytes(), &bucket(Provider::Ais), None, None);
        let Ok(BucketPost::Create(patch)) = post(r#"{"action":"create-bck","name":"","value":null}"#) else {
            panic!()
        };
        assert!(patch.is_empty());
        let Ok(BucketPost::Create(patch)) =
            post(r#"{"action":"create-bck","value":{"checksum":{"type":"md5"}}}"#)
        else {
            panic!()
        };
        assert_eq!(patch.iter().collect::<Vec<_>>(), [("checksum.type", "md5")]);
        let copies = |value: &str| post(&format!(r#"{{"action":"make-n-copies","value":{value}}}"#));
        assert!(matches!(copies("2"), Ok(BucketPost::MakeCopies(2))));
        assert!(matches!(copies("\"3\""), Ok(BucketPost::MakeCopies(3))));
        for bad in ["0", "33", "-1", "null", "\"x\""] {
            assert!(copies(bad).is_err(), "{bad}");
        }
        assert!(post(r#"{"action":"move-bck"}"#).is_err());
        assert!(post(r#"{"action":"create-bck","value":{"checksum":{"type":"md6"}}}"#).is_err());
        assert!(post(r#"{"action":"nope"}"#).is_err() && post("").is_err());

        let prefetch = |value: &str, provider| {
            let body = format!(r#"{{"action":"prefetch-listrange","value":{value}}}"#);
            BucketPost::read(body.as_bytes(), &bucket(provider), None, None).map_err(|e| e.status())
        };
        let sdk = r#"{"objnames":["a"],"coer":false,"latest-ver":true,"num-workers":-1,"blob-threshold":9}"#;
        let Ok(BucketPost::Prefetch(order)) = prefetch(sdk, Provider::Aws) else { panic!() };
        assert_eq!((&order.selection, order.latest), (&Selection::Names(vec!["a".into()]), true));
        assert_eq!((order.workers, order.kind()), (1, "prefetch-listrange"));
        assert_eq!(prefetch("{}", Provider::Ais), Err(400));
        assert_eq!(prefetch(r#"{"latest-ver":1}"#, Provider::Aws), Err(400));

        let patch = |body: &str| BucketPatch::read(body.as_bytes());
        assert!(matches!(
            patch(r#"{"action":"set-bprops","value":{"lru":{"enabled":false}}}"#),
            Ok(BucketPatch::Set(_))
        ));
        assert_eq!(patch(r#"{"action":"reset-bprops"}"#), Ok(BucketPatch::Reset));

        let delete = |body: &str, p| BucketDelete::read(body.as_bytes(), &bucket(p)).map_err(|e| e.status());
        assert_eq!(delete(r#"{"action":"destroy-bck"}"#, Provider::Ais), Ok(BucketDelete::Destroy));
        assert_eq!(delete(r#"{"action":"evict-remote-bck"}"#, Provider::Aws), Ok(BucketDelete::Evict));
        assert_eq!(delete(r#"{"action":"evict-remote-bck"}"#, Provider::Ais), Err(400));
    }
}
