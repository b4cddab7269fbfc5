//! The operator's settings, from a TOML file and from flags, which take precedence. Every field except the
//! directory has a default.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weir_agreement::Intent;
use weir_cluster::{ClusterUuid, Roles};
use weir_etl::EtlConfig;

use crate::NodeError;
use crate::location::Location;

mod audit;
mod auth;
mod origins;
pub(crate) mod providers;
mod tls;

pub use audit::{AuditConfig, AuditLog};
pub use auth::{AccessKey, AuthConfig, NetworkAccess, Open, TrustedNetworkConfig};
pub use origins::OriginConfig;
pub use providers::{LoginConfig, ProviderConfig};
pub use tls::{ClientAuth, KernelUse, TlsConfig, TlsVersion};

/// The value of `join_cluster` for a cluster whose ID is not known. It is too short for an ID.
pub const ANY_CLUSTER: &str = "any";

/// A node's configuration, as read from TOML.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodeConfig {
    /// Directory of the node's own state: its identity, the Raft log and keys. It has no objects.
    pub dir: PathBuf,
    /// Public address. An address other than loopback needs a credential.
    pub listen: SocketAddr,
    /// The role of this process: `gateway`, `target`, `both` or `cache`.
    pub role: Roles,
    /// Address for requests from other nodes about the cluster. Without it, this process is a cluster by
    /// itself.
    pub intra_control: Option<SocketAddr>,
    /// Address for objects that other nodes send or read. Needs `intra_control`.
    pub intra_data: Option<SocketAddr>,
    /// Host names under which others reach the three addresses, if they differ from the addresses themselves.
    pub advertise: Advertise,
    /// `host:port` of the `intra_control` addresses that a new node asks for the cluster. The list must be
    /// the same on every node. At its first start, the first node of the list creates the cluster, unless
    /// another node knows of one. A node without a list does the same.
    pub seeds: Vec<String>,
    /// The ID of the cluster that this node belongs to, or `any`. With either, the node never creates a cluster.
    pub join_cluster: String,
    /// Whether this node takes a node off the map that is away and had its `intra_control` address, once that loses nothing.
    pub replace_predecessor: bool,
    /// Whether this target's disks end with its host. That makes the cluster a pure cache, which replaces lost targets.
    pub ephemeral: bool,
    /// Whether this target accepts and redirects the object requests of AIS clients, as a gateway does.
    pub serve_clients: bool,
    /// Seconds for which a node without a lease admits clients by the permissions that it knows. 0 sets no limit.
    pub stale_seconds: u64,
    /// File with the secret that all nodes of the cluster share. It has at least 16 bytes.
    pub join_secret: PathBuf,
    /// TLS between nodes: `off`; `on`, which still accepts plain connections; or `required`.
    pub intra_tls: weir_auth::IntraTls,
    /// ID as a gateway. If empty, the node creates one at its first start.
    pub gateway_id: String,
    /// ID as a target. If empty, the node creates one at its first start.
    pub target_id: String,
    /// The disks: one directory per disk, each on its own file system.
    pub mountpaths: Vec<PathBuf>,
    /// The part of each disk that stays free for other programs, in percent.
    pub reserved_percent: u8,
    /// The operator's statement that the disks are encrypted. Writes may then ask for the encryption `AES256`.
    pub disks_encrypted: bool,
    /// Names of buckets that the node creates at its start, unless the cluster or an origin has them.
    pub first_buckets: Vec<String>,
    /// Whether this start enables the cluster's S3 setting `anonymous`. Only `weir server` sets it.
    #[serde(skip)]
    pub allow_public_policies: bool,
    /// Set by `weir run`.
    #[serde(skip)]
    pub job: Option<crate::JobCache>,
    /// The CORS rule of buckets that have none of their own. Only `weir server` sets it.
    #[serde(skip)]
    pub default_cors: Option<weir_types::CorsRule>,
    /// Directories of this host from which files may become objects (`promote`). Anyone who may promote into
    /// a bucket can read and delete all files in them.
    pub promote_dirs: Vec<PathBuf>,
    /// A Unix socket on which this node hands its files to mounts on this host. Without it, they read over the network.
    pub mount_socket: Option<PathBuf>,
    /// Number of shard threads. 0 means one per core, minus one core for the control core.
    pub shards: usize,
    /// Physical cores that have no shard, and are kept for committers, walkers, origins, jobs and transformers. With 0
    /// those threads share the cores of the shards.
    pub service_cores: usize,
    /// Whether to pin threads to cores.
    pub pin: bool,
    /// How long an idle shard polls for work before it sleeps, in microseconds.
    pub spin_us: u64,
    /// Number of registered I/O buffers per shard, 256 KiB each.
    pub buffers: usize,
    /// Whether to send large bodies without copying (SEND_ZC). This helps with network cards that can gather
    /// data. If the kernel copies the data all the same, the shard returns to plain sends.
    pub zero_copy: bool,
    /// The kernel interface for I/O: `auto`, `io_uring` or `epoll`.
    pub io_backend: weir_ring::IoBackend,
    /// The rack or zone of this target. Protected buckets spread each object over these failure domains. The
    /// default is its host.
    pub domain: String,
    /// How long a stopping node waits for open requests, in seconds.
    pub drain_seconds: u64,
    /// How long a client may take no byte of an answer, in seconds. A shortage of buffers or connections ends a pause sooner.
    pub pause_seconds: u64,
    /// A request is logged if it takes this many milliseconds more than its bytes need at 10 MB/s. 0 turns that off.
    pub slow_request_ms: u64,
    /// Base domain of virtual-hosted S3 requests (`bucket.<domain>`). If empty, only path-style requests
    /// work.
    pub s3_domain: String,
    /// Whether the node is a proxy for plain HTTP (`http_proxy`), which caches the files of the `ht` origins.
    pub http_proxy: bool,
    /// Certificate and rules of the public listener. Without it, the listener speaks plain HTTP.
    pub tls: Option<TlsConfig>,
    /// Credentials. Without any, the node serves only its own user and root, on loopback.
    pub auth: AuthConfig,
    /// The clients of the S3 and hub APIs that may be redirected.
    pub redirect: weir_auth::Redirects,
    /// The audit log.
    pub audit: AuditConfig,
    /// The transformers that administrators may run on this node.
    pub etl: EtlConfig,
    /// The origins of remote buckets.
    pub origins: Vec<OriginConfig>,
    /// Whether a bucket's properties may name an endpoint that is not in `origins`. It is off by default:
    /// anyone who may set properties could make this node send requests, with its credentials, to any host
    /// that it can reach.
    pub bucket_endpoints: bool,
}

