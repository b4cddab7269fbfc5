//! Finds the endpoint, the credential and the CA: in flags, or else in a file or the environment.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::ClientConfig;
use weir_types::limits::TOKEN_KEY_BYTES_MIN;

use crate::{AccessKey, Error, Result, endpoint};

/// The address of a playground.
pub const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:8080";
/// The prefix of the ID of each access key that a cluster creates.
const KEY_PREFIX: &str = "WEIR";

/// The settings that a user has given explicitly.
#[derive(Clone, Default)]
pub struct Sources {
    /// The address of a node.
    pub endpoint: Option<String>,
    /// A bearer token.
    pub token: Option<String>,
    /// A file with lines `NAME=VALUE` or `export NAME=VALUE`, which replaces the environment.
    pub file: Option<PathBuf>,
    /// Variables that override those of the file or the environment. An empty value unsets one.
    pub variables: Vec<(String, String)>,
}

/// The proof of a caller's identity.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// None.
    Anonymous,
    /// A bearer token.
    Token(String),
    /// A node's signing key, with which the client issues its own tokens.
    TokenKey(Vec<u8>),
    /// An access key.
    Key(AccessKey),
}

/// A cluster and a caller.
#[derive(Clone)]
pub struct Profile {
    /// The URL of a node or a load balancer, without a trailing slash.
    pub endpoint: String,
    /// The TLS settings, if that URL has HTTPS.
    pub tls: Option<Arc<ClientConfig>>,
    /// The credential at the start.
    pub credential: Credential,
    /// Files are read again, but the environment is not: a program may change it for another client.
    found_in: Option<(Sources, Variables)>,
}

impl Profile {
    /// Takes each setting from `sources`, or else from the variables, or else its default.
    pub fn find(sources: Sources) -> Result<Self> {
        let environment = Variables::of_environment();
        let variables = sources.variables_over(&environment)?;
        let (endpoint, credential) = sources.resolve(&variables)?;
        let profile = Self::new(&endpoint, credential, || variables.tls())?;
        Ok(Self { found_in: Some((sources, environment)), ..profile })
    }

    /// A profile with a fixed credential. Loading the host's CAs takes milliseconds, so `tls` is called only for HTTPS.
    pub(crate) fn new(
        endpoint: &str,
        credential: Credential,
        tls: impl FnOnce() -> Result<Arc<ClientConfig>>,
    ) -> Result<Self> {
        let endpoint = endpoint::read(endpoint)?;
        let tls = endpoint.starts_with("https:").then(tls).transpose()?;
        Ok(Self { endpoint, tls, credential, found_in: None })
    }

    pub(crate) fn with_credential(&self, credential: Credential) -> Self {
        Self { credential, found_in: None, ..self.clone() }
    }

    /// Reads the credential again. A file that is being rewritten may have none for a moment.
    pub(crate) fn current_credential(&self) -> Option<Credential> {
        let (sources, environment) = self.found_in.as_ref()?;
        let (_, credential) = sources.resolve(&sources.variables_over(environment).ok()?).ok()?;
        (credential != Credential::Anonymous).then_some(credential)
    }
}

impl Sources {
    fn variables_over(&self, environment: &Variables) -> Result<Variables> {
        let mut variables =
            self.file.as_deref().map_or_else(|| Ok(environment.clone()), Variables::of_file)?;
        variables.0.extend(self.variables.iter().cloned());
        Ok(variables)
    }

