//! `weir serve` as a process: how it distributes connections, what a panic affects, and how it ends.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::Command;

use crate::nodes;
use crate::nodes::{Connection, Process, READY, Single, connect, free_ports, weir_command};

/// A running node. It is killed when dropped.
struct Node {
    process: Process,
    port: u16,
}

impl Node {
    fn start(dir: &Path, shards: usize) -> Self {
        let port = free_ports(1);
        let mut command = Single { shards, is_lean: false, ..Single::new(dir, port) }.command();
        Self::run(command.env("WEIR_INJECTED", "panic"), port, dir)
    }

    fn run(command: &mut Command, port: u16, dir: &Path) -> Self {
        // Standard error goes to a file, because the panics that the tests provoke would look like failures.
        Self { process: Process::logged(command, &dir.join("said")).ready(port), port }
    }

    fn client(&self) -> Connection {
        Connection::open(self.port)
    }
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    nodes::until(what, || holds().then_some(()));
}

impl Connection {
    fn status(&mut self, line: &str, body: &[u8]) -> u16 {
        self.ask(line, &[], body).unwrap().status
    }

    /// Sends three of the six bytes of an upload. `100 Continue` proves that the node has begun the request.
    fn put_half(&mut self, path: &str) {
        self.send(&format!("PUT {path}"), &["Content-Length: 6", "Expect: 100-continue"]).unwrap();
        assert_eq!(self.answer("PUT").unwrap().status, 100);
        self.write(b"hal").unwrap();
    }

