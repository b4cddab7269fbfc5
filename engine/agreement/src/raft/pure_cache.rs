//! Keeps ephemeral targets and data without an origin apart: the cluster refuses whichever comes second.
//!
//! A cluster with an ephemeral target is a *pure cache*, so it can give that target up without an operator.

use weir_cluster::{ClusterView, JobOrder, Node};

use super::command::{Command, Refused};

/// Refuses commands that would bring the two together.
pub(super) fn guard(view: &ClusterView, command: &Command) -> Result<(), Refused> {
    if super::migrate::is_positional(view) {
        return Ok(());
    }
    let bucket = match command {
        Command::Admit(node) => return admit(view, node).map_err(Refused::Invalid),
        Command::WriteBack(_) => return expect_durable(view, "write-back"),
        Command::CreateBucket { bucket, .. } => bucket,
        Command::StartJob { order, .. } => match (&**order, order.from_and_to()) {
            (JobOrder::Transform(etl), _) => &etl.copy.to,
            (_, Some((_, to))) => to,
            _ => return Ok(()),
        },
        _ => return Ok(()),
    };
    if bucket.is_remote() { Ok(()) } else { expect_durable(view, &format!("the local bucket {bucket}")) }
}

fn expect_durable(view: &ClusterView, what: &str) -> Result<(), Refused> {
    match view.smap.targets.values().find(|target| target.is_ephemeral()) {
        Some(target) => Err(Refused::Invalid(format!(
            "{what} needs durable disks, but this cluster is a pure cache: {target} is ephemeral. Write through to a \
             remote bucket instead"
        ))),
        None => Ok(()),
    }
}

/// Fails with the reason if a node declares itself ephemeral, and the cluster cannot treat it so.
pub(crate) fn admit(view: &ClusterView, node: &Node) -> Result<(), String> {
    if !node.is_ephemeral() {
        return Ok(());
    }
    let why = if view.smap.node(node.id.as_str()).is_some_and(|known| !known.is_ephemeral()) {
        "it joined as a durable one: decommission it, and start it with empty directories".into()
    } else if let Some((bucket, rule)) = view.write_back.iter().next() {
        format!("{bucket}/{} has write-back: end it with `weir cache unset`", rule.prefix)
    } else if let Some((bucket, _)) = view.bmd.iter().find(|(one, _)| !one.is_remote() && !one.is_internal())
    {
        format!("the cluster has the local bucket {bucket}: copy its objects to an origin, and remove it")
    } else {
        return Ok(());
    };
    Err(format!("this target cannot be ephemeral, because {why}"))
}
