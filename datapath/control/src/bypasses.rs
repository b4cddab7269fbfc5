//! Carries a stand-in's report to the owner's control port, because its data port may be blocked (decision 101).

use std::io::ErrorKind;
use std::pin::pin;

use futures_util::future::{Either, select};
use tokio::net::TcpStream;
use weir_agreement::{ControlError, PeerCall, runtime};
use weir_cluster::NodeId;
use weir_cluster::failover::OWNER_SILENCE_MAX;
use weir_jobs::Links;

use crate::contact::is_cut_off_after;
use crate::core::ControlCore;

/// Returns whether the owner has the report. If not, its process has ended, or it was silent for [`OWNER_SILENCE_MAX`].
/// Fails if this process is the one that is cut off, because the silent owner may then be serving its cache.
pub(crate) async fn report(
    core: &ControlCore,
    owner: &NodeId,
    digests: Vec<u64>,
) -> Result<bool, ControlError> {
    let (view, call) = (core.view()?, PeerCall::Bypassed(digests));
    let Some(owner) = view.smap.targets.get(owner) else { return Ok(false) };
    let attempts = async {
        while !Links::deliver(&core.raft, owner, &call, OWNER_SILENCE_MAX).await {
            let connected = TcpStream::connect(owner.intra_control.authority()).await;
            if connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
                return false;
            }
            runtime::sleep(OWNER_SILENCE_MAX / 16).await;
        }
        true
    };
    match select(pin!(attempts), pin!(is_cut_off_after(core, &view, OWNER_SILENCE_MAX))).await {
        Either::Left((is_delivered, _)) => Ok(is_delivered),
        Either::Right((false, _)) => Ok(false),
        Either::Right((true, _)) => {
            Err(ControlError::NoAgreement("this node cannot reach the leader".into()))
        }
    }
}
