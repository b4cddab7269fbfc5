//! Decides which addresses a download may contact. A URL comes from a user, and must not open the way to
//! services that trust this host or its network.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

/// The addresses that a download may contact. Each value includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub enum Reach {
    /// Addresses of the public internet.
    #[default]
    Public,
    /// Addresses of private networks.
    Private,
    /// This host, and its own network segment.
    Host,
}

/// Addresses at which clouds give credentials to their machines. No URL may lead there.
const CREDENTIALS: [IpAddr; 6] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254)),
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 2)),
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 23)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
];

impl Reach {
    /// Whether a download with this reach may contact the address.
    pub fn allows(self, address: IpAddr) -> bool {
        let address = plain(address);
        !CREDENTIALS.contains(&address) && needed(address).is_some_and(|needed| needed <= self)
    }
}

/// The IPv4 address inside an IPv6 address that stands for one: mapped, translated (NAT64) or tunnelled
/// (6to4).
fn plain(address: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = address else { return address };
    let s = v6.segments();
    let pair = |high: u16, low: u16| IpAddr::V4(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)));
    match s {
        [0, 0, 0, 0, 0, 0xffff, high, low] | [0x64, 0xff9b, 0, 0, 0, 0, high, low] => pair(high, low),
        // `::` and `::1` do not stand for IPv4 addresses.
        [0, 0, 0, 0, 0, 0, 0, 0 | 1] => address,
        [0, 0, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => pair(high, low),
        _ => address,
    }
}

/// The smallest reach that includes the address. `None` if no download may contact the address.
fn needed(address: IpAddr) -> Option<Reach> {
    let is_host = match address {
        IpAddr::V4(v4) => v4.is_loopback() || v4.is_link_local() || v4.octets()[0] == 0,
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unspecified() || v6.is_unicast_link_local(),
    };
    let is_private = match address {
        // Also private: 100.64/10 (carrier-grade NAT), 198.18/15 (benchmarks), 192.0.0/24 (protocol assignments).
        IpAddr::V4(v4) => match v4.octets() {
            [100, second, ..] => second & 0xc0 == 64,
            [198, 18 | 19, ..] | [192, 0, 0, _] => true,
            _ => v4.is_private(),
        },
        // fec0::/10 is the deprecated site-local range.
        IpAddr::V6(v6) => v6.is_unique_local() || v6.segments()[0] & 0xffc0 == 0xfec0,
    };
    let is_nowhere = match address {
        IpAddr::V4(v4) => v4.octets()[0] >= 224,
        IpAddr::V6(v6) => v6.is_multicast(),
    };
    match (is_nowhere, is_host, is_private) {
        (true, ..) => None,
        (_, true, _) => Some(Reach::Host),
        (_, _, true) => Some(Reach::Private),
        _ => Some(Reach::Public),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_the_reach_that_they_need() {
        let check = |text: &str, expected: Option<Reach>| {
            let address = text.parse().unwrap();
            let all = [Reach::Public, Reach::Private, Reach::Host];
            let least = all.into_iter().find(|reach| reach.allows(address));
            assert_eq!(least, expected, "{text}");
        };
        for public in
            ["8.8.8.8", "100.63.0.1", "100.128.0.1", "172.32.0.1", "2606:4700::1111", "::ffff:8.8.8.8"]
        {
            check(public, Some(Reach::Public));
        }
        for private in [
            "10.0.0.1",
            "172.16.9.9",
            "192.168.1.1",
            "100.64.0.1",
            "198.19.0.1",
            "fd12::1",
            "fec0::1",
            "::ffff:10.0.0.1",
            "64:ff9b::a00:1",
            "2002:a00:1::",
        ] {
            check(private, Some(Reach::Private));
        }
        for host in [
            "127.0.0.1",
            "127.9.9.9",
            "0.0.0.0",
            "169.254.1.1",
            "::1",
            "::",
            "fe80::1",
            "::ffff:127.0.0.1",
            "::7f00:1",
        ] {
            check(host, Some(Reach::Host));
        }
        for never in [
            "169.254.169.254",
            "169.254.170.2",
            "::ffff:169.254.169.254",
            "64:ff9b::a9fe:a9fe",
            "fd00:ec2::254",
            "224.0.0.1",
            "255.255.255.255",
            "ff02::1",
        ] {
            check(never, None);
        }
    }
}
