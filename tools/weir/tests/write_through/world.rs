//! One node in front of an origin that fails on purpose.

use crate::nodes::{Process, Single, ask, free_ports, until};
use crate::origin::FaultOrigin;

/// The node's copy of an object, compared with the origin's object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Copy {
    None,
    Current,
    /// The copy is older than the origin's object. This must never happen.
    Outdated,
}

pub(crate) struct World {
    pub(crate) port: u16,
    node: Process,
    pub(crate) origin: FaultOrigin,
    dir: tempfile::TempDir,
}

impl World {
    pub(crate) fn start() -> Self {
        let (dir, port, origin) = (tempfile::tempdir().unwrap(), free_ports(1), FaultOrigin::start());
        let node = start(&dir, port, &origin);
        crate::nodes::set_default_ttl(port);
        Self { port, node, origin, dir }
    }

    /// Kills the node and starts it again.
    pub(crate) fn restart(&mut self) {
        self.node.kill();
        self.node = start(&self.dir, self.port, &self.origin);
    }

    /// Puts an object at the origin, and has the node cache it.
    pub(crate) fn cached(&self, name: &str, body: &[u8]) {
        self.origin.put(name, body);
        let read = ask(self.port, &format!("GET /s3/remote/{name}"), &[], b"").unwrap();
        assert!(read.body == body, "{read:?}");
        assert_eq!(self.copy(name), Copy::Current);
    }

    /// Makes the node treat its disk as full.
    pub(crate) fn fill_up(&self) {
        fill_up(self.port);
    }

    pub(crate) fn copy(&self, name: &str) -> Copy {
        let line = format!("HEAD /v1/objects/remote/{name}?provider=aws&presence=2&props=etag");
        let head = ask(self.port, &line, &[], b"").unwrap();
        match (head.status, self.origin.object(name)) {
            (404, _) => Copy::None,
            (200, Some(object)) if head.field("etag").map(|e| e.trim_matches('"')) == Some(&object.etag) => {
                Copy::Current
            }
            (200, _) => Copy::Outdated,
            other => panic!("{other:?}: {head:?}"),
        }
    }

    /// Checks that clients get the origin's object, from the copy or not.
    pub(crate) fn reads_as_the_origin(&self, name: &str) {
        for _ in 0..2 {
            let read = ask(self.port, &format!("GET /s3/remote/{name}"), &[], b"").unwrap();
            match self.origin.object(name) {
                Some(object) => {
                    assert!(read.status == 200 && read.body == object.body, "{name}: {}", read.status)
                }
                None => assert_eq!(read.status, 404, "{name}"),
            }
        }
    }
}

fn start(dir: &tempfile::TempDir, port: u16, origin: &FaultOrigin) -> Process {
    let mut command = Single { shards: 2, ..Single::new(dir.path(), port) }.command();
    Process::spawn(command.args(["--origin", &origin.url()])).ready(port)
}

/// Makes the node at this port treat its disk as full.
pub(crate) fn fill_up(port: u16) {
    let order =
        br#"{"action":"set-config","value":{"space":{"cleanupwm":1,"lowwm":1,"highwm":1,"out_of_space":1}}}"#;
    assert_eq!(ask(port, "PUT /v1/cluster", &[], order).unwrap().status, 200);
    until("more than 1 % of the disk is used, and the node sees it", || {
        let figures = ask(port, "GET /metrics", &[], b"")?.text();
        figures.lines().any(|l| l.starts_with("weir_disk_fill{") && l.ends_with(" 2")).then_some(())
    });
}
