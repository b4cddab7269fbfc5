//! The rig of these tests: real processes on loopback, alone or as a cluster, and exact requests to them.

#![allow(dead_code, unused_imports, reason = "each test uses what it needs")]

mod clock;
mod host;
mod http;
mod process;
mod repeat;
mod shared;

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use base64::Engine as _;
use serde_json::Value;
pub(crate) use weir_chaos::ports::free_ports;

pub(crate) use self::clock::*;
pub(crate) use self::host::*;
pub(crate) use self::http::*;
pub(crate) use self::process::*;
pub(crate) use self::repeat::*;
pub(crate) use self::shared::*;

/// Longest wait for an event before the test fails.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(180);

/// Calls `look` until it returns a value.
pub(crate) fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(begun.elapsed() < WAIT_MAX, "{what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// One node of a cluster.
pub(crate) struct Node {
    dir: PathBuf,
    arguments: Vec<String>,
    /// The program that runs as this node, from the next start on.
    pub(crate) program: PathBuf,
    /// The number of its shards, from the next start on.
    pub(crate) shards: usize,
    pub(crate) port: u16,
    pub(crate) process: Option<Process>,
}

impl Node {
    /// A node with its own directory and mountpath below `dir`. If `dir` has a file `weir.toml`, that file configures
    /// all nodes below `dir`. `ports` has the public port, the control port and the data port.
    pub(crate) fn new(
        dir: &Path,
        name: &str,
        role: &str,
        ports: [u16; 3],
        seeds: &[u16],
        secret: &Path,
    ) -> Self {
        let (settings, dir) = (dir.join("weir.toml"), dir.join(name));
        fs::create_dir_all(dir.join("node")).unwrap();
        let at = |port: u16| format!("127.0.0.1:{port}");
        let mut arguments: Vec<String> = vec!["--role".into(), role.into()];
        for (flag, port) in ["--listen", "--intra-control", "--intra-data"].into_iter().zip(ports) {
            arguments.extend([flag.to_owned(), at(port)]);
        }
        seeds.iter().for_each(|seed| arguments.extend(["--seed".to_owned(), at(*seed)]));
        arguments.extend(["--join-secret".into(), secret.display().to_string()]);
        if role == "target" {
            let mountpath = dir.join("mp1");
            fs::create_dir_all(&mountpath).unwrap();
            arguments.extend(["--mountpath".into(), mountpath.display().to_string()]);
        }
        if settings.exists() {
            arguments.extend(["--config".into(), settings.display().to_string()]);
        }
        Self { dir, arguments, program: WEIR.into(), shards: 1, port: ports[0], process: None }
    }

    /// Makes the node demand a token, and write an audit log. All nodes have the same token key.
    fn guard(&mut self) {
        self.configure("[auth]\ntokens = true\n[audit]\nlog = \"changes\"\n");
        let mut key = fs::File::options();
        let key = key.create_new(true).write(true).mode(0o600).open(self.dir.join("node/token.key"));
        key.unwrap().write_all(b"the key of tokens, known to every node").unwrap();
    }

    /// Gives the node a configuration of its own.
    pub(crate) fn configure(&mut self, text: &str) {
        let config = self.dir.join("weir.toml");
        fs::write(&config, text).unwrap();
        self.arguments.extend(["--config".into(), config.display().to_string()]);
    }

    fn command(&self) -> Command {
        let mut command = command_of(&self.program);
        command.args(["serve", "--shards", &self.shards.to_string()]).args(LEAN);
        command.args(["--log", "error", "--dir"]);
        command.arg(self.dir.join("node")).args(&self.arguments);
        command
    }

    /// Adds a mountpath, from the next start on.
    pub(crate) fn also(&mut self, name: &str) {
        let mountpath = self.dir.join(name);
        fs::create_dir_all(&mountpath).unwrap();
        self.arguments.extend(["--mountpath".into(), mountpath.display().to_string()]);
    }

    /// Allows promoting files from this directory, from the next start on.
    pub(crate) fn promotes(&mut self, dir: &Path) {
        self.arguments.extend(["--promote-dir".into(), dir.display().to_string()]);
    }

    /// Gives the node the S3 origin at this port, from the next start on.
    pub(crate) fn caches(&mut self, origin: u16) {
        self.arguments.extend(["--origin".into(), format!("http://127.0.0.1:{origin}")]);
    }

    pub(crate) fn start(&mut self) {
        self.process = Some(Process::spawn(&mut self.command()));
    }

    /// Starts a node that must end by itself. Returns its error output.
    pub(crate) fn refusal(&mut self) -> String {
        let output = self.command().output().unwrap();
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    /// Waits until the node ends by itself. From then on it does not count as running.
    pub(crate) fn ended(&mut self) -> ExitStatus {
        self.process.take().unwrap().ended()
    }

    /// Sends a signal to the node. `STOP` suspends it and `CONT` continues it. The node does not notice the
    /// time in between.
    pub(crate) fn signal(&self, name: &str) {
        self.process.as_ref().unwrap().signal(name);
    }

    /// The CPU time in nanoseconds of the running threads whose names `counts` accepts.
    pub(crate) fn cpu_ns(&self, counts: impl Fn(&str) -> bool) -> u64 {
        self.process.as_ref().unwrap().cpu_ns(counts)
    }

    /// The lines of the audit log.
    pub(crate) fn audited(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.dir.join("node/audit/audit.log")).unwrap_or_default();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Number of bytes in work files, which are not objects yet.
    pub(crate) fn under_way(&self) -> u64 {
        let entries = fs::read_dir(self.dir.join("mp1/%wk")).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.metadata().ok()).filter(|m| m.is_file()).map(|m| m.len()).sum()
    }
}

/// A cluster. Its first nodes are gateways, the others targets.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) gateways: usize,
    /// The operator's credential as a header line; `None` if the cluster needs none.
    pub(crate) bearer: Option<String>,
}

