//! The HTTP client for one issuer (OpenID Connect Discovery 1.0).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use ureq::http::Response;
use ureq::{Agent, Body, Proxy};
use weir_auth::LoginEndpoints;
use weir_trust::Trust;
use weir_types::limits::ISSUER_DOCUMENT_BYTES_MAX;

use crate::{NodeError, certificates};

/// How long an issuer may take for one answer. A start waits for it.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Redirects of one GET. Each must lead to HTTPS, and drops the credential.
const REDIRECTS_MAX: u32 = 3;

/// The document that every issuer has at a fixed place.
#[derive(Deserialize)]
pub(super) struct Discovery {
    issuer: String,
    pub(super) jwks_uri: String,
    pub(super) token_endpoint: Option<String>,
    pub(super) token_endpoint_auth_methods_supported: Option<Vec<String>>,
    pub(super) userinfo_endpoint: Option<String>,
    #[serde(flatten)]
    pub(super) pages: LoginEndpoints,
}

pub(super) struct Client {
    pub(super) issuer: String,
    pub(super) agent: Agent,
}

impl Client {
    pub(super) fn new(issuer: &str, authorities: &Path, proxy: Option<&str>) -> Result<Self, NodeError> {
        let found = match authorities.as_os_str().is_empty() {
            true => rustls_native_certs::load_native_certs().certs,
            false => certificates::certificates(authorities)?,
        };
        let tls = Arc::new(Trust::of(found).client().with_no_client_auth());
        let bad = |error: ureq::Error| NodeError::Config {
            place: "auth.providers.proxy".into(),
            got: error.to_string(),
        };
        let config = Agent::config_builder()
            .proxy(proxy.map(Proxy::new).transpose().map_err(bad)?)
            .max_redirects(REDIRECTS_MAX)
            // Calls are rare, and one on a connection that the issuer is closing would fail a login.
            .max_idle_connections(0)
            .https_only(true)
            .timeout_global(Some(ANSWER_MAX));
        Ok(Self { issuer: issuer.into(), agent: weir_trust::agent(config.build(), tls) })
    }

    pub(super) fn discover(&self) -> Result<Discovery, String> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let found: Discovery = parse(&url, &self.get(&url, None)?)?;
        if found.issuer != self.issuer {
            return Err(format!(
                "{url} names the issuer {:.200?}: configure the issuer exactly as it names itself",
                found.issuer
            ));
        }
        Ok(found)
    }

    pub(super) fn get(&self, url: &str, token: Option<String>) -> Result<Vec<u8>, String> {
        let mut request = self.agent.get(url);
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        read(url, request.call())
    }
}

/// The body of a response from `url`.
pub(super) fn read(url: &str, response: Result<Response<Body>, ureq::Error>) -> Result<Vec<u8>, String> {
    let body = response
        .and_then(|mut got| got.body_mut().with_config().limit(ISSUER_DOCUMENT_BYTES_MAX).read_to_vec());
    body.map_err(|error| format!("{url}: {error}"))
}

pub(super) fn parse<T: DeserializeOwned>(url: &str, body: &[u8]) -> Result<T, String> {
    serde_json::from_slice(body).map_err(|error| format!("{url}: {error}"))
}
