//! Finds the cluster that a further host joins: its ID, and the gateways to ask for it.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use weir_client::Client;
use weir_node::{ANY_CLUSTER, NodeConfig};

use super::files::{AUTHORITY, CONFIG};
use crate::commands::cluster::Member;
use crate::commands::{cluster, token};
use crate::error::ToolError;
use crate::output::Output;

/// Time limit for one gateway to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The settings `join_cluster` and `seeds` of the new node.
pub(super) struct Joining {
    pub(super) cluster: String,
    pub(super) seeds: Vec<String>,
    /// A client of the gateway that has answered.
    pub(super) gateway: Option<Client>,
}

impl Joining {
    /// Asks the gateways that `named` and the copy of a host's directory know. If none answers, the copy's own knowledge
    /// counts. `own` is the control address of the new node, which a lost gateway may have had.
    pub(super) fn find(
        copy: &Path,
        named: &[String],
        own: SocketAddr,
        output: Output,
    ) -> Result<Self, ToolError> {
        let config = weir_node::read_config(&copy.join(CONFIG)).map_err(super::of_node)?;
        let known = Self::of_copy(config, named).without(own);
        if known.seeds.is_empty() {
            return Err(ToolError::Usage(format!(
                "--join {}: it names no gateway but {own}, the address of this host. Copy the directory of a host that \
                 runs, or name one with --seed",
                copy.display()
            )));
        }
        let token = token::of_operator(copy)?;
        let mut failures = Vec::new();
        for seed in &known.seeds {
            match known.ask(seed, &token, copy) {
                Ok(told) => {
                    let told = told.without(own);
                    return Ok(if told.seeds.is_empty() {
                        Self { gateway: told.gateway, ..known }
                    } else {
                        told
                    });
                }
                Err(error) => failures.push(format!("warning: the gateway {seed} is passed over: {error}")),
            }
        }
        output.notes(&failures);
        output.note(
            "warning: the node can join only while one of these gateways runs. `seeds` takes further ones",
        );
        Ok(known)
    }

    /// The nodes that were lost with a host, and the gateway that can take them off the map.
    pub(super) fn lost_with(&self, host: &str) -> Result<(&Client, Vec<Member>), ToolError> {
        let silent =
            || ToolError::Usage("--replace: no gateway responds. Name one that runs with --seed".into());
        let gateway = self.gateway.as_ref().ok_or_else(silent)?;
        let all = Member::all(gateway)?;
        if !all.iter().any(|member| member.is_on(host)) {
            return Err(ToolError::Usage(format!(
                "--replace: the cluster has no host {host}: `weir show cluster` lists them. If you have removed it \
                 already, omit --replace"
            )));
        }
        let lost = cluster::lost_with(&all, host)?;
        lost.iter().try_for_each(|member| member.expect_stopped(gateway))?;
        Ok((gateway, lost))
    }

    /// The host of the copy is a gateway too, and is likelier to run than its seeds.
    fn of_copy(config: NodeConfig, named: &[String]) -> Self {
        let host = config.intra_control.filter(|address| !address.ip().is_unspecified());
        let mut seeds = Vec::new();
        for seed in named.iter().cloned().chain(host.map(|address| address.to_string())).chain(config.seeds) {
            if !seeds.contains(&seed) {
                seeds.push(seed);
            }
        }
        let cluster = Some(config.join_cluster).filter(|id| !id.is_empty()).unwrap_or(ANY_CLUSTER.into());
        Self { cluster, seeds, gateway: None }
    }

    fn without(mut self, own: SocketAddr) -> Self {
        self.seeds.retain(|seed| seed.parse() != Ok(own));
        self
    }

    /// Reads the map of the gateway with this control address. `weir init` gives clients the port before it.
    fn ask(&self, seed: &str, token: &str, copy: &Path) -> Result<Self, ToolError> {
        let public = seed.rsplit_once(':').and_then(|(host, port)| {
            Some(format!("https://{host}:{}", port.parse::<u16>().ok()?.checked_sub(1)?))
        });
        let public = public.ok_or_else(|| ToolError::Usage("expected HOST:PORT".into()))?;
        let client = Client::trusting(&public, token.into(), &copy.join(AUTHORITY))?.waiting(ANSWER_MAX);
        let map = client.cluster_map()?;
        let cluster = map.uuid.clone();
        if ![ANY_CLUSTER, &cluster].contains(&self.cluster.as_str()) {
            return Err(ToolError::Usage(format!("it is in cluster {cluster}: expected {}", self.cluster)));
        }
        Ok(Self { cluster, seeds: cluster::seeds(&map)?, gateway: Some(client) })
    }
}
