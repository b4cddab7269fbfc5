//! Reads requests that attach, detach or check a mountpath (`/v1/daemon/mountpaths`).

use serde_json::Value;

use crate::{ActionMsg, AisError};

/// An action on a mountpath. The body alone decides it; the request's method does not matter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountpathMsg {
    /// Attach the mountpath to the node.
    Attach(String),
    /// Put the mountpath back in service.
    Enable(String),
    /// Take the mountpath out of service. It stays a mountpath of the node, and can be enabled again.
    Disable(String),
    /// Remove the mountpath from the node.
    Detach(String),
    /// Detect the disks below the mountpath again.
    Rescan(String),
    /// Check the mountpath's health (AIS: FSHC).
    Check(String),
}

impl MountpathMsg {
    /// Reads the body.
    pub fn read(body: &[u8]) -> Result<Self, AisError> {
        let msg = ActionMsg::parse(body)?;
        let path = || match &msg.value {
            Value::String(path) if !path.is_empty() => Ok(path.clone()),
            got => Err(AisError::Bad(format!("{}: expected a mountpath as value, got {got}", msg.action))),
        };
        Ok(match msg.action.as_str() {
            "attach-mp" => Self::Attach(path()?),
            "enable-mp" => Self::Enable(path()?),
            "disable-mp" => Self::Disable(path()?),
            "detach-mp" => Self::Detach(path()?),
            "rescan-mp" => Self::Rescan(path()?),
            "fshc-mp" => Self::Check(path()?),
            _ => return Err(msg.unknown("mountpaths")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_name_a_mountpath() {
        let read = |body: &str| MountpathMsg::read(body.as_bytes());
        assert_eq!(read(r#"{"action":"attach-mp","value":"/m"}"#), Ok(MountpathMsg::Attach("/m".into())));
        assert_eq!(read(r#"{"action":"enable-mp","value":"/m"}"#), Ok(MountpathMsg::Enable("/m".into())));
        assert_eq!(read(r#"{"action":"disable-mp","value":"/m"}"#), Ok(MountpathMsg::Disable("/m".into())));
        assert_eq!(read(r#"{"action":"detach-mp","value":"/m"}"#), Ok(MountpathMsg::Detach("/m".into())));
        assert_eq!(read(r#"{"action":"rescan-mp","value":"/m"}"#), Ok(MountpathMsg::Rescan("/m".into())));
        assert_eq!(read(r#"{"action":"fshc-mp","value":"/m"}"#), Ok(MountpathMsg::Check("/m".into())));
        for bad in [r#"{"action":"attach-mp"}"#, r#"{"action":"detach-mp","value":""}"#, r#"{"action":"x"}"#]
        {
            assert_eq!(read(bad).unwrap_err().status(), 400, "{bad}");
        }
    }
}
