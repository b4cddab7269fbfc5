//! The node's certificate: reads it, and replaces it while the node runs.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode as _, Reader as _, SliceReader, Tag, Tagged as _};
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, InconsistentKeys, RootCertStore, ServerConfig};
use weir_shard::TlsSettings;
use weir_types::limits;

use crate::config::{ClientAuth, TlsVersion};
use crate::{NodeError, TlsConfig, owner};

/// The node warns about a certificate that expires within this time.
const SOON: Duration = Duration::from_secs(14 * 24 * 3600);
/// How often the node repeats that warning.
const REMIND: Duration = Duration::from_secs(24 * 3600);

/// The files of the certificate as they were at one time: device, inode, size and change time of each.
type Stamps = [Option<[i64; 5]>; 3];

/// The period in which a certificate is valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Validity {
    begins: SystemTime,
    ends: SystemTime,
}

/// Keeps the settings of the shards up to date, until it is dropped.
pub(crate) struct Certificates {
    pub(crate) settings: TlsSettings,
    _stop: mpsc::Sender<()>,
}

impl Certificates {
    /// Reads the files, and checks them regularly from now on.
    pub(crate) fn start(config: &TlsConfig) -> Result<Self, NodeError> {
        let seen = stamps(config);
        let (settings, validity) = load(config)?;
        let settings = Arc::new(ArcSwap::from_pointee(settings));
        let (stop, stopped) = mpsc::channel();
        let mut keeper = Keeper {
            config: config.clone(),
            settings: settings.clone(),
            validity,
            seen,
            failed: None,
            reminded: None,
        };
        let every = Duration::from_secs(limits::CERTIFICATE_CHECK_SECONDS);
        let run = move || {
            while stopped.recv_timeout(every) == Err(RecvTimeoutError::Timeout) {
                keeper.check(Instant::now(), SystemTime::now());
            }
        };
        let spawned = std::thread::Builder::new().name("certificates".into()).spawn(run);
        spawned.map_err(|error| NodeError::Io { what: "certificates".into(), error })?;
        Ok(Self { settings, _stop: stop })
    }
}

