//! A cluster that grows and shrinks, and the clients that use it meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use serde_json::Value;

use super::{BUCKET, body, delete, put, read};
use crate::nodes::{Answer, Cluster, During, Node, free_ports, until};

/// A cluster with objects of version 1. The test can add nodes to it.
pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) dir: tempfile::TempDir,
    pub(crate) seeds: Vec<u16>,
    pub(crate) objects: usize,
}

impl World {
    pub(crate) fn new(targets: usize, objects: usize) -> Self {
        Self::with(targets, objects, &[], |_| {})
    }

    /// Like [`Self::new`], with additional mountpaths. `see_to` prepares the bucket.
    pub(crate) fn with(
        targets: usize,
        objects: usize,
        mountpaths: &[&str],
        see_to: impl FnOnce(&Cluster),
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = Cluster::start_with(dir.path(), 1, targets, false, mountpaths);
        let seeds = vec![cluster.nodes[0].port + cluster.nodes.len() as u16];
        cluster.create(0, BUCKET);
        see_to(&cluster);
        for object in 0..objects {
            put(During::Calm, cluster.nodes[1 + object % targets].port, object, 1);
        }
        Self { cluster, dir, seeds, objects }
    }

    /// Starts a new target.
    pub(crate) fn add(&mut self) -> usize {
        self.add_with(&[])
    }

    /// Like [`Self::add`], with additional mountpaths.
    pub(crate) fn add_with(&mut self, mountpaths: &[&str]) -> usize {
        self.add_as("target", mountpaths)
    }

    /// Starts a new node with this role.
    pub(crate) fn add_as(&mut self, role: &str, mountpaths: &[&str]) -> usize {
        let i = self.cluster.nodes.len();
        let port = free_ports(3);
        let secret = self.dir.path().join("secret");
        let ports = [port, port + 1, port + 2];
        let mut node = Node::new(self.dir.path(), &format!("n{i}"), role, ports, &self.seeds, &secret);
        mountpaths.iter().for_each(|mountpath| node.also(mountpath));
        node.start();
        self.cluster.nodes.push(node);
        i
    }

    pub(crate) fn json(&self, line: &str, body: &[u8]) -> Option<Value> {
        let answer = self.cluster.ask(0, line, &[], body).filter(|a| a.status == 200)?;
        serde_json::from_slice(&answer.body).ok()
    }

    /// Waits until the node's target is on the map with these flags, and not away. Returns its ID.
    pub(crate) fn target(&self, node: usize, flags: u64) -> String {
        let port = self.cluster.nodes[node].port.to_string();
        until("the target is on the map", || {
            let map = self.json("GET /v1/cluster?what=smap", b"")?;
            let is =
                |t: &&Value| t["public_net"]["daemon_port"].as_str() == Some(&port) && t["flags"] == flags;
            // The flags do not show that a target is away.
            let mut here = map["tmap"].as_object()?.values().filter(|t| t["silent_since"].is_null());
            here.find(is)?["daemon_id"].as_str().map(str::to_owned)
        })
    }

