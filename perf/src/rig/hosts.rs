//! Runs the cluster that `weir init` makes, with HTTPS, keys, and TLS between nodes. Each host is an address on loopback.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::command;
use super::http::{self, Client};
use super::process::{Server, Start};
use crate::error::{PerfError, Result};

const START_LIMIT: Duration = Duration::from_secs(60);

/// The settings of a cluster.
pub(crate) struct HostsSpec<'a> {
    /// Name in errors and of the log files.
    pub(crate) name: &'a str,
    /// Directory of the hosts' configurations and states. It is kept between starts.
    pub(crate) home: &'a Path,
    /// The disk of each host.
    pub(crate) disks: &'a [PathBuf],
    /// CPUs in the form of taskset, for all nodes. A node has one shard for each. If empty, no thread is pinned.
    pub(crate) cpus: &'a str,
}

/// A running cluster.
pub(crate) struct Hosts {
    pub(crate) servers: Vec<Server>,
    pub(crate) urls: Vec<String>,
    pub(crate) tls: TlsFiles,
    /// ID and secret of an administrator's access key.
    pub(crate) key: (String, String),
    /// A client with an administrator's token.
    pub(crate) client: Client,
}

/// The cluster's authority, and a certificate for 127.0.0.1 with its key. Other servers use them too.
#[derive(Debug, Clone)]
pub(crate) struct TlsFiles {
    pub(crate) authority: PathBuf,
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

impl HostsSpec<'_> {
    /// Sets the hosts up unless that is done, starts them, and waits until all are on the cluster map.
    pub(crate) fn start(&self, weir: &Path, run: &Path) -> Result<Hosts> {
        let first = self.etc(1);
        if !first.exists() {
            self.init(weir)?;
        }
        let variables = super::machine::read(&first.join("client.env").to_string_lossy())?;
        let variable = |name: &str| {
            let value = variables.lines().find_map(|line| line.strip_prefix(&format!("export {name}=")));
            value.map(String::from).ok_or_else(|| PerfError::Refused(format!("client.env lacks {name}")))
        };
        let url = variable("AWS_ENDPOINT_URL")?;
        let numbers = 1..=self.disks.len();
        let urls: Vec<String> =
            numbers.clone().map(|number| url.replace(&address(1), &address(number))).collect();
        let [authority, certificate, key] = ["ca.crt", "tls.crt", "tls.key"].map(|file| first.join(file));
        let (client, mut servers) = (Client::trusting(&authority)?, Vec::new());
        for number in numbers {
            let mut serve = Command::new(weir);
            serve.args(["serve", "--config"]).arg(self.etc(number).join("weir.toml"));
            serve.args(self.cpus.is_empty().then_some("--no-pin"));
            let name = &format!("{}-{number}", self.name);
            servers.push(Start { name, cpus: self.cpus, cgroup: None, dir: run }.run(&serve)?);
        }
        // The first node has made the key for tokens when it answers.
        servers[0].wait_ready(START_LIMIT, || client.status(&url).is_some())?;
        let token = command::run(Command::new(weir).args(["token", "--dir"]).arg(self.state(1)))?;
        let client = client.with_token(token.lines().next().unwrap_or_default());
        for (server, url) in servers.iter_mut().zip(&urls) {
            let has_leader = || client.status(&format!("{url}/v1/health?prr=true")) == Some(200);
            server.wait_ready(START_LIMIT, || has_leader() && targets(&client, url) == Some(urls.len()))?;
        }
        let access = (variable("AWS_ACCESS_KEY_ID")?, variable("AWS_SECRET_ACCESS_KEY")?);
        Ok(Hosts { servers, urls, tls: TlsFiles { authority, certificate, key }, key: access, client })
    }

    fn init(&self, weir: &Path) -> Result<()> {
        let port = http::free_ports(3)?.to_string();
        for (number, disk) in (1..).zip(self.disks) {
            std::fs::create_dir_all(disk).map_err(PerfError::io(disk.display().to_string()))?;
            let mut init = Command::new(weir);
            init.args(["init", "--host", &address(number), "--port", &port]).arg("--disk").arg(disk);
            init.arg("--config-dir").arg(self.etc(number)).arg("--dir").arg(self.state(number));
            match number {
                1 => init.arg("--admin"),
                _ => init.arg("--join").arg(self.etc(1)),
            };
            command::run(&mut init)?;
        }
        Ok(())
    }

    fn etc(&self, number: usize) -> PathBuf {
        self.home.join(format!("{number}/etc"))
    }

    fn state(&self, number: usize) -> PathBuf {
        self.home.join(format!("{number}/state"))
    }
}

fn address(number: usize) -> String {
    format!("127.0.0.{number}")
}

/// The number of targets on a node's cluster map.
fn targets(client: &Client, url: &str) -> Option<usize> {
    let map: serde_json::Value =
        client.get(&format!("{url}/v1/daemon?what=smap"))?.body_mut().read_json().ok()?;
    Some(map["tmap"].as_object()?.len())
}

impl Hosts {
    /// All nodes, for `weir load --endpoint`. Each name goes to one of them, whether or not it is the owner.
    pub(crate) fn endpoints(&self) -> String {
        self.urls.join(",")
    }

    /// Stops all nodes.
    pub(crate) fn stop(self) -> Result<()> {
        self.servers.into_iter().rev().try_for_each(Server::stop)
    }
}
