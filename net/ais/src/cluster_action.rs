//! Reads the action message of a request to the cluster or to a node into a typed action.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_cluster::{ClusterConfig, ConfigPatch, Format};

use crate::error::Unsupported;
use crate::settings_json::assignments;
use crate::{ActionMsg, AisError};

/// The action of a PUT to the cluster.
#[derive(Debug, Clone, PartialEq)]
pub enum ClusterPut {
    /// Change the configuration.
    SetConfig(ConfigPatch),
    /// Reset the configuration to its defaults.
    ResetConfig,
    /// Reset counters to zero.
    ResetStats {
        /// Reset only the counters of errors.
        errors_only: bool,
    },
    /// Start new log files.
    RotateLogs,
    /// Start a job.
    StartJob(crate::StartMsg),
    /// Stop a job. Stopping a job that does not exist succeeds and changes nothing.
    StopJob(crate::JobMsg),
    /// Change the membership of single nodes: maintenance, decommission and the like.
    Node(crate::NodeAction),
    /// Stop every node.
    Shutdown,
    /// End an upgrade: switch to the newest format.
    Finalize,
    /// Not implemented.
    Unsupported(Unsupported),
}

impl ClusterPut {
    /// Reads the request. `path` has the settings of a `set-config?name=value` URL; without them, the body has the
    /// action.
    pub fn read(path: Option<Vec<(String, String)>>, body: &[u8]) -> Result<Self, AisError> {
        if let Some(pairs) = path {
            return Ok(Self::SetConfig(from_query(pairs)?));
        }
        let msg = ActionMsg::parse(body)?;
        if let Some(action) = crate::node_action::node_action(&msg)? {
            return Ok(Self::Node(action));
        }
        Ok(match msg.action.as_str() {
            "shutdown" => Self::Shutdown,
            "finalize" => Self::Finalize,
            "set-config" => Self::SetConfig(assignments::<ClusterConfig>(&msg.value()?)?),
            "reset-config" => Self::ResetConfig,
            "reset-stats" => Self::ResetStats { errors_only: msg.value == Value::Bool(true) },
            "rotate-logs" => Self::RotateLogs,
            "stop" => Self::StopJob(crate::JobMsg::read(&msg.value()?)?),
            "start" => Self::StartJob(crate::StartMsg::read(&msg.value()?)?),
            "decommission" | "clear-lcache" | "reload-creds" => {
                Self::Unsupported(Unsupported::new(msg.action, "cluster"))
            }
            _ => return Err(msg.unknown("PUT cluster")),
        })
    }
}

/// The response to [`ClusterPut::Finalize`].
#[derive(Debug, Serialize, Deserialize)]
pub struct FinalizedJson {
    /// `false` if the cluster was finalized already.
    pub changed: bool,
    /// The cluster's format.
    pub format: Format,
}

/// The action of a PUT to one node.
#[derive(Debug, Clone, PartialEq)]
pub enum DaemonPut {
    /// Reset counters to zero.
    ResetStats {
        /// Reset only the counters of errors.
        errors_only: bool,
    },
    /// Start new log files.
    RotateLogs,
    /// Read the files of the certificate again.
    LoadCertificate,
    /// Stop the batches that this node assembles.
    StopJob(crate::JobMsg),
    /// Not implemented: a node has no configuration of its own except its start parameters.
    Unsupported(Unsupported),
}

impl DaemonPut {
    /// Reads the request. `path` has the settings of a `set-config?name=value` URL; without them, the body has the
    /// action.
    pub fn read(path: Option<Vec<(String, String)>>, body: &[u8]) -> Result<Self, AisError> {
        if path.is_some() {
            return Ok(Self::Unsupported(Unsupported::new("set-config", "one node")));
        }
        let msg = ActionMsg::parse(body)?;
        Ok(match msg.action.as_str() {
            "reset-stats" => Self::ResetStats { errors_only: msg.value == Value::Bool(true) },
            "rotate-logs" => Self::RotateLogs,
            "stop" => Self::StopJob(crate::JobMsg::read(&msg.value()?)?),
            "load-x509" => Self::LoadCertificate,
            "set-config" | "reset-config" => Self::Unsupported(Unsupported::new(msg.action, "one node")),
            _ => return Err(msg.unknown("PUT node")),
        })
    }
}

/// Reads settings from a query. Every name must be a setting, while JSON may also have read-only members.
fn from_query(pairs: Vec<(String, String)>) -> Result<ConfigPatch, AisError> {
    if pairs.is_empty() {
        return Err(AisError::Bad("set-config: expected at least one name=value".into()));
    }
    Ok(ConfigPatch::new(pairs, false)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster() {
        let read = |body: &str| ClusterPut::read(None, body.as_bytes());
        assert!(matches!(
            read(r#"{"action":"set-config","value":{"lru":{"enabled":true}}}"#),
            Ok(ClusterPut::SetConfig(_))
        ));
        assert_eq!(
            read(r#"{"action":"reset-stats","value":true}"#),
            Ok(ClusterPut::ResetStats { errors_only: true })
        );
        assert!(matches!(read(r#"{"action":"stop","value":{"ID":"x"}}"#), Ok(ClusterPut::StopJob(_))));
        assert!(matches!(read(r#"{"action":"start","value":{"Kind":"lru"}}"#), Ok(ClusterPut::StartJob(_))));
        assert!(matches!(
            read(r#"{"action":"start","value":{"Kind":"resilver","node":"t1"}}"#),
            Ok(ClusterPut::StartJob(job)) if job.node == "t1"
        ));
        assert!(read(r#"{"action":"none"}"#).is_err());
        let by_path = |pairs: &[(&str, &str)]| {
            ClusterPut::read(Some(pairs.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect()), b"")
        };
        assert!(matches!(by_path(&[("checksum.type", "md5")]), Ok(ClusterPut::SetConfig(_))));
        for bad in [&[][..], &[("nope", "1")], &[("checksum.type", "x")]] {
            assert_eq!(by_path(bad).unwrap_err().status(), 400, "{bad:?}");
        }
    }
}
