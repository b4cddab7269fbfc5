//! Chooses the source of credentials in botocore's order (`create_credential_resolver` in its `credentials.py`). The
//! choice depends only on settings, never on whether a source works.

use std::time::Duration;

use aws_config::profile::Profile;

use super::profiles::Profiles;
use crate::OriginError;
use crate::config::credentials::limits::ROLES_MAX;
use crate::config::credentials::{Credentials, Environment, Keys};

/// A profile with one of these settings names an identity, so it never stands for the host's role.
const IDENTITY_SETTINGS: [&str; 7] = [
    "sso_role_name",
    "sso_session",
    "sso_start_url",
    "web_identity_token_file",
    "source_profile",
    "credential_source",
    "aws_session_token",
];

/// A first credential, and the roles that are assumed with it.
pub(super) struct Identity<'a> {
    pub(super) source: Source<'a>,
    /// The profile of the source, if it is in one.
    pub(super) profile: Option<&'a str>,
    /// The last role is assumed first.
    pub(super) roles: Vec<Role<'a>>,
}

pub(super) enum Source<'a> {
    Key(Keys),
    Process(&'a str),
    WebIdentity {
        arn: &'a str,
        token_file: &'a str,
        session: Option<&'a str>,
    },
    Sso {
        account: &'a str,
        role: &'a str,
        region: &'a str,
        start_url: &'a str,
        session: Option<&'a str>,
    },
    /// The session of `aws login`.
    Login(&'a str),
    Container,
    Instance,
}

pub(super) struct Role<'a> {
    pub(super) arn: &'a str,
    /// Name of the session, for AWS's audit log.
    pub(super) session: Option<&'a str>,
    pub(super) external_id: Option<&'a str>,
    pub(super) duration: Option<Duration>,
}

impl<'a> Identity<'a> {
    /// The identity of the named profile, or that of the default chain.
    pub(super) fn of(profiles: &'a Profiles<'a>) -> Result<Self, OriginError> {
        let (environment, name) = (profiles.environment, profiles.name());
        let plain = |source| Ok(Self { source, profile: None, roles: Vec::new() });
        let is_chain = profiles.named.is_none();
        if is_chain && let Some(keys) = key_of_environment(environment)? {
            return plain(Source::Key(keys));
        }
        let profile = profiles.profile(name);
        if profile.is_none() && profiles.named.or(environment.profile()).is_some() {
            return Err(missing(name));
        }
        let is_web = is_chain && profile.and_then(role_arn).is_none();
        if is_web && let Some(source) = web_identity(profiles)? {
            return plain(source);
        }
        if profile.is_some()
            && let Some(identity) = Self::of_profile(profiles, name)?
        {
            return Ok(identity);
        }
        // The environment's profile may be there only for its region.
        if !is_chain && environment.profile() != Some(name) {
            return Err(bad(name, "no credential; expected a key, a role, credential_process or SSO"));
        }
        let host = if has_container(environment) { Source::Container } else { Source::Instance };
        plain(web_identity(profiles)?.unwrap_or(host))
    }

    /// Follows `source_profile`. `None` if the profile has no setting for a credential.
    fn of_profile(profiles: &'a Profiles<'a>, mut name: &'a str) -> Result<Option<Self>, OriginError> {
        let mut roles = Vec::new();
        let source = loop {
            let profile = profiles.profile(name).ok_or_else(|| missing(name))?;
            // The key of a source profile outranks its role.
            let has_key = !roles.is_empty() && get(profile, "aws_access_key_id").is_some();
            let Some(arn) = role_arn(profile).filter(|_| !has_key) else {
                break own(profiles, name, profile)?;
            };
            if get(profile, "mfa_serial").is_some() {
                return Err(bad(
                    name,
                    "mfa_serial; expected a role that a server can assume without a person",
                ));
            }
            if roles.len() == ROLES_MAX {
                return Err(bad(
                    name,
                    format!("more than {ROLES_MAX} roles; does source_profile lead back to itself?"),
                ));
            }
            let seconds = get(profile, "duration_seconds").map(str::parse::<u32>).transpose();
            let seconds = seconds.map_err(|error| bad(name, format!("duration_seconds: {error}")))?;
            roles.push(Role {
                arn,
                session: get(profile, "role_session_name"),
                external_id: get(profile, "external_id"),
                duration: seconds.map(|seconds| Duration::from_secs(seconds.into())),
            });
            match (get(profile, "source_profile"), get(profile, "credential_source")) {
                (Some(source), None) if source == name => break own(profiles, name, profile)?,
                (Some(source), None) => name = source,
                (None, Some("Environment")) => {
                    break key_of_environment(profiles.environment)?.map(Source::Key);
                }
                (None, Some("EcsContainer")) => {
                    break has_container(profiles.environment).then_some(Source::Container);
                }
                (None, Some("Ec2InstanceMetadata")) => break Some(Source::Instance),
                (source, other) => {
                    let got = format!(
                        "role_arn with source_profile {source:?} and credential_source {other:?}; expected one of them, \
                         the second as Environment, EcsContainer or Ec2InstanceMetadata"
                    );
                    return Err(bad(name, got));
                }
            }
        };
        match source {
            None if !roles.is_empty() => Err(bad(name, "no credential for the role that needs it")),
            source => Ok(source.map(|source| Self { source, profile: Some(name), roles })),
        }
    }
}

