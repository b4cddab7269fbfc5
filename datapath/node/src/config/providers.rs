//! The settings of identity providers.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use weir_auth::Mapping;

/// The value of `issuer` for the Kubernetes cluster in which the node runs.
pub(crate) const KUBERNETES: &str = "kubernetes";

/// An issuer of OpenID Connect whose tokens stand for users of the cluster.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ProviderConfig {
    /// Its URL, exactly as `iss` in its tokens, or `kubernetes`.
    pub issuer: String,
    /// A token must have one of these values as `aud`, or the client's ID of `login`.
    pub audiences: Vec<String>,
    /// PEM file with the authorities of its certificate. Without it, the node trusts the host's authorities.
    pub ca: PathBuf,
    /// URL of its keys. Without it and `jwks_file`, the node reads the URL from the discovery document.
    pub jwks_uri: Option<String>,
    /// File with its keys, for a provider that the node cannot reach.
    pub jwks_file: Option<PathBuf>,
    /// URL of the HTTP proxy through which the node calls it.
    pub proxy: Option<String>,
    /// The claim that names a person, who gets the permissions of all matching `users`. Without it, the first match decides.
    pub person: Option<String>,
    /// The mappings from its tokens to users.
    pub users: Vec<Mapping>,
    /// Lets people log in to the console by this provider.
    pub login: Option<LoginConfig>,
}

/// The console as a client of a provider.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoginConfig {
    /// The client's ID at the provider.
    pub client_id: String,
    /// The scopes that it asks for, with spaces between them.
    #[serde(default)]
    pub scopes: Option<String>,
    /// File with the client's secret, if it is a confidential client.
    #[serde(default)]
    pub client_secret_file: Option<PathBuf>,
    /// Whether a login also reads the claims of the UserInfo endpoint.
    #[serde(default)]
    pub userinfo: bool,
}

impl ProviderConfig {
    /// All values that `aud` may have.
    pub(crate) fn all_audiences(&self) -> Vec<String> {
        // Without the claims of UserInfo, the console's ID token could lack a group that has a denial.
        let login = self.login.as_ref().filter(|login| !login.userinfo);
        self.audiences.iter().chain(login.map(|login| &login.client_id)).cloned().collect()
    }

    /// The settings of the console's login.
    pub(crate) fn login(&self) -> Option<weir_control::Login> {
        let LoginConfig { client_id, scopes, .. } = self.login.clone()?;
        let scopes = scopes.unwrap_or_else(|| "openid email".into());
        Some(weir_control::Login { issuer: self.issuer.clone(), client_id, scopes })
    }

    /// Why the provider cannot work, if it cannot.
    fn fault(&self) -> Option<&'static str> {
        match () {
            // An attacker who answers in an issuer's place could issue tokens.
            () if !self.issuer.starts_with("https://") && self.issuer != KUBERNETES => {
                Some("expected an https:// URL, or \"kubernetes\"")
            }
            () if self.issuer == KUBERNETES && self.login.is_some() => {
                Some("Kubernetes has no login for people")
            }
            () if self.jwks_uri.as_ref().is_some_and(|url| !url.starts_with("https://")) => {
                Some("expected an https:// URL as jwks_uri")
            }
            () if self.jwks_uri.is_some() && self.jwks_file.is_some() => {
                Some("expected jwks_uri or jwks_file, not both")
            }
            () if self
                .proxy
                .as_ref()
                .is_some_and(|url| !url.starts_with("http://") || ureq::Proxy::new(url).is_err()) =>
            {
                Some("expected http://[USER:PASSWORD@]HOST[:PORT] as proxy")
            }
            () if self.person.as_deref() == Some("") => Some("expected the name of a claim as person"),
            () if self.audiences.is_empty() && self.login.is_none() => Some(
                "expected audiences or login: otherwise the tokens of every other application would count here",
            ),
            () if self.users.is_empty() => {
                Some("expected users: a token has no permissions without a mapping")
            }
            () => self.users.iter().find_map(Mapping::fault),
        }
    }
}

/// Why these providers cannot work beside the `issuers`, if they cannot.
pub(super) fn fault(providers: &[ProviderConfig], issuers: &[String]) -> Option<String> {
    providers.iter().enumerate().find_map(|(number, provider)| {
        let earlier = &providers[..number];
        let is_twice =
            issuers.contains(&provider.issuer) || earlier.iter().any(|other| other.issuer == provider.issuer);
        let is_second_login = provider.login.is_some() && earlier.iter().any(|other| other.login.is_some());
        let why = provider
            .fault()
            .or(is_twice.then_some("expected each issuer once, here or in auth.issuers"))
            .or(is_second_login.then_some("expected login for one provider only"))?;
        Some(format!("{:?}; {why}", provider.issuer))
    })
}
