//! Queries about the cluster's nodes. They go through the node that this client is connected to.

use std::collections::BTreeSet;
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

    /// The URLs of all nodes that clients can use from here, and the reason for each other one. Behind a load balancer
    /// that may be none; the one URL is then that of this client.
    pub(crate) fn spread(&self) -> Result<(Vec<String>, Vec<String>), ToolError> {
        let map = crate::commands::cluster::map(self)?;
        let nodes = ["pmap", "tmap"].into_iter().filter_map(|role| map.get(role)?.as_object()).flatten();
        let urls: BTreeSet<_> =
            nodes.filter_map(|(_, node)| node.pointer("/public_net/direct_url")?.as_str()).collect();
        let check = |url: &str| match url.starts_with("https:") == self.tls().is_some() {
            true => Self { endpoint: url.to_owned(), ..self.waiting(LOOK_MAX) }
                .ready()
                .map_err(|error| error.to_string()),
            false => Err("it has another scheme".into()),
        };
        let (mut usable, mut left_out) = (Vec::new(), Vec::new());
        std::thread::scope(|scope| {
            let checks: Vec<_> = urls.iter().map(|url| (url, scope.spawn(|| check(url)))).collect();
            for (url, check) in checks {
                match check.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                    Ok(()) => usable.push(url.to_string()),
                    Err(why) => left_out.push(format!("{url} gets no load: {why}")),
                }
            }
        });
        Ok((if usable.is_empty() { vec![self.endpoint.clone()] } else { usable }, left_out))
    }

    /// Whether the connected node has a leader. Without one, its map may be out of date, and nothing can be changed.
    pub(crate) fn is_led(&self) -> bool {
        !matches!(self.ready(), Err(ToolError::Refused { status: 503, message }) if !message.contains("no target"))
    }
}
