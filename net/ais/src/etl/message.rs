//! The definition of a transformer, as clients send it (AIS: `ETLSpecMsg`, `InitSpecMsg`).

use std::time::Duration;

use serde_json::{Value, json};
use weir_cluster::units::parse_duration;
use weir_cluster::{EtlCommunication, EtlSpec};
use weir_types::limits::ETL_MESSAGE_BYTES_MAX;

use super::pod;
use crate::AisError;
use crate::json_fields::Fields;

/// Default time limits for starting a transformer and for transforming one object. They are the same as in AIS.
const START: Duration = Duration::from_secs(45);
const OBJECT: Duration = Duration::from_secs(10);
/// Largest value that a definition may set for either time limit.
const LONGEST: Duration = Duration::from_secs(3600);
/// Number of characters in a name.
const NAME: std::ops::RangeInclusive<usize> = 6..=32;

/// The definition of a transformer, and the document that it was read from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtlMessage {
    /// The definition.
    pub spec: EtlSpec,
    document: Value,
}

impl EtlMessage {
    /// Reads a definition in JSON.
    pub fn read(body: &[u8]) -> Result<Self, AisError> {
        if body.len() > ETL_MESSAGE_BYTES_MAX {
            return Err(AisError::TooLarge { got: body.len() as u64, max: ETL_MESSAGE_BYTES_MAX as u64 });
        }
        crate::MessageSize::of(body).check("the definition of an etl")?;
        let document = serde_json::from_slice(body);
        Self::of(document.map_err(|error| AisError::Bad(format!("definition of an etl: {error}")))?)
    }

    /// Reads a definition in YAML, as the files of AIS's transformers are: a runtime spec, or the spec of a
    /// pod. JSON is YAML too.
    pub fn read_yaml(text: &str) -> Result<Self, AisError> {
        let mut document = pod::yaml(text)?;
        if document.get("kind").and_then(Value::as_str) == Some("Pod") {
            use base64::Engine as _;
            document = json!({ "spec": base64::engine::general_purpose::STANDARD.encode(text) });
        }
        Self::of(document)
    }

    fn of(mut document: Value) -> Result<Self, AisError> {
        let fields = Fields::of(&document, "definition of an etl")?;
        if fields.get("code").is_some() {
            let text = "an etl of plain code: AIS removed this kind; send a class (init_class) instead";
            return Err(AisError::Bad(text.into()));
        }
        let runtime = fields.get("runtime").cloned().unwrap_or_default();
        let runtime = Fields::of(&runtime, "runtime of an etl")?;
        let base = match (runtime.text("image")?, fields.text("spec")?) {
            ("", "") => {
                let text = "definition of an etl: expected runtime.image, or spec with the spec of a pod";
                return Err(AisError::Bad(text.into()));
            }
            ("", spec) => pod::read(spec)?,
            (image, _) => EtlSpec { image: image.to_owned(), ..of_runtime(&fields, &runtime)? },
        };
        let time = |name: &str, base: Duration, default: Duration| {
            let text = fields.text(name)?;
            let time = match text {
                "" if base.is_zero() => Some(default),
                "" => Some(base),
                text => parse_duration(text),
            };
            time.filter(|time| !time.is_zero() && *time <= LONGEST).ok_or_else(|| {
                AisError::Bad(format!("invalid {name:?} {text:?}: expected a duration up to 1h, such as 45s"))
            })
        };
        let communication = fields.text("communication")?.to_owned();
        let name = match fields.text("name")? {
            "" => base.name.clone(),
            name => name.to_owned(),
        };
        let is_of_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if !NAME.contains(&name.len()) || !name.chars().all(is_of_name) {
            let text =
                format!("invalid etl name {name:?}: expected 6 to 32 lower-case letters, digits and hyphens");
            return Err(AisError::Bad(text));
        }
        let spec = EtlSpec {
            communication: match communication.as_str() {
                "" => base.communication,
                text => EtlCommunication::parse(text).ok_or_else(|| {
                    AisError::Bad(format!(
                        "invalid communication {text:?}: expected hpush://, hpull:// or ws://"
                    ))
                })?,
            },
            start_max: time("init_timeout", base.start_max, START)?,
            object_max: time("obj_timeout", base.object_max, OBJECT)?,
            name,
            ..base
        };
        if let Value::Object(map) = &mut document {
            map.insert("name".into(), spec.name.clone().into());
            if communication.is_empty() {
                map.insert("communication".into(), "hpush://".into());
            }
        }
        Ok(Self { spec, document })
    }

    /// The document, as clients read it back and as [`EtlMessage::read`] accepts it.
    pub fn document(&self) -> &Value {
        &self.document
    }
}

/// The parts of a definition with a runtime.
fn of_runtime(fields: &Fields<'_>, runtime: &Fields<'_>) -> Result<EtlSpec, AisError> {
    let mut env = variables(runtime.get("env"))?;
    env.extend(variables(fields.get("env"))?);
    let resources = fields.get("resources").or(runtime.get("resources")).cloned().unwrap_or_default();
    Ok(EtlSpec {
        command: words(runtime.get("command"))?,
        env,
        memory_bytes: memory(&resources)?,
        ..EtlSpec::default()
    })
}

