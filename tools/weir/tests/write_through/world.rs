//! One node in front of an origin that fails on purpose.

use std::process::{Child, Command, Stdio};

use super::nodes::{WEIR, ask, free_ports, until};
use super::origin::FaultOrigin;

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
    pub(crate) origin: FaultOrigin,
    dir: tempfile::TempDir,
    child: Child,
}

impl World {
    pub(crate) fn start() -> Self {
        let (dir, port, origin) = (tempfile::tempdir().unwrap(), free_ports(1), FaultOrigin::start());
        std::fs::create_dir(dir.path().join("mp1")).unwrap();
        let child = start(&dir, port, &origin);
        Self { port, origin, dir, child }
    }

    /// Kills the node and starts it again.
    pub(crate) fn restart(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        self.child = start(&self.dir, self.port, &self.origin);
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
        let order = br#"{"action":"set-config","value":{"space":{"cleanupwm":1,"lowwm":1,"highwm":1,"out_of_space":1}}}"#;
        assert_eq!(ask(self.port, "PUT /v1/cluster", &[], order).unwrap().status, 200);
        until("more than 1 % of the disk is used, and the node sees it", || {
            let figures = ask(self.port, "GET /metrics", &[], b"")?.text();
            figures.lines().any(|l| l.starts_with("weir_disk_fill{") && l.ends_with(" 2")).then_some(())
        });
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

impl Drop for World {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

fn start(dir: &tempfile::TempDir, port: u16, origin: &FaultOrigin) -> Child {
    let mut command = Command::new(WEIR);
    command
        .args(["serve", "--no-pin", "--buffers", "128", "--shards", "2", "--log", "error", "--dir"])
        .arg(dir.path().join("node"));
    command.args(["--listen", &format!("127.0.0.1:{port}"), "--origin", &origin.url()]);
    command.arg("--mountpath").arg(dir.path().join("mp1"));
    // The node must use the origin without credentials.
    command.env_remove("AWS_ACCESS_KEY_ID").env("AWS_EC2_METADATA_DISABLED", "true");
    let child = command.stdin(Stdio::null()).spawn().unwrap();
    until("the node is ready", || {
        let ready = ask(port, "GET /v1/health?prr=true", &[], b"")?;
        (ready.status == 200).then_some(())
    });
    child
}
