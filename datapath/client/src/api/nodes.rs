//! Single nodes: their readiness, logs and mountpaths. The node at the endpoint forwards the requests for the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use weir_ais::{Capacity, Mountpaths, Snap};

use super::action;
use crate::{Client, Error, Method, Request, Result, Retry, To};

/// Time limit for a node to answer a probe. It is longer than one gateway waits for another.
const PROBE_MAX: Duration = Duration::from_secs(10);
const READINESS: &str = "/v1/health?prr=true";

/// Selects the lines of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogLevel {
    /// All lines.
    Info,
    /// Warnings and errors.
    Error,
}

/// An action on a mountpath.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum MountpathAction<'a> {
    /// Add it, with a label to show in lists.
    Attach { label: Option<&'a str> },
    /// Put it back into service.
    Enable,
    /// Remove it. With `drain`, its objects first move to the other disks.
    Detach { drain: bool },
    /// Take it out of service. With `drain`, its objects first move to the other disks.
    Disable { drain: bool },
    /// Test it by reading and writing.
    Check,
}

impl Client {
    /// Asks the node at the endpoint once, without retries, whether it is ready for writes.
    pub fn ready(&self) -> Result<()> {
        self.retrying(Retry::Never).execute(&Request::new(Method::Get, READINESS))
    }

    /// Whether the node at the endpoint reports that it has no leader. Its map may then be out of date.
    pub fn lacks_leader(&self) -> bool {
        matches!(self.ready(), Err(Error::Refused { status: 503, message, .. }) if !message.contains("no target"))
    }

    /// Whether the node at the endpoint can reach another one. A refusal counts as a response.
    pub fn responds(&self, node: &str) -> bool {
        let probed = self.retrying(Retry::Never).execute(&about(Some(node), "snode").timeout(PROBE_MAX));
        probed.err().is_none_or(|error| error.status().is_some_and(|status| status < 500))
    }

    /// Whether the process at a URL answers this client, and has the node with this ID. Another one may have taken the address.
    pub fn runs_at(&self, id: &str, url: &str) -> bool {
        let Ok(node) = self.node(url) else { return false };
        let request = about(Some(id), "snode").to(To::Only(node)).timeout(PROBE_MAX / 4);
        self.retrying(Retry::Never).execute(&request).is_ok()
    }

    /// The URLs of all nodes that this client can use, and the reason for each other one. Behind a load balancer
    /// that may be none; the one URL is then the endpoint.
    pub fn spread(&self) -> Result<(Vec<String>, Vec<String>)> {
        let (map, once) = (self.cluster_map()?, self.retrying(Retry::Never));
        let urls = BTreeSet::from_iter(map.nodes().map(|(_, node)| &node.public_net.direct_url));
        let probe =
            |node| once.execute(&Request::new(Method::Get, READINESS).to(To::Only(node)).timeout(PROBE_MAX));
        let check = |url: &str| match url.starts_with("https:") == self.tls().is_some() {
            true => self.node(url).and_then(probe).map_err(|error| error.to_string()),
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
        Ok((if usable.is_empty() { vec![self.endpoint().to_owned()] } else { usable }, left_out))
    }

    /// The metrics of the node at the endpoint, in the text format of Prometheus.
    pub fn metrics(&self) -> Result<String> {
        self.text(&Request::new(Method::Get, "/metrics"))
    }

    /// A node's recent log from a byte offset. An offset beyond its end is refused with 400.
    pub fn log(&self, node: Option<&str>, level: LogLevel, offset: usize) -> Result<String> {
        let bytes = self.bytes(&log(node, level).query("offset", offset))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// A node's recent logs, as a `.tar.gz`.
    pub fn log_archive(&self, node: &str, level: LogLevel) -> Result<Vec<u8>> {
        self.bytes(&log(Some(node), level).query("all", "true"))
    }

    /// A target's mountpaths by state.
    pub fn mountpaths(&self, target: &str) -> Result<Mountpaths> {
        self.json(&about(Some(target), "mountpaths"))
    }

    /// The space of a target's mountpaths.
    pub fn capacity(&self, target: &str) -> Result<Capacity> {
        self.json(&about(Some(target), "disk"))
    }

    /// Starts an action on a mountpath. A resilver moves the objects afterwards.
    pub fn act_on_mountpath(&self, target: &str, path: &str, kind: MountpathAction<'_>) -> Result<()> {
        let undrained = |drain: bool| (!drain).then_some(("dntres", "true"));
        let (method, name, parameter) = match kind {
            MountpathAction::Attach { label } => {
                (Method::Put, "attach-mp", Some("mountpath_label").zip(label))
            }
            MountpathAction::Enable => (Method::Post, "enable-mp", None),
            MountpathAction::Detach { drain } => (Method::Delete, "detach-mp", undrained(drain)),
            MountpathAction::Disable { drain } => (Method::Post, "disable-mp", undrained(drain)),
            MountpathAction::Check => (Method::Post, "fshc-mp", None),
        };
        let mut request = to_node(method, Some(target), "/mountpaths").json(&action(name, path.into()));
        if let Some((name, value)) = parameter {
            request = request.query(name, value);
        }
        self.execute(&request)
    }

    /// A target's part of its last resilver. `None` if it has run none.
    pub fn last_resilver(&self, target: &str) -> Result<Option<Snap>> {
        let request = about(Some(target), "qryxstats").json(&json!({ "kind": "resilver" }));
        let snaps = self.json::<BTreeMap<String, Vec<Snap>>>(&request)?.remove(target);
        Ok(snaps.into_iter().flatten().max_by(|a, b| a.start_time.cmp(&b.start_time)))
    }
}

/// A request to the node with this ID, or else to the node at the endpoint.
fn to_node(method: Method, node: Option<&str>, rest: &str) -> Request<'static> {
    match node {
        Some(id) => Request::new(method, format!("/v1/reverse/daemon{rest}"))
            .header(weir_ais::headers::names::NODE_ID, id),
        None => Request::new(method, format!("/v1/daemon{rest}")),
    }
}

fn about(node: Option<&str>, what: &str) -> Request<'static> {
    to_node(Method::Get, node, "").query("what", what)
}

fn log(node: Option<&str>, level: LogLevel) -> Request<'static> {
    about(node, "log").query("severity", if level == LogLevel::Error { "error" } else { "info" })
}