impl Cluster {
    /// Starts a cluster whose targets have one mountpath each.
    pub(crate) fn start(dir: &Path, gateways: usize, targets: usize, guarded: bool) -> Self {
        Self::start_with(dir, gateways, targets, guarded, &[])
    }

    /// Starts a cluster whose targets also have these mountpaths.
    pub(crate) fn start_with(
        dir: &Path,
        gateways: usize,
        targets: usize,
        guarded: bool,
        mountpaths: &[&str],
    ) -> Self {
        let mut cluster = Self::prepare(dir, gateways, targets, guarded, mountpaths);
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.agreed(None);
        cluster
    }

    /// A cluster whose nodes do not run yet.
    pub(crate) fn prepare(
        dir: &Path,
        gateways: usize,
        targets: usize,
        guarded: bool,
        mountpaths: &[&str],
    ) -> Self {
        let all = (gateways + targets) as u16;
        let first = free_ports(3 * all);
        let secret = dir.join("secret");
        fs::write(&secret, "the secret of this cluster\n").unwrap();
        let seeds: Vec<u16> = (0..gateways as u16).map(|i| first + all + i).collect();
        let nodes = (0..all).map(|i| {
            let role = if usize::from(i) < gateways { "gateway" } else { "target" };
            let ports = [first + i, first + all + i, first + 2 * all + i];
            Node::new(dir, &format!("n{i}"), role, ports, &seeds, &secret)
        });
        let mut cluster = Self { nodes: nodes.collect(), gateways, bearer: None };
        for target in cluster.nodes.iter_mut().skip(gateways) {
            mountpaths.iter().for_each(|mountpath| target.also(mountpath));
        }
        if guarded {
            cluster.nodes.iter_mut().for_each(Node::guard);
            let key = cluster.nodes[0].dir.join("node/token.key");
            cluster.bearer = Some(issue_bearer(&key, &[]));
        }
        cluster
    }