/// Host names under which others reach a node. An empty one means the address on which the node listens.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Advertise {
    /// The name for clients.
    pub public: String,
    /// The name for other nodes, for `intra_control`.
    pub intra_control: String,
    /// The name for other nodes, for `intra_data`.
    pub intra_data: String,
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            dir: PathBuf::new(),
            listen: SocketAddr::from(([127, 0, 0, 1], 8080)),
            role: Roles::Both,
            intra_control: None,
            intra_data: None,
            advertise: Advertise::default(),
            seeds: Vec::new(),
            join_cluster: String::new(),
            replace_predecessor: false,
            ephemeral: false,
            serve_clients: false,
            stale_seconds: 3600,
            join_secret: PathBuf::new(),
            intra_tls: weir_auth::IntraTls::Off,
            gateway_id: String::new(),
            target_id: String::new(),
            mountpaths: Vec::new(),
            reserved_percent: 0,
            disks_encrypted: false,
            first_buckets: Vec::new(),
            allow_public_policies: false,
            job: None,
            default_cors: None,
            promote_dirs: Vec::new(),
            mount_socket: None,
            shards: 0,
            service_cores: 0,
            pin: true,
            spin_us: 50,
            buffers: weir_types::limits::IO_BUFFERS,
            zero_copy: false,
            io_backend: weir_ring::IoBackend::Auto,
            domain: String::new(),
            drain_seconds: 10,
            pause_seconds: weir_types::limits::PAUSE_SECONDS_MAX,
            slow_request_ms: 1000,
            s3_domain: String::new(),
            http_proxy: false,
            tls: None,
            auth: AuthConfig::default(),
            redirect: weir_auth::Redirects::default(),
            audit: AuditConfig::default(),
            etl: EtlConfig::default(),
            origins: Vec::new(),
            bucket_endpoints: false,
        }
    }
}

