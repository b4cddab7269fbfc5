//! Warns if the loss of one host could take all replicas of a protected object.

use weir_ais::live::{Kind, Problem};
use weir_cluster::{ClusterView, Hosts};

use super::problems::warning;

/// Most hosts that a warning names.
const NAMED_MAX: usize = 5;

pub(super) fn risk(view: &ClusterView) -> Option<Problem> {
    let (synced, wanted) = &view.bmd.replicas()?.domains;
    let hosts = Hosts::of(&view.smap);
    let shared = |domains| {
        let split = hosts.split_by(domains);
        let named = split.chunks(NAMED_MAX).next()?.join(", ");
        Some(format!(
            "Targets share a host but not a failure domain, so protected objects may be lost with {named}"
        ))
    };
    if let Some(problem) = shared(wanted) {
        return Some(warning(
            Kind::RedundancyAtRisk,
            problem,
            "Give all targets of a host the same `domain` in their configuration, and run systemctl restart weir. \
             After release 0.4.0, a target without that key takes its host",
        ));
    }
    if let Some(problem) = shared(synced) {
        return Some(warning(
            Kind::RedundancyAtRisk,
            problem,
            "The replicas are moving to other hosts: weir cluster wait",
        ));
    }
    let domain = wanted.stated(view.smap.targets.keys().next()?.as_str());
    (hosts.are_several() && wanted.sizes(view.smap.targets.keys()).len() == 1).then(|| {
        warning(
            Kind::RedundancyAtRisk,
            format!("All targets are in the failure domain {domain}, so protected objects may be lost with one host"),
            "Add a target in another domain. If this one has several hosts, remove `domain` and run systemctl restart weir, \
             or helm upgrade --set targetSpec.domainLabel=",
        )
    })
}
