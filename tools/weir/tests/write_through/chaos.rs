//! Clients write, delete and read the same names through all nodes, while the origin fails and targets are killed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::nodes::{Cluster, During, ask, content, repeat, until};
use crate::origin::Fault::{self, *};
use crate::origin::FaultOrigin;

const NAMES: u64 = 12;
const FAULTS: [Fault; 8] = [
    Refuse(403, "AccessDenied"),
    Refuse(412, "PreconditionFailed"),
    Refuse(500, "InternalError"),
    RefuseEarly(503, "ServiceUnavailable"),
    RefuseAndReset(400, "RequestTimeout"),
    Lose,
    Drop,
    Serve,
];

/// Sends one random request. Returns whether it succeeded.
fn act(ports: &[u16], round: u64, chance: &mut StdRng) -> bool {
    let (port, name) = (*ports.choose(chance).unwrap(), chance.random_range(0..NAMES));
    let (method, size) =
        *[("PUT", 100), ("PUT", 300_000), ("DELETE", 0), ("GET", 0), ("GET", 0)].choose(chance).unwrap();
    let answer =
        ask(port, &format!("{method} /s3/remote/{round}-{name}"), &[], &content(chance.random(), size));
    answer.is_some_and(|answer| answer.status < 300)
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn no_copy_differs_from_the_origin_after_chaos() {
    let (origin, dir) = (FaultOrigin::start(), tempfile::tempdir().unwrap());
    let origins =
        format!("[[origins]]\nprovider = 's3'\ncredentials = 'anonymous'\nendpoint = '{}'", origin.url());
    std::fs::write(dir.path().join("weir.toml"), origins).unwrap();
    let mut cluster = Cluster::start(dir.path(), 1, 2, false);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    crate::nodes::set_default_ttl(ports[0]);
    let mut from_copies = 0;
    for round in 0..if std::env::var_os("WEIR_NIGHT").is_some() { 60 } else { 4 } {
        let (over, done) = (AtomicBool::new(false), AtomicU64::new(0));
        let mut chance = StdRng::seed_from_u64(round);
        for kind in ["PUT", "DELETE"] {
            let faults = (0..40).flat_map(|_| [Serve, Serve, *FAULTS.choose(&mut chance).unwrap()]);
            origin.fail(kind, &faults.collect::<Vec<_>>());
        }
        let victim = 1 + round as usize % 2;
        std::thread::scope(|scope| {
            for _ in 0..4 {
                let (ports, over, done, mut chance) = (&ports, &over, &done, StdRng::from_rng(&mut chance));
                scope.spawn(move || {
                    for _ in (0..1000).take_while(|_| !over.load(Relaxed)) {
                        done.fetch_add(act(ports, round, &mut chance).into(), Relaxed);
                    }
                });
            }
            until("clients make progress", || (done.load(Relaxed) > 60).then_some(()));
            // Stop the clients first, so that no later write hides an outdated copy that the kill leaves behind.
            over.store(true, Relaxed);
            cluster.nodes[victim].kill();
            cluster.nodes[victim].start();
        });
        origin.heal();
        cluster.agreed(None);
        for name in (0..NAMES).map(|name| format!("{round}-{name}")) {
            // A write of the killed target may take effect at any time. Read again if one did during the comparison.
            let (read, stored, is_copy) = until("the origin is at rest", || {
                let (reads, changes) = (origin.count("GET"), origin.changes());
                let line = format!("GET /s3/remote/{name}");
                let read = repeat(During::Change, &line, || cluster.ask(0, &line, &[], b""));
                let (stored, is_copy) =
                    (origin.object(&name).map(|object| object.body), origin.count("GET") == reads);
                (origin.changes() == changes).then_some((read, stored, is_copy))
            });
            assert!(
                (read.status != 404).then_some(&read.body) == stored.as_ref(),
                "{name}, after a kill of n{victim}: the origin has {:?} bytes. From a copy: {is_copy}\n{}",
                stored.as_ref().map(Vec::len),
                read.head
            );
            from_copies += usize::from(is_copy);
        }
    }
    assert!(from_copies > 0, "the test has compared no copy");
}
