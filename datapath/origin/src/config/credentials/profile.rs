//! Finds the credential of an AWS profile. A profile has its own credential, or assumes a role with the credential of
//! another profile.

use super::environment::Environment;
use super::files::{Files, Section};
use super::limits::ROLES_MAX;
use super::sts::Role;
use super::{Keys, metadata, process, sso};
use crate::OriginError;

/// The beginnings of the settings that name an identity.
const IDENTITY_SETTINGS: [&str; 6] =
    ["login_", "sso_", "web_identity_", "source_profile", "credential_", "aws_session_token"];

/// Finds the credential. `None` if the profile has no setting for one.
pub(super) async fn keys(
    environment: &Environment,
    files: &Files,
    name: &str,
) -> Result<Option<Keys>, OriginError> {
    let (mut name, mut roles) = (name, Vec::new());
    let base = loop {
        let bad = |got: String| OriginError::Config { place: format!("AWS profile {name:?}"), got };
        let missing = || bad("no such profile in AWS's config and credentials files of this node".into());
        let profile = files.profile(name).ok_or_else(missing)?;
        let role =
            Role::of(profile, environment).filter(|_| !profile.contains_key("web_identity_token_file"));
        let Some(role) = role else { break own(environment, files, name, profile).await? };
        if profile.contains_key("mfa_serial") {
            return Err(bad("mfa_serial; expected a role that a server can assume without a person".into()));
        }
        if roles.len() == ROLES_MAX {
            return Err(bad(format!(
                "more than {ROLES_MAX} roles; does source_profile lead back to itself?"
            )));
        }
        roles.push(role);
        match (profile.get("source_profile"), profile.get("credential_source").map(String::as_str)) {
            // The profile names itself as the source, so its own credential assumes the role.
            (Some(source), None) if source == name => break own(environment, files, name, profile).await?,
            (Some(source), None) => name = source,
            (None, Some("Environment")) => break super::Credentials::of(environment).fixed(),
            (None, Some("EcsContainer")) => break metadata::of_container(environment).await?,
            (None, Some("Ec2InstanceMetadata")) => break metadata::of_instance(environment).await?,
            (source, other) => {
                return Err(bad(format!(
                    "role_arn with source_profile {source:?} and credential_source {other:?}; expected one of them, \
                     the second as Environment, EcsContainer or Ec2InstanceMetadata"
                )));
            }
        }
    };
    let Some(mut keys) = base else {
        let place = format!("AWS profile {name:?}");
        let got = "no credential for the role that needs it".into();
        return if roles.is_empty() { Ok(None) } else { Err(OriginError::Config { place, got }) };
    };
    for role in roles.iter().rev() {
        keys = role.assume(environment, &keys).await?;
    }
    Ok(Some(keys))
}

/// The credential that a profile's own settings give, without using another profile.
async fn own(
    environment: &Environment,
    files: &Files,
    name: &str,
    profile: &Section,
) -> Result<Option<Keys>, OriginError> {
    let bad = |got: String| OriginError::Config { place: format!("AWS profile {name:?}"), got };
    if let (Some(path), Some(role)) = (profile.get("web_identity_token_file"), Role::of(profile, environment))
    {
        return role.assume_by_token(environment, path).await.map(Some);
    }
    if let Some(keys) = sso::of_profile(environment, files, name, profile).await? {
        return Ok(Some(keys));
    }
    match (
        profile.get("aws_access_key_id"),
        profile.get("aws_secret_access_key"),
        profile.get("credential_process"),
    ) {
        (Some(id), Some(secret), _) => Ok(Some(Keys {
            id: id.clone(),
            secret: secret.clone(),
            session: profile.get("aws_session_token").cloned(),
            ends: None,
        })),
        (Some(_), None, _) | (None, Some(_), _) => {
            Err(bad("half a key; expected aws_access_key_id and aws_secret_access_key".into()))
        }
        (None, None, Some(command)) => {
            process::run(command).await.map(Some).map_err(|got| bad(format!("credential_process: {got}")))
        }
        (None, None, None) => {
            let names_identity =
                |setting: &&String| IDENTITY_SETTINGS.iter().any(|start| setting.starts_with(start));
            match profile.keys().find(names_identity).map(String::as_str) {
                None => Ok(None),
                Some("login_session") => Err(bad(format!(
                    "login_session of `aws login`, which Weir cannot use; expected another profile with \
                     credential_process = aws configure export-credentials --profile {name} --format process"
                ))),
                Some(setting) => Err(bad(format!(
                    "{setting}, but no complete credential; expected a key, role_arn, sso_account_id or credential_process"
                ))),
            }
        }
    }
}
