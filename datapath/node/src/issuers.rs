//! Fetches the public keys of the issuers whose tokens the node accepts (OpenID Connect Discovery 1.0).

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use serde::Deserialize;
use ureq::Agent;
use weir_auth::{Gate, TokenIssuers};
use weir_threads::Place;
use weir_trust::Trust;
use weir_types::limits;

use crate::{NodeConfig, NodeError, certificates};

/// How long an issuer may take for one answer. A start waits for it.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// How often the thread checks whether a token has named an unknown key.
const TICK: Duration = Duration::from_secs(1);

/// The document that every issuer has at a fixed place.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

/// Keeps the keys of all issuers up to date, until it is dropped.
pub(crate) struct Issuers {
    keys: TokenIssuers,
    _stop: mpsc::Sender<()>,
}

impl Issuers {
    /// Fetches the keys once, and regularly from then on. `None` if no other issuer is configured. An issuer that
    /// does not answer is no error: its tokens are refused until it does.
    pub(crate) fn start(config: &NodeConfig) -> Result<Option<Self>, NodeError> {
        let auth = &config.auth;
        let Some(keys) = configured(config)? else { return Ok(None) };
        let (stop, stopped) = mpsc::channel();
        if !auth.issuers.is_empty() {
            let mut fetcher = Fetcher::new(agent(&auth.issuer_ca)?, keys.clone());
            fetcher.fetch(Instant::now());
            let run = move || {
                while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                    fetcher.tick(Instant::now());
                }
            };
            let spawned = weir_threads::spawn("issuers", Place::Service, run);
            spawned.map_err(|error| NodeError::Io { what: "issuers".into(), error })?;
        }
        Ok(Some(Self { keys, _stop: stop }))
    }
}

/// The configured issuers; `None` if there are none. Keys that must be fetched from an issuer are not loaded yet.
pub(crate) fn configured(config: &NodeConfig) -> Result<Option<TokenIssuers>, NodeError> {
    let auth = &config.auth;
    let has_key = !auth.token_public_key.as_os_str().is_empty();
    if auth.issuers.is_empty() && !has_key {
        return Ok(None);
    }
    let key = has_key.then(|| certificates::read(&auth.token_public_key)).transpose()?;
    let issuers = TokenIssuers::new(auth.issuers.clone(), auth.audiences.clone(), key.as_deref());
    issuers
        .map(Some)
        .map_err(|error| NodeError::Config { place: "auth.token_public_key".into(), got: error.to_string() })
}

/// Adds more ways to pass the gate: tokens of other issuers, trusted networks, and open routes.
pub(crate) fn widen(gate: Gate, config: &NodeConfig, issuers: Option<&Issuers>) -> Result<Gate, NodeError> {
    let domain = &config.s3_domain;
    let own = [config.public_host(), domain.clone(), format!(".{domain}")];
    let hosts = config.auth.hosts.iter().cloned().chain(own).filter(|host| host.len() > 1);
    let gate = gate.with_exempt(config.auth.networks()?, config.auth.open_routes(), hosts);
    Ok(match issuers {
        Some(issuers) => gate.with_issuers(issuers.keys.clone()),
        None => gate,
    })
}

struct Fetcher {
    agent: Agent,
    keys: TokenIssuers,
    fetched: Option<Instant>,
    /// When each issuer last answered.
    answered: Vec<Option<Instant>>,
}

impl Fetcher {
    fn new(agent: Agent, keys: TokenIssuers) -> Self {
        let answered = vec![None; keys.names().len()];
        Self { agent, keys, fetched: None, answered }
    }

    fn tick(&mut self, now: Instant) {
        let age = self.fetched.map_or(Duration::MAX, |at| now.duration_since(at));
        let is_due = age >= Duration::from_secs(limits::ISSUER_FETCH_SECONDS);
        let may_wish = age >= Duration::from_secs(limits::ISSUER_WISH_SECONDS);
        if is_due || may_wish && self.keys.take_wish() {
            self.fetch(now);
        }
    }

    fn fetch(&mut self, now: Instant) {
        self.fetched = Some(now);
        self.keys.take_wish();
        for (issuer, answered) in self.keys.names().iter().zip(&mut self.answered) {
            let replaced = documents(&self.agent, issuer).and_then(|document| {
                self.keys.replace_keys(issuer, &document).map_err(|error| error.to_string())
            });
            match replaced {
                Ok(count) => {
                    tracing::debug!("{issuer}: {count} public keys");
                    *answered = Some(now);
                }
                Err(error) => {
                    tracing::warn!("the public keys of {issuer} cannot be fetched: {error}");
                    let kept = Duration::from_secs(limits::ISSUER_KEYS_SECONDS);
                    if answered.is_some_and(|at| now.duration_since(at) >= kept) {
                        tracing::error!("tokens of {issuer} are refused until it answers");
                        self.keys.forget_keys(issuer);
                        *answered = None;
                    }
                }
            }
        }
    }
}

/// The document with the keys of an issuer.
fn documents(agent: &Agent, issuer: &str) -> Result<Vec<u8>, String> {
    let get = |url: &str| -> Result<Vec<u8>, String> {
        let mut answer = agent.get(url).call().map_err(|error| format!("{url}: {error}"))?;
        let body = answer.body_mut().with_config().limit(limits::ISSUER_DOCUMENT_BYTES_MAX).read_to_vec();
        body.map_err(|error| format!("{url}: {error}"))
    };
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let found: Discovery = serde_json::from_slice(&get(&url)?).map_err(|error| format!("{url}: {error}"))?;
    if found.issuer != issuer {
        return Err(format!(
            "{url} names the issuer {:?}: configure the issuer exactly as it names itself",
            found.issuer
        ));
    }
    if !found.jwks_uri.starts_with("https://") {
        return Err(format!("{url}: jwks_uri is {:?}; expected an https:// URL", found.jwks_uri));
    }
    get(&found.jwks_uri)
}

fn agent(authorities: &Path) -> Result<Agent, NodeError> {
    let found = match authorities.as_os_str().is_empty() {
        true => rustls_native_certs::load_native_certs().certs,
        false => certificates::certificates(authorities)?,
    };
    let tls = Arc::new(Trust::of(found).client().with_no_client_auth());
    let config = Agent::config_builder().max_redirects(0).proxy(None).https_only(true);
    Ok(weir_trust::agent(config.timeout_global(Some(ANSWER_MAX)).build(), tls))
}
