//! Discovery: a new process asks its seeds for the cluster that it should join.

use std::time::Duration;

use weir_cluster::ClusterUuid;

use super::backoff::{Backoff, patience};
use crate::peers::{NOT_KNOWN, Network, PeerAnswer, PeerCall, PeerError, Peers};
use crate::{ControlError, MemberConfig, PROCEDURE, runtime};

/// How long a new process looks for a cluster before it gives up, in seconds.
const SEARCH_SECONDS_MAX: u64 = 60;

/// The operator's intent for a process. It is part of the configuration, so it outlasts the state directory. A process
/// without state cannot tell a cluster that does not answer from one that does not exist yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Intent {
    /// The first seed creates a cluster if no other seed knows one. So does a process without seeds.
    MayCreate,
    /// The process joins the cluster of its seeds, and never creates one.
    JoinAny,
    /// The process belongs to this cluster, and never creates one.
    Join(ClusterUuid),
}

impl Intent {
    /// Whether the process may create a cluster.
    pub(crate) fn may_create(&self) -> bool {
        *self == Self::MayCreate
    }

    /// Refuses another cluster than the intended one. `source` says where the process has found it.
    pub(crate) fn check(&self, found: &ClusterUuid, source: &str) -> Result<(), ControlError> {
        match self {
            Self::Join(own) if own != found => Err(ControlError::NotTaken(format!(
                "{source} belongs to cluster {found}: expected cluster {own}, which `join_cluster` names"
            ))),
            _ => Ok(()),
        }
    }
}

/// Returns the cluster that a new process joins, as its seeds report it. Returns `None` if the process must
/// create a cluster: see [`Intent::MayCreate`].
pub(crate) async fn meet(
    config: &MemberConfig,
    network: &dyn Network,
) -> Result<Option<ClusterUuid>, ControlError> {
    let own = [config.intra_control.authority(), network.listens_at()];
    let is_first = network.seeds().first().is_none_or(|first| own.contains(first));
    let others: Vec<&String> = network.seeds().iter().filter(|seed| !own.contains(seed)).collect();
    let may_create = is_first && config.intent.may_create();
    if !may_create {
        if others.is_empty() {
            return Err(ControlError::NotTaken(format!(
                "it has no state, and `join_cluster` forbids it to create a cluster. Name a running gateway in `seeds`. \
                 If no gateway has the state, {PROCEDURE}"
            )));
        }
        tracing::info!("this node has no state, and asks its seeds for the cluster");
    }
    let found = search(network, &others, may_create).await?;
    found.iter().try_for_each(|found| config.intent.check(found, "a seed"))?;
    network.objection().map_or(Ok(found), |why| Err(ControlError::NotTaken(why.into())))
}

/// Whether a process of some cluster runs at one of these control listeners.
pub(crate) async fn any_answers(network: &dyn Network, endpoints: &[&String]) -> bool {
    matches!(search(network, endpoints, true).await, Ok(Some(_)))
}

async fn search(
    network: &dyn Network,
    seeds: &[&String],
    asks_once: bool,
) -> Result<Option<ClusterUuid>, ControlError> {
    let peers = Peers::new(network.transport(None));
    let begin = runtime::now();
    let (mut backoff, mut rounds) = (Backoff::default(), 0);
    loop {
        let mut last = String::from("there is none");
        for seed in seeds {
            match peers.call(seed, NOT_KNOWN, &PeerCall::Who, patience(rounds)).await {
                Ok(PeerAnswer::Who(cluster)) => return Ok(Some(cluster)),
                Ok(other) => last = format!("{seed} returned {other:?}"),
                Err(PeerError::Refused(why)) => return Err(ControlError::NotTaken(why)),
                Err(PeerError::Unreachable(why) | PeerError::Failed(why)) => last = why,
            }
        }
        if asks_once {
            return Ok(None);
        }
        if runtime::since(begin) > Duration::from_secs(SEARCH_SECONDS_MAX) {
            return Err(ControlError::NotTaken(format!("no seed knows of a cluster; the last: {last}")));
        }
        rounds += 1;
        runtime::sleep(backoff.pause()).await;
    }
}
