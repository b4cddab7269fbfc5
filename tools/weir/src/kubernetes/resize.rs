//! Takes nodes out of the cluster when the values ask for fewer pods.
//!
//! | step | job | mark on the claim of the node's state |
//! |---|---|---|
//! | 1. the node enters maintenance: its objects move away, or it leaves the vote | prepare | `begun` |
//! | 2. the cluster is at rest | prepare | `done` |
//! | 3. its pod ends | Helm | `done` |
//! | 4. it leaves the map, and its claims are deleted | finish | |
//!
//! Until step 4, a larger size takes the node back with all that it has. Only claims with the mark `done` are ever deleted.

use serde_json::{Value, json};
use weir_ais::NodeActionKind::{RemoveUnsafe, StartMaintenance, StopMaintenance};
use weir_client::Client;

use super::api::{CLAIMS, Kind, PODS, STATEFUL_SETS, meta};
use super::pods::{ROLES, Role, number};
use super::{OUTPUT, Release, until};
use crate::commands::cluster::{Member, unrest};
use crate::error::ToolError;

/// The annotation with the mark.
const MARK: &str = "weir/drain";

pub(super) fn is_marked(object: &Value) -> bool {
    object["metadata"]["annotations"][MARK].is_string()
}

pub(super) fn is_drained(claim: &Value) -> bool {
    claim["metadata"]["annotations"][MARK] == "done"
}

impl Release {
    /// Steps 1 and 2.
    pub(super) fn drain(&self) -> Result<(), ToolError> {
        let mut pods = Vec::new();
        for role in ROLES.into_iter().filter(|_| !self.is_paused()) {
            let running = self.set(role)?.and_then(|set| set["spec"]["replicas"].as_u64()).unwrap_or(0);
            pods.extend(
                (self.size(role)..usize::try_from(running).unwrap_or(0)).map(|at| self.pod_name(role, at)),
            );
        }
        if pods.is_empty() {
            return Ok(());
        }
        let leaving = |all: &[Member]| {
            Vec::from_iter(all.iter().filter(|one| pods.iter().any(|pod| one.is_on(pod))).cloned())
        };
        let context = self.gateway()?;
        let all = Member::all(&context.client)?;
        self.check_loss_of(&context, &all, &leaving(&all))?;
        pods.iter().try_for_each(|pod| self.mark(pod, Some("begun")))?;
        self.mark_ephemeral(&leaving(&all))?;
        until(|| {
            let client = self.gateway()?.client;
            let all = Member::all(&client)?;
            drain_further(&client, &all, &leaving(&all))
        })?;
        pods.iter().try_for_each(|pod| self.mark(pod, Some("done")))
    }

    pub(super) fn mark(&self, pod: &str, mark: Option<&str>) -> Result<(), ToolError> {
        self.set_mark(CLAIMS, &format!("state-{pod}"), mark)
    }

    pub(super) fn set_mark(&self, kind: Kind, name: &str, mark: Option<&str>) -> Result<(), ToolError> {
        match self.api.patch(kind, name, &json!({ "metadata": { "annotations": { MARK: mark } } })) {
            // The pod is gone, or has never had a volume.
            Err(error) if error.is_absence() => Ok(()),
            done => done,
        }
    }

    /// Step 4, or the way back. Returns the reason if it must be called again.
    pub(super) fn settle_drained(&self) -> Result<Option<String>, ToolError> {
        for role in ROLES.into_iter().filter(|_| !self.is_paused()) {
            for claim in self.state_claims(role)?.iter().filter(|claim| is_marked(claim)) {
                let (pod, client) = (self.pod_name(role, number(claim)), self.gateway()?.client);
                let members =
                    Vec::from_iter(Member::all(&client)?.into_iter().filter(|member| member.is_on(&pod)));
                let is_wanted = number(claim) < self.size(role);
                match members.first() {
                    None if is_drained(claim) => self.delete_volumes(role, number(claim))?,
                    _ if is_wanted => {
                        members.iter().try_for_each(|member| member.undergo(&client, StopMaintenance))?;
                        self.mark(&pod, None)?;
                    }
                    Some(member) if is_drained(claim) && member.is_in_maintenance() => {
                        if member.is_away {
                            member.undergo(&client, RemoveUnsafe)?;
                        }
                        // Kubernetes does not end the pod while another one lacks a disk.
                        self.delete_pod(role, number(claim))?;
                        return Ok(Some(format!("decommissioning {member}")));
                    }
                    _ => {
                        return Err(ToolError::Usage(format!(
                            "{pod} is gone, but was not drained: raise the size again"
                        )));
                    }
                }
            }
        }
        Ok(None)
    }

    /// The claim with the mark goes after the others, so that an interrupted job finds them again.
    fn delete_volumes(&self, role: Role, at: usize) -> Result<(), ToolError> {
        let mut claims = self.claims(role)?;
        claims.retain(|claim| number(claim) == at);
        claims.sort_by_key(is_drained);
        claims.iter().try_for_each(|claim| self.api.delete(CLAIMS, claim))?;
        // A pod that has come back meanwhile holds its claims.
        self.delete_pod(role, at)?;
        OUTPUT.note(&format!(
            "{} has left the cluster, and its volume claims are deleted",
            self.pod_name(role, at)
        ));
        Ok(())
    }

    fn delete_pod(&self, role: Role, at: usize) -> Result<(), ToolError> {
        self.pods(role)?.iter().filter(|pod| number(pod) == at).try_for_each(|pod| self.api.delete(PODS, pod))
    }

    /// Kubernetes changes no claims of a StatefulSet, and Helm cannot take the defaults of a rolling update out of one. So
    /// a set with another digest of its claims, or with none, goes without its pods. Helm makes it again.
    pub(super) fn make_way(&self) -> Result<(), ToolError> {
        let is_in_the_way = |set: &Value| set["metadata"]["annotations"]["weir/claims"] != self.plan.claims;
        for role in ROLES {
            until(|| {
                let Some(set) = self.set(role)?.filter(is_in_the_way) else { return Ok(None) };
                self.api.delete(STATEFUL_SETS, &set)?;
                Ok(Some(format!(
                    "the StatefulSet {} makes way for a new one, and its pods run on",
                    meta(&set, "name")
                )))
            })?;
        }
        Ok(())
    }
}

/// Makes the next change that the `leaving` nodes need. Returns `None` when the cluster no longer needs them.
pub(super) fn drain_further(
    client: &Client,
    all: &[Member],
    leaving: &[Member],
) -> Result<Option<String>, ToolError> {
    if leaving.iter().any(|member| member.leads) {
        let may_lead =
            |one: &&Member| !one.is_target && !one.is_cache() && leaving.iter().all(|gone| gone.id != one.id);
        if let Some(next) = all.iter().find(may_lead) {
            client.set_leader(&next.id)?;
            return Ok(Some(format!("{next} becomes the leader")));
        }
    }
    if let Some(member) = leaving.iter().find(|member| !member.is_in_maintenance()) {
        member.undergo(client, StartMaintenance)?;
        return Ok(Some(format!("{member} enters maintenance")));
    }
    if let Some(why) = unrest(client)? {
        return Ok(Some(why));
    }
    let Some(holder) = leaving.iter().find(|member| member.is_target && !member.is_drained()) else {
        return Ok(None);
    };
    // Rebalances may be switched off or stopped. None begins if every object is at its owner.
    Ok(client.rebalance()?.map(|job| format!("rebalance {job} moves the objects of {holder}")))
}
