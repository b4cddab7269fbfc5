//! The cluster map in the JSON that AIS's clients and the live page read.

use serde_json::{Value, json};
use weir_agreement::Absences;
use weir_ais::{SmapJson, rfc3339};
use weir_cluster::{Node, Smap};

/// The map's JSON shows times in whole seconds.
const SECOND_NS: u64 = 1_000_000_000;

/// The map in the form that AIS clients read, with Weir's additions and with sorted keys.
pub(crate) fn map_json(absences: &Absences, smap: &Smap) -> Value {
    let mut map = SmapJson::from(smap);
    for (id, shown) in map.pmap.iter_mut().chain(&mut map.tmap) {
        shown.silent_since = smap.node(id).and_then(|node| silent_since(absences, node));
    }
    map.nodes_with_keys = smap.keys.keys().map(ToString::to_string).collect();
    json!(map)
}

/// For a node that is offline: it has been silent at least since this time (RFC 3339, UTC).
pub(crate) fn silent_since(absences: &Absences, node: &Node) -> Option<String> {
    let ns = absences.since_ns(&node.id).filter(|_| !node.is_here())?;
    Some(rfc3339(ns / SECOND_NS * SECOND_NS))
}

#[cfg(test)]
mod tests {
    use weir_cluster::{ClusterUuid, NetInfo, NodeFlags, NodeId, Role};

    use super::*;

    #[test]
    fn the_map_says_since_when_a_node_is_silent() {
        let node = |id: &str, role| Node::new(NodeId::new(id).unwrap(), role, NetInfo::new("h", 1));
        let uuid = ClusterUuid::new("Yx3l2Jk9p").unwrap();
        let mut smap = Smap::new(uuid, 0, node("gateway0", Role::Gateway));
        smap.put(node("target01", Role::Target));
        smap.put(node("target02", Role::Target));
        let absences = Absences::default();
        let silent = |smap: &Smap, now_ns: u64| {
            absences.note(smap, now_ns);
            let map = map_json(&absences, smap);
            assert_eq!(map["tmap"]["target01"]["daemon_id"], "target01");
            assert!(map["pmap"]["gateway0"].get("silent_since").is_none());
            ["target01", "target02"].map(|id| map["tmap"][id].get("silent_since").cloned())
        };
        assert_eq!(silent(&smap, SECOND_NS), [None, None]);
        smap.set_flags("target02", NodeFlags::AWAY, NodeFlags::default());
        let since = Some(Value::from("1970-01-01T00:01:35Z"));
        assert_eq!(silent(&smap, 100 * SECOND_NS + 7), [None, since.clone()]);
        assert_eq!(silent(&smap, 500 * SECOND_NS + 7), [None, since], "the first time counts");
        smap.set_flags("target02", NodeFlags::default(), NodeFlags::AWAY);
        assert_eq!(silent(&smap, 600 * SECOND_NS + 7), [None, None]);
    }
}
