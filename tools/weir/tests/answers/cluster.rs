//! A gateway and two targets. The tested objects are on another node or disk than the one that is asked.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::states::{LARGE_BYTES, facts, put};
use super::{AFTER, Row, State, Subject};
use crate::nodes::{Cluster, Node, content, free_ports, until};

const GATEWAY: usize = 0;
const FIRST: usize = 1;
const SECOND: usize = 2;
/// Number of objects: enough that at least one of them belongs to a new disk or a new target.
const OBJECTS: usize = 24;

/// The order matters, because each row changes the cluster.
pub(crate) const ROWS: [Row<World>; 4] = [
    ("at another target, through a gateway", |world| Box::new(world.elsewhere(GATEWAY))),
    ("at another target, through a target", |world| Box::new(world.elsewhere(SECOND))),
    ("on another disk during a resilver", |world| Box::new(Resilvered::begin(world))),
    ("at another target during a rebalance", |world| Box::new(Moving::begin(world))),
];

pub(crate) struct World {
    cluster: Cluster,
    dir: PathBuf,
}

impl World {
    pub(crate) fn start(dir: &Path) -> Self {
        let cluster = Cluster::start(dir, 1, 2, false);
        cluster.create(GATEWAY, "local");
        let world = Self { cluster, dir: dir.to_owned() };
        assert_eq!(world.cluster.of(GATEWAY, &AFTER.0.replace("GET", "PUT"), &[], AFTER.1).status, 200);
        world
    }

    fn port(&self, node: usize) -> u16 {
        self.cluster.nodes[node].port
    }

    /// Describes an object to request. The node `s3` gets the S3 requests, and the node `ais` gets the AIS requests.
    fn subject(&self, name: &str, s3: usize, ais: usize) -> Subject {
        let object = facts(self.port(self.cluster.owner("local", name)), "ais", "local", name, body());
        let ports = (self.port(s3), self.port(ais));
        Subject { ports, provider: "ais", bucket: "local", name: name.into(), object: Some(object) }
    }

    /// An object of the first target. AIS clients always ask the gateway, because a target does not answer
    /// for objects of another target.
    fn elsewhere(&self, through: usize) -> Subject {
        let name = self.cluster.name_of("local", FIRST);
        put(self.port(GATEWAY), "local", &name, &body());
        self.subject(&name, through, GATEWAY)
    }

    /// Writes objects that the first target owns, and returns their names.
    fn fill(&self, dir: &str) -> Vec<String> {
        let names = (0..).map(|n| format!("{dir}/{n}"));
        let names = names.filter(|name| self.cluster.owner("local", name) == FIRST).take(OBJECTS);
        names.inspect(|name| put(self.port(FIRST), "local", name, &body())).collect()
    }

    /// Whether a mountpath of a target has the object's file.
    fn has(&self, node: usize, mountpath: &str, name: &str) -> bool {
        self.dir.join(format!("n{node}/{mountpath}/@ais/local/%ob")).join(name).exists()
    }
}

fn body() -> Vec<u8> {
    content(3, LARGE_BYTES)
}

/// The first target has a new disk, but its resilver cannot start: the gateway that must agree to it is
/// suspended.
struct Resilvered<'w> {
    world: &'w World,
    subject: Subject,
}

impl<'w> Resilvered<'w> {
    fn begin(world: &'w World) -> Self {
        let names = world.fill("disks");
        let subjects: Vec<Subject> = names.iter().map(|name| world.subject(name, FIRST, FIRST)).collect();
        world.cluster.nodes[GATEWAY].signal("STOP");
        let added = world.dir.join("n1/mp2");
        std::fs::create_dir_all(&added).unwrap();
        let order = json!({"action": "attach-mp", "value": added}).to_string();
        let answer = world.cluster.of(FIRST, "PUT /v1/daemon/mountpaths", &[], order.as_bytes());
        assert_eq!(answer.status, 200, "{answer:?}");
        let belongs = |subject: &Subject| {
            let line = format!("HEAD /v1/objects/local/{}?provider=ais", subject.name);
            let head = world.cluster.of(FIRST, &line, &[], b"");
            head.field("ais-location").is_some_and(|at| at.ends_with("/mp2]"))
        };
        let subject = subjects.into_iter().find(belongs).expect("an object that belongs to the new disk");
        Self { world, subject }
    }
}

impl State for Resilvered<'_> {
    fn bring(&mut self) -> Subject {
        self.subject.clone()
    }

    fn was_kept(&mut self) -> bool {
        assert!(self.world.has(FIRST, "mp1", &self.subject.name), "it was moved");
        true
    }
}

impl Drop for Resilvered<'_> {
    fn drop(&mut self) {
        self.world.cluster.nodes[GATEWAY].signal("CONT");
        if !std::thread::panicking() {
            self.world.cluster.agreed(None);
            until("it was moved", || self.world.has(FIRST, "mp2", &self.subject.name).then_some(()));
        }
    }
}

/// A new target owns an object that the first target still has, because no rebalance may begin.
struct Moving<'w> {
    world: &'w World,
    subject: Subject,
}

impl<'w> Moving<'w> {
    fn begin(world: &'w mut World) -> Self {
        let names = world.fill("moving");
        let line = "PUT /v1/cluster/set-config?rebalance.enabled=false";
        let answer = world.cluster.of(GATEWAY, line, &[], b"");
        assert_eq!(answer.status, 200, "{answer:?}");
        let port = free_ports(3);
        let seeds = [world.port(GATEWAY) + world.cluster.nodes.len() as u16];
        let ports = [port, port + 1, port + 2];
        let mut node = Node::new(&world.dir, "n3", "target", ports, &seeds, &world.dir.join("secret"));
        node.start();
        world.cluster.nodes.push(node);
        world.cluster.agreed(None);
        let added = world.cluster.nodes.len() - 1;
        let moves = |name: &&String| world.cluster.owner("local", name) == added;
        let name = names.iter().find(moves).expect("an object that belongs to the new target");
        let subject = world.subject(name, GATEWAY, GATEWAY);
        Self { world, subject }
    }
}

impl State for Moving<'_> {
    fn bring(&mut self) -> Subject {
        self.subject.clone()
    }

    fn was_kept(&mut self) -> bool {
        let has = |mountpath| self.world.has(FIRST, mountpath, &self.subject.name);
        assert!(has("mp1") || has("mp2"), "it was moved");
        true
    }
}
