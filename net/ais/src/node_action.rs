//! Reads actions on single nodes (AIS `ActValRmNode`).

use serde_json::Value;
use weir_cluster::{NodeAction, NodeActionKind};

use crate::json_fields::Fields;
use crate::{ActionMsg, AisError};

/// The action in a message; `None` if the message is of another kind.
pub(crate) fn node_action(msg: &ActionMsg) -> Result<Option<NodeAction>, AisError> {
    let kind = match msg.action.as_str() {
        "start-maintenance" => NodeActionKind::StartMaintenance,
        "stop-maintenance" => NodeActionKind::StopMaintenance,
        "decommission-node" => NodeActionKind::Decommission,
        "shutdown-node" => NodeActionKind::Shutdown,
        "rm-unsafe" => NodeActionKind::RemoveUnsafe,
        _ => return Ok(None),
    };
    let value = msg.value()?;
    let fields = Fields::of(&value, "node action")?;
    let mut nodes: Vec<String> = match fields.get("sids") {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(ids)) => ids.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        Some(other) => return Err(AisError::Bad(format!("sids: expected an array of IDs, got {other}"))),
    };
    let one = fields.text("sid")?;
    if !one.is_empty() {
        nodes.push(one.to_owned());
    }
    if nodes.is_empty() {
        return Err(AisError::Bad(format!("{}: expected the ID of a node (sid)", msg.action)));
    }
    let flag = |name: &str| fields.flag(name).map(Option::unwrap_or_default);
    Ok(Some(NodeAction {
        kind,
        nodes,
        skip_rebalance: flag("skip_rebalance")?,
        rm_user_data: flag("rm_user_data")?,
        no_shutdown: flag("no_shutdown")?,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_name_their_nodes() {
        let read = |body: &str| node_action(&ActionMsg::parse(body.as_bytes()).unwrap());
        let got = read(r#"{"action":"decommission-node","value":{"sid":"t1t1t1t1","rm_user_data":true}}"#);
        let got = got.unwrap().unwrap();
        assert_eq!(
            (got.kind, got.nodes.as_slice()),
            (NodeActionKind::Decommission, &["t1t1t1t1".to_owned()][..])
        );
        assert!(got.rm_user_data && !got.skip_rebalance && !got.no_shutdown);
        let two = read(r#"{"action":"start-maintenance","value":{"sids":["a","b"],"skip_rebalance":true}}"#);
        assert_eq!(two.unwrap().unwrap().nodes.len(), 2);
        for bad in [r#"{"action":"rm-unsafe"}"#, r#"{"action":"shutdown-node","value":{"sids":"x"}}"#] {
            assert_eq!(read(bad).unwrap_err().status(), 400, "{bad}");
        }
        assert_eq!(read(r#"{"action":"reset-config"}"#), Ok(None));
    }
}
