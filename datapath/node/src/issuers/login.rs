//! Calls the identity provider for logins to the console: the authorization code flow (OpenID Connect Core, 3.1).

use std::sync::{Arc, mpsc};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use weir_auth::LoginError::{Refused, Unavailable};
use weir_auth::{LoginCall, LoginClient, LoginCode, LoginEndpoints, LoginError, Redeemed};
use weir_types::limits::{LOGIN_CALLS_MAX, LOGIN_QUEUE_MAX};

use super::client::{Client, Discovery, parse, read};
use crate::config::providers::LoginConfig;
use crate::{NodeError, ProviderConfig, certificates};

/// The characters that are escaped in the client's ID and secret (RFC 6749, 2.3.1).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The response of the token endpoint.
#[derive(Deserialize)]
struct Tokens {
    id_token: Option<String>,
    access_token: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

struct Login {
    client: Client,
    config: LoginConfig,
}

/// Starts the threads that make the calls. They end when the last clone of the result is dropped.
pub(super) fn start(provider: &ProviderConfig, config: &LoginConfig) -> Result<LoginClient, NodeError> {
    let client = Client::new(&provider.issuer, &provider.ca, provider.proxy.as_deref())?;
    let (calls, queue) = mpsc::sync_channel(LOGIN_QUEUE_MAX);
    let shared = Arc::new((Login { client, config: config.clone() }, Mutex::new(queue)));
    for _ in 0..LOGIN_CALLS_MAX {
        let shared = shared.clone();
        super::spawn(move || {
            let (login, queue) = &*shared;
            for call in std::iter::from_fn(|| queue.lock().recv().ok()) {
                match call {
                    LoginCall::Discover(reply) => drop(reply.send(login.pages())),
                    LoginCall::Redeem(code, reply) => drop(reply.send(login.redeem(code))),
                }
            }
        })?;
    }
    Ok(LoginClient { issuer: provider.issuer.clone(), client_id: config.client_id.clone(), calls })
}

/// The client's secret. Each login reads it, so its rotation needs no restart.
pub(super) fn secret(config: &LoginConfig) -> Result<Option<String>, NodeError> {
    let bytes = config.client_secret_file.as_deref().map(certificates::read).transpose()?;
    Ok(bytes.map(|bytes| String::from_utf8_lossy(bytes.trim_ascii()).into_owned()))
}

impl Login {
    fn pages(&self) -> Result<LoginEndpoints, LoginError> {
        let mut pages = self.client.discover().map_err(Unavailable)?.pages;
        endpoint(&pages.authorization_endpoint, "authorization").map_err(Unavailable)?;
        pages.end_session_endpoint.take_if(|url| !url.starts_with("https://"));
        Ok(pages)
    }

    fn redeem(&self, code: LoginCode) -> Result<Redeemed, LoginError> {
        let found = self.client.discover().map_err(Unavailable)?;
        let tokens = self.tokens(&found, &code).map_err(Unavailable)?;
        let Some(id_token) = tokens.id_token else {
            let why = tokens.error_description.or(tokens.error);
            return Err(Refused(why.unwrap_or_else(|| "no ID token: the scopes must include openid".into())));
        };
        let userinfo = self.config.userinfo.then(|| {
            let url = endpoint(&found.userinfo_endpoint, "userinfo")?;
            parse(url, &self.client.get(url, tokens.access_token)?)
        });
        Ok(Redeemed { id_token, nonce: code.nonce, userinfo: userinfo.transpose().map_err(Unavailable)? })
    }

    fn tokens(&self, found: &Discovery, code: &LoginCode) -> Result<Tokens, String> {
        let (url, id) = (endpoint(&found.token_endpoint, "token")?, self.config.client_id.as_str());
        let secret = secret(&self.config).map_err(|error| error.to_string())?;
        let mut request =
            self.client.agent.post(url).config().max_redirects(0).http_status_as_error(false).build();
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", &code.code),
            ("code_verifier", &code.code_verifier),
            ("redirect_uri", &code.redirect_uri),
        ];
        let methods = found.token_endpoint_auth_methods_supported.as_ref();
        match secret.as_deref() {
            Some(secret) if methods.is_none_or(|all| all.iter().any(|one| one == "client_secret_basic")) => {
                let pair = [id, secret].map(|text| utf8_percent_encode(text, ESCAPED).to_string()).join(":");
                request = request.header("authorization", format!("Basic {}", STANDARD.encode(pair)));
            }
            Some(secret) => form.extend([("client_id", id), ("client_secret", secret)]),
            None => form.push(("client_id", id)),
        }
        parse(url, &read(url, request.send_form(form))?)
    }
}

fn endpoint<'u>(url: &'u Option<String>, name: &str) -> Result<&'u str, String> {
    let url = url.as_deref().filter(|url| url.starts_with("https://"));
    url.ok_or_else(|| format!("expected an https:// URL as {name}_endpoint in its discovery document"))
}
