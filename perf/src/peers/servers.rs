//! The servers of one phase. All of them run, but only one gets requests at a time.

use std::path::PathBuf;

use super::PeersArgs;
use super::plan::{Case, Contender, HOT};
use crate::error::{PerfError, Result};
use crate::options::Common;
use crate::rig::disk::Disk;
use crate::rig::hosts::{Hosts, HostsSpec, TlsFiles};
use crate::rig::http::Client;
use crate::rig::nginx::{self, Nginx};
use crate::rig::node::{Node, NodeSpec, bucket_dir};
use crate::rig::place::Place;
use crate::rig::process::Server;

/// Running servers.
pub(crate) struct Servers {
    weir: Weir,
    nginx: Option<Nginx>,
    peers: Vec<Server>,
}

/// Weir in one of its two forms.
enum Weir {
    Plain(Node),
    Https(Hosts),
}

impl Weir {
    fn servers(&self) -> &[Server] {
        match self {
            Self::Plain(node) => std::slice::from_ref(&node.server),
            Self::Https(hosts) => &hosts.servers,
        }
    }

    fn tls(&self) -> Option<&TlsFiles> {
        match self {
            Self::Plain(_) => None,
            Self::Https(hosts) => Some(&hosts.tls),
        }
    }
}

/// The surroundings of a phase.
#[derive(Clone, Copy)]
pub(crate) struct Setting<'a> {
    pub(crate) common: &'a Common,
    pub(crate) args: &'a PeersArgs,
    pub(crate) weir: &'a std::path::Path,
    pub(crate) place: &'a Place,
    pub(crate) disk: &'a Disk,
}

impl Setting<'_> {
    /// The mountpath of each Weir node.
    fn mountpaths(&self) -> Vec<PathBuf> {
        (0..self.args.https.unwrap_or(1)).map(|host| self.disk.mount().join(format!("mp{host}"))).collect()
    }

    /// The directory of a bucket's objects on each Weir node.
    pub(crate) fn bucket_dirs(&self, bucket: &str) -> Vec<PathBuf> {
        self.mountpaths().iter().map(|mountpath| bucket_dir(mountpath, bucket)).collect()
    }

    /// Gives nginx one directory with the objects of all nodes. They are links, so both serve the same files.
    pub(crate) fn link_for_nginx(&self, bucket: &str) -> Result<()> {
        let all = self.nginx_dir(bucket);
        let link = || {
            std::fs::create_dir_all(&all)?;
            for dir in self.bucket_dirs(bucket).iter().filter(|dir| dir.exists()) {
                for file in std::fs::read_dir(dir)? {
                    let name = file?.file_name();
                    std::fs::hard_link(dir.join(&name), all.join(&name))?;
                }
            }
            Ok(())
        };
        link().map_err(PerfError::io(all.display().to_string()))
    }

    fn nginx_dir(&self, bucket: &str) -> PathBuf {
        self.disk.mount().join("nginx").join(bucket)
    }

    /// The directory for the state of the Weir node.
    pub(crate) fn node_dir(&self) -> PathBuf {
        self.place.base().join("node")
    }

    /// Starts Weir and the peers, and nginx if the objects have been written.
    pub(crate) fn start(&self, nginx: bool) -> Result<Servers> {
        let run = self.place.dir("run")?;
        let cpus = self.common.server_cpu.to_string();
        let (paths, home) = (self.mountpaths(), self.node_dir());
        let spec = NodeSpec {
            name: "weir",
            dir: home.clone(),
            mountpaths: &paths,
            shards: 1,
            cpus: &cpus,
            pin: true,
        };
        let hosts = HostsSpec { name: "weir", home: &home, disks: &paths, cpus: &cpus };
        let weir = match self.args.https {
            Some(_) => Weir::Https(hosts.start(self.weir, &run)?),
            None => Weir::Plain(spec.start(self.weir, &run)?),
        };
        let nginx =
            nginx.then(|| nginx::start(&run, (HOT, &self.nginx_dir(HOT)), weir.tls(), &cpus)).transpose()?;
        let mut servers = Servers { weir, nginx, peers: Vec::new() };
        for peer in &self.args.peers {
            let disk = self.disk.mount().join(format!("peer-{}", peer.name));
            std::fs::create_dir_all(&disk).map_err(crate::error::PerfError::io("directory of a peer"))?;
            servers.peers.push(peer.start(&run, &disk, servers.weir.tls(), &cpus)?);
        }
        Ok(servers)
    }
}

