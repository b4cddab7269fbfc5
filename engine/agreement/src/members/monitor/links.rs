//! Finds the processes that explain the broken data links.
//!
//! A report does not say which end of a link is at fault. So the process with the most broken links is the suspect,
//! whether nobody reaches it or it reaches nobody. Its links are then explained, and the search goes on with the rest.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_cluster::{ClusterView, Fault, Node, NodeId, Role};

use super::{Monitor, Watched};
use crate::raft::types::RaftId;
use crate::raft::vitals::Awake;
use crate::runtime::{Bug, injected};

/// How long a link must stay broken while both its ends send keepalives. The other reports arrive meanwhile.
const BROKEN_FOR: Duration = Duration::from_millis(1500);
/// How long a process may take after its first lease to open its data port, and its peers to notice that.
const STARTUP: Duration = Duration::from_secs(5);
/// The most suspects of one round. It bounds the work when a whole network fails.
const SUSPECTS_MAX: usize = 64;

struct Link {
    from: RaftId,
    to: RaftId,
    is_proven: bool,
}

impl Monitor {
    /// The suspects, and for each whether the evidence suffices for a new mark.
    pub(super) fn suspects(&self, view: &ClusterView, now: Awake) -> BTreeMap<RaftId, bool> {
        let (mut links, mut suspects) = (self.broken_links(view, now), BTreeMap::new());
        while suspects.len() < SUSPECTS_MAX {
            // For each process: all its broken links, and the incoming ones.
            let mut counts = BTreeMap::<RaftId, (usize, usize)>::new();
            for link in &links {
                counts.entry(link.from).or_default().0 += usize::from(!injected(Bug::AccuserTrusted));
                let (all, incoming) = counts.entry(link.to).or_default();
                (*all, *incoming) = (*all + 1, *incoming + 1);
            }
            // Among equals a marked process stays the suspect, so that the mark does not move back and forth.
            let rank = |(id, (all, incoming))| (all, self.all[&id].process.away, incoming, id);
            let Some((count, .., suspect)) = counts.into_iter().map(rank).max() else { break };
            let is_own = |link: &Link| link.from == suspect || link.to == suspect;
            // Without replicas, a mark for a single link would take the target's keys from all other nodes too.
            let is_useful = count > 1 || view.bmd.replicas().is_some();
            suspects.insert(suspect, is_useful && links.iter().any(|link| is_own(link) && link.is_proven));
            links.retain(|link| !is_own(link));
        }
        suspects
    }

    /// Leaves out processes that are out of service for another reason. Cache nodes run on clients' hosts, and have
    /// no say.
    fn broken_links(&self, view: &ClusterView, now: Awake) -> Vec<Link> {
        let counts =
            |node: &&Node| !node.is_cache() && (node.is_here() || node.fault() == Some(Fault::Unreachable));
        let heard = self.all.values().filter(|watched| watched.is_heard(now) && !watched.is_lagging());
        let ends: Vec<(&Node, &Watched)> =
            heard.filter_map(|watched| Some((watched.main_node(view).filter(counts)?, watched))).collect();
        let targets = ends.iter().filter(|(node, _)| node.role == Role::Target);
        let targets: BTreeMap<&NodeId, &Watched> =
            targets.map(|(node, watched)| (&node.id, *watched)).collect();
        let mut links = Vec::new();
        for (_, from) in &ends {
            for (target, since) in &from.evidence.unreachable {
                let Some(to) = targets.get(target) else { continue };
                let is_proven = [from, to].iter().all(|end| {
                    end.has_shown(Some(*since), BROKEN_FOR) && end.has_shown(end.evidence.leased_at, STARTUP)
                });
                links.push(Link { from: from.process.raft_id(), to: to.process.raft_id(), is_proven });
            }
        }
        links
    }
}