    /// The values of a counter, one per shard.
    fn metric(&mut self, name: &str) -> Vec<u64> {
        let text = self.ask("GET /metrics", &[], b"").unwrap().text();
        let lines = text.lines().filter(|l| l.starts_with(&format!("{name}{{")));
        lines.map(|l| l.rsplit_once(' ').unwrap().1.parse().unwrap()).collect()
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn connections_go_to_the_shard_with_the_fewest() {
    for shards in [1, 4] {
        let dir = tempfile::tempdir().unwrap();
        let node = Node::start(dir.path(), shards);
        let mut asking = node.client();
        // The node may still count the connections that asked whether it is ready.
        until("only one is left", || asking.metric("weir_connections").iter().sum::<u64>() == 1);
        for total in [2, 9, 40, 101] {
            let others: Vec<_> = (1..total).map(|_| node.client()).collect();
            let mut counts = Vec::new();
            until("every connection is counted", || {
                counts = asking.metric("weir_connections");
                counts.iter().sum::<u64>() == total
            });
            let spread = counts.iter().max().unwrap() - counts.iter().min().unwrap();
            assert!(counts.len() == shards && spread <= 1, "{total} connections: {counts:?}");
            drop(others);
            until("they are gone", || asking.metric("weir_connections").iter().sum::<u64>() == 1);
        }
    }
}

#[cfg(debug_assertions)]
#[test]
#[ignore = "slow: cargo xtask test"]
fn a_panic_costs_its_own_connection() {
    for shards in [1, 4] {
        let dir = tempfile::tempdir().unwrap();
        let node = Node::start(dir.path(), shards);
        let mut others: Vec<_> = (0..8).map(|_| node.client()).collect();
        assert_eq!(others[0].status("PUT /kept", b""), 200);
        for (n, other) in others.iter_mut().enumerate() {
            other.send(&format!("PUT /kept/{n}"), &["Content-Length: 6"]).unwrap();
            other.write(b"hal").unwrap();
        }
        for panics in 1..=3 {
            let mut victim = node.client();
            assert!(victim.ask("GET /kept/0", &["x-weir-injected: panic"], b"").is_err(), "it was answered");
            assert_eq!(node.client().status(READY, b""), 200, "not accepting");
            let count = || node.client().metric("weir_panics_total").iter().sum::<u64>();
            until("the panic is counted", || count() == panics);
        }
        for (n, other) in others.iter_mut().enumerate() {
            other.write(b"ves").unwrap();
            assert_eq!(other.answer("PUT").unwrap().status, 200, "an upload beside the panics");
            assert_eq!(other.ask(&format!("GET /kept/{n}"), &[], b"").unwrap().body, b"halves");
        }
        // The balancing of connections must notice that these connections have ended.
        let mut asking = others.pop().unwrap();
        drop(others);
        until("all are counted out", || asking.metric("weir_connections").iter().sum::<u64>() == 1);
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn sigterm_answers_what_is_under_way() {
    for shards in [1, 4] {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Node::start(dir.path(), shards);
        node.process.signal("HUP");
        let mut idle = node.client();
        assert_eq!(idle.status("PUT /drained", b""), 200, "SIGHUP does not end a service");
        let large = vec![7; 20 << 20];
        assert_eq!(idle.status("PUT /drained/large", &large), 200);
        let mut puts: Vec<_> = (0..8).map(|_| node.client()).collect();
        for (n, put) in puts.iter_mut().enumerate() {
            put.put_half(&format!("/drained/{n}"));
        }
        // The client does not read the answer yet, so it stays in progress as long as the test needs.
        let mut get = node.client();
        get.send("GET /drained/large", &[]).unwrap();
        get.begin(0).unwrap();
        node.process.signal("TERM");
        until("new connections are refused", || connect(node.port).is_err());
        for put in &mut puts {
            put.write(b"ves").unwrap();
            assert_eq!(put.answer("PUT").unwrap().status, 200, "an upload under way is answered");
        }
        let body = get.answer("GET").expect("a download under way is finished").body;
        assert!(body == large, "{} bytes of a download", body.len());
        assert!(node.process.ended().success());
        let again = Node::start(dir.path(), shards);
        assert_eq!(again.client().ask("GET /drained/3", &[], b"").unwrap().body, b"halves");
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_drain_is_bounded() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("weir.toml");
    let port = free_ports(1);
    let text = format!(
        "dir = {0:?}\nmountpaths = [{1:?}]\nlisten = \"127.0.0.1:{port}\"\ndrain_seconds = 1\nshards = 1\n",
        dir.path().join("node"),
        dir.path().join("mp1"),
    );
    std::fs::write(&config, text).unwrap();
    let mut command = weir_command();
    command.args(["serve", "--log", "error", "--config"]).arg(&config);
    let mut node = Node::run(&mut command, port, dir.path());
    assert_eq!(node.client().status("PUT /stuck", b""), 200);
    let mut stuck = node.client();
    stuck.put_half("/stuck/o");
    node.process.signal("TERM");
    assert!(node.process.ended().success());
    assert!(stuck.answer("PUT").is_err());
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn root_runs_a_node_as_the_owner_of_its_directory() {
    const NOBODY: u32 = 65_534;
    if !nix::unistd::geteuid().is_root() {
        return crate::skip::skip("it needs root");
    }
    // The owners of `dir` and of the disk, and the user that must run the node.
    for (of_dir, of_disk, expected) in [(NOBODY, NOBODY, NOBODY), (NOBODY, 0, 0), (0, NOBODY, 0)] {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(1));
        let at = |name| dir.path().join(name);
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        for (name, owner) in [("node", of_dir), ("mp1", of_disk)] {
            fs::create_dir(at(name)).and_then(|()| chown(at(name), Some(owner), None)).unwrap();
        }
        // The build may be in a directory that only root can enter.
        fs::hard_link(nodes::WEIR, at("weir"))
            .or_else(|_| fs::copy(nodes::WEIR, at("weir")).map(drop))
            .unwrap();
        let mut command = nodes::command_of(at("weir"));
        command.args(Single::new(dir.path(), port).command().get_args());
        let _node = Node::run(&mut command, port, dir.path());
        for name in ["node/lock", "node/control", "mp1/.weir"] {
            assert_eq!(at(name).metadata().unwrap().uid(), expected, "{name}");
        }
    }
}