/// The destination of the load generator's requests.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) endpoint: String,
    pub(crate) api: String,
    pub(crate) direct: Option<String>,
    pub(crate) key: Option<(String, String)>,
    pub(crate) pids: Vec<u32>,
}

impl Servers {
    /// The destination for `contender` in `case`. `None` if it does not run.
    pub(crate) fn target(&self, contender: Contender, case: Case, args: &PeersArgs) -> Option<Target> {
        match contender {
            Contender::Weir | Contender::WeirRouted => {
                let (endpoint, api, key) = match &self.weir {
                    Weir::Plain(node) => (node.url.clone(), "ais".into(), None),
                    Weir::Https(hosts) => (hosts.endpoints(), "s3".into(), Some(hosts.key.clone())),
                };
                let pids = self.weir.servers().iter().flat_map(Server::pids).collect();
                Some(Target { endpoint, api, direct: None, key, pids })
            }
            Contender::Nginx => {
                let Nginx { server, url } = self.nginx.as_ref()?;
                let endpoint = format!("{url}/{}", case.bucket());
                Some(Target { endpoint, api: "http".into(), direct: None, key: None, pids: server.pids() })
            }
            Contender::Peer(index) => {
                let (peer, spec) = (self.peers.get(index)?, args.peers.get(index)?);
                let (endpoint, api, direct) = (spec.url.clone(), spec.api.clone(), spec.direct.clone());
                Some(Target { endpoint, api, direct, key: spec.key.clone(), pids: peer.pids() })
            }
        }
    }

    /// The authority of the servers, if they speak HTTPS.
    pub(crate) fn authority(&self) -> Option<&std::path::Path> {
        self.weir.tls().map(|tls| &*tls.authority)
    }

    /// Creates a bucket on all servers that have the AIS API. Only Weir knows `relaxed`.
    pub(crate) fn make_bucket(&self, bucket: &str, relaxed: bool, args: &PeersArgs) -> Result<()> {
        match &self.weir {
            Weir::Plain(node) => Client::plain().make_bucket(&node.url, bucket, relaxed)?,
            Weir::Https(hosts) => hosts.client.make_bucket(&hosts.urls[0], bucket, relaxed)?,
        }
        let client = Client::of(self.authority())?;
        let mut others = args.peers.iter().filter(|peer| peer.api == "ais");
        others.try_for_each(|peer| client.make_bucket(&peer.admin, bucket, false))
    }

    /// Fails if a server has ended.
    pub(crate) fn alive(&mut self) -> Result<()> {
        match &mut self.weir {
            Weir::Plain(node) => node.server.alive()?,
            Weir::Https(hosts) => hosts.servers.iter_mut().try_for_each(Server::alive)?,
        }
        if let Some(nginx) = &mut self.nginx {
            nginx.server.alive()?;
        }
        self.peers.iter_mut().try_for_each(Server::alive)
    }

    /// Stops all of them in order.
    pub(crate) fn stop(self) -> Result<()> {
        let Self { weir, nginx, peers } = self;
        match weir {
            Weir::Plain(node) => node.server.stop()?,
            Weir::Https(hosts) => hosts.stop()?,
        }
        nginx.map_or(Ok(()), |n| n.server.stop())?;
        peers.into_iter().try_for_each(Server::stop)
    }
}
