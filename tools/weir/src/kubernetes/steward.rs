//! The work that cannot wait for the next upgrade. Clients are served without it.
//!
//! | duty | when |
//! |---|---|
//! | takes the gateways out of the clients' Service, and puts them back while targets are scarce | always |
//! | deletes the pods of lost hosts, so that their StatefulSets replace them | in a pure cache |
//! | renews the token of Prometheus | with `monitoring` |

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_types::Access;

use super::api::{CLAIMS, PODS, SECRETS, ago, is_older, meta};
use super::limits::lacks_volume;
use super::pods::{ROLES, Role, failing_since, is_ending, is_ephemeral, is_ready, lacks_host, number};
use super::{OUTPUT, Release};
use crate::commands::cluster::Member;
use crate::commands::{env, token};
use crate::error::ToolError;

/// The label by which the Service selects pods. Gateways and targets begin with `true`.
const SERVES: &str = "weir/serves-clients";
/// The annotation of a Secret whose token the steward has issued, with that time.
const ISSUED: &str = "weir/issued";
/// Pause between two rounds.
const ROUND: Duration = Duration::from_secs(3);
/// A live kubelet has ended a pod this long after its grace period.
const OVERDUE: Duration = Duration::from_secs(10);
/// How long the pod of an ephemeral target may be unready without being on the map.
const JOIN_MAX: Duration = Duration::from_secs(300);
/// The age at which the token is renewed. It is valid thirty times as long.
const RENEWAL: Duration = Duration::from_secs(24 * 3600);
/// Pause between two looks at the token's Secret, which somebody may have deleted.
const TOKEN_LOOK: Duration = Duration::from_secs(300);

/// The state of a StatefulSet. It spares most rounds the list of all pods.
#[derive(Clone, Copy)]
struct Census {
    size: u64,
    /// Whether all pods are current and ready.
    is_complete: bool,
}

impl Release {
    pub(super) fn tend_forever(&self) -> ! {
        let (mut reported, mut next_look) = (Vec::new(), Instant::now());
        loop {
            let mut outcomes = match self.census(Role::Target) {
                Ok(targets) => vec![self.steer(targets), self.replace_lost(targets)],
                Err(error) => vec![Err(error)],
            };
            if Instant::now() >= next_look {
                outcomes.push(self.renew_token().map(|()| next_look = Instant::now() + TOKEN_LOOK));
            }
            let errors = Vec::from_iter(
                outcomes.into_iter().filter_map(|one| Some(format!("warning: {}", one.err()?))),
            );
            errors.iter().filter(|error| !reported.contains(*error)).for_each(|error| OUTPUT.note(error));
            reported = errors;
            std::thread::sleep(ROUND);
        }
    }

    fn census(&self, role: Role) -> Result<Census, ToolError> {
        let set = self.set(role)?.unwrap_or_default();
        let (size, status) = (set["spec"]["replicas"].as_u64().unwrap_or(0), &set["status"]);
        let is_observed = status["observedGeneration"] == set["metadata"]["generation"];
        let counts = ["replicas", "readyReplicas", "updatedReplicas"];
        let is_complete = is_observed && counts.iter().all(|count| status[count] == size);
        Ok(Census { size, is_complete })
    }

    /// The gateways serve clients unless most targets do, and at least two. After a restart of all pods, no
    /// target is ready until the replicas are in sync.
    fn steer(&self, Census { size, is_complete }: Census) -> Result<(), ToolError> {
        let serves = |pod: &&Value| is_ready(pod) && pod["metadata"]["labels"][SERVES] == "true";
        let serving =
            if is_complete { size } else { self.pods(Role::Target)?.iter().filter(serves).count() as u64 };
        let wanted = (serving < 2 || serving * 2 <= size).to_string();
        for pod in self.pods(Role::Gateway)?.iter().filter(|pod| pod["metadata"]["labels"][SERVES] != wanted)
        {
            self.api.patch(
                PODS,
                meta(pod, "name"),
                &json!({ "metadata": { "labels": { SERVES: wanted } } }),
            )?;
            OUTPUT.note(&format!(
                "{serving} of {size} targets serve clients: {} has {SERVES}={wanted}",
                meta(pod, "name")
            ));
        }
        Ok(())
    }

    fn replace_lost(&self, targets: Census) -> Result<(), ToolError> {
        let mut pods = Vec::new();
        for role in ROLES.into_iter().filter(|_| self.plan.pure_cache) {
            let census = if role == Role::Target { targets } else { self.census(role)? };
            if !census.is_complete {
                pods.extend(
                    self.pods(role)?.into_iter().filter(|pod| role == Role::Gateway || is_ephemeral(pod)),
                );
            }
        }
        // A job replaces its pod only when that has ended.
        let jobs = if self.plan.pure_cache { self.job_pods()? } else { Vec::new() };
        // Kubernetes waits for ever for a dead host to confirm the end of a pod. Leases fence a node that still runs.
        for pod in pods.iter().chain(&jobs).filter(|pod| is_older(meta(pod, "deletionTimestamp"), OVERDUE)) {
            self.api.force_out(pod)?;
            OUTPUT.note(&format!("the host of {} does not end it: deleted by force", meta(pod, "name")));
        }
        for pod in pods.iter().filter(|pod| !is_ending(pod)) {
            match is_ephemeral(pod) {
                true if is_older(failing_since(pod, "Ready"), JOIN_MAX) => self.replace_target(pod)?,
                false if lacks_host(pod) => self.replace_gateway(pod)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// The cluster refuses a target that it has given up, and only a new pod has empty volumes.
    fn replace_target(&self, pod: &Value) -> Result<(), ToolError> {
        let name = meta(pod, "name");
        if !Member::all(&self.gateway()?.client)?.iter().any(|member| member.is_on(name)) {
            self.api.delete(PODS, pod)?;
            OUTPUT.note(&format!("{name} is not in the cluster: deleted"));
        }
        Ok(())
    }

    /// Gives up the volume that ties a gateway to a lost host, but only while a quorum of the others has the state.
    fn replace_gateway(&self, pod: &Value) -> Result<(), ToolError> {
        let claims = self.state_claims(Role::Gateway)?;
        let Some(claim) = claims.iter().find(|claim| number(claim) == number(pod) && !lacks_volume(claim))
        else {
            return Ok(());
        };
        let live = self.gateway()?.client.live()?;
        if live.cluster.has_leader {
            self.bind_to(&live.cluster.uuid)?;
            self.api.delete(CLAIMS, claim)?;
            self.api.delete(PODS, pod)?;
            OUTPUT.note(&format!("no host can run {}: deleted with its claim", meta(pod, "name")));
        }
        Ok(())
    }

    /// Leaves a Secret alone that somebody else has made.
    fn renew_token(&self) -> Result<(), ToolError> {
        let Some(place) = &self.plan.metrics_token else { return Ok(()) };
        let is_due = |secret: Value| {
            is_older(secret["metadata"]["annotations"][ISSUED].as_str().unwrap_or_default(), RENEWAL)
        };
        if !self.api.get(SECRETS, &place.name)?.is_none_or(is_due) {
            return Ok(());
        }
        let key = env(&["WEIR_TOKEN_KEY_FILE"]).unwrap_or_default();
        let (token, _) = token::signed(key.as_ref(), "prometheus", Access::MONITOR, 30 * RENEWAL.as_secs())?;
        let metadata = json!({ "name": place.name, "annotations": { ISSUED: ago(Duration::ZERO) } });
        self.api.put(SECRETS, &json!({ "metadata": metadata, "stringData": { &place.key: token } }))
    }
}
