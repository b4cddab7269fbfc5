//! Encrypted connections give the same bytes whether this process or the kernel encrypts them.
//!
//! Without TLS in the kernel, only the first kind is tested. `cargo xtask machine` runs these tests on two kernels
//! that have it.

mod client;
mod ends;
mod plain;
#[path = "../../../../ci/skip.rs"]
mod skip;

use std::collections::HashSet;
use std::io::{Read, Write};
use std::net::Shutdown;

use ends::{BYTES_MAX, Ends, ORDERS, Order};
use rustls::SupportedCipherSuite;
use rustls::crypto::ring::cipher_suite::{
    TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384,
    TLS13_CHACHA20_POLY1305_SHA256,
};
use weir_conn::{ConnError, KernelTls};

/// The encrypted size of a key update: its 5 bytes, the record's type, and the tag.
const KEY_UPDATE_BYTES: usize = 5 + 1 + 16;

fn suites() -> [SupportedCipherSuite; 6] {
    [
        TLS13_AES_128_GCM_SHA256,
        TLS13_AES_256_GCM_SHA384,
        TLS13_CHACHA20_POLY1305_SHA256,
        TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ]
}

/// The kernel's TLS. `WEIR_KERNEL_TLS` says that it must be there: `new` if it replaces keys, otherwise `stable`.
fn kernel() -> Option<KernelTls> {
    let found = KernelTls::probe();
    if let Ok(kind) = std::env::var("WEIR_KERNEL_TLS") {
        assert_eq!(found.as_ref().unwrap().replaces_keys, kind == "new");
    }
    found.ok()
}

