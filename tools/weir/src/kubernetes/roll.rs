//! Replaces the pods that are older than their StatefulSet: one at a time, and of the gateways the leader last.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::api::{PODS, meta};
use super::pods::{ROLES, is_ending, is_ephemeral, is_ready, lacks_host, number};
use super::{OUTPUT, Release};
use crate::commands::cluster::{Member, unrest};
use crate::error::ToolError;

/// A pod that is unready for less than this may only be busy, and its restart would add to the load.
const STUCK_AFTER: Duration = Duration::from_secs(120);

/// The pods that were not ready at the last look, and since when exactly these.
#[derive(Default)]
pub(super) struct Unready(Option<(Vec<String>, Instant)>);

impl Unready {
    /// Whether these pods, and no others, have been unready for a long time.
    fn are_stuck(&mut self, pods: &[String]) -> bool {
        self.0.take_if(|(known, _)| known != pods);
        self.0.get_or_insert_with(|| (pods.to_vec(), Instant::now())).1.elapsed() >= STUCK_AFTER
    }
}

impl Release {
    /// Deletes the next pod if it is its turn. Returns `None` when all pods are current and ready.
    pub(super) fn roll(&self, before: &mut Unready) -> Result<Option<String>, ToolError> {
        let (mut outdated, mut unready) = (Vec::new(), Vec::new());
        for role in ROLES {
            let set = self.set(role)?.unwrap_or_default();
            if set.is_null() || set["status"]["observedGeneration"] != set["metadata"]["generation"] {
                return Ok(Some(format!(
                    "Kubernetes has not seen the StatefulSet {} yet",
                    self.set_name(role)
                )));
            }
            let mut pods = self.pods(role)?;
            pods.retain(|pod| number(pod) < self.size(role));
            // Kubernetes tries in vain to give a running pod a further disk, and makes no pod with a higher number
            // meanwhile. So the lowest number goes first, and nothing waits for those pods.
            let stop = pods.iter().find(|pod| lacks_disk(pod, &set)).map_or(usize::MAX, number);
            // A pure cache works without the targets of lost hosts. But if many have no host, the new values may be the cause.
            let is_spared = |pod: &Value| is_ephemeral(pod) && lacks_host(pod);
            let may_spare = pods.iter().filter(|pod| is_spared(pod)).count() * 2 < self.size(role);
            let is_missed = |pod: &Value| !(is_ready(pod) || may_spare && is_spared(pod));
            let lacks_pod =
                |at: &usize| pods.iter().find(|pod| number(pod) == *at).map_or(*at < stop, is_missed);
            unready.extend((0..self.size(role)).filter(lacks_pod).map(|at| self.pod_name(role, at)));
            let is_current = |pod: &Value| {
                pod["metadata"]["labels"]["controller-revision-hash"] == set["status"]["updateRevision"]
            };
            outdated.extend(pods.into_iter().filter(|pod| !is_current(pod) && !is_ending(pod)));
        }
        // The new values may be the remedy for a pod that is down, or for the only one that stays unready.
        let are_stuck = before.are_stuck(&unready);
        let is_broken = |pod: &&Value| !has_started(pod) || (are_stuck && unready == [meta(pod, "name")]);
        let next = match (outdated.iter().find(is_broken), unready.first()) {
            (Some(broken), _) => broken,
            (None, Some(pod)) => {
                return Ok(Some(format!(
                    "the pod {pod} is not ready: `kubectl describe pod {pod}` says why"
                )));
            }
            (None, None) if outdated.is_empty() => return Ok(None),
            (None, None) => match self.choose(&outdated)? {
                Ok(next) => next,
                Err(why) => return Ok(Some(why)),
            },
        };
        self.api.delete(PODS, next)?;
        Ok(Some(format!("the pod {} is being replaced", meta(next, "name"))))
    }

    /// The pod that goes next, or the reason why the cluster can spare none.
    fn choose<'p>(&self, outdated: &'p [Value]) -> Result<Result<&'p Value, String>, ToolError> {
        let (client, members) = match self.gateway() {
            Ok(context) => match unrest(&context.client)? {
                Some(why) => return Ok(Err(why)),
                None => (Some(context.client.clone()), Member::all(&context.client)?),
            },
            Err(error) if self.may_be_kept_out()? => {
                OUTPUT.note(&format!("warning: the rolling restart waits only for pod readiness: {error}"));
                (None, Vec::new())
            }
            Err(error) => return Err(error),
        };
        let leads =
            |pod: &&Value| members.iter().any(|member| member.leads && member.is_on(meta(pod, "name")));
        let role = |pod: &'p Value| &pod["metadata"]["labels"]["app.kubernetes.io/component"];
        let of_first_role = outdated.iter().filter(|pod| Some(role(pod)) == outdated.first().map(role));
        let Some(next) = of_first_role.min_by_key(leads) else { return Ok(Err(String::new())) };
        let why = client.map_or(Ok(None), |client| self.hand_over(&client, &members, next))?;
        Ok(why.map_or(Ok(next), Err))
    }
}

/// Whether a pod lacks the volume of a claim that its StatefulSet has.
fn lacks_disk(pod: &Value, set: &Value) -> bool {
    let has = |name: &str| {
        pod["spec"]["volumes"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|one| one["name"] == name && one["persistentVolumeClaim"].is_object())
    };
    set["spec"]["volumeClaimTemplates"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|claim| !has(meta(claim, "name")))
}

/// Whether the node of a pod has passed its startup probe, and still runs.
fn has_started(pod: &Value) -> bool {
    let mut containers = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
    containers.any(|container| container["name"] == "weir" && container["started"] == true)
}
