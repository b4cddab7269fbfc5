//! Tells connections within this host from those that cross a network.

use std::net::IpAddr;

use weir_ring::{Fd, sys};

/// Whether the other end of a connection is on this host, so that no network card carries its bytes.
pub fn is_on_this_host(sock: &Fd) -> bool {
    match (sys::peer_address(sock), sys::local_address(sock)) {
        (Ok(peer), Ok(own)) => is_same_host(peer.ip(), own.ip()),
        _ => false,
    }
}

fn is_same_host(peer: IpAddr, own: IpAddr) -> bool {
    peer == own || peer.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_the_own_address_are_this_host() {
        for (peer, own, expected) in [
            ("127.0.0.1", "127.0.0.2", true),
            ("::ffff:127.0.0.1", "::ffff:127.0.0.2", true),
            ("192.0.2.1", "192.0.2.1", true),
            ("192.0.2.2", "192.0.2.1", false),
            ("2001:db8::2", "2001:db8::1", false),
        ] {
            assert_eq!(is_same_host(peer.parse().unwrap(), own.parse().unwrap()), expected, "{peer}");
        }
    }
}
