//! Hands the leadership to a chosen gateway. The leader stops its heartbeats, and the chosen gateway stands
//! for election as soon as the voters may vote again. The election timeouts of the other voters have not
//! expired at that point.

use std::sync::atomic::Ordering;
use std::time::Duration;

use weir_cluster::{NodeFlags, NodeId};

use crate::peers::{PeerAnswer, PeerCall, PeerError};
use crate::raft::node::RaftNode;
use crate::{ControlError, runtime};

/// How long the chosen gateway tries to become leader.
const STAND_MAX: Duration = Duration::from_secs(4);
/// How long the chosen gateway may take to become a voter.
const VOTE_MAX: Duration = Duration::from_secs(3);
/// Delay before the first attempt. Until then the voters refuse to vote, because they heard the old leader
/// too recently.
const STAND_AFTER: Duration = Duration::from_millis(1250);
/// How long the first attempt waits for votes. A new attempt invalidates the votes for the one before, so
/// each attempt waits 1.5 times as long as the last.
const STAND_FIRST: Duration = Duration::from_millis(200);
/// Pause between two checks whether this process leads.
const STAND_LOOK: Duration = Duration::from_millis(20);

impl RaftNode {
    /// Makes `gateway` the leader. Works on every node: a follower forwards the request to the leader.
    pub async fn set_primary(&self, gateway: &NodeId) -> Result<(), ControlError> {
        let (node, gateway) = (self.clone(), gateway.clone());
        self.thread().run(Box::pin(async move { node.set_primary_here(&gateway).await })).await?
    }

    async fn set_primary_here(&self, gateway: &NodeId) -> Result<(), ControlError> {
        if self.view()?.smap.targets.contains_key(gateway) {
            let what = format!("{gateway} is a target: only a gateway can lead");
            return Err(crate::Refused::Invalid(what).into());
        }
        let Some(peers_state) = self.peers_state() else {
            return self.electable(gateway);
        };
        if self.leads() {
            return self.hand_over(gateway).await;
        }
        let (endpoint, id) = self.leader().ok_or_else(|| no("no leader has a quorum"))?;
        let call = PeerCall::Lead { gateway: gateway.clone() };
        match peers_state.peers.call(&endpoint, &id, &call, STAND_MAX * 2).await {
            Ok(PeerAnswer::Done) => Ok(()),
            Ok(PeerAnswer::Failed(why))
            | Err(PeerError::Failed(why) | PeerError::Unreachable(why) | PeerError::Refused(why)) => {
                Err(no(why))
            }
            Ok(other) => Err(no(format!("unexpected response {other:?}"))),
        }
    }

    /// The leader's part: falls silent and asks `gateway` to stand for election.
    pub async fn hand_over(&self, gateway: &NodeId) -> Result<(), ControlError> {
        self.electable(gateway)?;
        let peers_state = self
            .peers_state()
            .filter(|_| self.leads())
            .ok_or_else(|| no("this gateway is not the leader"))?;
        if peers_state.nodes.iter().any(|n| n.id == *gateway) {
            return Ok(());
        }
        // Only a voter can be elected. The gateway may be about to become one, so wait for that.
        let id = gateway.digest();
        let votes =
            |m: &openraft::RaftMetrics<_, _>| m.membership_config.membership().voter_ids().any(|v| v == id);
        let voted = self.raft().wait(Some(VOTE_MAX)).metrics(votes, "a vote").await;
        if voted.is_err() {
            let (voters, members) = self.membership();
            let voters = Vec::from_iter(voters.iter().filter_map(|id| Some(members.get(id)?.node.as_str())));
            return Err(no(format!("{gateway} does not vote: choose one of {}", voters.join(", "))));
        }
        let endpoint = self.view()?.smap.node(gateway.as_str()).map(|n| n.intra_control.authority());
        self.set_handing_over(true);
        let silent = self.raft().runtime_config();
        silent.heartbeat(false);
        let call = peers_state.peers.call(
            endpoint.as_deref().unwrap_or_default(),
            gateway.as_str(),
            &PeerCall::Elect,
            STAND_MAX + Duration::from_secs(1),
        );
        let answer = call.await;
        silent.heartbeat(true);
        self.set_handing_over(false);
        match answer {
            Ok(PeerAnswer::Done) => Ok(()),
            Ok(PeerAnswer::Failed(why)) => Err(no(why)),
            Ok(other) => Err(no(format!("unexpected response {other:?}"))),
            Err(e) => Err(no(e)),
        }
    }

    /// The chosen gateway's part: calls elections until it leads, for at most [`STAND_MAX`].
    pub(crate) async fn run_for_leader(&self) -> Result<(), ControlError> {
        let peers_state = self.peers_state().filter(|state| !state.stopping.load(Ordering::Relaxed));
        let peers_state = peers_state.ok_or_else(|| no("it is stopping"))?;
        let begin = runtime::now();
        let mut patience = STAND_FIRST;
        runtime::sleep(STAND_AFTER).await;
        while !self.leads() {
            if runtime::since(begin) > STAND_MAX {
                return Err(no("the others did not vote for it"));
            }
            if !self.stand(peers_state).await {
                runtime::sleep(STAND_FIRST / 2).await;
                continue;
            }
            let mut asked = runtime::now();
            while !self.leads() && runtime::since(asked) < patience && runtime::since(begin) <= STAND_MAX {
                if self.vitals().is_writing() {
                    asked = runtime::now();
                }
                runtime::sleep(STAND_LOOK).await;
            }
            patience += patience / 2;
        }
        Ok(())
    }

    fn set_handing_over(&self, handing_over: bool) {
        if let Some(peers_state) = self.peers_state()
            && let Some(leading) = peers_state.leading.lock().as_mut()
        {
            leading.handing_over = handing_over;
        }
    }

    pub(super) fn electable(&self, gateway: &NodeId) -> Result<(), ControlError> {
        let view = self.view()?;
        let node = view.smap.gateways.get(gateway);
        let node = node.ok_or_else(|| crate::Refused::NodeNotFound(gateway.clone()))?;
        match node.is_active() && node.is_here() && !node.flags.any(NodeFlags::NON_ELECTABLE) {
            true => Ok(()),
            false => Err(crate::Refused::Invalid(format!(
                "{node} cannot lead: it is offline, leaving, or configured never to lead"
            ))
            .into()),
        }
    }
}

fn no(why: impl std::fmt::Display) -> ControlError {
    ControlError::NoAgreement(why.to_string())
}
