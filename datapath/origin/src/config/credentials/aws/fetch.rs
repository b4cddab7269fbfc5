//! Gets the key of an identity from aws-config's providers.
//!
//! The crate sees neither the variables of the process nor the shared files, but only the settings of the chosen source.
//! So its chain has no other identity to go on to.

use std::path::Path;

use aws_config::sts::AssumeRoleProvider;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_credential_types::provider::ProvideCredentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_runtime::env_config::file::{EnvConfigFileKind, EnvConfigFiles};
use aws_smithy_types::retry::RetryConfig;
use aws_types::os_shim_internal::Fs;
use tokio::sync::Mutex;

use super::profiles::{Profiles, env};
use super::source::{Identity, Role, Source, bad};
use super::transport::Transport;
use crate::OriginError;
use crate::config::credentials::{Keys, files, process};

/// A refresh token may work only once, and several profiles may share a login. So they take turns.
static LOGINS: Mutex<()> = Mutex::const_new(());

/// The key. `None` if the source is the EC2 instance, and this host is none or has no role.
pub(super) async fn keys(
    profiles: &Profiles<'_>,
    identity: Identity<'_>,
) -> Result<Option<Keys>, OriginError> {
    let name = identity.profile.unwrap_or(profiles.name());
    let mut keys = match first(profiles, name, identity.source).await? {
        Some(keys) => keys,
        None if identity.roles.is_empty() => return Ok(None),
        None => return Err(bad(name, "no credential for the role that needs it")),
    };
    for role in identity.roles.iter().rev() {
        keys = assume(profiles, role, keys).await?;
    }
    Ok(Some(keys))
}

async fn first(profiles: &Profiles<'_>, name: &str, source: Source<'_>) -> Result<Option<Keys>, OriginError> {
    let environment = profiles.environment;
    let variables =
        |prefix: &'static str| environment.all().filter(move |(name, _)| name.starts_with(prefix));
    let keys = match source {
        Source::Key(keys) => keys,
        Source::Process(command) => {
            process::run(command).await.map_err(|got| bad(name, format!("credential_process: {got}")))?
        }
        Source::WebIdentity { arn, token_file, session } => {
            let (session, token) = (session_name(session), token(token_file)?);
            let fs = Fs::from_slice(&[(token_file, &token)]);
            let variables = vec![
                ("AWS_WEB_IDENTITY_TOKEN_FILE", token_file),
                ("AWS_ROLE_ARN", arn),
                ("AWS_ROLE_SESSION_NAME", &session),
            ];
            let view = View { variables, fs, ..View::remote(profiles, &["STS"]) };
            view.keys(format!("role {arn} with the token in {token_file}")).await?
        }
        Source::Sso { account, role, region, start_url, session } => {
            let section =
                session.map(|session| format!("sso_session = {session}\n[sso-session {session}]\n"));
            let profile = format!(
                "sso_account_id = {account}\nsso_role_name = {role}\n{}sso_region = {region}\nsso_start_url = {start_url}",
                section.unwrap_or_default()
            );
            View { profile, ..View::remote(profiles, &["SSO", "SSO OIDC"]) }
                .login(name, "aws sso login")
                .await?
        }
        Source::Login(session) => {
            let (profile, variables) =
                (format!("login_session = {session}"), variables("AWS_LOGIN_").collect());
            View { profile, variables, ..View::remote(profiles, &["Signin"]) }
                .login(name, "aws login")
                .await?
        }
        Source::Container => {
            const FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
            let token = environment.get(FILE).map(token).transpose()?;
            let mut variables: Vec<_> = variables("AWS_CONTAINER_").collect();
            if let Some(token) = &token {
                variables.retain(|(name, _)| *name != FILE);
                variables.push(("AWS_CONTAINER_AUTHORIZATION_TOKEN", token));
            }
            View::local(profiles, variables).keys("the container's role".into()).await?
        }
        Source::Instance => return of_instance(profiles).await,
    };
    Ok(Some(keys))
}

async fn of_instance(profiles: &Profiles<'_>) -> Result<Option<Keys>, OriginError> {
    if profiles.is_on("ec2_metadata_disabled") {
        return Ok(None);
    }
    let settings = ["AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE"];
    let value =
        |name: &'static str| Some((name, profiles.setting(&name["AWS_".len()..].to_ascii_lowercase())?));
    let variables = settings.into_iter().filter_map(value).chain([("AWS_EC2_METADATA_DISABLED", "false")]);
    let view = View::local(profiles, variables.collect());
    match view.provide().await {
        Err(CredentialsError::CredentialsNotLoaded(_)) => Ok(None),
        found => view.result("the EC2 instance's role".into(), found).map(Some),
    }
}

