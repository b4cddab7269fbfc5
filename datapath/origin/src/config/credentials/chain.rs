//! AWS's sources of credentials, in AWS's order.

use super::environment::Environment;
use super::files::Files;
use super::sts::Role;
use super::{Credentials, Keys, azure, google, metadata, profile};
use crate::OriginError;

/// Finds a key. `None` for anonymous requests.
///
/// A source that is configured and fails ends the search. The next source would be another identity, with other
/// rights.
pub(super) async fn find(
    credentials: &Credentials,
    environment: &Environment,
) -> Result<Option<Keys>, OriginError> {
    match credentials {
        Credentials::Anonymous
        | Credentials::Key { .. }
        | Credentials::Sas(_)
        | Credentials::Token(_)
        | Credentials::User(_) => Ok(credentials.fixed()),
        Credentials::Profile(name) if environment.profile() == Some(name.as_str()) => {
            profile_or_role(environment).await?.ok_or_else(none_found).map(Some)
        }
        Credentials::Profile(name) => of_profile(environment, name).await.map(Some),
        Credentials::Chain => first(environment).await?.ok_or_else(none_found).map(Some),
        Credentials::ChainOrAnonymous => first(environment).await,
        Credentials::Google(file) => google::find(environment, file).await.map(Some),
        Credentials::Azure => azure::find(environment).await.map(Some),
    }
}

async fn of_profile(environment: &Environment, name: &str) -> Result<Keys, OriginError> {
    let none = || OriginError::Config {
        place: format!("AWS profile {name:?}"),
        got: "no credential; expected a key, a role, credential_process or SSO".into(),
    };
    profile::keys(environment, &Files::read(environment)?, name).await?.ok_or_else(none)
}

async fn first(environment: &Environment) -> Result<Option<Keys>, OriginError> {
    if let Some(keys) = Credentials::of(environment).fixed() {
        return Ok(Some(keys));
    }
    profile_or_role(environment).await
}

/// The credential of the environment's profile. If that profile has only other settings, such as a region, this is the
/// role of the host.
async fn profile_or_role(environment: &Environment) -> Result<Option<Keys>, OriginError> {
    let files = Files::read(environment)?;
    let name = environment.profile().or_else(|| files.profile("default").map(|_| "default"));
    if let Some(name) = name
        && let Some(keys) = profile::keys(environment, &files, name).await?
    {
        return Ok(Some(keys));
    }
    if let (Some(path), Some(role)) =
        (environment.get("AWS_WEB_IDENTITY_TOKEN_FILE"), Role::of_environment(environment))
    {
        return role.assume_by_token(environment, path).await.map(Some);
    }
    if let Some(keys) = metadata::of_container(environment).await? {
        return Ok(Some(keys));
    }
    metadata::of_instance(environment).await
}

fn none_found() -> OriginError {
    OriginError::Config {
        place: "AWS credentials".into(),
        got: "none in the environment, in AWS's shared files, from a web identity, a container or an EC2 instance; \
              for a public bucket set credentials = \"anonymous\""
            .into(),
    }
}