impl NodeConfig {
    /// Whether any credential is configured.
    pub fn has_credentials(&self) -> bool {
        self.auth.is_set()
    }

    /// Checks `promote_dirs`. They must not overlap the node's own directories, because users could read all files in
    /// them.
    fn check_promote_dirs(&self, is_own: &dyn Fn(&Path) -> bool) -> Result<(), NodeError> {
        let bad = |got: String| Err(NodeError::Config { place: "promote_dirs".into(), got });
        let is_dotted = |dir: &Path| dir.components().any(|part| part == std::path::Component::ParentDir);
        if self.promote_dirs.iter().any(|dir| !dir.is_absolute() || is_dotted(dir)) {
            return bad(format!("{:?}; expected absolute paths without ..", self.promote_dirs));
        }
        if self.promote_dirs.len() > weir_types::limits::PROMOTE_DIRS_MAX {
            let (got, most) = (self.promote_dirs.len(), weir_types::limits::PROMOTE_DIRS_MAX);
            return bad(format!("{got} directories; expected at most {most}"));
        }
        match self.promote_dirs.iter().find(|dir| is_own(dir)) {
            Some(dir) => bad(format!(
                "{}; expected a directory that neither contains the node's own directories nor lies in one",
                dir.display()
            )),
            None => Ok(()),
        }
    }

    /// Refuses a configuration that cannot work, before the node starts anything.
    pub fn check(&self) -> Result<(), NodeError> {
        let bad = |place: &str, got: String| Err(NodeError::Config { place: place.into(), got });
        if self.dir.as_os_str().is_empty() {
            return bad("dir", "nothing; expected a directory for the node's state".into());
        }
        if self.ephemeral && self.role != Roles::Target && self.job.is_none() {
            return bad("ephemeral", format!("true for role {}; expected role target", self.role.as_str()));
        }
        if self.mountpaths.is_empty() == self.role.has_disks() {
            let got = format!("{} directories for role {}", self.mountpaths.len(), self.role.as_str());
            return bad(
                "mountpaths",
                format!("{got}; expected at least one for a target or a cache node, none for a gateway"),
            );
        }
        self.check_cluster()?;
        self.intent()?;
        self.tls.as_ref().map_or(Ok(()), TlsConfig::check)?;
        if let Some(p) = self.mountpaths.iter().find(|p| !p.is_absolute()) {
            return bad("mountpaths", format!("{}; expected absolute paths", p.display()));
        }
        let own: Vec<_> = self.mountpaths.iter().chain([&self.dir]).map(|dir| Location::of(dir)).collect();
        let is_own = |dir: &Path| {
            let location = Location::of(dir);
            own.iter().any(|own| own.overlaps(&location))
        };
        self.check_promote_dirs(&is_own)?;
        // The check reads no path of the origin, whose server may hang.
        let own_dirs =
            || self.mountpaths.iter().chain([&self.dir]).filter_map(|dir| std::path::absolute(dir).ok());
        let shows_own = |path: &Path| own_dirs().any(|own| own.starts_with(path) || path.starts_with(own));
        if let Some(path) =
            self.origins.iter().filter_map(OriginConfig::directory).find(|path| shows_own(path))
        {
            return bad(
                "origins, endpoint",
                format!("{}; expected a directory without the node's own files", path.display()),
            );
        }
        self.etl.check(&is_own).or_else(|(place, got)| bad(place, got))?;
        if self.mountpaths.iter().enumerate().any(|(i, p)| self.mountpaths[..i].contains(p)) {
            return bad("mountpaths", "one directory twice".into());
        }
        if !self.listen.ip().is_loopback() && !self.has_credentials() {
            return bad(
                "listen",
                format!(
                    "{}; off loopback a credential is needed: set [auth] access_keys or tokens",
                    self.listen
                ),
            );
        }
        if self.buffers < 8 {
            return bad("buffers", format!("{}; expected at least 8", self.buffers));
        }
        if self.reserved_percent > 90 {
            return bad("reserved_percent", format!("{}; expected at most 90", self.reserved_percent));
        }
        if self.pause_seconds == 0 {
            return bad("pause_seconds", "0; expected at least 1".into());
        }
        crate::first_buckets::names(&self.first_buckets)?;
        self.auth.check()?;
        self.audit.check()?;
        origins::check(&self.origins, self.http_proxy)
    }
}

