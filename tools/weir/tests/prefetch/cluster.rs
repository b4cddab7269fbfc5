//! A gateway and some targets in front of an origin.

#![allow(dead_code, reason = "each test uses what it needs")]

use std::path::Path;

use serde_json::{Value, json};

use crate::nodes::{Answer, Node, ask, until};

/// The first node is the gateway.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
}

impl Cluster {
    pub(crate) fn start(dir: &Path, targets: u16, origin: u16) -> Self {
        let mut nodes = crate::nodes::Cluster::prepare(dir, 1, targets.into(), false, &[]).nodes;
        nodes.iter_mut().for_each(|node| node.caches(origin));
        let mut cluster = Self { nodes };
        cluster.nodes.iter_mut().for_each(Node::start);
        until("all targets are on the map", || {
            (cluster.targets_here() == usize::from(targets)).then_some(())
        });
        cluster
    }

    /// Number of targets that the gateway has contact with.
    pub(crate) fn targets_here(&self) -> usize {
        let map = ask(self.nodes[0].port, "GET /v1/daemon?what=smap", &[], b"").filter(|a| a.status == 200);
        let map: Value = map.map_or(Value::Null, |map| serde_json::from_slice(&map.body).unwrap_or_default());
        let targets = map["tmap"].as_object().into_iter().flatten();
        targets.filter(|(_, target)| target["flags"].as_u64().unwrap_or(0) == 0).count()
    }

    pub(crate) fn of(&self, line: &str, fields: &[&str], body: &Value) -> Answer {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        ask(self.nodes[0].port, line, fields, body.as_bytes())
            .unwrap_or_else(|| panic!("no answer to {line}"))
    }

    /// Sends a request that must succeed, and returns the text of the answer.
    pub(crate) fn ok(&self, line: &str, body: &Value) -> String {
        let answer = self.of(line, &[], body);
        assert_eq!(answer.status, 200, "{line}: {answer:?}");
        answer.text()
    }

    /// Starts a job on a bucket, and returns its ID.
    pub(crate) fn begin(&self, line: &str, action: &str, value: &Value) -> String {
        self.ok(line, &json!({ "action": action, "value": value }))
    }

    /// Waits for the end of a job, and returns its error.
    pub(crate) fn ended(&self, id: &str) -> String {
        until("the job ends", || {
            let status = self.of("GET /v1/cluster?what=status", &[], &json!({ "ID": id }));
            let status: Value = serde_json::from_slice(&status.body).ok()?;
            (status["end_time"].as_u64()? > 0).then(|| status["err"].as_str().unwrap().to_owned())
        })
    }

    /// Objects and bytes that the targets have processed for a job.
    pub(crate) fn progress(&self, id: &str) -> (u64, u64) {
        let snaps = self.of("GET /v1/cluster?what=qryxstats", &[], &json!({ "ID": id }));
        let snaps: Value = serde_json::from_slice(&snaps.body).unwrap_or_default();
        let parts = snaps.as_object().into_iter().flatten().filter_map(|(_, parts)| parts.get(0));
        let number = |part: &Value, field: &str| part["stats"][field].as_str()?.parse::<u64>().ok();
        parts.fold((0, 0), |(objects, bytes), part| {
            let of_part = (number(part, "loc-objs"), number(part, "loc-bytes"));
            (objects + of_part.0.unwrap_or(0), bytes + of_part.1.unwrap_or(0))
        })
    }
}
