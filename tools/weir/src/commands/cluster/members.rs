//! The nodes of a cluster map, and the hosts by which people know them.

use std::collections::BTreeMap;

use weir_ais::{NetJson, NodeActionKind, SmapJson, SnodeJson};
use weir_client::Client;
use weir_cluster::NodeFlags;

use crate::error::ToolError;

/// A node of the map.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) id: String,
    pub(crate) is_target: bool,
    pub(crate) is_away: bool,
    pub(crate) leads: bool,
    /// The hosts of its addresses for clients and for control requests.
    hosts: [String; 2],
    url: String,
    flags: NodeFlags,
}

impl Member {
    /// All nodes of the map that the connected node has, the targets first.
    pub(crate) fn all(client: &Client) -> Result<Vec<Self>, ToolError> {
        let map = client.cluster_map()?;
        Ok(Self::of_map(&map))
    }

    pub(super) fn of_map(map: &SmapJson) -> Vec<Self> {
        let host = |net: &NetJson| net.node_ip_addr.trim_matches(['[', ']']).to_owned();
        let read = |(id, node): (&String, &SnodeJson)| Self {
            id: id.clone(),
            is_target: map.tmap.contains_key(id),
            is_away: node.silent_since.is_some(),
            leads: map.is_leader(id),
            hosts: [&node.public_net, &node.intra_control_net].map(host),
            url: node.public_net.direct_url.clone(),
            flags: NodeFlags(node.flags),
        };
        map.tmap.iter().chain(&map.pmap).map(read).collect()
    }

    /// Whether the node has this address or name. The first part of a name is enough, such as the name of a pod.
    pub(crate) fn is_on(&self, host: &str) -> bool {
        let is_short =
            |own: &String| own.parse::<std::net::IpAddr>().is_err() && own.split('.').next() == Some(host);
        self.hosts.iter().any(|own| own.eq_ignore_ascii_case(host) || is_short(own))
    }

    /// The name of its host, or else its address for clients.
    pub(crate) fn host(&self) -> &str {
        self.hosts.iter().find(|host| host.parse::<std::net::IpAddr>().is_err()).unwrap_or(&self.hosts[0])
    }

    pub(crate) fn is_in_maintenance(&self) -> bool {
        self.flags.any(NodeFlags::MAINTENANCE)
    }

    /// Whether it is in maintenance, and a rebalance has moved its objects away.
    pub(crate) fn is_drained(&self) -> bool {
        self.is_in_maintenance() && self.flags.any(NodeFlags::MAINTENANCE_REBALANCED)
    }

    pub(crate) fn is_cache(&self) -> bool {
        self.flags.any(NodeFlags::NON_ELECTABLE)
    }

    /// Fails if the cluster has lost the node, but clients have not.
    pub(crate) fn expect_stopped(&self, client: &Client) -> Result<(), ToolError> {
        if self.is_away && client.runs_at(&self.id, &self.url) {
            return Err(ToolError::Usage(format!("{self} still responds at {}: stop it first", self.url)));
        }
        Ok(())
    }

    /// Has the cluster carry out one of AIS's actions on this node.
    pub(crate) fn undergo(&self, client: &Client, action: NodeActionKind) -> Result<(), ToolError> {
        client.act_on_node(&self.id, action, false)?;
        Ok(())
    }
}

/// `target ID on HOST`.
impl std::fmt::Display for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {} on {}", if self.is_target { "target" } else { "gateway" }, self.id, self.host())
    }
}

/// Which node of a host a command means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wanted {
    Gateway,
    Target,
    /// The host's only process. Its target stands for it, if it has one.
    Process,
}

/// The ID of the node that a user has named by its ID or its host. An unknown ID stays, so that the cluster refuses it.
pub(crate) fn node_id(client: &Client, name: &str, wanted: Wanted) -> Result<String, ToolError> {
    let all = match Member::all(client) {
        // A caller who may not see the map can still name an ID.
        Err(ToolError::Refused { status: 403, .. }) => Vec::new(),
        all => all?,
    };
    match on_host(&all, name, wanted)? {
        Some(member) => Ok(member.id.clone()),
        None if !all.is_empty() && name.contains(['.', ':']) => {
            Err(ToolError::Usage(format!("the cluster has no host {name}: `weir status` lists them")))
        }
        None => Ok(name.to_owned()),
    }
}

/// Like [`node_id`], for an optional target.
pub(crate) fn target_id(client: &Client, name: Option<&str>) -> Result<Option<String>, ToolError> {
    name.map(|name| node_id(client, name, Wanted::Target)).transpose()
}

