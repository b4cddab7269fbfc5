//! Discovery: a new process asks its seeds for the cluster that it should join.

use std::time::Duration;

use weir_cluster::ClusterUuid;

use crate::peers::{NOT_KNOWN, Network, PeerAnswer, PeerCall, PeerError, Peers};
use crate::{ControlError, MemberConfig, runtime};

/// How long a new process looks for a cluster before it gives up, in seconds.
const SEARCH_SECONDS_MAX: u64 = 60;
/// How long one seed may take to answer, in seconds.
const SEED_SECONDS_MAX: u64 = 1;
/// Pause between two rounds of requests to all seeds.
const ROUND: Duration = Duration::from_millis(20);

/// Returns the cluster that a new process joins, as its seeds report it. Returns `None` if the process must
/// create a cluster: it is the first seed, or has no seeds, and no other seed knows a cluster.
pub(crate) async fn meet(
    config: &MemberConfig,
    network: &dyn Network,
) -> Result<Option<ClusterUuid>, ControlError> {
    let own = [config.intra_control.authority(), network.listens_at()];
    let is_first = network.seeds().first().is_none_or(|first| own.contains(first));
    let others: Vec<&String> = network.seeds().iter().filter(|seed| !own.contains(seed)).collect();
    search(network, &others, is_first).await
}

/// Whether a process of some cluster runs at one of these control listeners.
pub(crate) async fn any_answers(network: &dyn Network, endpoints: &[&String]) -> bool {
    matches!(search(network, endpoints, true).await, Ok(Some(_)))
}

async fn search(
    network: &dyn Network,
    seeds: &[&String],
    is_first: bool,
) -> Result<Option<ClusterUuid>, ControlError> {
    let peers = Peers(network.transport(None));
    let begin = runtime::now();
    loop {
        let mut last = String::from("there is none");
        for seed in seeds {
            let within = Duration::from_secs(SEED_SECONDS_MAX);
            match peers.call(seed, NOT_KNOWN, &PeerCall::Who, within).await {
                Ok(PeerAnswer::Who(cluster)) => return Ok(Some(cluster)),
                Ok(other) => last = format!("{seed} answered {other:?}"),
                Err(PeerError::Refused(why)) => return Err(ControlError::NotTaken(why)),
                Err(PeerError::Unreachable(why) | PeerError::Failed(why)) => last = why,
            }
        }
        if is_first {
            return Ok(None);
        }
        if runtime::since(begin) > Duration::from_secs(SEARCH_SECONDS_MAX) {
            return Err(ControlError::NotTaken(format!("no seed knows of a cluster; the last: {last}")));
        }
        runtime::sleep(ROUND).await;
    }
}
