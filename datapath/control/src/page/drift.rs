//! Names the hosts whose security settings or origins differ from those of most hosts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use weir_ais::live::{Kind, NodeRow, Problem};

use super::faults::listed;
use super::problems::warning;

/// Most settings that are named.
const SETTINGS_MAX: usize = 64;

type Hosts<'n> = BTreeSet<&'n str>;

/// One problem for each group of hosts that differs. Silent nodes and earlier releases have problems of their own.
pub(super) fn find(nodes: &[NodeRow]) -> Vec<Problem> {
    let mut variants = BTreeMap::<_, Hosts<'_>>::new();
    for node in nodes.iter().filter(|node| !node.fingerprints.is_empty()) {
        // Unlike the host's name, this tells two processes on one host apart.
        variants.entry(&node.fingerprints).or_default().extend(node.address.rsplit('/').next());
    }
    let names = BTreeSet::from_iter(variants.keys().flat_map(|variant| variant.keys()));
    let differences = names.into_iter().filter_map(|name| {
        let mut by_value = BTreeMap::<_, Hosts<'_>>::new();
        for (variant, hosts) in &variants {
            by_value.entry(variant.get(name)).or_default().extend(hosts);
        }
        let mut groups = Vec::from_iter(by_value.into_values());
        groups.sort_by_key(|hosts| (hosts.len(), Reverse(hosts.first().copied())));
        let (most, others) = (groups.pop()?, Hosts::from_iter(groups.into_iter().flatten()));
        (!others.is_empty())
            .then(|| (format!("{} differs from that of {}", listed(&others), listed(&most)), name))
    });
    let mut by_hosts = BTreeMap::<_, Vec<&str>>::new();
    differences.take(SETTINGS_MAX).for_each(|(hosts, name)| by_hosts.entry(hosts).or_default().push(name));
    let problem = |(hosts, names): (String, Vec<&str>)| {
        warning(
            Kind::Configuration,
            format!("The configuration of {hosts} in: {}", names.join(", ")),
            "A request's result depends on the host that gets it. Make these settings equal, and restart the changed nodes",
        )
    };
    by_hosts.into_iter().map(problem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each node is a host's name, followed by its settings.
    fn check(nodes: &[&str], expected: &[&str]) {
        let row = |text: &&str| NodeRow {
            address: format!("https://{}", &text[..1]),
            fingerprints: BTreeMap::from_iter(
                text.split(' ')
                    .filter_map(|pair| pair.split_once('='))
                    .map(|(name, value)| (name.into(), value.into())),
            ),
            ..NodeRow::default()
        };
        let found = find(&Vec::from_iter(nodes.iter().map(row)));
        assert_eq!(
            Vec::from_iter(found.iter().map(|one| one.problem.replace("The configuration of ", ""))),
            expected
        );
    }

    #[test]
    fn the_minority_is_named_with_its_settings() {
        check(&["a x=1", "b x=1", "c"], &[]);
        check(&["a x=2", "a x=2", "b x=1 y=1", "c x=1 y=1"], &["a differs from that of b, c in: x, y"]);
        check(&["a x=1 y=2", "b x=2 y=1"], &["b differs from that of a in: x, y"]);
        check(
            &["a x=1 y=1", "b x=2", "c x=1"],
            &["a differs from that of b, c in: y", "b differs from that of a, c in: x"],
        );
    }
}