    fn resolve(&self, variables: &Variables) -> Result<(String, Credential)> {
        let named = self.endpoint.as_deref().or(variables.first(&["WEIR_ENDPOINT", "AIS_ENDPOINT"]));
        let endpoint = |fallback: Option<&str>| named.or(fallback).unwrap_or(ENDPOINT_DEFAULT).to_owned();
        if let Some(token) = self.token.as_deref().or(variables.first(&["WEIR_TOKEN", "AIS_AUTHN_TOKEN"])) {
            return Ok((endpoint(None), Credential::token(token)?));
        }
        if let Some(path) = variables.first(&["WEIR_TOKEN_KEY_FILE"]) {
            return Ok((endpoint(None), Credential::of_key_file(path.as_ref())?));
        }
        // The variables of AWS may be meant for another service, such as the origin.
        let of_s3 = variables.first(&["AWS_ENDPOINT_URL"]);
        let is_for_weir =
            |key: &AccessKey| key.id.starts_with(KEY_PREFIX) || named.is_some() && named == of_s3;
        if let Some(key) = variables.access_key().filter(is_for_weir) {
            return Ok((endpoint(of_s3), Credential::Key(key)));
        }
        // A pod may have this variable for its cloud too. Such a token must reach no other server than the one that AWS's
        // clients would send it to.
        let of_sts = variables.first(&["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"]);
        match variables.first(&["AWS_WEB_IDENTITY_TOKEN_FILE"]) {
            Some(path) if of_sts.is_some() && named.or(of_s3) == of_sts => {
                Ok((endpoint(of_s3), Credential::of_token_file(path.as_ref())?))
            }
            _ => Ok((endpoint(None), Credential::Anonymous)),
        }
    }
}

impl Credential {
    pub(crate) fn token(text: &str) -> Result<Self> {
        match text.trim() {
            token if token.contains(char::is_control) => {
                Err(Error::Config("expected a token on one line".into()))
            }
            token => Ok(Self::Token(token.into())),
        }
    }

    fn of_token_file(path: &Path) -> Result<Self> {
        match text_of(path)?.trim() {
            token if !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()) => {
                Self::token(token)
            }
            _ => Err(Error::Config(format!("{}: expected one token", path.display()))),
        }
    }

    fn of_key_file(path: &Path) -> Result<Self> {
        let key = std::fs::read(path).map_err(Error::file(path))?.trim_ascii().to_vec();
        match key.len() {
            TOKEN_KEY_BYTES_MIN.. => Ok(Self::TokenKey(key)),
            got => Err(Error::Config(format!(
                "the token key has {got} bytes: expected at least {TOKEN_KEY_BYTES_MIN}"
            ))),
        }
    }
}

/// The variables that configure a client.
#[derive(Clone)]
pub struct Variables(HashMap<String, String>);

impl Variables {
    /// Those of this process.
    pub fn of_environment() -> Self {
        Self::among(
            std::env::vars_os()
                .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())),
        )
    }

    fn of_file(path: &Path) -> Result<Self> {
        let words = shlex::split(&text_of(path)?.replace("\r\n", "\n")).unwrap_or_default();
        let pairs = words.iter().filter_map(|word| word.split_once('='));
        let variables = Self::among(pairs.map(|(name, value)| (name.into(), value.into())));
        if variables.0.is_empty() {
            let expected = "expected lines such as AWS_ACCESS_KEY_ID=... or WEIR_TOKEN=...";
            return Err(Error::Config(format!("{}: {expected}", path.display())));
        }
        Ok(variables)
    }

    fn among(pairs: impl Iterator<Item = (String, String)>) -> Self {
        let is_known = |name: &str| ["AWS_", "WEIR_", "AIS_"].iter().any(|prefix| name.starts_with(prefix));
        Self(pairs.filter(|(name, value)| is_known(name) && !value.is_empty()).collect())
    }

    /// The first of these variables that is set and not empty.
    pub(crate) fn first(&self, names: &[&str]) -> Option<&str> {
        names.iter().filter_map(|name| self.0.get(*name)).map(String::as_str).find(|value| !value.is_empty())
    }

    /// The access key in the variables of AWS.
    pub fn access_key(&self) -> Option<AccessKey> {
        let (id, secret) = self.first(&["AWS_ACCESS_KEY_ID"]).zip(self.first(&["AWS_SECRET_ACCESS_KEY"]))?;
        // A token of AWS may be left over from another key.
        let session = self
            .first(&["AWS_SESSION_TOKEN"])
            .filter(|token| token.starts_with(weir_types::SESSION_TOKEN_PREFIX));
        Some(AccessKey {
            id: id.trim().into(),
            secret: secret.into(),
            session: session.map(|token| token.trim().into()),
        })
    }
}

fn text_of(path: &Path) -> Result<String> {
    let text = std::fs::read_to_string(path).map_err(Error::file(path))?;
    Ok(weir_types::text_without_byte_order_mark(&text).into())
}
