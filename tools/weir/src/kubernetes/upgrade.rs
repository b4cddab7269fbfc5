//! Refuses to replace the pods of a cluster in which the nodes of this release cannot run.

use serde_json::Value;
use weir_ais::live;
use weir_client::{Method, Request};

use super::limits::refused;
use super::pods::{Role, is_ready};
use super::{OUTPUT, Release};
use crate::error::ToolError;

/// The major and minor version of the only earlier release whose nodes run beside those of this one.
const PREVIOUS: [u32; 2] = [0, 6];
/// The way that is open to every release.
const STOP_ALL: &str = "stop all nodes first: upgrade with `--set proxySpec.size=0,targetSpec.size=0`, wait until their pods \
                        are gone, and upgrade again without it. That upgrade cannot be rolled back";

impl Release {
    /// A cluster that does not answer passes, because the new values may be its remedy. Each new node checks for itself.
    pub(super) fn check_upgrade(&self) -> Result<(), ToolError> {
        if self.is_paused() || !self.pods(Role::Gateway)?.iter().any(is_ready) {
            return Ok(());
        }
        match self.report() {
            Ok(report) => obstacle(&report["cluster"]).map_or(Ok(()), refused),
            Err(error) => {
                OUTPUT.note(&format!("warning: the release of the running nodes is unknown: {error}"));
                Ok(())
            }
        }
    }

    /// The report of an old release does not parse as a [`live::LiveJson`].
    fn report(&self) -> Result<Value, ToolError> {
        let request = Request::new(Method::Get, live::PATH).header("accept", "application/json");
        let body = self.gateway()?.client.bytes(&request)?;
        serde_json::from_slice(&body).map_err(|error| ToolError::Usage(format!("{}: {error}", live::PATH)))
    }
}

/// Why a cluster allows no rolling upgrade, and what to do. One gateway is enough: a finalized cluster has no older nodes.
fn obstacle(cluster: &Value) -> Option<String> {
    let version = cluster["version"].as_str()?;
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    let release = [numbers.next()??, numbers.next()??];
    let steps = if release < PREVIOUS {
        "Upgrade to 0.6.0 and run `weir cluster finalize`"
    } else if release == PREVIOUS && cluster["needs_finalize"] == true {
        "Run `weir cluster finalize`"
    } else {
        return None;
    };
    Some(format!(
        "a rolling upgrade needs a finalized cluster of release 0.6.0, and this one runs {version}{}. {steps}, or {STOP_ALL}",
        if release == PREVIOUS { " without being finalized" } else { "" }
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_finalized_previous_release_rolls() {
        for (cluster, step) in [
            (json!({ "version": "0.4.0" }), Some("Upgrade to 0.6.0")),
            (json!({ "version": "0.5.0", "needs_finalize": false }), Some("Upgrade to 0.6.0")),
            (json!({ "version": "0.6.0", "needs_finalize": true }), Some("Run `weir cluster finalize`")),
            (json!({ "version": "0.6.0", "needs_finalize": false }), None),
            (json!({ "version": "0.7.0-dev", "needs_finalize": true }), None),
            (json!({ "version": "0.10.0" }), None),
            // A gateway that has no state yet.
            (json!({ "version": "" }), None),
        ] {
            match (obstacle(&cluster), step) {
                (Some(why), Some(step)) => assert!(why.contains(step) && why.contains("size=0"), "{why}"),
                (why, step) => assert_eq!(why.as_deref(), step, "{cluster}"),
            }
        }
    }
}
