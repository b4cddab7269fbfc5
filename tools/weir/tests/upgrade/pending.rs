//! A rolling upgrade with write-back. All changes stay pending throughout, because the origin refuses them.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use super::{replace, steadily};
use crate::nodes::{Cluster, Node, WEIR, content, output_of, weir_at};
use crate::origin::{Fault, FaultOrigin};

/// The acknowledged state of each key: its bytes, or `None` after a deletion.
#[derive(Default)]
struct Written {
    keys: BTreeMap<String, Option<Vec<u8>>>,
    rounds: u64,
}

impl Written {
    /// Creates, replaces and deletes objects through every node. Then reads and lists all keys.
    fn round(&mut self, cluster: &Cluster) {
        self.rounds += 1;
        let (round, ports) =
            (self.rounds, Vec::from_iter(cluster.running().map(|node| cluster.nodes[node].port)));
        for (at, port) in ports.iter().enumerate() {
            let bytes = content(round * 10 + at as u64, if at == 1 { 200_000 } else { 900 });
            self.change(*port, format!("run/{round}-{at}"), Some(bytes.clone()));
            self.change(*port, "run/latest".into(), Some(bytes));
        }
        self.change(ports[round as usize % ports.len()], format!("run/{}-0", round - 1), None);
        for ((key, bytes), port) in self.keys.iter().zip(ports.iter().cycle()) {
            let got = steadily(*port, &format!("GET /data/{key}"), &[], b"");
            assert_eq!(got.status, if bytes.is_some() { 200 } else { 404 }, "{key} in round {round}");
            assert!(bytes.as_ref().is_none_or(|bytes| *bytes == got.body), "{key} in round {round}");
        }
        for port in ports {
            let page = steadily(port, "GET /data?list-type=2", &[], b"").text();
            for (key, bytes) in &self.keys {
                assert_eq!(
                    page.contains(&format!("<Key>{key}</Key>")),
                    bytes.is_some(),
                    "{key} in round {round}: {page}"
                );
            }
        }
    }

    fn change(&mut self, port: u16, key: String, bytes: Option<Vec<u8>>) {
        let line = format!("{} /data/{key}", if bytes.is_some() { "PUT" } else { "DELETE" });
        let answer = steadily(port, &line, &[], bytes.as_deref().unwrap_or_default());
        assert!(answer.status < 300, "{line}: {}", answer.text());
        self.keys.insert(key, bytes);
    }
}

#[test]
#[ignore = "needs an older program: cargo xtask upgrade"]
fn an_upgrade_loses_no_pending_change() {
    let old = PathBuf::from(std::env::var_os("WEIR_OLD").expect("WEIR_OLD: the path of an older program"));
    let (dir, listener) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let mut cluster = Cluster::prepare(dir.path(), 3, 3, false, &[]);
    for node in &mut cluster.nodes {
        node.program.clone_from(&old);
        node.caches(listener.local_addr().unwrap().port());
    }
    let origin = FaultOrigin::on(listener);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.agreed(None);
    let port = cluster.nodes[1].port;
    let weir = |words: &str| output_of(weir_at(port).args(words.split(' ')));
    let set =
        steadily(port, "PUT /v1/cache", &[], br#"{"bucket":"s3://data","prefix":"run/","write_back":true}"#);
    assert_eq!(set.status, 200, "{}", set.text());
    origin.put("run/0-0", b"old");
    for kind in ["PUT", "DELETE"] {
        origin.fail(kind, &vec![Fault::Refuse(503, "ServiceUnavailable"); 100_000]);
    }

    let mut written = Written::default();
    written.round(&cluster);
    // Old and new gateways each meet old and new targets.
    for node in [3, 1, 4, 2, 0, 5] {
        replace(&mut cluster, node, Path::new(WEIR));
        written.round(&cluster);
        weir("cluster wait --timeout 180");
    }
    assert!(weir("cluster finalize").contains("already"));
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.agreed(None);
    written.round(&cluster);
    assert_eq!(origin.object("run/latest"), None);
    origin.heal();
    weir("flush s3://data/run/");
    for (key, bytes) in &written.keys {
        assert!(origin.object(key).map(|object| object.body.to_vec()) == *bytes, "{key}");
    }
}
