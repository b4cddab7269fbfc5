//! Terminates the program's TLS connections to the origin, with an authority whose key never leaves this process.
//!
//! A client that does not trust the authority loses its first connections. Its retries, and all later connections of the same TLS
//! library, go through a tunnel.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use http::{StatusCode, Uri};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rcgen::{Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::server::{Acceptor, ClientHello};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::OnceCell;
use tokio_rustls::server::StartHandshake;

use super::store::host;
use super::{ENTRIES_MAX, Failure, ORIGIN_WAIT, Proxy, failure, serve, tunnel};
use crate::init::certificates::{authority, new_key, server};

type Settings = Arc<ServerConfig>;

pub(super) struct Terminator {
    pub(super) certificate: String,
    issuer: Issuer<'static, KeyPair>,
    /// `None` for a host whose own certificate the run does not trust.
    hosts: Mutex<HashMap<String, Arc<OnceCell<Option<Settings>>>>>,
    libraries: Mutex<HashMap<Vec<u16>, Library>>,
}

/// The clients that begin their handshakes alike.
#[derive(Default)]
struct Library {
    has_asked: bool,
    refuses: bool,
    /// When a connection has ended without a request, unless another one has brought a request since.
    left_at: Option<Instant>,
}

impl Library {
    fn note_request(&mut self) {
        (self.has_asked, self.left_at) = (true, None);
    }

    /// libcurl refuses a certificate by leaving. So does a pool that has opened spare connections, but not twice in a row.
    fn note_silence(&mut self, began: Instant, now: Instant) {
        self.refuses |= *self.left_at.get_or_insert(now) < began;
    }
}

impl Terminator {
    pub(super) fn new() -> Result<Self, rcgen::Error> {
        let (params, key) = (authority("weir run")?, new_key()?);
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self {
            certificate,
            issuer: Issuer::new(params, key),
            hosts: Mutex::default(),
            libraries: Mutex::default(),
        })
    }

    /// Whether a client has only ever left without a request, which may be why it has failed.
    pub(super) fn has_silent_client(&self) -> bool {
        self.libraries.lock().values().any(|library| library.left_at.is_some() && !library.has_asked)
    }

    fn sign(&self, host: &str) -> Result<Settings, Failure> {
        let key = new_key()?;
        let certificate =
            server(vec![host.trim_matches(['[', ']']).into()])?.signed_by(&key, &self.issuer)?;
        let builder = ServerConfig::builder().with_no_client_auth();
        Ok(Arc::new(builder.with_single_cert(vec![certificate.into()], key.into())?))
    }

    fn with_library<T>(&self, hello: &[u16], work: impl FnOnce(&mut Library) -> T) -> T {
        let mut libraries = self.libraries.lock();
        if libraries.len() >= ENTRIES_MAX {
            libraries.clear();
        }
        work(libraries.entry(hello.into()).or_default())
    }
}

impl Proxy {
    /// `None` if the proxy must not stand in for this host: the program may accept a certificate that Weir does not.
    pub(super) async fn tls_settings(&self, url: &Uri) -> Option<Settings> {
        let name = host(url);
        let cell = {
            let mut hosts = self.tls.hosts.lock();
            if hosts.len() >= ENTRIES_MAX {
                hosts.clear();
            }
            hosts.entry(name.clone()).or_default().clone()
        };
        let check = async || {
            if let Ok(Some(why)) =
                tokio::time::timeout(ORIGIN_WAIT, self.relay.handshake_fault(url.clone())).await
            {
                let remedy = "To cache them, set AWS_CA_BUNDLE before weir run starts";
                self.warn(
                    "origin",
                    &format!("calls to {name} bypass the cache, because TLS fails: {why}. {remedy}"),
                );
                return None;
            }
            self.tls.sign(&name).ok()
        };
        cell.get_or_init(check).await.clone()
    }

    pub(super) fn warn_of_refusal(&self) {
        self.warn(
            "client",
            "a client does not trust the cache's certificate, so its retries bypass the cache. Give it $SSL_CERT_FILE as its CA \
             bundle (in DuckDB: SET ca_cert_file), or start it with `weir run --direct`",
        );
    }

    /// Serves the requests in a tunnel to `url`.
    pub(super) async fn terminate(
        self: Arc<Self>,
        mut client: TokioIo<Upgraded>,
        url: Uri,
        settings: Settings,
    ) -> Option<()> {
        let (began, mut acceptor, mut read) = (Instant::now(), Acceptor::default(), Vec::new());
        let accepted = loop {
            let mut piece = [0; 4096];
            let length = client.read(&mut piece).await.ok().filter(|length| *length > 0)?;
            read.extend(&piece[..length]);
            let mut unread = &piece[..length];
            while !unread.is_empty() && acceptor.read_tls(&mut unread).is_ok() {}
            match acceptor.accept() {
                Ok(None) if unread.is_empty() => {}
                accepted => break accepted.ok().flatten(),
            }
        };
        let hello =
            accepted.as_ref().map(|accepted| fingerprint(&accepted.client_hello())).unwrap_or_default();
        let Some(accepted) = accepted.filter(|_| !self.tls.with_library(&hello, |library| library.refuses))
        else {
            let mut server = self.relay.dial(url).await.ok()?;
            server.write_all(&read).await.ok()?;
            return tunnel(client, server).await;
        };
        let has_asked = AtomicBool::new(false);
        match StartHandshake::from_parts(accepted, client).into_stream(settings).await {
            Ok(stream) => {
                let answer = |request| {
                    if !has_asked.swap(true, Ordering::Relaxed) {
                        self.tls.with_library(&hello, Library::note_request);
                    }
                    self.clone().answer_within(url.clone(), request)
                };
                serve(stream, answer).await;
            }
            // The client has sent an alert.
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                self.tls.with_library(&hello, |library| library.refuses = true)
            }
            Err(_) => {}
        }
        let note = |library: &mut Library| {
            library.note_silence(began, Instant::now());
            library.refuses
        };
        if !has_asked.into_inner() && self.tls.with_library(&hello, note) {
            self.warn_of_refusal();
        }
        Some(())
    }

    async fn answer_within(self: Arc<Self>, tunnel: Uri, mut request: super::Request) -> super::Response {
        let mut parts = tunnel.into_parts();
        parts.path_and_query = request.uri().path_and_query().cloned();
        let Ok(url) = Uri::from_parts(parts) else {
            return failure(StatusCode::BAD_REQUEST, "expected a path");
        };
        *request.uri_mut() = url;
        self.route(request).await
    }
}

fn fingerprint(hello: &ClientHello<'_>) -> Vec<u16> {
    let suites = hello.cipher_suites().iter().map(|suite| u16::from(*suite));
    let schemes = hello.signature_schemes().iter().map(|scheme| u16::from(*scheme));
    suites
        .chain(schemes)
        .chain(hello.alpn().into_iter().flatten().flatten().map(|byte| u16::from(*byte)))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_silent_retries_are_a_refusal() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut library = Library::default();
        // Two spare connections, which were open together.
        library.note_silence(at(0), at(2));
        library.note_silence(at(1), at(3));
        library.note_request();
        library.note_silence(at(4), at(5));
        assert!(!library.refuses);
        library.note_silence(at(6), at(7));
        assert!(library.refuses);
    }
}
