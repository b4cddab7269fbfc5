//! Servers that the command line adds:
//! `NAME=URL[,api=ais|s3][,admin=URL][,nodes=N][,direct=ID][,key=ID:SECRET][,start=PROGRAM][,pid=N][,limit=MIB]`.

use std::path::Path;
use std::process::Command;
use std::str::FromStr;
use std::time::Duration;

use super::cgroup::Cgroup;
use super::hosts::TlsFiles;
use super::http::Client;
use super::process::{Server, Start, family};
use crate::error::{PerfError, Result};

const START_LIMIT: Duration = Duration::from_secs(120);

/// An endpoint to compare with Weir.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerSpec {
    pub(crate) name: String,
    pub(crate) url: String,
    /// `ais`, with which buckets are created too, or `s3`, for which the buckets must exist.
    pub(crate) api: String,
    /// URL for creating buckets, if another process does that.
    pub(crate) admin: String,
    /// The number of its nodes. They listen on the port of `url` and the following ones.
    pub(crate) nodes: u16,
    /// If `url` is an AIS target: ID of the gateway from which the requests appear to be redirected.
    pub(crate) direct: Option<String>,
    /// ID and secret of the access key that signs S3 requests.
    pub(crate) key: Option<(String, String)>,
    /// A program that runs the server in the foreground on the server's core. Its environment has RIG_DISK,
    /// the directory of an empty file system, and RIG_RUN, a directory for its own files. RIG_KEY is the key,
    /// and RIG_URL and RIG_NODES repeat `url` and `nodes`. With `--https`, RIG_TLS_CERT, RIG_TLS_KEY and RIG_TLS_CA name the files with which it must serve HTTPS.
    pub(crate) start: Option<String>,
    /// Process ID of a server that already runs. The CPU time of it and its descendants is measured. Its
    /// owner must put it on the right core.
    pub(crate) pid: Option<u32>,
    /// Memory limit for cold cases in MiB. The default is the server's use after startup, plus the case's `cold_slack`,
    /// plus 256 MiB.
    pub(crate) limit_mib: Option<u64>,
}

impl FromStr for PeerSpec {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        let wrong = |what: &str| {
            format!("{what} in {text:?}; expected NAME=URL[,api=..][,start=..][,pid=..][,limit=..]")
        };
        let mut parts = text.split(',');
        let (name, url) = parts.next().and_then(|p| p.split_once('=')).ok_or_else(|| wrong("no name"))?;
        if name.is_empty() || !is_url(url) {
            return Err(wrong("no http:// or https:// URL"));
        }
        let mut peer = Self {
            name: name.into(),
            url: url.trim_end_matches('/').into(),
            api: "ais".into(),
            admin: url.trim_end_matches('/').into(),
            nodes: 1,
            direct: None,
            key: None,
            start: None,
            pid: None,
            limit_mib: None,
        };
        for part in parts {
            match part.split_once('=') {
                Some(("api", api @ ("ais" | "s3"))) => peer.api = api.into(),
                Some(("admin", url)) if is_url(url) => peer.admin = url.trim_end_matches('/').into(),
                Some(("nodes", nodes)) => {
                    peer.nodes = nodes.parse().map_err(|_| wrong("no number of nodes"))?
                }
                Some(("direct", id)) => peer.direct = Some(id.into()),
                Some(("key", key)) => {
                    let (id, secret) = key.split_once(':').ok_or_else(|| wrong("no ID:SECRET"))?;
                    peer.key = Some((id.into(), secret.into()));
                }
                Some(("start", program)) => peer.start = Some(program.into()),
                Some(("pid", pid)) => peer.pid = Some(pid.parse().map_err(|_| wrong("no pid"))?),
                Some(("limit", mib)) => peer.limit_mib = Some(mib.parse().map_err(|_| wrong("no limit"))?),
                _ => return Err(wrong(part)),
            }
        }
        Ok(peer)
    }
}

