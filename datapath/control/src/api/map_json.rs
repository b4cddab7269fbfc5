//! The cluster map in the JSON that AIS's clients and the live page read.

use serde_json::{Value, json};
use weir_agreement::Absences;
use weir_ais::{SmapJson, rfc3339};
use weir_cluster::{Format, Node, Smap};

/// Name of the field in the map's JSON that says since when an away node has been silent. AIS's clients ignore
/// fields that they do not know.
const SILENT_SINCE: &str = "silent_since";
/// Name of the field that lists the nodes with a key for `intra_tls`. A cluster without such keys lacks the field.
const WITH_KEYS: &str = "nodes_with_keys";
/// Name of the field that is true while an upgrade awaits `weir cluster finalize`. It is absent otherwise.
const NEEDS_FINALIZE: &str = "needs_finalize";
/// The map's JSON shows times in whole seconds.
const SECOND_NS: u64 = 1_000_000_000;

/// The map in the form that AIS clients read. Each node that is away has the additional field
/// `silent_since` (RFC 3339, UTC): the node has been silent at least since that time.
pub(crate) fn map_json(absences: &Absences, smap: &Smap, format: Format) -> Value {
    let mut map = json!(SmapJson::from(smap));
    for (part, nodes) in [("pmap", &smap.gateways), ("tmap", &smap.targets)] {
        let away = nodes.values().filter(|node: &&Node| !node.is_here());
        for (id, ns) in away.filter_map(|node| Some((&node.id, absences.since_ns(&node.id)?))) {
            let node = map.get_mut(part).and_then(|nodes| nodes.get_mut(id.as_str()));
            if let Some(fields) = node.and_then(Value::as_object_mut) {
                fields.insert(SILENT_SINCE.into(), rfc3339(ns / SECOND_NS * SECOND_NS).into());
            }
        }
    }
    if let Some(fields) = map.as_object_mut().filter(|_| !smap.keys.is_empty()) {
        fields.insert(WITH_KEYS.into(), json!(smap.keys.keys().collect::<Vec<_>>()));
    }
    if format < Format::NEWEST {
        map[NEEDS_FINALIZE] = true.into();
    }
    map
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
            let map = map_json(&absences, smap, Format::NEWEST);
            assert_eq!(map["tmap"]["target01"]["daemon_id"], "target01");
            assert!(map["pmap"]["gateway0"].get(SILENT_SINCE).is_none());
            ["target01", "target02"].map(|id| map["tmap"][id].get(SILENT_SINCE).cloned())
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
