//! Follows the marks on the cluster map, and checks that protection bears them.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_cluster::{ClusterView, NodeId};

use crate::cluster::Cluster;
use crate::losses::key;
use crate::store::digest;
use crate::world::Place;
use crate::{Wrong, trace};

/// Keys whose placement is checked. They cover nearly every set of holders.
const KEYS: usize = 100;

#[derive(Default)]
pub(super) struct Marks {
    last: Option<Arc<ClusterView>>,
    /// The hosts that are out of service.
    pub(super) out: Vec<Place>,
    /// How often each host has left service.
    pub(super) counts: BTreeMap<Place, u32>,
}

impl Marks {
    pub(super) fn follow(&mut self, cluster: &Cluster) -> Result<(), Wrong> {
        let Some(view) = cluster.seen.newest() else { return Ok(()) };
        let before = self.last.replace(view.clone());
        let Some(before) = before.filter(|before| before.smap.version != view.smap.version) else {
            return Ok(());
        };
        cluster.sights.iter().for_each(|sights| sights.note_map(view.smap.version));
        let were_out = std::mem::take(&mut self.out);
        for (place, process) in cluster.processes.iter().enumerate() {
            let ids = process.config.target.iter().chain(&process.config.gateway);
            let mut nodes = ids.filter_map(|id| view.smap.node(id.as_str()));
            let Some(node) = nodes.find(|node| !node.holds_replicas()) else { continue };
            trace(format_args!("{} is out of service: {:?}", node.id, node.fault()));
            self.out.push(place);
            if !were_out.contains(&place) {
                *self.counts.entry(place).or_default() += 1;
                if node.fault().is_some() && is_last_holder(&before, &node.id) {
                    return Err(format!(
                        "{} is marked {:?}, and has the last replica of a key",
                        node.id,
                        node.fault()
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Asks the placement of single keys, and not the rule by which the leader decides.
fn is_last_holder(view: &ClusterView, target: &NodeId) -> bool {
    (0..KEYS).map(key).filter_map(|key| view.bmd.protected(&key.0, digest(&key))).any(|key| {
        key.witnesses().into_iter().filter(|id| view.smap.targets[*id].holds_replicas()).eq([target])
    })
}