/// The source that a profile's own settings give, without another profile.
fn own<'a>(
    profiles: &'a Profiles<'a>,
    name: &str,
    profile: &'a Profile,
) -> Result<Option<Source<'a>>, OriginError> {
    let setting = |setting: &str| get(profile, setting);
    if let (Some(token_file), Some(arn)) = (setting("web_identity_token_file"), setting("role_arn")) {
        return Ok(Some(Source::WebIdentity { arn, token_file, session: setting("role_session_name") }));
    }
    if let Some(account) = setting("sso_account_id") {
        let session = setting("sso_session");
        let section = session.map(|session| {
            let none = || bad(name, format!("sso_session {session:?}, which has no section"));
            profiles.all.sso_session(session).ok_or_else(none)
        });
        let section = section.transpose()?;
        let needed = |key: &str| {
            let value = section.and_then(|section| section.get(key)).or_else(|| setting(key));
            value.ok_or_else(|| bad(name, format!("no {key}, which SSO needs")))
        };
        let (role, region, start_url) =
            (needed("sso_role_name")?, needed("sso_region")?, needed("sso_start_url")?);
        return Ok(Some(Source::Sso { account, role, region, start_url, session }));
    }
    // A key in the credentials file outranks a login and a process, and a key in the config file does not.
    let secrets = profiles.secrets(name).filter(|secrets| get(secrets, "aws_access_key_id").is_some());
    let other =
        setting("login_session").map(Source::Login).or(setting("credential_process").map(Source::Process));
    if secrets.is_none() && other.is_some() {
        return Ok(other);
    }
    let key = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
    match key.map(|setting| get(secrets.unwrap_or(profile), setting).map(str::to_owned)) {
        [Some(id), Some(secret), session] => Ok(Some(Source::Key(Keys { id, secret, session, ends: None }))),
        [None, None, _] => {
            IDENTITY_SETTINGS.into_iter().find(|key| setting(key).is_some()).map_or(Ok(None), |key| {
                let expected = "a key, role_arn, sso_account_id or credential_process";
                Err(bad(name, format!("{key}, but no complete credential; expected {expected}")))
            })
        }
        _ => Err(bad(name, "half a key; expected aws_access_key_id and aws_secret_access_key")),
    }
}

/// The web identity of the environment (EKS, IRSA). As in botocore, the profile supplies what the variables lack.
fn web_identity<'a>(profiles: &'a Profiles<'a>) -> Result<Option<Source<'a>>, OriginError> {
    let Some(token_file) = profiles.setting("web_identity_token_file") else { return Ok(None) };
    let session = profiles.setting("role_session_name");
    match profiles.setting("role_arn") {
        Some(arn) => Ok(Some(Source::WebIdentity { arn, token_file, session })),
        None => Err(OriginError::Config {
            place: format!("web identity {token_file}"),
            got: "web_identity_token_file, but no complete credential; expected AWS_ROLE_ARN or role_arn"
                .into(),
        }),
    }
}

fn key_of_environment(environment: &Environment) -> Result<Option<Keys>, OriginError> {
    match Credentials::of(environment).fixed() {
        None if environment.get("AWS_ACCESS_KEY_ID").is_some() => Err(OriginError::Config {
            place: "AWS_ACCESS_KEY_ID".into(),
            got: "half a key; expected AWS_SECRET_ACCESS_KEY too".into(),
        }),
        keys => Ok(keys),
    }
}

fn has_container(environment: &Environment) -> bool {
    environment
        .first(&["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"])
        .is_some()
}

/// The role that a profile assumes with the key of another identity.
fn role_arn(profile: &Profile) -> Option<&str> {
    get(profile, "role_arn").filter(|_| get(profile, "web_identity_token_file").is_none())
}

fn get<'a>(profile: &'a Profile, setting: &str) -> Option<&'a str> {
    profile.get(setting).filter(|value| !value.is_empty())
}

fn missing(name: &str) -> OriginError {
    bad(name, "no such profile in AWS's config and credentials files of this node")
}

pub(super) fn bad(name: &str, got: impl Into<String>) -> OriginError {
    OriginError::Config { place: format!("AWS profile {name:?}"), got: got.into() }
}
