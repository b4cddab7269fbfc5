//! Certificates, nodes that use them, and a client of TLS.

use std::fs;
use std::io;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion};

use crate::nodes::{Answer, Connection, Process, READY, connect, free_ports, until, weir_command};

/// The kind of kernel, if it is known to have TLS: `new` from Linux 6.14 on, otherwise `stable`.
pub(crate) fn kernel_tls() -> Option<String> {
    std::env::var("WEIR_KERNEL_TLS").ok()
}

/// An authority and the certificates that it has signed, below one directory.
pub(crate) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: PathBuf,
}

impl Authority {
    pub(crate) fn new(dir: &Path) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "an authority of tests");
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        fs::write(dir.join("ca.pem"), issuer.pem()).unwrap();
        Self { issuer, dir: dir.to_owned() }
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    /// Signs a certificate for 127.0.0.1, and writes `NAME.pem` and `NAME.key`. Each file is replaced atomically.
    pub(crate) fn sign(&self, name: &str, last_year: i32) {
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.not_before = date_time_ymd(2000, 1, 1);
        params.not_after = date_time_ymd(last_year, 12, 31);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        for (end, text) in [("key", key.serialize_pem()), ("pem", certificate.pem())] {
            fs::write(self.dir.join("new"), text).unwrap();
            fs::rename(self.dir.join("new"), self.dir.join(format!("{name}.{end}"))).unwrap();
        }
    }

    /// The `[tls]` section for a certificate.
    pub(crate) fn section(&self, name: &str, more: &str) -> String {
        let (certificate, key) = (self.path(&format!("{name}.pem")), self.path(&format!("{name}.key")));
        let kernel = if kernel_tls().is_some_and(|kind| kind == "stable") { "always" } else { "auto" };
        format!("[tls]\ncertificate = '{certificate}'\nkey = '{key}'\nkernel = '{kernel}'\n{more}\n")
    }

    /// Settings of a client that trusts this authority, with its own certificate if `own` names one.
    pub(crate) fn client(
        &self,
        versions: &[&'static SupportedProtocolVersion],
        own: Option<&str>,
    ) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.issuer.der().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_protocol_versions(versions)
            .unwrap()
            .with_root_certificates(roots);
        let config = match own {
            None => builder.with_no_client_auth(),
            Some(name) => {
                let chain = CertificateDer::from_pem_file(self.path(&format!("{name}.pem"))).unwrap();
                let key = PrivateKeyDer::from_pem_file(self.path(&format!("{name}.key"))).unwrap();
                builder.with_client_auth_cert(vec![chain], key).unwrap()
            }
        };
        Arc::new(config)
    }

    pub(crate) fn any_client(&self) -> Arc<ClientConfig> {
        self.client(&[&TLS13, &TLS12], None)
    }
}

/// One encrypted connection.
pub(crate) type Client = Connection<StreamOwned<ClientConnection, TcpStream>>;

impl Client {
    pub(crate) fn connect(port: u16, config: &Arc<ClientConfig>) -> io::Result<Self> {
        let name = "127.0.0.1".try_into().unwrap();
        let mut tls = ClientConnection::new(config.clone(), name).unwrap();
        let mut stream = connect(port)?;
        while tls.is_handshaking() {
            tls.complete_io(&mut stream)?;
        }
        Ok(Self::over(StreamOwned::new(tls, stream), "127.0.0.1"))
    }
}

/// One request on a connection of its own.
pub(crate) fn ask(port: u16, config: &Arc<ClientConfig>, line: &str, body: &[u8]) -> Result<Answer, String> {
    Client::connect(port, config).map_err(|e| e.to_string())?.ask(line, &["Connection: close"], body)
}

/// A process of `weir serve`, with its state below `dir`.
pub(crate) struct Node {
    pub(crate) port: u16,
    pub(crate) log: PathBuf,
    config: PathBuf,
    process: Option<Process>,
}

impl Node {
    /// A node that is not started yet. `lines` begin its configuration file, `section` ends it.
    pub(crate) fn new(dir: &Path, port: u16, lines: &str, section: &str) -> Self {
        fs::create_dir_all(dir.join("node")).unwrap();
        let at = dir.display();
        let text = format!(
            "dir = '{at}/node'\nlisten = '127.0.0.1:{port}'\nshards = 1\npin = false\n{lines}\n{section}"
        );
        let config = dir.join("weir.toml");
        fs::write(&config, text).unwrap();
        Self { port, log: dir.join("log"), config, process: None }
    }

    pub(crate) fn start(&mut self) {
        self.process =
            Some(Process::logged(weir_command().args(["serve", "--config"]).arg(&self.config), &self.log));
    }

    /// Starts a single node with one mountpath, and waits until it answers `client`.
    pub(crate) fn started(dir: &Path, section: &str, client: &Arc<ClientConfig>) -> Self {
        let mountpath = format!("mountpaths = ['{}/mp1']", dir.display());
        let mut node = Self::new(dir, free_ports(1), &mountpath, section);
        node.start();
        node.answers(client);
        node
    }

    /// Waits until the node is ready.
    pub(crate) fn answers(&self, client: &Arc<ClientConfig>) {
        until("the node is ready", || {
            let answer = ask(self.port, client, READY, b"").ok()?;
            (answer.status == 200).then_some(())
        });
    }

    pub(crate) fn check(&self) -> Output {
        weir_command().args(["serve", "--check", "--config"]).arg(&self.config).output().unwrap()
    }

    pub(crate) fn has_logged(&self, words: &str) -> bool {
        fs::read_to_string(&self.log).unwrap_or_default().contains(words)
    }
}
