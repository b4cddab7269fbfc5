//! A single node, and the state of its mountpaths as clients see it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::nodes::{Answer, Process, Single, ask, free_ports, until};

/// A single node.
pub(crate) struct Node {
    pub(crate) dir: PathBuf,
    pub(crate) port: u16,
    process: Option<Process>,
}

impl Node {
    /// Starts a node with the bucket `b`.
    pub(crate) fn serving(dir: &Path, mountpaths: &[&str]) -> Self {
        let mut node = Self { dir: dir.to_owned(), port: free_ports(1), process: None };
        node.start(mountpaths);
        node.create("b");
        node
    }

    /// Like [`Node::serving`], but the node writes its log, from level `info`, to the file `node.log` in `dir`.
    pub(crate) fn logging(dir: &Path, mountpaths: &[&str]) -> Self {
        let mut node = Self { dir: dir.to_owned(), port: free_ports(1), process: None };
        let process = Process::logged(&mut node.command(mountpaths, "info"), &dir.join("node.log"));
        node.process = Some(process.ready(node.port));
        node.create("b");
        node
    }

    pub(crate) fn path(&self, mountpath: &str) -> String {
        self.dir.join(mountpath).display().to_string()
    }

    fn command(&self, mountpaths: &[&str], log: &str) -> Command {
        Single { shards: 2, mountpaths, log, ..Single::new(&self.dir, self.port) }.command()
    }

    pub(crate) fn start_with_bug(&mut self, mountpaths: &[&str], injected: &str) {
        let process = Process::spawn(self.command(mountpaths, "error").env("WEIR_INJECTED", injected));
        self.process = Some(process.ready(self.port));
    }

    pub(crate) fn start(&mut self, mountpaths: &[&str]) {
        self.start_with_bug(mountpaths, "");
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.as_ref().unwrap().id()
    }

    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    pub(crate) fn stop(&mut self) {
        self.process.take().unwrap().stop("TERM");
    }

    pub(crate) fn ask(&self, line: &str, body: &[u8]) -> Option<Answer> {
        ask(self.port, line, &[], body)
    }

    pub(crate) fn of(&self, line: &str, body: &[u8]) -> Answer {
        self.ask(line, body).unwrap_or_else(|| panic!("no answer to {line}"))
    }

    fn create(&self, bucket: &str) {
        let single_copy = br#"{"action":"create-bck","value":{"mirror":{"enabled":false}}}"#;
        let made = self.of(&format!("POST /v1/buckets/{bucket}?provider=ais"), single_copy);
        assert_eq!(made.status, 200, "{made:?}");
    }

    pub(crate) fn put(&self, name: &str, body: &[u8]) -> u16 {
        self.of(&object("PUT", name), body).status
    }

    pub(crate) fn get(&self, name: &str) -> Answer {
        self.of(&object("GET", name), b"")
    }

    /// Changes a mountpath as AIS's clients do.
    pub(crate) fn change(&self, method: &str, action: &str, mountpath: &str, query: &str) -> Answer {
        let body = format!(r#"{{"action":"{action}","value":{:?}}}"#, self.path(mountpath));
        self.of(&format!("{method} /v1/daemon/mountpaths{query}"), body.as_bytes())
    }

    pub(crate) fn attach(&self, mountpath: &str) {
        fs::create_dir_all(self.path(mountpath)).unwrap();
        let answer = self.change("PUT", "attach-mp", mountpath, "");
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    /// The mountpaths that are in service, leaving, and out of service.
    pub(crate) fn mountpaths(&self) -> [Vec<String>; 3] {
        let answer = self.of("GET /v1/daemon?what=mountpaths", b"");
        let json: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
        ["available", "waiting_dd", "disabled"].map(|state| {
            let paths = json[state].as_array().cloned().unwrap_or_default();
            let name = |path: &serde_json::Value| path.as_str()?.rsplit('/').next().map(str::to_owned);
            let mut names: Vec<String> = paths.iter().filter_map(name).collect();
            names.sort();
            names
        })
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.of("GET /metrics", b"").text().lines().any(|line| line == "weir_disks_settled 1")
    }

    pub(crate) fn settled(&self) {
        until("every name is where it belongs", || self.is_settled().then_some(()));
    }

    /// Names of the objects that have a file on a mountpath.
    pub(crate) fn files(&self, mountpath: &str) -> Vec<String> {
        fn walk(dir: &Path, root: &Path, out: &mut Vec<String>) {
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                match entry.file_type().unwrap().is_dir() {
                    true => walk(&entry.path(), root, out),
                    false => out.push(entry.path().strip_prefix(root).unwrap().display().to_string()),
                }
            }
        }
        let root = self.dir.join(mountpath).join("@ais/b/%ob");
        let mut out = Vec::new();
        walk(&root, &root, &mut out);
        out
    }
}

pub(crate) fn object(method: &str, name: &str) -> String {
    format!("{method} /v1/objects/b/{name}?provider=ais")
}