/// Reads a list of texts.
pub(super) fn words(value: Option<&Value>) -> Result<Vec<String>, AisError> {
    let wrong = || AisError::Bad("invalid command of an etl: expected a list of texts".into());
    let list = match value {
        None => return Ok(Vec::new()),
        Some(value) => value.as_array().ok_or_else(wrong)?,
    };
    list.iter().map(|word| word.as_str().map(str::to_owned).ok_or_else(wrong)).collect()
}

/// Reads variables: a list of names and values. A variable without a value is empty.
pub(super) fn variables(value: Option<&Value>) -> Result<Vec<(String, String)>, AisError> {
    let wrong = |what: &str| AisError::Bad(format!("invalid env of an etl: {what}"));
    let list = match value {
        None => return Ok(Vec::new()),
        Some(value) => value.as_array().ok_or_else(|| wrong("expected a list"))?,
    };
    let variable = |entry: &Value| {
        let fields = Fields::of(entry, "variable of an etl")?;
        let name = fields.text("name")?;
        if name.is_empty() || name.contains(['=', '\0']) {
            return Err(wrong("expected a name for each variable"));
        }
        if fields.get("valueFrom").is_some() {
            return Err(wrong(&format!("{name} has valueFrom, which only Kubernetes knows: expected value")));
        }
        let value = match fields.get("value") {
            None => String::new(),
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        };
        if value.contains('\0') {
            return Err(wrong(&format!("the value of {name} has a zero byte")));
        }
        Ok((name.to_owned(), value))
    };
    list.iter().map(variable).collect()
}

/// Reads the limit of memory, in the units of Kubernetes.
pub(super) fn memory(resources: &Value) -> Result<Option<u64>, AisError> {
    let Some(limit) = resources.pointer("/limits/memory") else { return Ok(None) };
    let text = limit.as_str().map_or_else(|| limit.to_string(), str::to_owned);
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let unit: Option<u64> = match &text[digits.len()..] {
        "" => Some(1),
        "k" => Some(1000),
        "M" => Some(1_000_000),
        "G" => Some(1_000_000_000),
        "Ki" => Some(1 << 10),
        "Mi" => Some(1 << 20),
        "Gi" => Some(1 << 30),
        _ => None,
    };
    let bytes = digits.parse::<f64>().ok().zip(unit).map(|(n, unit)| (n * unit as f64) as u64);
    let wrong = || AisError::Bad(format!("invalid limit of memory {text:?}: expected a size such as 512Mi"));
    bytes.filter(|bytes| *bytes > 0).ok_or_else(wrong).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_of_the_sdk() {
        let body = json!({
            "name": "etl-abcde", "communication": "hpush://", "init_timeout": "5m", "obj_timeout": "45s",
            "support_direct_put": true,
            "runtime": { "image": "i:v", "command": ["a", "b"], "env": [{"name": "X", "value": ""}, {"name": "Y"}] }
        });
        let message = EtlMessage::read(&serde_json::to_vec(&body).unwrap()).unwrap();
        let spec = &message.spec;
        assert_eq!(
            (spec.name.as_str(), spec.image.as_str(), &spec.command[..]),
            ("etl-abcde", "i:v", &["a".into(), "b".into()][..])
        );
        assert_eq!((spec.start_max.as_secs(), spec.object_max.as_secs()), (300, 45));
        assert_eq!(spec.env, [("X".into(), String::new()), ("Y".into(), String::new())]);
        assert_eq!(message.document()["runtime"], body["runtime"]);
        let again = EtlMessage::read(&serde_json::to_vec(message.document()).unwrap()).unwrap();
        assert_eq!(again, message);
    }

    #[test]
    fn invalid_definitions_are_refused() {
        let check = |body: Value, word: &str| {
            let text = EtlMessage::read(&serde_json::to_vec(&body).unwrap()).unwrap_err().to_string();
            assert!(text.contains(word), "{body}: {text}");
        };
        let with = |name: &str, value: Value| {
            let mut body = json!({ "name": "etl-one", "runtime": { "image": "i" } });
            body[name] = value;
            body
        };
        check(json!({ "name": "etl-one" }), "runtime.image");
        check(json!([]), "JSON object");
        check(with("name", "short".into()), "name");
        check(with("name", "Upper-Case".into()), "name");
        check(with("communication", "smoke".into()), "hpush");
        check(with("obj_timeout", "2h".into()), "obj_timeout");
        check(with("obj_timeout", "0s".into()), "obj_timeout");
        check(with("code", "x".into()), "init_class");
        check(with("env", json!([{ "name": "A", "valueFrom": {} }])), "valueFrom");
        check(with("resources", json!({ "limits": { "memory": "much" } })), "512Mi");
        let long = vec![b' '; ETL_MESSAGE_BYTES_MAX + 1];
        assert_eq!(EtlMessage::read(&long).unwrap_err().status(), 413);
    }

    #[test]
    fn a_file_in_yaml() {
        let text = "name: etl-one\ncommunication: hpush\nobj_timeout: 5s\nruntime:\n  image: local/command\n  \
                    command: [gzip, -c]\nresources: { limits: { memory: 0.5Gi } }\n";
        let spec = EtlMessage::read_yaml(text).unwrap().spec;
        assert_eq!((spec.command.len(), spec.object_max.as_secs()), (2, 5));
        assert_eq!((spec.memory_bytes, spec.start_max), (Some(512 << 20), START));
    }
}
