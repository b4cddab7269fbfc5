//! Finds the client behind the reverse proxies that a node trusts (docs/decisions/0109-proxies.md).

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_http::Head;

use crate::{Network, forwarded};

/// The address of a client that its proxy does not name. The proxy's own address could satisfy a policy.
const UNKNOWN: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The setting `auth.trusted_proxies`.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(try_from = "Vec<Network>", into = "Vec<Network>")]
pub struct TrustedProxies(Arc<[Network]>);

/// Where a request comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Source {
    /// The client's address.
    pub address: IpAddr,
    /// Whether the client's own connection has TLS.
    pub is_secure: bool,
    /// Whether a trusted proxy has forwarded it. The client may then be unable to reach any node.
    pub is_forwarded: bool,
}

impl TrustedProxies {
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(address))
    }

    /// Whether anybody could be behind this address of a [`Source`].
    pub(crate) fn hides_client(&self, address: IpAddr) -> bool {
        address == UNKNOWN || self.contains(address)
    }

    pub(crate) fn source(&self, head: &Head<'_>, peer: IpAddr, has_tls: bool) -> Source {
        if !self.contains(peer) || !forwarded::has_proxy(head) {
            return Source { address: peer.to_canonical(), is_secure: has_tls, is_forwarded: false };
        }
        let list = |name: &'static str| head.headers(name).flat_map(|list| list.split(','));
        // Each proxy appends its peer. So the client may have written all entries before the last untrusted one.
        let hops = list("x-forwarded-for").map(|hop| forwarded::address(hop).unwrap_or(UNKNOWN));
        let client =
            hops.reduce(|client, hop| if hop != UNKNOWN && self.contains(hop) { client } else { hop });
        let schemes = list("x-forwarded-proto").map(|scheme| scheme.trim().eq_ignore_ascii_case("https"));
        Source {
            address: client.unwrap_or(UNKNOWN).to_canonical(),
            is_secure: schemes.reduce(|all, one| all && one).unwrap_or(false),
            is_forwarded: true,
        }
    }
}

impl TryFrom<Vec<Network>> for TrustedProxies {
    type Error = String;

    fn try_from(networks: Vec<Network>) -> Result<Self, String> {
        match networks.iter().find(|network| network.prefix() == 0) {
            Some(all) => {
                Err(format!("expected only the proxies, got {all}: every client could claim any address"))
            }
            None => Ok(Self(networks.into())),
        }
    }
}

impl From<TrustedProxies> for Vec<Network> {
    fn from(proxies: TrustedProxies) -> Self {
        proxies.0.to_vec()
    }
}

#[cfg(test)]
mod tests {
    use weir_http::{HeaderSlots, parse_head};
    use weir_types::Access;

    use super::*;
    use crate::{Arrival, Credentials, Gate, Secret, TrustedNetwork};

    /// The source of a request over TLS, and whether the trusted network 10.0.0.0/8 admits it.
    fn judge(peer: &str, fields: &str) -> (Source, bool) {
        let network = TrustedNetwork::new("10.0.0.0/8", "lab", Some(Access::ALL)).unwrap();
        let gate = Gate::new(Credentials { token_key: Some(Secret::new([1; 32])), ..Default::default() })
            .unwrap()
            .with_exempt(vec![network], Vec::new(), [])
            .with_proxies(vec!["10.9.0.0/24".parse().unwrap()].try_into().unwrap());
        let text = format!("GET / HTTP/1.1\r\nHost: localhost\r\n{fields}\r\n\r\n");
        let mut slots = HeaderSlots::default();
        let (head, _) = parse_head(text.as_bytes(), &mut slots).unwrap().unwrap();
        let source = gate.source(&head, peer.parse().unwrap(), true);
        (source, gate.admit(&head, &Arrival { peer: source.address, now: 0 }).is_ok())
    }

    #[test]
    fn the_client_is_the_last_hop_that_is_no_trusted_proxy() {
        for (peer, fields, client, is_admitted) in [
            ("10.9.0.1", "X-Forwarded-For: 10.0.0.1", "10.0.0.1", true),
            ("::ffff:10.9.0.1", "X-Forwarded-For: ::ffff:10.0.0.1,10.9.0.2:80", "10.0.0.1", true),
            ("10.9.0.1", "X-Forwarded-For: [2001:db8::1]:80", "2001:db8::1", false),
            ("10.9.0.1", "X-Forwarded-For: 10.0.0.1, 192.0.2.1", "192.0.2.1", false),
            ("10.9.0.1", "X-Forwarded-For: 10.0.0.1\r\nX-Forwarded-For: 192.0.2.1", "192.0.2.1", false),
            // An unlisted proxy in the trusted network lends no permission.
            ("10.9.0.1", "X-Forwarded-For: 192.0.2.1, 10.0.0.1", "10.0.0.1", false),
            ("10.9.0.1", "X-Forwarded-For: 10.0.0.1, unknown", "0.0.0.0", false),
            ("10.9.0.1", "X-Real-IP: 10.0.0.1\r\nForwarded: for=10.0.0.1", "0.0.0.0", false),
            ("10.9.0.1", "X-Forwarded-For: 10.9.0.2", "10.9.0.2", false),
            ("10.9.0.1", "Accept: */*", "10.9.0.1", false),
            ("192.0.2.1", "X-Forwarded-For: 10.0.0.1", "192.0.2.1", false),
        ] {
            let (source, admitted) = judge(peer, fields);
            assert_eq!((&*source.address.to_string(), admitted), (client, is_admitted), "{peer} {fields}");
        }
    }

    #[test]
    fn a_forwarded_request_is_secure_only_if_every_proxy_says_so() {
        for (schemes, is_secure) in
            [("HTTPS", true), ("https, https", true), ("https, http", false), ("", false)]
        {
            assert_eq!(judge("10.9.0.1", &format!("X-Forwarded-Proto: {schemes}")).0.is_secure, is_secure);
        }
        assert!(!judge("10.9.0.1", "X-Forwarded-For: 10.0.0.1").0.is_secure);
        assert!(judge("10.0.0.1", "X-Forwarded-Proto: http").0.is_secure);
    }

    #[test]
    fn the_whole_internet_is_no_proxy() {
        assert!(TrustedProxies::try_from(vec!["::/0".parse().unwrap()]).is_err());
    }
}
