//! HTTP requests of the measurement itself, mostly for readiness and buckets.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use weir_trust::Trust;

use crate::error::{PerfError, Result};

/// First port to try. It is below the range from which the kernel takes ports for outgoing connections.
const FIRST_PORT: u16 = 20_000;

/// An HTTP client that reuses its connections. It does not treat error statuses as errors.
pub(crate) fn agent() -> ureq::Agent {
    settings().into()
}

fn settings() -> ureq::config::Config {
    let config = ureq::Agent::config_builder().proxy(None);
    config.timeout_global(Some(Duration::from_secs(30))).http_status_as_error(false).build()
}

/// A client for servers that may speak HTTPS and demand a token.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    agent: ureq::Agent,
    token: Option<String>,
}

impl Client {
    /// A client for plain HTTP.
    pub(crate) fn plain() -> Self {
        Self { agent: agent(), token: None }
    }

    /// A client that trusts the authority in this PEM file.
    pub(crate) fn trusting(authority: &Path) -> Result<Self> {
        let certificate = CertificateDer::from_pem_file(authority)
            .map_err(|error| PerfError::Refused(format!("{}: {error}", authority.display())))?;
        let tls = Trust::of(vec![certificate]).client().with_no_client_auth();
        Ok(Self { agent: weir_trust::agent(settings(), Arc::new(tls)), token: None })
    }

    /// A client for servers that speak HTTPS if they have an authority, and else plain HTTP.
    pub(crate) fn of(authority: Option<&Path>) -> Result<Self> {
        authority.map_or_else(|| Ok(Self::plain()), Self::trusting)
    }

    /// The same client with a token of Weir.
    pub(crate) fn with_token(self, token: &str) -> Self {
        Self { token: Some(token.into()), ..self }
    }

    /// The answer to a GET, if there is one.
    pub(crate) fn get(&self, url: &str) -> Option<ureq::http::Response<ureq::Body>> {
        self.authorized(self.agent.get(url)).call().ok()
    }

    /// The status of a GET. `None` if there is no answer.
    pub(crate) fn status(&self, url: &str) -> Option<u16> {
        self.get(url).map(|response| response.status().as_u16())
    }

    /// Creates an AIS bucket with a single copy, or keeps it if it exists. `relaxed` sets its durability to relaxed.
    pub(crate) fn make_bucket(&self, endpoint: &str, bucket: &str, relaxed: bool) -> Result<()> {
        let url = format!("{endpoint}/v1/buckets/{bucket}?provider=ais");
        let order = serde_json::json!({"action": "create-bck", "value": {"ec": {"enabled": false}, "mirror": {"enabled": false}}});
        let made = self.authorized(self.agent.post(&url)).send_json(order);
        expect(&url, made, &[200, 409])?;
        if relaxed {
            let props = serde_json::json!({"action": "set-bprops", "value": {"durability": "relaxed"}});
            expect(&url, self.authorized(self.agent.patch(&url)).send_json(props), &[200])?;
        }
        Ok(())
    }

    fn authorized<B>(&self, request: ureq::RequestBuilder<B>) -> ureq::RequestBuilder<B> {
        match &self.token {
            Some(token) => request.header("Authorization", format!("Bearer {token}")),
            None => request,
        }
    }
}

/// [`Client::status`] over plain HTTP.
pub(crate) fn get_status(url: &str) -> Option<u16> {
    Client::plain().status(url)
}

/// The body of a GET as text.
pub(crate) fn get_text(url: &str) -> Result<String> {
    let failed = |error: ureq::Error| PerfError::Server { name: url.into(), got: error.to_string() };
    agent().get(url).call().map_err(failed)?.body_mut().read_to_string().map_err(failed)
}

/// [`Client::make_bucket`] over plain HTTP.
pub(crate) fn make_bucket(endpoint: &str, bucket: &str, relaxed: bool) -> Result<()> {
    Client::plain().make_bucket(endpoint, bucket, relaxed)
}

/// Posts JSON and returns the answer.
pub(crate) fn post(url: &str, body: &serde_json::Value) -> Result<String> {
    expect(url, agent().post(url).send_json(body), &[200])
}

/// The body of an answer that has one of these statuses.
pub(crate) fn expect(
    url: &str,
    response: std::result::Result<ureq::http::Response<ureq::Body>, ureq::Error>,
    good: &[u16],
) -> Result<String> {
    let failed = |got: String| PerfError::Server { name: url.into(), got };
    let mut response = response.map_err(|e| failed(e.to_string()))?;
    let status = response.status().as_u16();
    let body = response.body_mut().read_to_string().unwrap_or_default();
    if good.contains(&status) {
        return Ok(body);
    }
    Err(failed(format!("{status}: {}", super::command::tail(&body))))
}

/// The first of `count` consecutive ports that are free at the moment.
pub(crate) fn free_ports(count: usize) -> Result<u16> {
    let count = u16::try_from(count).map_err(|_| PerfError::Refused(format!("{count} ports")))?;
    let free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let mut rows = (FIRST_PORT..u16::MAX - count).step_by(usize::from(count.max(1)));
    let found = rows.find(|first| (*first..*first + count).all(free));
    found.ok_or_else(|| PerfError::Refused(format!("no {count} ports in a row are free")))
}

/// A loopback port that is free at the moment.
pub(crate) fn free_port() -> Result<u16> {
    let listener = TcpListener::bind(("127.0.0.1", 0)).map_err(PerfError::io("a free port"))?;
    Ok(listener.local_addr().map_err(PerfError::io("a free port"))?.port())
}