async fn assume(profiles: &Profiles<'_>, role: &Role<'_>, keys: Keys) -> Result<Keys, OriginError> {
    let view = View::remote(profiles, &["STS"]);
    let mut builder = AssumeRoleProvider::builder(role.arn)
        .session_name(session_name(role.session))
        .configure(&view.load().await);
    if let Some(id) = role.external_id {
        builder = builder.external_id(id);
    }
    if let Some(duration) = role.duration {
        builder = builder.session_length(duration);
    }
    let keys = aws_credential_types::Credentials::new(keys.id, keys.secret, keys.session, None, "weir");
    let found = builder.build_from_provider(keys).await.provide_credentials().await;
    view.result(format!("role {}", role.arn), found)
}

/// The token in a file, which Kubernetes replaces. aws-config would take a trailing newline for a part of the token.
fn token(path: &str) -> Result<String, OriginError> {
    let missing = || OriginError::Config { place: path.to_owned(), got: "no file; expected a token".into() };
    Ok(files::text(Path::new(path))?.ok_or_else(missing)?.trim().to_owned())
}

fn session_name(configured: Option<&str>) -> String {
    configured.map_or_else(|| format!("weir-{}", std::process::id()), str::to_owned)
}

/// Everything that aws-config sees while it asks one source.
struct View<'a> {
    profiles: &'a Profiles<'a>,
    variables: Vec<(&'a str, &'a str)>,
    fs: Fs,
    /// The settings of its only profile.
    profile: String,
    /// The IDs of the services that the source calls.
    services: &'static [&'static str],
    transport: Transport,
}

impl<'a> View<'a> {
    fn remote(profiles: &'a Profiles<'a>, services: &'static [&'static str]) -> Self {
        let transport = Transport::new(Some(profiles.environment.clone()));
        Self { profiles, variables: Vec::new(), fs: Fs::real(), profile: String::new(), services, transport }
    }

    fn local(profiles: &'a Profiles<'a>, variables: Vec<(&'a str, &'a str)>) -> Self {
        Self { variables, transport: Transport::new(None), ..Self::remote(profiles, &[]) }
    }

    async fn load(&self) -> SdkConfig {
        let profiles = self.profiles;
        let variable =
            |service: &str| format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase().replace(' ', "_"));
        let urls: Vec<_> = self
            .services
            .iter()
            .filter_map(|service| Some((variable(service), profiles.endpoint(service)?)))
            .collect();
        // AWS's clients refuse a variant together with a configured endpoint.
        let [fips, dual_stack] = ["use_fips_endpoint", "use_dualstack_endpoint"]
            .map(|variant| urls.is_empty() && profiles.is_on(variant));
        let is_global = self.services == ["STS"] && urls.is_empty() && !fips && !dual_stack;
        let region = profiles.region().unwrap_or(if is_global { "aws-global" } else { "us-east-1" });
        // A later variable replaces an earlier one.
        let variables = [("AWS_EC2_METADATA_DISABLED", "true")]
            .into_iter()
            .chain(profiles.environment.get("HOME").map(|home| ("HOME", home)))
            .chain(urls.iter().map(|(name, url)| (name.as_str(), url.as_str())))
            .chain(self.variables.iter().copied());
        let profile = format!("[default]\n{}", self.profile);
        let loader = aws_config::defaults(BehaviorVersion::latest())
            .env(env(variables))
            .fs(self.fs.clone())
            .profile_files(
                EnvConfigFiles::builder().with_contents(EnvConfigFileKind::Config, profile).build(),
            )
            .region(Region::new(region.to_owned()))
            .use_fips(fips)
            .use_dual_stack(dual_stack)
            .http_client(self.transport.clone())
            // The transport repeats requests.
            .retry_config(RetryConfig::disabled());
        loader.load().await
    }

    async fn provide(&self) -> aws_credential_types::provider::Result {
        let provider = self.load().await.credentials_provider().expect("the loader makes a default chain");
        provider.provide_credentials().await
    }

    async fn keys(&self, place: String) -> Result<Keys, OriginError> {
        self.result(place, self.provide().await)
    }

    /// The key of a login that `command` has left on this host.
    async fn login(&self, name: &str, command: &str) -> Result<Keys, OriginError> {
        let _turn = LOGINS.lock().await;
        self.keys(String::new()).await.map_err(|error| match error {
            OriginError::Config { got, .. } => {
                bad(name, format!("{got}; log in as the node's user: {command} --profile {name}"))
            }
            other => other,
        })
    }

    fn result(
        &self,
        place: String,
        found: aws_credential_types::provider::Result,
    ) -> Result<Keys, OriginError> {
        let found = found.map_err(|error| self.transport.explain(place, &error))?;
        Ok(Keys {
            id: found.access_key_id().to_owned(),
            secret: found.secret_access_key().to_owned(),
            session: found.session_token().filter(|token| !token.is_empty()).map(str::to_owned),
            ends: found.expiry(),
        })
    }
}