fn is_url(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

/// A peer that is ready.
#[derive(Debug)]
pub(crate) struct Peer {
    server: Option<Server>,
    pid: Option<u32>,
}

impl PeerSpec {
    /// All its nodes, for `weir load --endpoint`.
    pub(crate) fn endpoints(&self) -> String {
        let parts =
            self.url.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u32>().ok()?)));
        let Some((host, port)) = parts else { return self.url.clone() };
        Vec::from_iter((0..self.nodes.max(1).into()).map(|node: u32| format!("{host}:{}", port + node)))
            .join(",")
    }

    /// Starts the peer if it has a `start` program, and waits until it is ready.
    pub(crate) fn start(
        &self,
        run: &Path,
        disk: &Path,
        tls: Option<&TlsFiles>,
        cpus: &str,
        cgroup: Option<&Cgroup>,
    ) -> Result<Peer> {
        let client = Client::of(tls.map(|tls| &*tls.authority))?;
        // An AIS gateway answers long before its nodes know each other, so its readiness is checked. Other
        // servers are ready when they answer with anything but a server error.
        let answers = || match self.api.as_str() {
            "ais" => client.status(&format!("{}/v1/health?prr=true", self.admin)) == Some(200),
            _ => self.endpoints().split(',').all(|url| client.status(url).is_some_and(|status| status < 500)),
        };
        let Some(program) = &self.start else {
            if let (Some(pid), Some(group)) = (self.pid, cgroup) {
                for pid in family(pid) {
                    group.take_in(pid)?;
                }
            }
            return if answers() {
                Ok(Peer { server: None, pid: self.pid })
            } else {
                Err(PerfError::Server { name: self.name.clone(), got: format!("not ready at {}", self.url) })
            };
        };
        let mut command = Command::new(program);
        command
            .env("RIG_DISK", disk)
            .env("RIG_RUN", run)
            .env("RIG_URL", &self.url)
            .env("RIG_NODES", self.nodes.to_string());
        command.envs(self.key.as_ref().map(|(id, secret)| ("RIG_KEY", format!("{id}:{secret}"))));
        if let Some(TlsFiles { authority, certificate, key }) = tls {
            command.envs([("RIG_TLS_CA", authority), ("RIG_TLS_CERT", certificate), ("RIG_TLS_KEY", key)]);
        }
        let mut server = Start { name: &self.name, cpus, cgroup, dir: run }.run(&command)?;
        server.wait_ready(START_LIMIT, answers)?;
        Ok(Peer { server: Some(server), pid: None })
    }
}

impl Peer {
    /// Process IDs of the peer, if they are known.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let of_pid = || self.pid.map(family).unwrap_or_default();
        self.server.as_ref().map_or_else(of_pid, Server::pids)
    }

    /// Fails if the peer was started by this tool and has ended.
    pub(crate) fn alive(&mut self) -> Result<()> {
        self.server.as_mut().map_or(Ok(()), Server::alive)
    }

    /// Stops the peer if it was started by this tool.
    pub(crate) fn stop(self) -> Result<()> {
        self.server.map_or(Ok(()), Server::stop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specifications_are_parsed() {
        let peer: PeerSpec = "ais=http://127.0.0.1:51081/,start=/x/start.sh,limit=700".parse().unwrap();
        assert_eq!(
            (peer.name.as_str(), peer.url.as_str(), peer.api.as_str()),
            ("ais", "http://127.0.0.1:51081", "ais")
        );
        assert_eq!((peer.start.as_deref(), peer.pid, peer.limit_mib), (Some("/x/start.sh"), None, Some(700)));
        let peer: PeerSpec = "m=http://h:1,api=s3,pid=12,key=a:b:c".parse().unwrap();
        assert_eq!((peer.api.as_str(), peer.pid), ("s3", Some(12)));
        assert_eq!(peer.key, Some(("a".into(), "b:c".into())));
        assert_eq!(
            "m=https://h:8,nodes=2".parse::<PeerSpec>().unwrap().endpoints(),
            "https://h:8,https://h:9"
        );
        for wrong in
            ["", "ais", "ais=ftp://x", "=http://x", "a=http://x,api=smb", "a=http://x,pid=z", "a=http://x,y"]
        {
            assert!(wrong.parse::<PeerSpec>().is_err(), "{wrong}");
        }
    }
}
