//! Requests to `/v1/sort`: jobs that sort the samples of shards (AIS: `ext/dsort`).

use serde_json::Value;
use weir_cluster::units::Size;
use weir_cluster::{KeyType, Selection, SortAlgorithm, SortKey, SortReaction, SortReactions};
use weir_http::Method;
use weir_types::Bucket;

use crate::bucket_action::selection;
use crate::copy_action::workers;
use crate::json_fields::Fields;
use crate::shapes::bucket_json;
use crate::{AisError, AisOp, Query};

/// The keys of each object in a specification, by its path. They include AIS's keys for memory and transport, which
/// change no result and which Weir ignores.
const KEYS: [(&[&str], &str); 6] = [
    (
        &[""],
        "input_bck input_format input_extension output_bck output_format output_extension output_shard_size \
         algorithm description dry_run ekm_file ekm_file_sep ekm_sep Config extract_concurrency_max_limit \
         create_concurrency_max_limit max_mem_usage dsorter_type extended_metrics stream_multiplier \
         bundle_multiplier",
    ),
    (&["input_bck.", "output_bck."], "name provider namespace"),
    (&["input_bck.namespace.", "output_bck.namespace."], "uuid name"),
    (&["input_format."], "template objnames"),
    (&["algorithm."], "kind decreasing seed extension content_key_type"),
    (
        &["Config."],
        "missing_shards duplicated_records ekm_malformed_line ekm_missing_key default_max_mem_usage call_timeout \
         dsorter_mem_threshold compression bundle_multiplier",
    ),
];

/// A request about sorts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SortOp {
    /// Start a job: see [`SortSpec`].
    Start,
    /// Show the state of one job on each target.
    Show {
        /// The job's ID.
        id: String,
    },
    /// List jobs.
    List {
        /// Only jobs whose description matches this expression.
        regex: String,
        /// Only jobs that run.
        active_only: bool,
    },
    /// Stop a job.
    Abort {
        /// The job's ID.
        id: String,
    },
    /// Forget a job that has ended.
    Remove {
        /// The job's ID.
        id: String,
    },
}

/// The operation of a request. `rest` is the path after `/v1/sort/`.
pub(crate) fn route(method: Method, rest: &str, query: &Query<'_>) -> Result<AisOp, AisError> {
    let id = query.get("uuid").unwrap_or_default().into_owned();
    Ok(AisOp::Sort(match (method, rest.trim_end_matches('/')) {
        (Method::Get, "") if id.is_empty() => SortOp::List {
            regex: query.get("regex").unwrap_or_default().into_owned(),
            active_only: query.flag("only_active"),
        },
        (Method::Get, "") => SortOp::Show { id },
        (Method::Post, "") => SortOp::Start,
        (Method::Delete, "abort") => SortOp::Abort { id },
        (Method::Delete, "") => SortOp::Remove { id },
        (Method::Get | Method::Post | Method::Delete, _) => {
            return Err(AisError::Path { path: format!("/v1/sort/{rest}") });
        }
        _ => return Err(AisError::Method { method: method.as_str(), allow: "GET, POST, DELETE" }),
    }))
}

/// A request to sort, as a client sends it. Formats are not checked here.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct SortSpec {
    pub input_bck: Bucket,
    pub output_bck: Option<Bucket>,
    pub input_format: Selection,
    pub input_extension: String,
    pub output_format: String,
    pub output_extension: String,
    /// In bytes.
    pub output_shard_size: u64,
    pub ekm_file: String,
    pub ekm_file_sep: String,
    /// How to order the samples. If the client gives no seed for a shuffle, `has_seed` is false and the server chooses
    /// one.
    pub algorithm: SortAlgorithm,
    pub has_seed: bool,
    pub reactions: SortReactions,
    pub workers: u16,
    pub description: String,
    pub dry_run: bool,
}

