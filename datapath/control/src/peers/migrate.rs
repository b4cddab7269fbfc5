//! Keeps this release out of clusters that still run an older format (docs/guide/upgrade.md).

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hyper::StatusCode;
use weir_agreement::{ControlError, Db, PeerCall, unfinalized_members};
use weir_auth::NOT_KNOWN;
use weir_cluster::Format;

use super::AUTH_HEADER;
use super::client::Peers;
use crate::ControlConfig;

/// How long a node may take to answer. A silent one counts as stopped.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Nodes that are asked in parallel.
const ASKED_TOGETHER: usize = 128;

/// Refuses a node whose release is too old for the cluster. That node shows the message to its operator.
pub(super) fn expect_format(supported: Format) -> Result<(), String> {
    if supported >= Format::NEWEST {
        return Ok(());
    }
    Err(format!(
        "the cluster is finalized at format {}, and the node supports only format {supported}: upgrade the node to release {}",
        Format::NEWEST,
        env!("CARGO_PKG_VERSION")
    ))
}

/// Fails if a seed or a known member runs an earlier release in a cluster that is not finalized. Call this before the first
/// write to the state file or the disks.
pub(crate) async fn expect_upgrade_path(db: &Db, config: &ControlConfig) -> Result<(), ControlError> {
    let Some((members, network)) = unfinalized_members(db, &config.member)?.zip(config.peers.as_ref()) else {
        return Ok(());
    };
    let (peers, endpoints) =
        (&Peers::of_stranger(network), BTreeSet::from_iter(members.iter().chain(&network.seeds)));
    let ask = |endpoint| async move { Some((endpoint, is_finalized(peers, endpoint).await?)) };
    let mut answers =
        stream::iter(endpoints.into_iter().map(String::as_str)).map(ask).buffer_unordered(ASKED_TOGETHER);
    while let Some(answer) = answers.next().await {
        match answer {
            None => {}
            Some((_, true)) => break,
            Some((endpoint, false)) => {
                return Err(ControlError::NotTaken(format!(
                    "the node at {endpoint} runs an earlier release, and a rolling upgrade needs a finalized cluster of \
                     release 0.6.0. Nothing was changed. Either stop all nodes, and then start this release on each; or \
                     run 0.6.0 on all nodes, run `weir cluster finalize`, and upgrade them one by one"
                )));
            }
        }
    }
    Ok(())
}

/// Whether the cluster of a node of an earlier release is finalized. `None` if no such node answers.
///
/// Those releases do not state their cluster's format, but they refuse a caller that does not support it.
async fn is_finalized(peers: &Peers, endpoint: &str) -> Option<bool> {
    let ask = async |supported| {
        let sent =
            tokio::time::timeout(ANSWER_MAX, peers.send((endpoint, NOT_KNOWN), &PeerCall::Who, supported));
        let (response, is_signed) = sent.await.ok()?.ok()?;
        is_signed.then_some(response)
    };
    ask(Format::NEWEST).await.filter(|response| !response.headers().contains_key(AUTH_HEADER))?;
    Some(ask(Format::TAGGED).await?.status() == StatusCode::FORBIDDEN)
}