impl NodeConfig {
    /// The host under which clients reach this node, and to which gateways redirect them.
    pub(crate) fn public_host(&self) -> String {
        match self.advertise.public.as_str() {
            "" => self.listen.ip().to_string(),
            host => host.to_owned(),
        }
    }

    /// Lets the listeners on `0.0.0.0` take IPv6 too if this node advertises such an address, which nobody would serve.
    pub fn listen_where_advertised(&mut self) {
        let Advertise { public, intra_control, intra_data } = &self.advertise;
        if [public, intra_control, intra_data].iter().all(|host| host.parse::<Ipv6Addr>().is_err()) {
            return;
        }
        let all = [Some(&mut self.listen), self.intra_control.as_mut(), self.intra_data.as_mut()];
        for listener in all.into_iter().flatten().filter(|listener| listener.ip().is_unspecified()) {
            listener.set_ip(Ipv6Addr::UNSPECIFIED.into());
        }
    }

    /// The listening addresses, with their names in the configuration file.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let intra = [("intra_control", self.intra_control), ("intra_data", self.intra_data)];
        [("listen", self.listen)].into_iter().chain(intra.into_iter().filter_map(|(n, a)| Some((n, a?))))
    }

    /// The meaning of `join_cluster`.
    pub(crate) fn intent(&self) -> Result<Intent, NodeError> {
        let bad = |got: String| NodeError::Config { place: "join_cluster".into(), got };
        match self.join_cluster.as_str() {
            "" => Ok(Intent::MayCreate),
            id if self.intra_control.is_none() => Err(bad(format!(
                "{id:?} for a node by itself; expected intra_control, intra_data and join_secret"
            ))),
            ANY_CLUSTER => Ok(Intent::JoinAny),
            id => ClusterUuid::new(id)
                .map(Intent::Join)
                .map_err(|_| bad(format!("{id:?}; expected the ID of a cluster, or {ANY_CLUSTER:?}"))),
        }
    }

    /// Checks the settings that a node of a cluster with several nodes needs.
    fn check_cluster(&self) -> Result<(), NodeError> {
        let bad = |place: &str, got: String| Err(NodeError::Config { place: place.into(), got });
        if self.intra_control.is_some() != self.intra_data.is_some() {
            return bad("intra_data", "one intra-cluster address; expected both or none".into());
        }
        if self.intra_control.is_none() {
            return match self.role {
                Roles::Both if self.seeds.is_empty() => Ok(()),
                role => bad(
                    "intra_control",
                    format!(
                        "no address for a node of role {} with {} seeds; expected intra_control, intra_data and join_secret",
                        role.as_str(),
                        self.seeds.len()
                    ),
                ),
            };
        }
        if self.join_secret.as_os_str().is_empty() {
            return bad(
                "join_secret",
                "nothing; expected the file of the secret that all nodes share".into(),
            );
        }
        if !self.role.may_vote() && self.seeds.is_empty() {
            return bad("seeds", "an empty list; expected intra_control addresses of gateways".into());
        }
        if let Some(seed) = self.seeds.iter().find(|s| !s.contains(':') || s.contains('/')) {
            return bad("seeds", format!("{seed:?}; expected host:port"));
        }
        let listeners: Vec<_> = self.listeners().collect();
        for (i, (name, addr)) in listeners.iter().enumerate() {
            if listeners[..i].iter().any(|(_, other)| other == addr) {
                return bad(name, format!("{addr} twice; expected an address for each listener"));
            }
            let host = match *name {
                "intra_control" => &self.advertise.intra_control,
                "intra_data" => &self.advertise.intra_data,
                _ => &self.advertise.public,
            };
            if addr.ip().is_unspecified() && host.is_empty() {
                return bad(
                    name,
                    format!("{addr}; expected [advertise] to say under which host others reach it"),
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid() -> NodeConfig {
        NodeConfig { dir: "/d".into(), mountpaths: vec!["/m".into()], ..NodeConfig::default() }
    }

    #[test]
    fn impossible_configurations_are_refused() {
        assert!(valid().check().is_ok());
        let cases: [(&str, NodeConfig); 7] = [
            ("pause_seconds", NodeConfig { pause_seconds: 0, ..valid() }),
            ("dir", NodeConfig { dir: "".into(), ..valid() }),
            ("mountpaths", NodeConfig { mountpaths: vec![], ..valid() }),
            ("absolute", NodeConfig { mountpaths: vec!["m".into()], ..valid() }),
            ("twice", NodeConfig { mountpaths: vec!["/m".into(), "/m".into()], ..valid() }),
            ("credential", NodeConfig { listen: ([0, 0, 0, 0], 80).into(), ..valid() }),
            ("buffers", NodeConfig { buffers: 1, ..valid() }),
        ];
        let intra = |control: u16, data: u16| NodeConfig {
            intra_control: Some(([127, 0, 0, 1], control).into()),
            intra_data: Some(([127, 0, 0, 1], data).into()),
            join_secret: "/s".into(),
            ..valid()
        };
        assert!(intra(1, 2).check().is_ok());
        let gateway = NodeConfig { role: Roles::Gateway, mountpaths: vec![], ..intra(1, 2) };
        assert!(gateway.check().is_ok());
        let of_cluster = [
            ("none for a gateway", NodeConfig { mountpaths: vec!["/m".into()], ..gateway.clone() }),
            ("intra_control", NodeConfig { intra_control: None, intra_data: None, ..gateway }),
            ("intra_control", NodeConfig { seeds: vec!["h:1".into()], ..valid() }),
            ("both or none", NodeConfig { intra_data: None, ..intra(1, 2) }),
            ("join_secret", NodeConfig { join_secret: PathBuf::new(), ..intra(1, 2) }),
            ("seeds", NodeConfig { role: Roles::Target, ..intra(1, 2) }),
            ("host:port", NodeConfig { seeds: vec!["http://h:1".into()], ..intra(1, 2) }),
            ("twice", intra(1, 1)),
            ("advertise", NodeConfig { intra_data: Some(([0, 0, 0, 0], 2).into()), ..intra(1, 2) }),
        ];
        for (word, config) in cases.into_iter().chain(of_cluster) {
            let text = config.check().unwrap_err().to_string();
            assert!(text.contains(word), "{text}");
        }
    }

    #[test]
    fn origins_that_cannot_work_are_refused() {
        let check = |lines: &str, refusal: &[&str]| {
            let text = format!("dir = '/d'\nmountpaths = ['/m']\n[[origins]]\nprovider = 's3'\n{lines}");
            let config: Result<NodeConfig, _> = toml::from_str(&text);
            let checked =
                config.map_err(|e| e.to_string()).and_then(|c| c.check().map_err(|e| e.to_string()));
            match checked {
                Ok(()) => assert!(refusal.is_empty(), "{lines}"),
                Err(text) => {
                    assert!(
                        !refusal.is_empty() && refusal.iter().all(|w| text.contains(w)),
                        "{lines}: {text}"
                    )
                }
            }
        };
        check("endpoint = 'https://oss.example.com'\npath_style = false", &[]);
        check("endpoint = 'http://h:1'\naccess_key = 'a'\nsecret_key = 's'\nrequester_pays = true", &[]);
        check("endpoint = 'oss.example.com'", &["origins.endpoint", "oss.example.com", "https://"]);
        check("endpoint = ''", &["origins.endpoint"]);
        check("endpoint = 'http://h:99999'", &["http://h:99999", "host[:port]"]);
        check(
            "endpoint = 'http://10.0.0.5'\npath_style = false",
            &["http://10.0.0.5", "path_style", "host name"],
        );
        check("endpoint = 'https://h'\nregion = 'eu west'", &["https://h", "eu west"]);
        check("endpoint = 'https://h'\npath_style = 'no'", &["path_style"]);
        check("endpoint = 'https://h'\npath-style = false", &["path-style"]);
    }

    #[test]
    fn tls_settings_that_contradict_each_other_are_refused() {
        let check = |lines: &str, refusal: &str| {
            let text = format!("dir = '/d'\nmountpaths = ['/m']\n[tls]\n{lines}");
            let config: Result<NodeConfig, _> = toml::from_str(&text);
            let checked =
                config.map_err(|e| e.to_string()).and_then(|c| c.check().map_err(|e| e.to_string()));
            let text = checked.err().unwrap_or_default();
            assert!(text.contains(refusal) && text.is_empty() == refusal.is_empty(), "{lines}: {text}");
        };
        let pair = "certificate = '/c'\nkey = '/k'\n";
        check(pair, "");
        check(&format!("{pair}min_version = '1.3'\nclient_ca = '/a'\nclient_auth = 'required'"), "");
        check("key = '/k'", "tls.certificate");
        check("certificate = '/c'", "tls.key");
        check(&format!("{pair}client_auth = 'optional'"), "tls.client_ca");
        check(&format!("{pair}client_ca = '/a'"), "optional or required");
        check(&format!("{pair}min_version = '1.1'"), "`1.2`");
        check(&format!("{pair}kernel = 'on'"), "`always`");
        check(&format!("{pair}client_auth = 'ask'"), "`optional`");
    }

    #[test]
    fn the_keys_of_an_origin_may_be_files() {
        let dir = tempfile::tempdir().unwrap();
        let origin = OriginConfig {
            provider: "s3".into(),
            endpoint: "http://h:1".into(),
            keys_dir: dir.path().display().to_string(),
            ..OriginConfig::default()
        };
        for (file, text) in [("AWS_ACCESS_KEY_ID", "id\n"), ("secret_key", "\u{feff}hush\r\n")] {
            assert!(origin.client().unwrap_err().to_string().contains("origins.keys_dir"), "before {file}");
            std::fs::write(dir.path().join(file), text).unwrap();
        }
        assert_eq!(origin.client().unwrap().credentials, weir_origin::Credentials::key("id", "hush"));
    }

    #[test]
    fn a_node_listens_where_it_is_advertised() {
        let listener = |listen: &str, advertised: &str| {
            let advertise = Advertise { intra_data: advertised.into(), ..Advertise::default() };
            let mut config = NodeConfig { listen: listen.parse().unwrap(), advertise, ..valid() };
            config.listen_where_advertised();
            config.listen.to_string()
        };
        assert_eq!(listener("0.0.0.0:1", "fd00::7"), "[::]:1");
        assert_eq!(listener("0.0.0.0:1", "10.0.0.7"), "0.0.0.0:1");
        assert_eq!(listener("127.0.0.1:1", "fd00::7"), "127.0.0.1:1");
    }

    #[test]
    fn secrets_are_not_printed() {
        let mut c = valid();
        c.auth.access_keys.push(AccessKey { id: "id".into(), secret: "hush-hush".into() });
        c.origins.push(OriginConfig { secret_key: "hush-hush".into(), ..OriginConfig::default() });
        assert!(!format!("{c:?}").contains("hush"));
    }

    #[test]
    fn a_file_says_only_what_differs() {
        let c: NodeConfig = toml::from_str(
            "dir = '/d'\nmountpaths = ['/m']\n[[origins]]\nprovider = 's3'\nendpoint = 'http://127.0.0.1:1'\n",
        )
        .unwrap();
        assert_eq!(c.listen.port(), 8080);
        assert_eq!(c.origins[0].endpoint, "http://127.0.0.1:1");
        assert!(toml::from_str::<NodeConfig>("diir = '/d'").is_err());
    }
}