impl SortSpec {
    /// Reads the body.
    pub fn read(body: &[u8]) -> Result<Self, AisError> {
        crate::MessageSize::of(body).check("the specification of a sort")?;
        let spec: Value = serde_json::from_slice(weir_types::without_byte_order_mark(body))
            .map_err(|e| bad(format!("failed to read the specification: {e}")))?;
        let fields = Fields::of(&spec, "specification of a sort")?;
        expect_known(&spec, "")?;
        let text = |name| fields.text(name).map(|text| text.trim().to_owned());
        let named = |name| fields.get(name).filter(|bck| bck.get("name").is_some_and(|name| name != ""));
        let input = named("input_bck").ok_or_else(|| bad("missing source bucket (input_bck)".into()))?;
        let format = fields.get("input_format").ok_or_else(|| bad("missing input_format".into()))?;
        let (algorithm, has_seed) = algorithm(&fields.get("algorithm").cloned().unwrap_or_default())?;
        let size = text("output_shard_size")?;
        let size = match size.as_str() {
            "" => Size(0),
            text => Size::parse(text).ok_or_else(|| {
                bad(format!("output_shard_size {text:?}: expected a size such as 10KB or 1GiB"))
            })?,
        };
        let config = fields.get("config").cloned().unwrap_or_default();
        let config = Fields::of(&config, "config of a sort")?;
        let reaction = |name, default| reaction(&config, name, default);
        let limit = |name| match workers(fields.get(name)) {
            Ok(limit) if fields.get(name).and_then(Value::as_i64) != Some(-1) => Ok(limit),
            _ => Err(bad(format!("{name}: expected 0 or more"))),
        };
        // In a specification that comes from a file, the Python client uses another field name for the separator.
        let separator = ["ekm_file_sep", "ekm_sep"].map(|name| fields.text(name));
        let [first, second] = separator;
        let (first, second) = (first?, second?);
        Ok(Self {
            input_bck: bucket_json(input)?,
            output_bck: named("output_bck").map(bucket_json).transpose()?,
            input_format: selection(format)?,
            input_extension: text("input_extension")?,
            output_format: text("output_format")?,
            output_extension: text("output_extension")?,
            output_shard_size: size.0,
            ekm_file: text("ekm_file")?,
            ekm_file_sep: if first.is_empty() { second } else { first }.to_owned(),
            algorithm,
            has_seed,
            reactions: SortReactions {
                duplicates: reaction("duplicated_records", SortReaction::Warn)?,
                missing_shards: reaction("missing_shards", SortReaction::Warn)?,
                malformed_lines: reaction("ekm_malformed_line", SortReaction::Abort)?,
                missing_keys: reaction("ekm_missing_key", SortReaction::Abort)?,
            },
            workers: limit("create_concurrency_max_limit")?.max(limit("extract_concurrency_max_limit")?),
            description: text("description")?,
            dry_run: fields.flag("dry_run")?.unwrap_or(false),
        })
    }
}

fn bad(what: String) -> AisError {
    AisError::Bad(format!("dsort: {what}"))
}

/// Refuses a key that means nothing, because the sort would not do what the user asked for. A key with an empty value
/// asks for nothing: clients in Go send all fields of their version.
fn expect_known(value: &Value, path: &str) -> Result<(), AisError> {
    let keys = KEYS.iter().find(|(paths, _)| paths.contains(&path));
    let (Some(object), Some((_, keys))) = (value.as_object(), keys) else { return Ok(()) };
    for (key, value) in object {
        match keys.split(' ').find(|known| known.eq_ignore_ascii_case(key)) {
            Some(known) => expect_known(value, &format!("{path}{known}."))?,
            None if value.is_null() || *value == "" || *value == false || *value == 0 || *value == "0s" => {}
            None => {
                let key = format!("{path}{key:.64}");
                return Err(bad(format!("unknown key {key:?}: expected one of {}", keys.replace(' ', ", "))));
            }
        }
    }
    Ok(())
}

fn reaction(config: &Fields<'_>, name: &str, default: SortReaction) -> Result<SortReaction, AisError> {
    Ok(match config.text(name)? {
        "" => default,
        "ignore" => SortReaction::Ignore,
        "warn" => SortReaction::Warn,
        "abort" => SortReaction::Abort,
        other => return Err(bad(format!("{name} {other:?}: expected ignore, warn or abort"))),
    })
}

