//! Reports the token issuers whose signing keys some nodes cannot fetch.

use std::collections::{BTreeMap, BTreeSet};

use weir_ais::live::{Kind, Problem};

use super::faults::listed;
use super::live::Live;
use super::problems::critical;

/// One problem for each issuer, with the reason of its first host.
pub(super) fn find(live: &Live) -> Vec<Problem> {
    let mut issuers = BTreeMap::new();
    for node in &live.nodes {
        for (issuer, why) in &node.unreachable_issuers {
            issuers.entry(issuer).or_insert((why, BTreeSet::new())).1.insert(node.host.as_str());
        }
    }
    let problem = |(issuer, (why, hosts))| {
        critical(
            Kind::IssuerDown,
            format!("The signing keys of {issuer} cannot be fetched on {}: {why}", listed(&hosts)),
            "Check the provider, and its ca and proxy in auth.providers. Logins fail an hour after the last fetch",
        )
    };
    issuers.into_iter().map(problem).collect()
}
