//! The nodes on the directories of an archive: one node by itself that asks for credentials, and a cluster that does
//! not.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use crate::nodes::{
    Answer, Clock, During, Process, READY, WEIR, ask, command_of, free_ports, output_of, repeat, until,
};
use crate::origin::FaultOrigin;
use crate::signed::Key;

/// A fixed address, because the stored nodes remember the addresses of their cluster. No other test uses it.
const HOST: &str = "127.52.0.1";
/// The origin of the remote bucket. Only one process can have the port, so tests in other processes wait for their
/// turn.
const ORIGIN: u16 = 14_900;
/// The standalone node, and the nodes of the cluster. The first release had no slices, so its archive lacks the last three.
pub(crate) const NODES: [&str; 7] = ["alone", "n0", "n1", "n2", "n3", "n4", "n5"];
pub(crate) const ALONE: usize = 0;
/// An access key in the configuration of the standalone node.
const KEY: (&str, &str) = ("trainer", "a secret of that time");
/// The age at which an archive is opened, whatever the date of the test. After a downtime of more than a week, a node delays
/// expiry for an hour, because its clock may be wrong.
const AGE: Duration = Duration::from_secs(3 * 86_400);

pub(crate) struct World {
    pub(crate) dir: PathBuf,
    /// Those of [`NODES`] that the directory has.
    pub(crate) nodes: Vec<&'static str>,
    pub(super) program: PathBuf,
    /// The clock of all nodes and commands, unless they have the real one.
    clock: Option<Clock>,
    pub(crate) origin: &'static FaultOrigin,
    ports: [u16; NODES.len()],
    running: Vec<Process>,
    bearer: String,
}

/// Writes the configuration of these nodes, and makes their directories.
pub(crate) fn configure(dir: &Path, nodes: &[&str]) {
    std::fs::write(dir.join("secret"), "the secret of this cluster\n").unwrap();
    for (i, name) in nodes.iter().enumerate() {
        for part in ["state", "disks/0", "disks/1"] {
            std::fs::create_dir_all(dir.join(name).join(part)).unwrap();
        }
        // Placement depends on the paths of the disks. These paths are the same wherever the archive is unpacked.
        let own = "dir = 'state'\nmountpaths = ['/proc/self/cwd/disks/0', '/proc/self/cwd/disks/1']\n";
        let among = if i == ALONE {
            format!("[auth]\ntokens = true\naccess_keys = [{{ id = '{}', secret = '{}' }}]\n", KEY.0, KEY.1)
        } else {
            let port = |kind: usize, i: usize| format!("'{HOST}:{}'", usize::from(ORIGIN) + 10 * kind + i);
            format!(
                "intra_control = {}\nintra_data = {}\nseeds = [{}, {}]\njoin_secret = '../secret'\n",
                port(1, i),
                port(2, i),
                port(1, 1),
                port(1, 2)
            )
        };
        let origin = format!("[[origins]]\nprovider = 's3'\nendpoint = 'http://{HOST}:{ORIGIN}'\n");
        std::fs::write(dir.join(name).join("weir.toml"), [own, &among, &origin].concat()).unwrap();
    }
}

impl World {
    /// Starts all nodes.
    pub(crate) fn start(dir: &Path, program: &Path) -> Self {
        let mut world = Self::new(dir, program);
        world.run();
        world
    }

    /// The nodes of this version on an unpacked archive. They do not run yet.
    pub(crate) fn of_archive(dir: &Path) -> Self {
        let mut world = Self::new(dir, Path::new(WEIR));
        let recorded = dir.join("answers.json").metadata().unwrap().modified().unwrap();
        world.clock = Some(Clock::at(dir, recorded + AGE));
        world
    }

    fn new(dir: &Path, program: &Path) -> Self {
        // It keeps its port until the process ends.
        static SERVER: LazyLock<FaultOrigin> = LazyLock::new(|| {
            FaultOrigin::on(until("another test has ended", || TcpListener::bind((HOST, ORIGIN)).ok()))
        });
        let first = free_ports(NODES.len() as u16);
        Self {
            dir: dir.to_owned(),
            nodes: NODES.into_iter().filter(|name| dir.join(name).exists()).collect(),
            program: program.to_owned(),
            clock: None,
            origin: &SERVER,
            ports: std::array::from_fn(|i| first + i as u16),
            running: Vec::new(),
            bearer: String::new(),
        }
    }

    fn weir(&self) -> Command {
        let mut command = command_of(&self.program);
        if let Some(clock) = &self.clock {
            clock.give_to(&mut command);
        }
        command
    }

    /// A command that takes the configuration of a node.
    pub(crate) fn command(&self, node: usize, arguments: &[&str]) -> Command {
        let mut command = self.weir();
        command.args(arguments).args(["--config", "weir.toml"]).current_dir(self.dir.join(self.nodes[node]));
        command.arg(format!("--listen=127.0.0.1:{}", self.ports[node]));
        command
    }