/// The ways to encrypt that this host can test: in user space (`None`), and in the kernel if it has TLS.
fn ways() -> impl Iterator<Item = Option<KernelTls>> {
    std::iter::once(None).chain(kernel().map(Some))
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn every_cipher_moves_every_size_in_every_way() {
    for kernel in ways() {
        for suite in suites() {
            let mut ends = Ends::new(suite, kernel);
            for len in [70_001, 1, 16_384, 16_385, BYTES_MAX] {
                for order in ORDERS {
                    ends.order(order, len);
                    ends.expect(len).unwrap();
                }
            }
            ends.client.conn.send_close_notify();
            ends.client.flush().unwrap();
            // This fails unless the server sends a `close_notify` too.
            assert_eq!(ends.client.read(&mut [0]).unwrap(), 0);
            let (is_offloaded, end) = ends.end();
            assert!(is_offloaded == kernel.is_some() && matches!(end, Err(ConnError::Closed)), "{end:?}");
        }
    }
}

#[test]
fn a_request_keeps_its_bytes_if_it_arrives_with_the_end_of_another() {
    for kernel in ways() {
        let mut ends = Ends::new(TLS13_AES_128_GCM_SHA256, kernel);
        // All of them fit into the sockets' buffers.
        let lens = [4_096, 1, 16_385, 8_187, 20_000];
        lens.iter().for_each(|len| ends.order(Order::Pieces, *len));
        lens.iter().for_each(|len| ends.expect(*len).unwrap());
    }
}

#[test]
fn a_refused_socket_stays_in_user_space() {
    if kernel().is_none() {
        let claimed = KernelTls { has_chacha: true, replaces_keys: true, records_max: 1 << 24 };
        let mut ends = Ends::new(TLS13_AES_128_GCM_SHA256, Some(claimed));
        ends.order(Order::Echo, 70_001);
        ends.expect(70_001).unwrap();
        assert!(!ends.end().0);
    }
}

#[test]
fn a_cipher_that_the_kernel_lacks_stays_in_user_space() {
    let kernel = kernel().map(|kernel| KernelTls { has_chacha: false, ..kernel });
    for suite in [TLS13_CHACHA20_POLY1305_SHA256, TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256] {
        let mut ends = Ends::new(suite, kernel);
        ends.order(Order::File, 70_001);
        ends.expect(70_001).unwrap();
        assert!(!ends.end().0);
    }
}

#[test]
fn no_nonce_of_tls_1_2_is_used_twice() {
    for kernel in ways() {
        let mut ends = Ends::new(TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, kernel);
        for _ in 0..10 {
            ends.order(Order::Two, 100);
            ends.expect(100).unwrap();
        }
        // The ten answers and the Finished message before them begin with their nonces.
        let nonces: HashSet<_> = ends.records().iter().rev().take(11).map(|record| &record[..8]).collect();
        assert_eq!(nonces.len(), 11);
    }
}

#[test]
fn the_last_answer_is_whole_when_the_server_closes_a_full_socket() {
    for kernel in ways() {
        for (order, len) in ORDERS[1..5].iter().flat_map(|order| (8..16).map(|n| (*order, n * 16_000))) {
            let mut ends = Ends::new(TLS13_AES_128_GCM_SHA256, kernel);
            ends.order(Order::Two, 1);
            ends.expect(1).unwrap();
            ends.order(order, len);
            ends.client.conn.send_close_notify();
            ends.client.flush().unwrap();
            let mut all = Vec::new();
            // The client is slower than the server, so the last send meets a full socket.
            let end = loop {
                match (&mut ends.client).take(16 << 10).read_to_end(&mut all) {
                    Ok(1..) => std::thread::sleep(std::time::Duration::from_millis(10)),
                    end => break end,
                }
            };
            let is_whole = end.is_ok() && all == ends::content()[..len];
            assert!(is_whole, "{kernel:?}, {order:?}: {} of {len} bytes, {end:?}", all.len());
        }
    }
}

#[test]
fn the_client_may_replace_the_keys() {
    for kernel in ways() {
        let mut ends = Ends::new(TLS13_AES_128_GCM_SHA256, kernel);
        // The first update leaves together with the last message of the handshake.
        ends.client.conn.write_tls(&mut ends.client.sock).unwrap();
        while ends.client.conn.is_handshaking() {
            ends.client.conn.read_tls(&mut ends.client.sock).unwrap();
            ends.client.conn.process_new_packets().unwrap();
        }
        if kernel.is_some_and(|kernel| !kernel.replaces_keys) {
            ends.client.conn.refresh_traffic_keys().unwrap();
            let error = ends.expect(1).unwrap_err().to_string();
            assert!(error.contains("UnexpectedMessage"), "{error}");
            continue;
        }
        for order in ORDERS.repeat(2) {
            ends.client.conn.refresh_traffic_keys().unwrap();
            ends.order(order, 70_001);
            ends.expect(70_001).unwrap();
        }
        // rustls asks for an update in return each time.
        assert_eq!(ends.records().iter().filter(|record| record.len() == KEY_UPDATE_BYTES).count(), 12);
    }
}

#[test]
fn no_key_encrypts_too_many_records() {
    let Some(kernel) = kernel().map(|kernel| KernelTls { records_max: 512, ..kernel }) else {
        return skip::skip("needs TLS in the kernel: cargo xtask machine runs it");
    };
    for suite in [TLS13_AES_128_GCM_SHA256, TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256] {
        for order in ORDERS {
            let mut ends = Ends::new(suite, Some(kernel));
            // 20 MiB are 1,280 records or more.
            let answered = (0..20).take_while(|_| {
                ends.order(order, BYTES_MAX);
                ends.expect(BYTES_MAX).is_ok()
            });
            let answered = answered.count();
            let records = ends.records();
            let most = records.split(|record| record.len() == KEY_UPDATE_BYTES).map(<[_]>::len).max();
            assert!(most <= Some(512), "{order:?}: {most:?}");
            let goes_on = kernel.replaces_keys && suite.tls13().is_some();
            assert!(answered > 0 && (answered == 20) == goes_on, "{order:?}: {answered}");
            // Without a new key, the server closes between two answers.
            assert_eq!(ends.end().1.is_ok(), !goes_on, "{order:?}");
        }
    }
}

#[test]
fn a_key_may_be_replaced_between_a_head_and_its_body() {
    let Some(kernel) = kernel().filter(|kernel| kernel.replaces_keys) else {
        return skip::skip("needs a kernel that replaces TLS keys: cargo xtask machine runs it");
    };
    // The key is replaced every 15 sends, and each answer takes two. So every second key update falls between a head
    // and its body.
    let mut ends = Ends::new(TLS13_AES_128_GCM_SHA256, Some(KernelTls { records_max: 20, ..kernel }));
    for _ in 0..40 {
        ends.order(Order::HeadFirst, 100);
        ends.expect(100).unwrap();
    }
    assert!(ends.records().iter().filter(|record| record.len() == KEY_UPDATE_BYTES).count() >= 4);
}

#[test]
fn a_forged_record_ends_the_connection() {
    for kernel in ways() {
        let mut ends = Ends::new(TLS13_AES_128_GCM_SHA256, kernel);
        ends.order(Order::Two, 1);
        ends.expect(1).unwrap();
        ends.client.sock.write_all(&[&[23, 3, 3, 0, 22][..], &[1; 22]].concat()).unwrap();
        ends.client.sock.socket.shutdown(Shutdown::Write).unwrap();
        assert!(ends.expect(1).is_err());
        let end = ends.end().1;
        assert!(matches!(end, Err(ConnError::Tls(_) | ConnError::Io(_))), "{end:?}");
    }
}
