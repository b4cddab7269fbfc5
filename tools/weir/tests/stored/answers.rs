//! Compares the answers of this version with those of the older one. The new answers may contain more, but must not
//! differ otherwise.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::world::World;
use crate::nodes::Answer;

/// Header fields that tell about the request, the process or the time, and not about the data.
const OF_THE_MOMENT: [&str; 8] = [
    "connection",
    "date",
    "server",
    "x-amz-request-id",
    "x-amz-id-2",
    "ais-node-uptime",
    "ais-cluster-uptime",
    "content-length",
];
/// Members of JSON documents that likewise do not describe the data.
const JSON_OF_THE_MOMENT: [&str; 3] = ["uuid", "version", "demand"];
/// Longer bodies are recorded as a digest.
const TEXT_MAX: usize = 100_000;

/// A request, and the older version's answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Recorded {
    pub(crate) node: usize,
    pub(crate) line: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) body: String,
    status: u16,
    fields: BTreeMap<String, String>,
    content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Content {
    Json(Value),
    Text(String),
    /// Length and SHA-256.
    Bytes(usize, String),
}

impl Recorded {
    /// Sends a request, and records the answer.
    pub(crate) fn new(world: &World, node: usize, line: &str, body: &str) -> Self {
        let answer = world.of(node, line, &[], body.as_bytes());
        let fields = answer.head.lines().filter_map(|line| line.split_once(": "));
        let fields = fields.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()));
        Self {
            node,
            line: line.to_owned(),
            body: body.to_owned(),
            status: answer.status,
            fields: fields.filter(|(name, _)| !OF_THE_MOMENT.contains(&name.as_str())).collect(),
            content: Content::of(&answer),
        }
    }

    /// The differences from the present answer to the same request.
    pub(crate) fn differences(&self, world: &World) -> Vec<String> {
        let now = Self::new(world, self.node, &self.line, &self.body);
        let mut found = Vec::new();
        if now.status != self.status {
            found.push(format!("status {}, was {}", now.status, self.status));
        }
        for (name, was) in &self.fields {
            let is = now.fields.get(name);
            match (is.map(|is| serde_json::from_str(is)), serde_json::from_str(was)) {
                (Some(Ok(is)), Ok(was)) => lacks(name, &is, &was, &mut found),
                _ if is == Some(was) => {}
                _ => found.push(format!("{name}: {is:?}, was {was:?}")),
            }
        }
        match (&now.content, &self.content) {
            (Content::Json(is), Content::Json(was)) => lacks("body", is, was, &mut found),
            (Content::Text(is), Content::Text(was)) if is.starts_with("<?xml") && has_elements(is, was) => {}
            (is, was) if is == was => {}
            (is, was) => found.push(format!("body {is:?}, was {was:?}")),
        }
        found.into_iter().map(|what| format!("{}: {}: {what}", self.node, self.line)).collect()
    }
}

impl Content {
    fn of(answer: &Answer) -> Self {
        if let Some(json) = serde_json::from_slice(&answer.body)
            .ok()
            .filter(|json: &Value| json.is_object() || json.is_array())
        {
            return Self::Json(json);
        }
        match std::str::from_utf8(&answer.body) {
            Ok(text) if text.len() <= TEXT_MAX => Self::Text(text.to_owned()),
            _ => Self::Bytes(answer.body.len(), hex::encode(Sha256::digest(&answer.body))),
        }
    }
}

/// Whether an XML document has all elements of an older one, in the same order. Times may have lost their fractions.
fn has_elements(is: &str, was: &str) -> bool {
    let mut elements = is.split('<');
    was.split('<').filter(|was| !was.starts_with("RequestId>")).all(|was| {
        let whole = was
            .ends_with('Z')
            .then(|| was.rsplit_once('.').map(|(time, _)| format!("{time}.000Z")))
            .flatten();
        elements.any(|is| is == was || whole.as_deref() == Some(is))
    })
}

/// Compares two documents. Objects may have new members.
fn lacks(place: &str, is: &Value, was: &Value, found: &mut Vec<String>) {
    match (is, was) {
        (Value::Object(is), Value::Object(was)) => {
            for (name, was) in was.iter().filter(|(name, _)| !JSON_OF_THE_MOMENT.contains(&name.as_str())) {
                lacks(&format!("{place}.{name}"), is.get(name).unwrap_or(&Value::Null), was, found);
            }
        }
        (Value::Array(is), Value::Array(was)) if is.len() == was.len() => {
            is.iter()
                .zip(was)
                .enumerate()
                .for_each(|(i, (is, was))| lacks(&format!("{place}[{i}]"), is, was, found));
        }
        _ if is == was => {}
        _ => found.push(format!("{place}: {is}, was {was}")),
    }
}
