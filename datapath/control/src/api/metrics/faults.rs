//! Metrics that name a faulty host, disk or link.

use weir_cluster::ClusterView;
use weir_http::prometheus::{Kind, Metrics};
use weir_work::MountpathFacts;

use crate::core::ControlCore;

/// A series about another node exists only during its fault, or their number would be the square of the cluster's size.
pub(super) fn figures(out: &mut Metrics, core: &ControlCore, view: &ClusterView, disks: &[MountpathFacts]) {
    let health = core.health(view);
    out.gauge(
        "weir_has_lease",
        "Whether this node holds a lease, and so may write.",
        u8::from(health.has_lease),
    );
    out.gauge(
        "weir_clock_skew_seconds",
        "How far this node's clock is ahead of the cluster's; negative if it is behind.",
        crate::clock::clocks(view).own_skew_ms() as f64 / 1000.0,
    );
    out.begin("weir_disk_stalled", Kind::Gauge, "Whether the disk has an overdue operation.");
    for disk in disks {
        out.sample(
            &[("mountpath", &disk.path)],
            u8::from(health.symptoms.stalled_disks.contains(&disk.path)),
        );
    }
    out.begin("weir_node_fault", Kind::Gauge, "A running node that the leader has marked as faulty.");
    for node in view.smap.gateways.values().chain(view.smap.targets.values()) {
        if let Some(fault) = node.fault() {
            out.sample(&[("node", &node.id), ("host", &node.host()), ("fault", &fault.as_str())], 1);
        }
    }
    out.begin(
        "weir_peer_unreachable",
        Kind::Gauge,
        "A port of a running target that this node cannot reach.",
    );
    let data = health.symptoms.unreachable.iter().map(|id| (id, "data"));
    for (id, port) in data.chain(health.broken_control_links.iter().map(|id| (id, "control"))) {
        if let Some(target) =
            view.smap.targets.get(id).filter(|node| node.is_here() || node.fault().is_some())
        {
            out.sample(&[("node", id), ("host", &target.host()), ("port", &port)], 1);
        }
    }
    out.begin("weir_quorum_at_risk", Kind::Gauge, "A failure domain whose loss would take the quorum.");
    if let Some(domain) = core.raft.quorum_domain() {
        out.sample(&[("domain", &domain)], 1);
    }
}
