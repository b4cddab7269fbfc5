//! Queries about the cluster's nodes. They go through the node that this client is connected to.

use std::time::Duration;

use ureq::http::Method;

use super::{Client, Payload, agent};
use crate::error::ToolError;

/// Time limit for a node to answer a probe. It is longer than one gateway waits for another.
const LOOK_MAX: Duration = Duration::from_secs(10);

/// Time limit for a shell completion, because a person waits at the prompt.
const HURRY_MAX: Duration = Duration::from_secs(1);

impl Client {
    /// A copy of the client with a short time limit, for shell completion.
    pub(crate) fn hurried(&self) -> Self {
        self.waiting(HURRY_MAX)
    }

    /// A copy of the client that waits at most `answer_max` for an answer.
    pub(crate) fn waiting(&self, answer_max: Duration) -> Self {
        Self { agent: agent(answer_max, self.tls.clone()), ..self.clone() }
    }

    /// Whether the connected node can reach the node `id`. A refusal counts as an answer.
    pub(crate) fn answers(&self, id: &str) -> bool {
        let patient = self.waiting(LOOK_MAX);
        let url = format!("{}/v1/reverse/daemon?what=snode", self.endpoint);
        let headers = [("Ais-Node-Id", id.to_owned())];
        let answer = patient.send_once(&Method::GET, &url, &headers, &mut Payload::None);
        answer.is_ok_and(|response| !response.status().is_server_error())
    }

    /// Whether the connected node has a leader. Without one, its map may be out of date, and nothing can be changed.
    pub(crate) fn is_led(&self) -> bool {
        !matches!(self.ready(), Err(ToolError::Refused { status: 503, message }) if !message.contains("no target"))
    }
}
