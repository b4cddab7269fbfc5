//! Exemptions from authentication. A gate that demands credentials still admits requests without one if they come from
//! a trusted network, or read an open route for monitoring.

use std::net::IpAddr;
use std::sync::Arc;

use weir_http::{Head, Method};
use weir_types::Access;

use crate::gate::trust::Entry;
use crate::gate::{fits, name_of, unchained};
use crate::grant::Principal;
use crate::rights::Rights;
use crate::sigv4::AccessKeys;
use crate::{AuthError, Denied, Grant, Network, TrustedProxies, forwarded};

/// A network whose requests need no credential. They count as requests of one user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TrustedNetwork {
    network: Network,
    user: Arc<str>,
    /// The rights of requests from the network. `None` means the rights that the cluster gives `user`.
    access: Option<Access>,
}

/// A route that may be open to everybody, for probes and monitoring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenRoute {
    /// `/v1/health`.
    Health,
    /// `/metrics`.
    Metrics,
}

/// The requests that need no credential.
#[derive(Clone, Default, Debug)]
pub(crate) struct Exempt {
    pub(crate) networks: Arc<[TrustedNetwork]>,
    /// Host names of this node, in lower case. A web page whose own name resolves to this node (DNS rebinding) sends a
    /// `Host` that is not among them.
    pub(crate) hosts: Arc<[String]>,
    pub(crate) routes: Arc<[OpenRoute]>,
}

impl TrustedNetwork {
    /// Reads a network such as `10.0.0.0/8`. Requests from it count as requests of `user`. They have the rights
    /// `access`, or else those of the cluster's user with this name.
    pub fn new(network: &str, user: &str, access: Option<Access>) -> Result<Self, AuthError> {
        // A prefix length of 0 is a mistake.
        let parsed = network.parse::<Network>().ok().filter(|parsed| parsed.prefix() > 0 && !user.is_empty());
        let network = parsed.ok_or_else(|| AuthError::Network { got: network.to_owned() })?;
        Ok(Self { network, user: user.into(), access })
    }

    /// Whether its clients gain nothing by counting as clients of `other`.
    fn covers(&self, other: &Self) -> bool {
        let is_superset = self.access.zip(other.access).is_some_and(|(own, other)| own.allows(other));
        self.user == other.user && (self.access == other.access || is_superset)
    }
}

/// Admits a request that reads one of these routes. Otherwise returns `denied`.
pub(crate) fn admit_open(head: &Head<'_>, routes: &[OpenRoute], denied: Denied) -> Result<Grant, Denied> {
    let route = match head.path {
        "/v1/health" => OpenRoute::Health,
        "/metrics" => OpenRoute::Metrics,
        _ => return Err(denied),
    };
    if !matches!(head.method, Method::Get | Method::Head) || !routes.contains(&route) {
        return Err(denied);
    }
    Ok(Grant::new(Principal::Anonymous, Rights::Everywhere(Access::SHOW_CLUSTER), unchained(head)?))
}

impl Exempt {
    /// Admits a request without a known credential, if its network or route is exempt. Otherwise returns `denied`.
    pub(crate) fn admit(
        &self,
        head: &Head<'_>,
        peer: IpAddr,
        proxies: &TrustedProxies,
        keys: &AccessKeys,
        denied: Denied,
    ) -> Result<Grant, Denied> {
        if let Some((number, network)) = self.network_of(peer)
            && !proxies.hides_client(peer)
            && forwarded::is_only_for(head, |client| {
                proxies.contains(client)
                    || self.network_of(client).is_some_and(|(_, own)| own.covers(network))
            })
        {
            self.refuse_pages(head)?;
            let users = keys.users().load();
            let rights = || match network.access {
                Some(access) => Rights::Everywhere(access),
                None => users.user(&network.user).cloned().unwrap_or(Rights::Everywhere(Access(0))),
            };
            let shared = || (Principal::Subject(network.user.clone()), rights());
            let (principal, rights) = keys.callers.of_network(&users, number, shared);
            return Ok(Grant::new(principal, rights, unchained(head)?));
        }
        match denied {
            Denied::Missing => admit_open(head, &self.routes, denied),
            _ => Err(denied),
        }
    }

    /// The entry of the configuration that admits this address.
    pub(crate) fn entry(&self, peer: IpAddr) -> Option<Entry> {
        let (_, network) = self.network_of(peer)?;
        Some(Entry::Network { user: network.user.to_string(), access: network.access.map(|access| access.0) })
    }

    /// The first network with this address, and its number.
    fn network_of(&self, address: IpAddr) -> Option<(usize, &TrustedNetwork)> {
        self.networks.iter().enumerate().find(|(_, trusted)| trusted.network.contains(address))
    }

    /// Refuses requests that a browser in the network sends for a web page of another site.
    fn refuse_pages(&self, head: &Head<'_>) -> Result<(), Denied> {
        let authority = head.host().unwrap_or_default();
        let host = name_of(authority);
        let is_own = host.parse::<IpAddr>().is_ok()
            || host.eq_ignore_ascii_case("localhost")
            || self.hosts.iter().any(|listed| fits(host, listed));
        if !is_own && !head.is_proxied {
            return Err(Denied::ForeignHost);
        }
        let is_same = |origin: &str| {
            origin.split_once("://").is_some_and(|(_, from)| from.eq_ignore_ascii_case(authority))
        };
        if head.headers("origin").all(is_same) { Ok(()) } else { Err(Denied::CrossSite) }
    }
}
