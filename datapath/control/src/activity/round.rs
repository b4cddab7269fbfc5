//! Asks many processes, in bounded time and memory.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use serde::de::DeserializeOwned;
use weir_agreement::{PeerAnswer, PeerCall, runtime};
use weir_ais::What;
use weir_ais::activity::Missing;
use weir_cluster::{ClusterView, Node};

use super::Question;
use crate::core::ControlCore;

/// How long one process may take.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// How long all may take. A trace must poll again before the nodes end it.
const ROUND_MAX: Duration = Duration::from_secs(6);
/// Questions in flight.
const AT_ONCE_MAX: usize = 512;

/// One of the wanted nodes of each process, preferably its target.
pub(crate) fn processes(view: &ClusterView, is_wanted: impl Fn(&Node) -> bool) -> Vec<&Node> {
    let nodes = view.smap.gateways.values().chain(view.smap.targets.values()).filter(|node| is_wanted(node));
    // A new process may have the address of one that is offline.
    let by_process = nodes.map(|node| ((node.intra_control.authority(), may_respond(node)), node));
    BTreeMap::from_iter(by_process).into_values().collect()
}

pub(super) fn to_each<'v>(nodes: Vec<&'v Node>, question: &Question) -> Vec<(&'v Node, Question)> {
    nodes.into_iter().map(|node| (node, question.clone())).collect()
}

/// Passes each answer to `add` as it arrives, and returns the processes that gave none.
pub(super) async fn ask<'v, T: DeserializeOwned + Send + 'static>(
    core: &ControlCore,
    questions: Vec<(&'v Node, Question)>,
    mut add: impl FnMut(&'v Node, T),
) -> Vec<Missing> {
    let (began, mut calls, mut missing) = (runtime::now(), Vec::new(), Vec::new());
    for (node, question) in questions {
        calls.push(async move { (node, Box::pin(ask_one(core, node, question, began)).await) });
    }
    let mut answers = stream::iter(calls).buffer_unordered(AT_ONCE_MAX);
    while let Some((node, answer)) = answers.next().await {
        match answer {
            Ok(answer) => add(node, answer),
            Err(why) => missing.push(Missing { node: node.id.to_string(), host: node.host().into(), why }),
        }
    }
    missing.sort();
    missing
}

/// A node that is offline for a fault still runs, and may have clients.
fn may_respond(node: &Node) -> bool {
    node.is_here() || node.fault().is_some()
}

async fn ask_one<T: DeserializeOwned + Send + 'static>(
    core: &ControlCore,
    node: &Node,
    question: Question,
    began: Instant,
) -> Result<T, String> {
    if !may_respond(node) {
        return Err("it is offline".into());
    }
    let within = ROUND_MAX.saturating_sub(runtime::since(began)).min(ANSWER_MAX);
    if within.is_zero() {
        return Err("other nodes took too long".into());
    }
    let call = PeerCall::About { node: node.id.clone(), what: What::Cache, body: weir_ais::json(&question) };
    let Ok(Ok(PeerAnswer::Told { status, body, .. })) =
        runtime::timeout(within, core.ask_api(node, call, within)).await
    else {
        return Err("it does not respond".into());
    };
    runtime::on_worker(move || parse(status, &body)).await.map_err(|error| error.to_string())?
}

fn parse<T: DeserializeOwned>(status: u16, body: &[u8]) -> Result<T, String> {
    match status {
        200 => serde_json::from_slice(body).map_err(|error| format!("its response is invalid: {error}")),
        _ => {
            let error: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
            Err(error["message"].as_str().map_or_else(|| format!("it returned {status}"), str::to_owned))
        }
    }
}