    /// Sends a request to a node with the operator's credential.
    pub(crate) fn ask(&self, node: usize, line: &str, fields: &[&str], body: &[u8]) -> Option<Answer> {
        let bearer: Vec<&str> = self.bearer.as_deref().into_iter().collect();
        ask(self.nodes[node].port, line, &[fields, &bearer].concat(), body)
    }

    /// Like `ask`, for a node that must answer.
    pub(crate) fn of(&self, node: usize, line: &str, fields: &[&str], body: &[u8]) -> Answer {
        self.ask(node, line, fields, body).unwrap_or_else(|| panic!("no answer of n{node} to {line}"))
    }

    /// Indexes of the running nodes.
    pub(crate) fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|i| self.nodes[*i].process.is_some())
    }

    /// Waits until all running nodes are ready and have the same map, and returns it. The map must have every
    /// node, with no running target away and none in maintenance. All gateways must vote, except one if their
    /// number is even. The leader must not be `not`.
    pub(crate) fn agreed(&self, not: Option<&str>) -> Value {
        until("one map everywhere", || {
            let mut maps = Vec::new();
            let voters = format!("weir_raft_voters {}", (self.gateways - 1) | 1);
            for node in self.running() {
                let figures = self.ask(node, "GET /metrics", &[], b"").filter(Answer::is_whole)?;
                if node < self.gateways && !figures.text().lines().any(|line| line == voters) {
                    return None;
                }
                let ready = self.ask(node, READY, &[], b"")?;
                let map = self.ask(node, "GET /v1/daemon?what=smap", &[], b"").filter(Answer::is_whole)?;
                if (ready.status, map.status) != (200, 200) {
                    return None;
                }
                let map: Value = serde_json::from_slice(&map.body).unwrap();
                if self.running().any(|running| is_away(&map, &self.nodes[running])) {
                    return None;
                }
                maps.push(agreed_part(map));
            }
            let first = maps.first()?.clone();
            let count = |name: &str| first[name].as_object().unwrap().len();
            let here = |name: &str| {
                first[name].as_object().unwrap().values().all(|n| n["flags"].as_u64().unwrap_or(0) == 0)
            };
            let whole = (count("pmap"), count("tmap")) == (self.gateways, self.nodes.len() - self.gateways);
            let led = not != first["proxy_si"]["daemon_id"].as_str();
            (whole && led && here("tmap") && maps.iter().all(|m| *m == first)).then_some(first)
        })
    }

    /// Creates a bucket with a single copy through a node, and repeats the request while the answer is 503. Then waits until all
    /// running nodes know the bucket.
    pub(crate) fn create(&self, through: usize, bucket: &str) {
        // The origins of most tests have a bucket of every name.
        let line = format!("POST /v1/buckets/{bucket}?provider=ais&dont_head_remote_bck=true");
        let order = br#"{"action":"create-bck","value":{"ec":{"enabled":false},"mirror":{"enabled":false}}}"#;
        let answer = repeat(During::Calm, &line, || self.ask(through, &line, &[], order));
        assert!([200, 409].contains(&answer.status), "{answer:?}");
        for node in self.running() {
            let head = || self.of(node, &format!("HEAD /v1/buckets/{bucket}?provider=ais"), &[], b"").status;
            // A 409 means that an earlier try created the bucket. Unlike a 200, it does not prove that
            // every node knows the bucket, so wait for that.
            if answer.status == 409 {
                until("the node knows the bucket", || (head() == 200).then_some(()));
            }
            assert_eq!(head(), 200, "{bucket} at n{node}");
        }
    }

    /// Removes a dead target from the map, as soon as the cluster has marked it away. A removal that got 503 may have
    /// happened, and its repetition is then refused, so only the map tells.
    pub(crate) fn remove_lost(&self, id: &str) {
        let order = format!(r#"{{"action":"rm-unsafe","value":{{"sid":"{id}"}}}}"#);
        until("the lost target is off the map", || {
            let answer = self.of(0, "PUT /v1/cluster", &[], order.as_bytes());
            assert!([200, 400, 404, 503].contains(&answer.status), "{answer:?}");
            let map = self.of(0, "GET /v1/daemon?what=smap", &[], b"");
            serde_json::from_slice::<Value>(&map.body).unwrap()["tmap"].get(id).is_none().then_some(())
        });
    }

    /// The node that owns a name. It is the one to which the first gateway redirects clients.
    pub(crate) fn owner(&self, bucket: &str, name: &str) -> usize {
        // A GET of a hot object may be sent to another node.
        let line = format!("HEAD /v1/objects/{bucket}/{name}?provider=ais");
        let answer = self.of(0, &line, &[], b"");
        let to = answer.field("location").unwrap_or_else(|| panic!("no redirect: {answer:?}"));
        let owns = |node: &Node| to.starts_with(&format!("http://127.0.0.1:{}/", node.port));
        self.nodes.iter().position(owns).unwrap_or_else(|| panic!("{to} is no node"))
    }

    /// A name that a node owns.
    pub(crate) fn name_of(&self, bucket: &str, owner: usize) -> String {
        (0..).map(|i| format!("o{i}")).find(|name| self.owner(bucket, name) == owner).unwrap()
    }
}

