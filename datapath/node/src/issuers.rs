//! Connects the gate to the issuers whose tokens the node accepts.

mod client;
mod fetcher;
mod login;
mod pod;

use std::sync::mpsc;

use weir_auth::{Gate, LoginClient, Provider, TokenIssuers};
use weir_threads::Place;

use crate::config::providers::KUBERNETES;
use crate::{NodeConfig, NodeError, ProviderConfig, certificates};
use client::Client;
use fetcher::{Fetcher, Source};

/// Keeps the keys of all issuers up to date, until it is dropped.
pub(crate) struct Issuers {
    keys: TokenIssuers,
    login: Option<LoginClient>,
    _stops: Vec<mpsc::Sender<()>>,
}

impl Issuers {
    /// Fetches the keys once, and regularly from then on. `None` if no other issuer is configured. An issuer that
    /// does not answer is no error: its tokens are refused until it does.
    pub(crate) fn start(config: &NodeConfig) -> Result<Option<Self>, NodeError> {
        let auth = &config.auth;
        let Some(keys) = configured(config)? else { return Ok(None) };
        let plain = ProviderConfig { ca: auth.issuer_ca.clone(), ..ProviderConfig::default() };
        let settings = auth.issuers.iter().map(|_| &plain).chain(&auth.providers);
        let mut stops = Vec::new();
        for (number, settings) in settings.enumerate() {
            let (fetcher, (stop, stopped)) = (fetcher(&keys, number, settings)?, mpsc::channel());
            fetcher.fetch();
            spawn(move || fetcher.run(&stopped))?;
            stops.push(stop);
        }
        let login =
            auth.providers.iter().find_map(|provider| Some(login::start(provider, provider.login.as_ref()?)));
        Ok(Some(Self { keys, login: login.transpose()?, _stops: stops }))
    }
}

/// The configured issuers; `None` if there are none. Keys that must be fetched from an issuer are not loaded yet.
pub(crate) fn configured(config: &NodeConfig) -> Result<Option<TokenIssuers>, NodeError> {
    let auth = &config.auth;
    let has_key = !auth.token_public_key.as_os_str().is_empty();
    if auth.issuers.is_empty() && auth.providers.is_empty() && !has_key {
        return Ok(None);
    }
    let key = has_key.then(|| certificates::read(&auth.token_public_key)).transpose()?;
    let providers = auth.providers.iter().map(provider).collect::<Result<_, _>>()?;
    let issuers = TokenIssuers::new(auth.issuers.clone(), auth.audiences.clone(), key.as_deref(), providers);
    issuers
        .map(Some)
        .map_err(|error| NodeError::Config { place: "auth.token_public_key".into(), got: error.to_string() })
}

fn provider(config: &ProviderConfig) -> Result<Provider, NodeError> {
    let issuer = if config.issuer == KUBERNETES { pod::issuer()? } else { config.issuer.clone() };
    config.login.as_ref().map(login::secret).transpose()?;
    Ok(Provider {
        issuer,
        person: config.person.clone(),
        audiences: config.all_audiences(),
        users: config.users.clone(),
    })
}

/// Adds more ways to pass the gate: tokens of other issuers, trusted networks, and open routes.
pub(crate) fn widen(gate: Gate, config: &NodeConfig, issuers: Option<&Issuers>) -> Result<Gate, NodeError> {
    let domain = &config.s3_domain;
    let own = [config.public_host(), domain.clone(), format!(".{domain}")];
    let hosts = config.auth.hosts.iter().cloned().chain(own).filter(|host| host.len() > 1);
    let gate = gate.with_exempt(config.auth.networks()?, config.auth.open_routes(), hosts);
    Ok(match issuers {
        Some(issuers) => gate.with_issuers(issuers.keys.clone()).with_login(issuers.login.clone()),
        None => gate,
    })
}

fn fetcher(keys: &TokenIssuers, number: usize, settings: &ProviderConfig) -> Result<Fetcher, NodeError> {
    let (source, ca) = match (&settings.jwks_uri, &settings.jwks_file) {
        (Some(url), _) => (Source::Url(url.clone()), &settings.ca),
        (_, Some(path)) => (Source::File(path.clone()), &settings.ca),
        _ if settings.issuer == KUBERNETES => (Source::Kubernetes, &pod::authorities()),
        _ => (Source::Discovered, &settings.ca),
    };
    let client = Client::new(&keys.names()[number], ca, settings.proxy.as_deref())?;
    Ok(Fetcher { client, source, keys: keys.clone(), number })
}

fn spawn(run: impl FnOnce() + Send + 'static) -> Result<(), NodeError> {
    let spawned = weir_threads::spawn("issuers", Place::Service, run);
    spawned.map(drop).map_err(|error| NodeError::Io { what: "issuers".into(), error })
}
