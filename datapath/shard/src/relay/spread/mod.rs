//! Hot objects: the nodes that relay their reads keep *extra copies* of their blocks. [`weir_replicas::spread`] has the
//! steps and the rules.
//!
//! | file | job |
//! |---|---|
//! | `offer.rs` | the owner answers a relayed read without its bytes |
//! | `extra.rs` | a keeper sends a range from its blocks, and stores the missing ones |
//! | `whole.rs` | a cache node joins the blocks into one file, for mounts |
//! | `supply.rs` | a keeper asks other nodes for blocks |
//! | `server/blocks.rs` | a node answers such requests, and those of gateways |
//! | `redirect.rs` | a gateway chooses the target for an AIS client |

pub(crate) mod extra;
pub(crate) mod offer;
mod redirect;
mod supply;
mod whole;

use weir_auth::Grant;
use weir_cluster::{ClusterView, Node};
use weir_types::{Access, Bucket};

pub use super::divert::divert;
pub use offer::answer;
pub(crate) use offer::{Offer, is_for_cache_node, take};
pub use redirect::{may_send_on, server};
pub use whole::pass_kept;

/// This process as a keeper: its target if that is in service, or its cache node.
pub fn keeper(view: &ClusterView) -> Option<&Node> {
    match &view.me.target {
        Some(target) => view.smap.targets.get(target).filter(|node| node.is_active()),
        None => view.smap.gateways.get(view.me.gateway.as_ref()?).filter(|node| node.is_cache()),
    }
}

/// The rights of a node's own requests. Each client's read has been judged before.
fn grant(bucket: &Bucket) -> Grant {
    Grant::of_job("hot objects", [(bucket.clone(), Access::GET)])
}
