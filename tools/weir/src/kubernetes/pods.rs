//! The pods and the volume claims of a release, and the way to its gateways.

use std::time::Duration;

use serde_json::Value;
use weir_client::{Client, Options, Profile, Sources};

use super::Release;
use super::api::{CLAIMS, PODS, STATEFUL_SETS, is_older, meta};
use crate::cli::Common;
use crate::commands::{Context, env, token_of};
use crate::error::ToolError;

/// How long a gateway may take to say that it is ready.
const READY_MAX: Duration = Duration::from_secs(3);
/// How long a pod may wait for a host before it counts as having none.
const SCHEDULING_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    Target,
    Gateway,
}

/// In the order of an upgrade.
pub(super) const ROLES: [Role; 2] = [Role::Gateway, Role::Target];

impl Role {
    /// The word in the names of the chart.
    pub(super) fn word(self) -> &'static str {
        if self == Self::Target { "target" } else { "proxy" }
    }
}

/// The number at the end of the name of a pod or a claim.
pub(super) fn number(object: &Value) -> usize {
    meta(object, "name").rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(0)
}

pub(super) fn is_ending(object: &Value) -> bool {
    !meta(object, "deletionTimestamp").is_empty()
}

pub(super) fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    !is_ending(pod)
        && conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// The time since when a condition of a pod does not hold. Empty if it holds.
pub(super) fn failing_since<'p>(pod: &'p Value, condition: &str) -> &'p str {
    match pod["status"]["conditions"].as_array().into_iter().flatten().find(|one| one["type"] == condition) {
        Some(found) if found["status"] == "True" => "",
        Some(found) => found["lastTransitionTime"].as_str().unwrap_or_default(),
        None => meta(pod, "creationTimestamp"),
    }
}

pub(super) fn lacks_host(pod: &Value) -> bool {
    is_older(failing_since(pod, "PodScheduled"), SCHEDULING_MAX)
}

/// Whether the pod is a target whose volumes end with it.
pub(super) fn is_ephemeral(pod: &Value) -> bool {
    pod["metadata"]["annotations"]["weir/ephemeral"] == "true"
}

fn is_secure(pod: &Value) -> bool {
    pod["metadata"]["annotations"]["weir/scheme"] == "https"
}

/// A host as a URL has it.
pub(super) fn in_url(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

impl Release {
    /// The number of pods that the values ask for.
    pub(super) fn size(&self, role: Role) -> usize {
        if role == Role::Target { self.plan.targets } else { self.plan.gateways }
    }

    pub(super) fn set_name(&self, role: Role) -> String {
        format!("{}-{}", self.plan.name, role.word())
    }

    pub(super) fn pod_name(&self, role: Role, number: usize) -> String {
        format!("{}-{number}", self.set_name(role))
    }

    pub(super) fn set(&self, role: Role) -> Result<Option<Value>, ToolError> {
        self.api.get(STATEFUL_SETS, &self.set_name(role))
    }

    fn labels(&self, role: &str) -> String {
        let release = &self.plan.release;
        format!(
            "app.kubernetes.io/name=weir,app.kubernetes.io/instance={release},app.kubernetes.io/component={role}"
        )
    }

    /// The pods of a role, the lowest number first.
    pub(super) fn pods(&self, role: Role) -> Result<Vec<Value>, ToolError> {
        let mut pods = self.api.list(PODS, &self.labels(role.word()))?;
        pods.sort_by_key(number);
        Ok(pods)
    }

    pub(super) fn job_pods(&self) -> Result<Vec<Value>, ToolError> {
        Ok([self.api.list(PODS, &self.labels("prepare"))?, self.api.list(PODS, &self.labels("finish"))?]
            .concat())
    }

    /// The claims of all pods of a role, also of pods that are gone.
    pub(super) fn claims(&self, role: Role) -> Result<Vec<Value>, ToolError> {
        self.api.list(CLAIMS, &self.labels(role.word()))
    }

    /// The claims with the state of the nodes. Those that are being deleted do not count.
    pub(super) fn state_claims(&self, role: Role) -> Result<Vec<Value>, ToolError> {
        let mut claims = self.claims(role)?;
        claims.retain(|claim| meta(claim, "name").starts_with("state-") && !is_ending(claim));
        Ok(claims)
    }

    /// A context for commands, with the first gateway that is ready.
    pub(super) fn gateway(&self) -> Result<Context, ToolError> {
        let token = token_of(&Common::default())?;
        let mut failure = ToolError::Unreachable {
            endpoint: self.plan.endpoint.clone(),
            got: "no gateway is ready".into(),
        };
        for url in
            self.pods(Role::Gateway)?.iter().filter(|pod| is_ready(pod)).filter_map(|pod| self.url(pod))
        {
            let variables = vec![("AIS_CLIENT_CA".into(), super::authority().unwrap_or_default())];
            let sources = Sources { endpoint: Some(url), token: token.clone(), file: None, variables };
            let client = Client::of(Profile::find(sources)?, Options::command());
            match client.waiting(READY_MAX).ready() {
                Ok(()) => return Ok(Context { client, output: super::OUTPUT, progress: false }),
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    /// Whether this job may lack the authority of the gateways' certificate: the value `config` has set HTTPS up, or the
    /// values have just switched it off.
    pub(super) fn may_be_kept_out(&self) -> Result<bool, ToolError> {
        let lacks_authority = env(&["AIS_CLIENT_CA"]).is_none();
        Ok(self.plan.has_own_tls || (lacks_authority && self.pods(Role::Gateway)?.iter().all(is_secure)))
    }

    /// The pod says how it listens, because the values may have changed since its start.
    fn url(&self, pod: &Value) -> Option<String> {
        let container =
            pod["spec"]["containers"].as_array()?.iter().find(|container| container["name"] == "weir")?;
        let port =
            &container["ports"].as_array()?.iter().find(|port| port["name"] == "public")?["containerPort"];
        Some(match is_secure(pod) {
            true => format!(
                "https://{}.{}.{}.svc:{port}",
                meta(pod, "name"),
                self.set_name(Role::Gateway),
                self.api.namespace
            ),
            false => format!("http://{}:{port}", in_url(pod["status"]["podIP"].as_str()?)),
        })
    }
}
