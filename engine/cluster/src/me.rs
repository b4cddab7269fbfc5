//! The roles of a process, and its node IDs.

use serde::{Deserialize, Serialize};

use crate::{Node, NodeId, Smap};

/// The roles with which a process starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Roles {
    /// Answers requests and votes, but stores no objects.
    Gateway,
    /// Stores objects.
    Target,
    /// Both roles in one process, with two node IDs.
    #[default]
    Both,
    /// A gateway that never votes, with disks for extra copies of the objects that its clients read. It owns no names.
    Cache,
}

impl Roles {
    /// Whether the process is a gateway.
    pub fn has_gateway(self) -> bool {
        self != Self::Target
    }

    /// Whether the process is a target.
    pub fn has_target(self) -> bool {
        matches!(self, Self::Target | Self::Both)
    }

    /// Whether the process has disks.
    pub fn has_disks(self) -> bool {
        self != Self::Gateway
    }

    /// Whether the process may vote, and so create or restore a cluster.
    pub fn may_vote(self) -> bool {
        matches!(self, Self::Gateway | Self::Both)
    }

    /// The text form: `gateway`, `target`, `both` or `cache`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Gateway => "gateway",
            Self::Target => "target",
            Self::Both => "both",
            Self::Cache => "cache",
        }
    }

    /// Parses the text form.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Gateway, Self::Target, Self::Both, Self::Cache].into_iter().find(|r| r.as_str() == text)
    }
}

/// The node IDs of this process, one for each role. They are not part of the replicated state, but each
/// published view has them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Me {
    /// ID of its gateway, if it has that role.
    pub gateway: Option<NodeId>,
    /// ID of its target, if it has that role.
    pub target: Option<NodeId>,
}

impl Me {
    /// Whether the node belongs to this process.
    pub fn is(&self, node: &Node) -> bool {
        self.has(node.id.as_str())
    }

    /// Whether the ID belongs to this process.
    pub fn has(&self, id: &str) -> bool {
        self.ids().any(|own| own.as_str() == id)
    }

    /// The process's IDs, the gateway's first.
    pub fn ids(&self) -> impl Iterator<Item = &NodeId> {
        self.gateway.iter().chain(&self.target)
    }

    /// The ID under which the process answers: the gateway's, if it has one.
    pub fn id(&self) -> Option<&NodeId> {
        self.ids().next()
    }

    /// Whether the map names this process as the leader.
    pub fn is_primary(&self, smap: &Smap) -> bool {
        self.gateway.as_ref() == Some(&smap.primary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_are_read_as_they_are_written() {
        for roles in [Roles::Gateway, Roles::Target, Roles::Both, Roles::Cache] {
            assert_eq!(Roles::parse(roles.as_str()), Some(roles));
            assert!(roles.has_gateway() || roles.has_target());
        }
        assert_eq!(Roles::parse("proxy"), None);
    }

    #[test]
    fn a_process_has_an_id_for_each_role() {
        let id = |text| NodeId::new(text).unwrap();
        let me = Me { gateway: None, target: Some(id("t1t1t1t1")) };
        assert!(me.has("t1t1t1t1") && !me.has("p1p1p1p1"));
        assert_eq!(me.id(), Some(&id("t1t1t1t1")));
        let both = Me { gateway: Some(id("p1p1p1p1")), ..me };
        assert_eq!(both.id().unwrap().as_str(), "p1p1p1p1");
        assert_eq!(both.ids().count(), 2);
    }
}