/// Reads the sort algorithm. The flag says whether the client gave a seed for a shuffle.
fn algorithm(value: &Value) -> Result<(SortAlgorithm, bool), AisError> {
    let fields = Fields::of(value, "algorithm of a sort")?;
    let seed = match fields.text("seed")? {
        "" => None,
        text => {
            let seed = text.parse::<i64>().ok().and_then(|seed| u64::try_from(seed).ok());
            Some(seed.ok_or_else(|| bad(format!("invalid seed {text:?}: expected a number from 0 on")))?)
        }
    };
    let key = match fields.text("kind")? {
        "" | "alphanumeric" => SortKey::Name,
        "none" => SortKey::Place,
        "md5" => SortKey::Md5,
        "shuffle" => SortKey::Random { seed: seed.unwrap_or_default() },
        "content" => {
            let extension = fields.text("extension")?.trim();
            if !extension.starts_with('.') {
                return Err(bad(format!("algorithm extension {extension:?}: expected a dot and a name")));
            }
            let of = match fields.text("content_key_type")? {
                "int" => KeyType::Integer,
                "float" => KeyType::Float,
                "string" => KeyType::Text,
                other => {
                    return Err(bad(format!(
                        "invalid content sorting key {other:?}, expecting one of: 'int', 'float', 'string'"
                    )));
                }
            };
            SortKey::Content { extension: extension.to_owned(), of }
        }
        other => {
            return Err(bad(format!(
                "invalid algorithm {other:?}, expecting one of: [alphanumeric md5 shuffle content none]"
            )));
        }
    };
    let decreasing = fields.flag("decreasing")?.unwrap_or(false);
    Ok((SortAlgorithm { key, decreasing }, seed.is_some()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The specification that the Python client makes out of its own example.
    fn example() -> Value {
        json!({
            "input_bck": {"name": "in", "provider": "ais", "namespace": null},
            "input_format": {"template": "shard-{0..9}"},
            "input_extension": ".tar",
            "output_bck": {"name": "out", "provider": "ais"},
            "output_format": "new-{0000..1000}",
            "output_extension": ".tar",
            "algorithm": {"kind": "alphanumeric", "decreasing": false, "seed": ""},
            "output_shard_size": "10KB",
            "description": "",
        })
    }

    fn with(name: &str, value: Value) -> Result<SortSpec, AisError> {
        let mut spec = example();
        spec[name] = value;
        SortSpec::read(spec.to_string().as_bytes())
    }

    #[test]
    fn unknown_keys_are_refused_at_any_depth() {
        for (name, value, key) in [
            ("dryrun", json!(true), "dryrun"),
            ("missing_shards", json!("abort"), "missing_shards"),
            ("config", json!({"missing_shard": "abort"}), "Config.missing_shard"),
            ("algorithm", json!({"kind": "shuffle", "sead": "7"}), "algorithm.sead"),
            ("input_format", json!({"prefix": "train/"}), "input_format.prefix"),
            ("output_bck", json!({"bucket": "out"}), "output_bck.bucket"),
            ("input_bck", json!({"name": "in", "namespace": {"nam": "a"}}), "input_bck.namespace.nam"),
        ] {
            let refused = with(name, value).unwrap_err();
            assert!(
                refused.status() == 400 && refused.to_string().contains(&format!("{key:?}")),
                "{refused}"
            );
        }
        for (name, value) in [
            ("DRY_RUN", json!(true)),
            ("max_mem_usage", json!("80%")),
            ("Config", json!({"call_timeout": "10m", "compression": "never", "bundle_multiplier": 4})),
            ("order_file", json!("")),
        ] {
            assert!(with(name, value).is_ok(), "{name}");
        }
    }

    #[test]
    fn specifications() {
        let spec = with("dry_run", json!(true)).unwrap();
        assert_eq!((spec.output_shard_size, spec.dry_run, spec.has_seed), (10 << 10, true, false));
        assert_eq!(spec.input_format, Selection::Template("shard-{0..9}".into()));
        assert_eq!(spec.algorithm, SortAlgorithm::default());
        assert_eq!(spec.reactions.missing_keys, SortReaction::Abort);
        let spec = with("Config", json!({"ekm_missing_key": "warn", "missing_shards": ""})).unwrap();
        assert_eq!(spec.reactions.missing_keys, SortReaction::Warn);
        assert_eq!(with("output_bck", json!({"name": "", "provider": ""})).unwrap().output_bck, None);
        assert_eq!(with("ekm_sep", json!(" ")).unwrap().ekm_file_sep, " ");
        let shuffle = with("algorithm", json!({"kind": "shuffle", "seed": "7"})).unwrap();
        assert_eq!((shuffle.algorithm.key, shuffle.has_seed), (SortKey::Random { seed: 7 }, true));
        for (name, value) in [
            ("input_bck", json!({"name": ""})),
            ("input_format", Value::Null),
            ("output_shard_size", json!("10 apples")),
            ("algorithm", json!({"kind": "shuffle", "seed": "-7"})),
            ("algorithm", json!({"kind": "other"})),
            ("algorithm", json!({"kind": "content", "extension": "cls", "content_key_type": "int"})),
            ("algorithm", json!({"kind": "content", "extension": ".cls", "content_key_type": "x"})),
            ("Config", json!({"missing_shards": "x"})),
            ("create_concurrency_max_limit", json!(-1)),
        ] {
            assert_eq!(with(name, value.clone()).unwrap_err().status(), 400, "{name} {value}");
        }
    }
}