/// Reads the files as a start does. Returns warnings about a certificate that clients will refuse. `host` is
/// the name or address to which they are redirected.
pub(crate) fn check(config: &TlsConfig, host: &str) -> Result<Vec<String>, NodeError> {
    let (_, validity) = load(config)?;
    let mut doubts: Vec<String> =
        doubt(&config.certificate, validity, SystemTime::now()).into_iter().collect();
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

struct Keeper {
    config: TlsConfig,
    settings: TlsSettings,
    validity: Validity,
    /// The files that are in use, or were refused and reported.
    seen: Stamps,
    /// Files that were refused and not reported yet.
    failed: Option<Stamps>,
    reminded: Option<Instant>,
}

impl Keeper {
    /// Loads the files if they have changed. If the new files are invalid, the old certificate stays in use.
    fn check(&mut self, now: Instant, time: SystemTime) {
        let found = stamps(&self.config);
        if found != self.seen {
            let loaded = load(&self.config).and_then(|(settings, validity)| {
                if validity.ends > time {
                    return Ok((settings, validity));
                }
                let why = "the certificate has ended".to_owned();
                Err(NodeError::Unreadable { path: self.config.certificate.display().to_string(), why })
            });
            match loaded {
                Ok((settings, validity)) => {
                    self.settings.store(Arc::new(settings));
                    (self.validity, self.seen, self.failed, self.reminded) = (validity, found, None, None);
                    tracing::info!("TLS: new connections use the new {}", self.config.certificate.display());
                }
                // The files may be in the middle of being replaced, so report an error only if the next check
                // finds the same files.
                Err(error) if self.failed == Some(found) => {
                    (self.seen, self.failed) = (found, None);
                    tracing::error!(
                        "TLS: new files are refused, and the old certificate stays in use: {error}"
                    );
                }
                Err(_) => self.failed = Some(found),
            }
        }
        if self.reminded.is_none_or(|at| now.duration_since(at) >= REMIND)
            && let Some(doubt) = doubt(&self.config.certificate, self.validity, time)
        {
            self.reminded = Some(now);
            tracing::error!("{doubt}");
        }
    }
}

/// A warning if clients refuse the certificate, or will do so soon.
fn doubt(path: &Path, validity: Validity, now: SystemTime) -> Option<String> {
    let at = path.display();
    let days =
        |from: SystemTime, to: SystemTime| to.duration_since(from).unwrap_or_default().as_secs() / 86_400;
    if validity.ends <= now {
        Some(format!("certificate {at} ended {} days ago: clients refuse it", days(validity.ends, now)))
    } else if validity.begins > now {
        Some(format!("certificate {at} begins in the future: clients refuse it until then"))
    } else if validity.ends <= now + SOON {
        Some(format!("certificate {at} ends in {} days: replace the files", days(now, validity.ends)))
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
fn load(config: &TlsConfig) -> Result<(ServerConfig, Validity), NodeError> {
    let provider = Arc::new(provider());
    let chain = certificates(&config.certificate)?;
    let first = chain.first().map(AsRef::as_ref).unwrap_or_default();
    let validity =
        validity(first).ok_or_else(|| refused(&config.certificate, "its certificate is malformed"))?;
    let text = read(&config.key)?;
    let key = PrivateKeyDer::from_pem_slice(&text)
        .map_err(|_| refused(&config.key, "expected a private key in PEM, without a passphrase"))?;
    let versions: &[_] = match config.min_version {
        TlsVersion::V12 => &[&TLS13, &TLS12],
        TlsVersion::V13 => &[&TLS13],
    };
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions)
        .map_err(|error| NodeError::Config { place: "tls".into(), got: error.to_string() })?;
    let builder = match clients(config, provider)? {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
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
    // Any shard can resume a session, because the client keeps its state.
    settings.ticketer = ring::Ticketer::new()
        .map_err(|error| NodeError::Config { place: "tls".into(), got: error.to_string() })?;
    Ok((settings, validity))
}

/// The ciphers of ring, with AES-128 first. It is as safe here as AES-256, and a third faster.
fn provider() -> CryptoProvider {
    let mut provider = ring::default_provider();
    provider.cipher_suites.sort_by_key(|suite| match suite.suite() {
        CipherSuite::TLS13_AES_128_GCM_SHA256 => 0,
        CipherSuite::TLS13_AES_256_GCM_SHA384 => 1,
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 => 2,
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
        | CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 => 3,
        _ => 4,
    });
    provider
}

/// Checks the certificates of clients; `None` if they need none.
fn clients(
    config: &TlsConfig,
    provider: Arc<CryptoProvider>,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, NodeError> {
    if config.client_auth == ClientAuth::None {
        return Ok(None);
    }
    let bad = |error: String| refused(&config.client_ca, &error);
    let mut roots = RootCertStore::empty();
    for certificate in certificates(&config.client_ca)? {
        roots.add(certificate).map_err(|error| bad(error.to_string()))?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let builder = match config.client_auth {
        ClientAuth::Optional => builder.allow_unauthenticated(),
        _ => builder,
    };
    builder.build().map(Some).map_err(|error| bad(error.to_string()))
}

/// The certificates of a PEM file. There is at least one.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, NodeError> {
    let text = read(path)?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        _ => Err(refused(path, "expected certificates in PEM (-----BEGIN CERTIFICATE-----)")),
    }
}

/// Reads a file of bounded size.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, NodeError> {
    let explained = |error| refused(path, &owner::explained(error, path, path).to_string());
    let mut text = Vec::new();
    let file = File::open(path).map_err(explained)?;
    file.take(limits::CERTIFICATE_FILE_BYTES_MAX).read_to_end(&mut text).map_err(explained)?;
    Ok(text)
}

fn refused(path: &Path, why: &str) -> NodeError {
    NodeError::Unreadable { path: path.display().to_string(), why: why.to_owned() }
}

/// Reads the period in which a certificate is valid (RFC 5280, 4.1). rustls checks those of peers only.
fn validity(certificate: &[u8]) -> Option<Validity> {
    let certificate = AnyRef::from_der(certificate).ok()?;
    let mut signed = SliceReader::new(certificate.value()).ok()?;
    let signed = AnyRef::decode(&mut signed).ok()?;
    let mut fields = SliceReader::new(signed.value()).ok()?;
    // Version (absent in version 1), serial number, algorithm, issuer, validity.
    let before = if fields.peek_tag().ok()? == Tag::Integer { 3 } else { 4 };
    for _ in 0..before {
        AnyRef::decode(&mut fields).ok()?;
    }
    let period = AnyRef::decode(&mut fields).ok()?;
    let mut period = SliceReader::new(period.value()).ok()?;
    Some(Validity { begins: time(&mut period)?, ends: time(&mut period)? })
}

fn time(from: &mut SliceReader<'_>) -> Option<SystemTime> {
    let any = AnyRef::decode(from).ok()?;
    let since = match any.tag() {
        Tag::UtcTime => any.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        _ => any.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    UNIX_EPOCH.checked_add(since)
}