/// Whether a map shows the node as a target that is away. The flags do not tell.
fn is_away(map: &Value, node: &Node) -> bool {
    let port = node.port.to_string();
    let mut targets = map["tmap"].as_object().into_iter().flat_map(|targets| targets.values());
    targets.any(|target| target["public_net"]["daemon_port"] == port && !target["silent_since"].is_null())
}

/// Removes `silent_since` from a map, because each node has its own times of lost contact.
fn agreed_part(mut map: Value) -> Value {
    for part in ["pmap", "tmap"] {
        let nodes = map.get_mut(part).and_then(Value::as_object_mut).into_iter().flatten();
        nodes.filter_map(|(_, node)| node.as_object_mut()).for_each(|node| drop(node.remove("silent_since")));
    }
    map
}

/// Bytes that depend on seed and position.
pub(crate) fn content(seed: u64, len: usize) -> Vec<u8> {
    /// The content repeats one block, because generating each byte is slow in a debug build. The block's length is
    /// prime, and exceeds the windows of gzip and lz4.
    const BLOCK: usize = 65_539;
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut out = Vec::new();
    while out.len() < len.min(BLOCK) {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        out.extend_from_slice(&state.to_le_bytes());
    }
    out.truncate(BLOCK);
    let mut out = out.repeat(len.div_ceil(BLOCK));
    out.truncate(len);
    out
}

/// A body in S3's unsigned chunks of at most `piece` bytes, with a trailer. Returns the header fields, too.
pub(crate) fn aws_chunked(body: &[u8], piece: usize, crc32: u32) -> (Vec<u8>, Vec<String>) {
    let mut out = Vec::new();
    for chunk in body.chunks(piece) {
        out.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
        out.extend_from_slice(chunk);
        out.extend_from_slice(b"\r\n");
    }
    out.extend_from_slice(b"0\r\nx-amz-checksum-crc32:");
    out.extend_from_slice(base64(&crc32.to_be_bytes()).as_bytes());
    out.extend_from_slice(b"\r\n\r\n");
    let fields = vec![
        "x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER".to_owned(),
        "x-amz-trailer: x-amz-checksum-crc32".to_owned(),
        "Content-Encoding: aws-chunked".to_owned(),
        format!("x-amz-decoded-content-length: {}", body.len()),
    ];
    (out, fields)
}

/// CRC-32, as zip uses it.
pub(crate) fn crc32(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, bytes) as u32
}

/// Base64, as S3's trailers use it.
pub(crate) fn base64(bytes: &[u8]) -> String {
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

/// Gives a cluster a default TTL. Otherwise each read would ask the origin, and so hide an outdated cached object.
pub(crate) fn set_default_ttl(port: u16) {
    output_of(weir_at(port).args(["cache", "default", "1m"]));
}
