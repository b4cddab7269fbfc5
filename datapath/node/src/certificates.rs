//! The node's certificate: reads it, and replaces it while the node runs.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{InconsistentKeys, RootCertStore, ServerConfig};
use weir_control::{CERTIFICATE_SOON_SECONDS, Certificate, CertificateFacts};
use weir_shard::TlsSettings;
use weir_threads::Place;
use weir_trust::pem;
use weir_types::limits;

use crate::config::{ClientAuth, TlsVersion};
use crate::x509::facts;
use crate::{NodeError, TlsConfig, owner};

/// How often the node repeats a warning about its certificate.
const REMIND: Duration = Duration::from_secs(24 * 3600);

/// The files of the certificate as they were at one time: device, inode, size and change time of each.
type Stamps = [Option<[i64; 5]>; 3];

/// Keeps the TLS settings of the shards up to date, until this value is dropped.
pub(crate) struct Certificates {
    pub(crate) settings: TlsSettings,
    pub(crate) keeper: Arc<Keeper>,
    _stop: mpsc::Sender<()>,
}

impl Certificates {
    /// Reads the files, and checks them regularly from now on.
    pub(crate) fn start(config: &TlsConfig) -> Result<Self, NodeError> {
        let checks = Mutex::new(Checks { seen: stamps(config), failed: None, reminded: None });
        let (settings, facts) = load(config)?;
        let (settings, facts) = (Arc::new(ArcSwap::from_pointee(settings)), ArcSwap::from_pointee(facts));
        let (stop, stopped) = mpsc::channel();
        let keeper = Arc::new(Keeper { config: config.clone(), settings: settings.clone(), facts, checks });
        let (every, checking) = (Duration::from_secs(limits::CERTIFICATE_CHECK_SECONDS), keeper.clone());
        let run = move || {
            while stopped.recv_timeout(every) == Err(RecvTimeoutError::Timeout) {
                checking.check();
            }
        };
        let spawned = weir_threads::spawn("certificates", Place::Service, run);
        spawned.map_err(|error| NodeError::Io { what: "certificates".into(), error })?;
        Ok(Self { settings, keeper, _stop: stop })
    }
}

/// Reads the files as a start does. Returns warnings about a certificate that clients will refuse. `host` is
/// the name or address to which they are redirected.
pub(crate) fn check(config: &TlsConfig, host: &str) -> Result<Vec<String>, NodeError> {
    let (_, facts) = load(config)?;
    let mut doubts: Vec<String> = doubt(&config.certificate, &facts).into_iter().collect();
    if !names(&certificates(&config.certificate)?, host) {
        doubts.push(format!(
            "certificate {} does not name {host}, to which clients are redirected: they will refuse it. Name it in the \
             certificate, or set advertise.public",
            config.certificate.display()
        ));
    }
    Ok(doubts)
}