/// The wanted node of a host. `None` if the name is an ID, or no host has it.
pub(super) fn on_host<'a>(
    all: &'a [Member],
    name: &str,
    wanted: Wanted,
) -> Result<Option<&'a Member>, ToolError> {
    let there = Vec::from_iter(all.iter().filter(|member| member.is_on(name)));
    if there.is_empty() || all.iter().any(|member| member.id == name) {
        return Ok(None);
    }
    let fits = |member: &&Member| match wanted {
        Wanted::Gateway => !member.is_target,
        Wanted::Target => member.is_target,
        Wanted::Process => {
            member.is_target || !there.iter().any(|other| other.is_target && other.url == member.url)
        }
    };
    match Vec::from_iter(there.iter().copied().filter(fits))[..] {
        [only] => Ok(Some(only)),
        [] => {
            let role = if wanted == Wanted::Target { "target" } else { "gateway" };
            Err(ToolError::Usage(format!(
                "the host {name} has no {role}: `weir show cluster` lists the nodes"
            )))
        }
        ref several => Err(ToolError::Usage(format!(
            "{name} stands for several nodes: name one by its ID: {}",
            Vec::from_iter(several.iter().map(ToString::to_string)).join(", ")
        ))),
    }
}

/// The host of each node, by its ID.
pub(crate) fn hosts(map: &SmapJson) -> BTreeMap<String, String> {
    Member::of_map(map).iter().map(|member| (member.id.clone(), member.host().to_owned())).collect()
}

/// The nodes that were lost with a host. Nodes that have taken their place are not among them.
pub(crate) fn lost_with(all: &[Member], host: &str) -> Result<Vec<Member>, ToolError> {
    let there = Vec::from_iter(all.iter().filter(|member| member.is_on(host)));
    let lost = Vec::from_iter(there.iter().copied().filter(|member| member.is_away).cloned());
    match there.first() {
        None => Err(ToolError::Usage(format!(
            "the cluster has no node or host {host}: `weir show cluster` lists them"
        ))),
        Some(member) if lost.is_empty() => {
            Err(ToolError::Usage(format!("{member} still responds, so it is not lost")))
        }
        Some(_) => Ok(lost),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_stands_for_a_node_unless_it_is_ambiguous() {
        let node = |id: &str, host: &str, port: u16| {
            let public_net = NetJson {
                node_ip_addr: host.into(),
                direct_url: format!("http://{host}:{port}"),
                ..NetJson::default()
            };
            (id.to_owned(), SnodeJson { public_net, ..SnodeJson::default() })
        };
        let pmap = [node("g1", "a.test", 1), node("g2", "b.test", 1), node("g3", "c.test", 1)].into();
        let tmap = [node("t1", "a.test", 1), node("t2", "b.test", 2), node("t4", "g1.test", 1)].into();
        let all = Member::of_map(&SmapJson { pmap, tmap, ..SmapJson::default() });
        for (name, wanted, expected) in [
            ("a", Wanted::Gateway, "g1"),
            ("a.test", Wanted::Process, "t1"),
            ("b", Wanted::Target, "t2"),
            ("b", Wanted::Process, "target t2 on b.test, gateway g2 on b.test"),
            ("c", Wanted::Process, "g3"),
            ("c", Wanted::Target, "has no target"),
            ("g1", Wanted::Process, "unchanged"),
            ("d", Wanted::Process, "unchanged"),
        ] {
            let found = on_host(&all, name, wanted)
                .map(|found| found.map_or("unchanged".into(), |one| one.id.clone()));
            let found = found.unwrap_or_else(|error| error.to_string());
            assert!(found.contains(expected), "{name}: {found}");
        }
    }

    #[test]
    fn a_host_is_found_by_its_names_and_addresses() {
        let net = |host: &str| NetJson { node_ip_addr: host.into(), ..NetJson::default() };
        let node = |control| SnodeJson {
            public_net: net("weir1.example.com"),
            intra_control_net: net(control),
            ..SnodeJson::default()
        };
        let lost = SnodeJson { silent_since: Some("2026-01-01T00:00:00Z".into()), ..node("fd00::1") };
        let pmap = [("g1".into(), lost.clone()), ("g2".into(), node("10.0.0.2"))].into();
        let all =
            Member::of_map(&SmapJson { pmap, tmap: [("t1".into(), lost)].into(), ..SmapJson::default() });
        let ids =
            |host| lost_with(&all, host).map(|lost| Vec::from_iter(lost.into_iter().map(|member| member.id)));
        for host in ["weir1", "WEIR1.example.com", "fd00::1"] {
            assert_eq!(ids(host).unwrap(), ["t1", "g1"], "{host}");
        }
        assert_eq!(
            ids("10.0.0.2").unwrap_err().to_string(),
            "gateway g2 on weir1.example.com still responds, so it is not lost"
        );
        for host in ["10", "weir", ""] {
            assert!(ids(host).unwrap_err().to_string().contains("has no node"), "{host}");
        }
    }
}