    /// Waits until no rebalance is running and at least this number have succeeded. Returns their IDs.
    pub(crate) fn rebalanced(&self, at_least: usize) -> Vec<String> {
        until("every object is at its owner", || {
            let all = self.json("GET /v1/cluster?what=status_all", br#"{"kind":"rebalance"}"#)?;
            let all = all.as_array()?.clone();
            let runs = |job: &Value| job["end_time"] == 0;
            let whole: Vec<String> = all
                .iter()
                .filter(|job| job["aborted"] == false && job["err"] == "")
                .filter_map(|job| job["uuid"].as_str().map(str::to_owned))
                .collect();
            (!all.iter().any(runs) && whole.len() >= at_least).then_some(whole)
        })
    }

    /// Objects and bytes that all targets sent in a rebalance.
    pub(crate) fn moved(&self, id: &str) -> (u64, u64) {
        self.counted(id, "out", |_| true)
    }

    /// Objects and bytes that one target received in a rebalance.
    pub(crate) fn received(&self, id: &str, target: &str) -> (u64, u64) {
        self.counted(id, "in", |of| of == target)
    }

    pub(crate) fn counted(&self, id: &str, way: &str, counts: impl Fn(&str) -> bool) -> (u64, u64) {
        let body = format!(r#"{{"id":"{id}","kind":"rebalance"}}"#);
        let snaps = self.json("GET /v1/cluster?what=qryxstats", body.as_bytes()).unwrap();
        let snaps = snaps.as_object().unwrap().iter().filter(|(target, _)| counts(target));
        let snaps = snaps.flat_map(|(_, snaps)| snaps.as_array().unwrap().clone());
        let number = |snap: &Value, what: &str| {
            snap["stats"][format!("{way}-{what}")].as_str().unwrap().parse::<u64>().unwrap()
        };
        snaps.fold((0, 0), |(objects, bytes), snap| {
            (objects + number(&snap, "objs"), bytes + number(&snap, "bytes"))
        })
    }

    /// Number of object files on a node.
    pub(crate) fn files(&self, node: usize) -> usize {
        fn count(dir: &std::path::Path) -> usize {
            let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
            entries.map(|e| if e.path().is_dir() { count(&e.path()) } else { 1 }).sum()
        }
        count(&self.dir.path().join(format!("n{node}/mp1/@ais/{BUCKET}/%ob")))
    }

    pub(crate) fn listed(&self, through: usize) -> BTreeMap<String, usize> {
        let mut names = BTreeMap::new();
        let mut after = String::new();
        loop {
            let line = format!("GET /s3/{BUCKET}?list-type=2&max-keys=70&start-after={after}");
            let page = self.cluster.of(through, &line, &[], b"");
            assert_eq!(page.status, 200, "{page:?}");
            let text = page.text();
            for key in text.split("<Key>").skip(1).filter_map(|t| t.split("</Key>").next()) {
                *names.entry(key.to_owned()).or_default() += 1;
                after = key.replace('/', "%2F");
            }
            if !text.contains("<IsTruncated>true") {
                return names;
            }
        }
    }

    pub(crate) fn act(&self, action: &str, node: &str) -> Answer {
        let body = format!(r#"{{"action":"{action}","value":{{"sid":"{node}"}}}}"#);
        self.cluster.of(0, "PUT /v1/cluster", &[], body.as_bytes())
    }
}

/// Clients that read and write continuously, each with its own objects. They must always read their last
/// write.
pub(crate) struct Clients {
    pub(crate) stop: Arc<AtomicBool>,
    pub(crate) threads: Vec<JoinHandle<Vec<u64>>>,
    pub(crate) reads: Arc<AtomicUsize>,
}

impl Clients {
    /// Starts clients for `objects` that exist in version 1. They use `ports` in turn.
    pub(crate) fn start(during: During, ports: Vec<u16>, objects: usize, threads: usize) -> Self {
        let (stop, reads) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let threads = (0..threads).map(|thread| {
            let (stop, reads, ports) = (stop.clone(), reads.clone(), ports.clone());
            std::thread::spawn(move || {
                // The version of each object; 0 if it was deleted.
                let mut versions = vec![1u64; objects];
                let mut turn = thread as u64;
                while !stop.load(Ordering::Relaxed) {
                    turn =
                        turn.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                    let at = (turn >> 33) as usize;
                    let object = at % (objects / threads) * threads + thread;
                    let port = ports[at / 7 % ports.len()];
                    let version = versions[object];
                    match at % 10 {
                        0 => {
                            put(during, port, object, version + 1);
                            versions[object] = version + 1;
                        }
                        1 if at.is_multiple_of(3) => {
                            delete(during, port, object);
                            assert!(read(during, port, object).is_none(), "removed {object} is back");
                            put(during, port, object, version + 1);
                            versions[object] = version + 1;
                        }
                        _ => {
                            let got = read(during, port, object);
                            let got = got.unwrap_or_else(|| panic!("{object} is lost"));
                            assert!(got == body(object, version), "{object} is not of version {version}");
                            reads.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                }
                versions
            })
        });
        Self { threads: threads.collect(), stop, reads }
    }

    /// Stops the clients and returns the version of each object.
    pub(crate) fn end(self) -> Vec<u64> {
        self.stop.store(true, Ordering::Relaxed);
        let count = self.threads.len();
        let all: Vec<Vec<u64>> = self.threads.into_iter().map(|t| t.join().unwrap()).collect();
        let objects = all[0].len();
        (0..objects).map(|object| all[object % count][object]).collect()
    }
}