/// Whether the first certificate is valid for a host name or address.
fn names(chain: &[CertificateDer<'_>], host: &str) -> bool {
    let Ok(host) = ServerName::try_from(host) else { return false };
    let first = chain.first().map(ParsedCertificate::try_from);
    first.is_some_and(|parsed| parsed.is_ok_and(|parsed| verify_server_name(&parsed, &host).is_ok()))
}

/// Replaces the certificate when its files change, or when an operator asks for it.
#[derive(Debug)]
pub(crate) struct Keeper {
    config: TlsConfig,
    settings: TlsSettings,
    facts: ArcSwap<CertificateFacts>,
    /// Locked while the files are read.
    checks: Mutex<Checks>,
}

#[derive(Debug)]
struct Checks {
    /// The stamps of the files that are in use, or of files that were refused and already reported.
    seen: Stamps,
    /// Files that were refused and not reported yet.
    failed: Option<Stamps>,
    reminded: Option<Instant>,
}

impl Keeper {
    /// Loads the files if they have changed. If the new files are invalid, the old certificate stays in use.
    fn check(&self) {
        let mut checks = self.checks.lock();
        let found = stamps(&self.config);
        if found != checks.seen
            && let Err(why) = self.replace(&mut checks, found)
            // The files may be in the middle of being replaced, so report an error only if the next check finds the
            // same files.
            && checks.failed.replace(found) == Some(found)
        {
            self.report(&mut checks, found, &why);
        }
        if checks.reminded.is_none_or(|at| at.elapsed() >= REMIND)
            && let Some(doubt) = doubt(&self.config.certificate, &self.facts.load())
        {
            checks.reminded = Some(Instant::now());
            tracing::error!("{doubt}");
        }
    }

    /// Loads the certificate from its files and uses it for new connections. If the files are refused, the error has
    /// the reason.
    fn replace(&self, checks: &mut Checks, found: Stamps) -> Result<(), String> {
        let (settings, facts) = load(&self.config).map_err(|error| error.to_string())?;
        if facts.ends <= now() {
            return Err(refused(&self.config.certificate, "the certificate has expired").to_string());
        }
        self.settings.store(Arc::new(settings));
        self.facts.store(Arc::new(facts));
        *checks = Checks { seen: found, failed: None, reminded: None };
        tracing::info!("TLS: new connections use the new {}", self.config.certificate.display());
        Ok(())
    }

    fn report(&self, checks: &mut Checks, found: Stamps, why: &str) {
        (checks.seen, checks.failed) = (found, None);
        self.facts.store(Arc::new(CertificateFacts { refused: Some(why.to_owned()), ..self.facts() }));
        tracing::error!("TLS: new files are refused, and the old certificate stays in use: {why}");
    }
}

impl Certificate for Keeper {
    fn facts(&self) -> CertificateFacts {
        CertificateFacts::clone(&self.facts.load())
    }

    fn reload(&self) -> Result<(), String> {
        let mut checks = self.checks.lock();
        let found = stamps(&self.config);
        self.replace(&mut checks, found).inspect_err(|why| self.report(&mut checks, found, why))
    }
}

/// Seconds since 1970.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// A warning if clients refuse the certificate, or will do so soon.
fn doubt(path: &Path, facts: &CertificateFacts) -> Option<String> {
    let (at, now) = (path.display(), now());
    let days = facts.ends.abs_diff(now) / 86_400;
    if facts.ends <= now {
        Some(format!("certificate {at} expired {days} days ago: clients refuse it"))
    } else if facts.begins > now {
        Some(format!("certificate {at} is not valid yet: clients refuse it"))
    } else if facts.ends <= now + CERTIFICATE_SOON_SECONDS {
        Some(format!("certificate {at} expires in {days} days: replace the files"))
    } else {
        None
    }
}

fn stamps(config: &TlsConfig) -> Stamps {
    [&config.certificate, &config.key, &config.client_ca].map(|path| {
        let found = fs::metadata(path).ok()?;
        Some([found.dev() as i64, found.ino() as i64, found.size() as i64, found.ctime(), found.ctime_nsec()])
    })
}

/// Makes the settings of new connections from the files.
fn load(config: &TlsConfig) -> Result<(ServerConfig, CertificateFacts), NodeError> {
    let provider = Arc::new(weir_tls::fastest_ciphers());
    let chain = certificates(&config.certificate)?;
    let first = chain.first().map(AsRef::as_ref).unwrap_or_default();
    let mut facts =
        facts(first).ok_or_else(|| refused(&config.certificate, "its certificate is malformed"))?;
    let key = fs::File::open(&config.key)
        .and_then(pem::private_key)
        .map_err(|error| unreadable(&config.key, error))?;
    let versions: &[_] = match config.min_version {
        TlsVersion::V12 => &[&TLS13, &TLS12],
        TlsVersion::V13 => &[&TLS13],
    };
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions)
        .map_err(|error| NodeError::Config { place: "tls".into(), got: error.to_string() })?;
    let builder = match config.client_auth {
        ClientAuth::None => builder.with_no_client_auth(),
        ClientAuth::Optional | ClientAuth::Required => {
            let authorities = certificates(&config.client_ca)?;
            facts.client_ca =
                authorities.iter().map(|one| weir_cluster::hrw::digest(one)).reduce(u64::wrapping_add);
            builder.with_client_cert_verifier(clients(config, authorities, provider)?)
        }
    };
    let mut settings = builder.with_single_cert(chain, key).map_err(|error| {
        let why = match error {
            rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
                format!("it is not the key of {}", config.certificate.display())
            }
            other => other.to_string(),
        };
        refused(&config.key, &why)
    })?;
    settings.alpn_protocols = vec![b"http/1.1".to_vec()];
    // Clients list the ciphers by their nominal strength. The server prefers the fastest.
    settings.ignore_client_order = true;
    // The shard or the kernel takes the keys after the handshake.
    settings.enable_secret_extraction = true;
    // Use session tickets. The client then stores the session's state, so any shard can resume the session.
    settings.ticketer = ring::Ticketer::new()
        .map_err(|error| NodeError::Config { place: "tls".into(), got: error.to_string() })?;
    Ok((settings, facts))
}

/// Checks the certificates of clients.
fn clients(
    config: &TlsConfig,
    authorities: Vec<CertificateDer<'_>>,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, NodeError> {
    let bad = |error: String| refused(&config.client_ca, &error);
    let mut roots = RootCertStore::empty();
    for certificate in authorities {
        roots.add(certificate).map_err(|error| bad(error.to_string()))?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let builder = match config.client_auth {
        ClientAuth::Optional => builder.allow_unauthenticated(),
        _ => builder,
    };
    builder.build().map_err(|error| bad(error.to_string()))
}

/// The certificates of a PEM file. There is at least one.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, NodeError> {
    fs::File::open(path).and_then(pem::certificates).map_err(|error| unreadable(path, error))
}

/// Reads a file of bounded size, without its byte order mark.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, NodeError> {
    fs::File::open(path).and_then(pem::read).map_err(|error| unreadable(path, error))
}

fn unreadable(path: &Path, error: std::io::Error) -> NodeError {
    refused(path, &owner::explained(error, path, path).to_string())
}

fn refused(path: &Path, why: &str) -> NodeError {
    NodeError::Unreadable { path: path.display().to_string(), why: why.to_owned() }
}
