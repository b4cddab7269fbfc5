//! Groups the nodes of a [report](crate::live) as people see them: a gateway and a target of one process are one host.

use std::collections::BTreeMap;

use crate::live::{NodeRole, NodeRow, NodeState};

/// The nodes of one process.
#[derive(Debug)]
pub struct Host<'n> {
    /// Its target if it has one, and otherwise its gateway.
    pub main: &'n NodeRow,
    /// All its nodes.
    pub nodes: Vec<&'n NodeRow>,
    /// Whether other processes have the same host name.
    is_shared: bool,
}

/// The hosts, in the order of their names.
pub fn hosts(nodes: &[NodeRow]) -> Vec<Host<'_>> {
    let mut names = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
    for node in nodes {
        // A new process may have the address of one that is offline.
        let is_gone = node.state == NodeState::Away && node.fault.is_none();
        names.entry(&node.host).or_default().entry((&node.address, is_gone)).or_default().push(node);
    }
    let mut all = Vec::new();
    for processes in names.into_values() {
        let is_shared = processes.len() > 1;
        all.extend(processes.into_values().filter_map(|nodes| {
            let main = *nodes.iter().max_by_key(|node| node.role == NodeRole::Target)?;
            Some(Host { main, nodes, is_shared })
        }));
    }
    all
}

impl Host<'_> {
    /// Its name in a sentence. The ID tells processes of one host apart.
    pub fn name(&self) -> String {
        let NodeRow { id, host, .. } = self.main;
        if self.is_shared || host.is_empty() { format!("{id} on {host}") } else { host.clone() }
    }

    /// The same with a noun, for the beginning of a sentence.
    pub fn title(&self) -> String {
        let noun = match self.main.role {
            _ if self.nodes.len() > 1 => "Host",
            NodeRole::Target => "Target",
            _ => "Gateway",
        };
        format!("{noun} {}", self.name())
    }

    /// The word that selects it in a command.
    pub fn argument(&self) -> &str {
        if self.is_shared || self.main.host.is_empty() { &self.main.id } else { &self.main.host }
    }

    /// Its node in the worst state.
    pub fn worst(&self) -> &NodeRow {
        let rank = |node: &&&NodeRow| match node.state {
            NodeState::Away => 3,
            NodeState::Silent => 2,
            NodeState::Ok => 0,
            _ => 1,
        };
        self.nodes.iter().max_by_key(rank).unwrap_or(&self.main)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_one_host_and_is_named_as_briefly_as_possible() {
        let rows = [
            ("g1", "a", "a:1", NodeState::Ok),
            ("g2", "c", "c:1", NodeState::Ok),
            ("t1", "a", "a:1", NodeState::Silent),
            ("t2", "b", "b:1", NodeState::Away),
            ("t3", "b", "b:1", NodeState::Ok),
        ];
        let nodes = rows.map(|(id, host, address, state)| NodeRow {
            role: if id.starts_with('t') { NodeRole::Target } else { NodeRole::Gateway },
            id: id.into(),
            host: host.into(),
            address: address.into(),
            state,
            ..NodeRow::default()
        });
        let show = |host: &Host<'_>| {
            format!("{}, {}, {}", host.title(), host.argument(), host.worst().state.as_str())
        };
        assert_eq!(
            Vec::from_iter(hosts(&nodes).iter().map(show)),
            ["Host a, a, silent", "Target t3 on b, t3, ok", "Target t2 on b, t2, away", "Gateway c, c, ok"]
        );
    }
}