    /// A command of the administrator for a node.
    pub(crate) fn client(&self, node: usize) -> Command {
        let mut command = self.weir();
        command.env("WEIR_ENDPOINT", format!("http://127.0.0.1:{}", self.ports[node]));
        command.envs(
            self.bearer.rsplit(' ').next().filter(|_| node == ALONE).map(|token| ("WEIR_TOKEN", token)),
        );
        command
    }

    pub(crate) fn run(&mut self) {
        for node in 0..self.nodes.len() {
            let mut command = self.command(node, &["serve", "--no-pin", "--shards", "1", "--log", "error"]);
            self.running.push(Process::spawn(&mut command));
        }
        let key = self.dir.join(NODES[ALONE]).join("state/token.key");
        until("the node has its key", || key.exists().then_some(()));
        let token = output_of(self.weir().args(["token", "--key-file"]).arg(key));
        self.bearer = format!("Authorization: Bearer {}", token.trim());
        for node in 0..self.nodes.len() {
            until("the node is ready", || {
                let ready = self.ask(node, READY, &[], b"")?;
                (ready.status == 200).then_some(())
            });
        }
    }

    /// The default TTLs of the standalone node and the cluster.
    pub(crate) fn default_ttls(&self) -> [serde_json::Value; 2] {
        [ALONE, 1].map(|node| {
            let cache = self.of(node, "GET /v1/cache", &[], b"").body;
            serde_json::from_slice::<serde_json::Value>(&cache).unwrap()["default_max_age"].take()
        })
    }

    /// Turns the default TTL off, because the origin has lost the cached objects of the archive.
    pub(crate) fn never_expire(&self) {
        for node in [ALONE, 1] {
            let answer = self.of(node, "PUT /v1/cache/default", &[], br#"{"max_age": "none"}"#);
            assert_eq!(answer.status, 200, "{}", answer.text());
        }
    }

    /// Ends all nodes with this signal.
    pub(crate) fn stop(&mut self, signal: &str) {
        self.running.iter().for_each(|node| node.signal(signal));
        for mut node in self.running.drain(..) {
            node.ended();
        }
    }

    pub(crate) fn is_in_sync(&self) -> bool {
        self.of(1, "GET /metrics", &[], b"").text().contains("\nweir_replicas_settled 1\n")
    }

    /// Waits until every protected object has its replicas and its usual owner. A ready cluster need not have them: a
    /// target that has announced its stop, or was slow to start, is out of sync for a while.
    pub(crate) fn wait_for_sync(&self) {
        until("the replicas are in sync", || self.is_in_sync().then_some(()));
    }

    /// Kills a target when the cluster can spare it.
    pub(crate) fn kill_last(&mut self) {
        self.wait_for_sync();
        self.running.pop().unwrap().kill();
    }

    pub(crate) fn restart(&mut self) {
        self.stop("TERM");
        self.run();
    }

    /// Sends a request once, with the credential that the node asks for. Names in `fields` are in lower case.
    pub(crate) fn ask(&self, node: usize, line: &str, fields: &[&str], body: &[u8]) -> Option<Answer> {
        self.ask_with(&Key { id: KEY.0.into(), secret: KEY.1.into() }, node, line, fields, body)
    }

    /// The same with another key for S3 requests.
    pub(crate) fn ask_with(
        &self,
        key: &Key,
        node: usize,
        line: &str,
        fields: &[&str],
        body: &[u8],
    ) -> Option<Answer> {
        let (method, target) = line.split_once(' ').unwrap();
        let credential = match node {
            ALONE if target.starts_with("/v1/") => vec![self.bearer.clone()],
            ALONE => {
                let now = self.clock.as_ref().map_or_else(SystemTime::now, Clock::now);
                return ask(
                    self.ports[node],
                    line,
                    &lines(&key.headers_at(now, method, target, fields)),
                    body,
                );
            }
            _ => Vec::new(),
        };
        ask(self.ports[node], line, &[fields, &lines(&credential)].concat(), body)
    }

    /// Sends a request once, without a credential or a body.
    pub(crate) fn ask_as_nobody(&self, node: usize, line: &str, fields: &[&str]) -> Answer {
        ask(self.ports[node], line, fields, b"").unwrap()
    }

    /// Repeats a request until it gets a complete answer other than 503. A starting cluster refuses some requests.
    pub(crate) fn of(&self, node: usize, line: &str, fields: &[&str], body: &[u8]) -> Answer {
        repeat(During::Kill, line, || self.ask(node, line, fields, body))
    }
}

fn lines(fields: &[String]) -> Vec<&str> {
    fields.iter().map(String::as_str).collect()
}
