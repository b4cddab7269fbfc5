//! AWS IAM Identity Center (SSO): the login that `aws sso login` left on this host gives the credential of a role.

use std::time::{Duration, SystemTime};

use percent_encoding::utf8_percent_encode;
use serde::Deserialize;

use super::environment::Environment;
use super::files::{Files, Section};
use super::http::{Ask, Service};
use super::{Keys, login};
use crate::OriginError;
use crate::endpoint::QUERY;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    role_credentials: RoleCredentials,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RoleCredentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
    /// Milliseconds since 1970.
    expiration: u64,
}

/// The credential of a profile with `sso_account_id`. `None` if the profile has none.
pub(super) async fn of_profile(
    environment: &Environment,
    files: &Files,
    name: &str,
    profile: &Section,
) -> Result<Option<Keys>, OriginError> {
    let Some(account) = profile.get("sso_account_id") else { return Ok(None) };
    let bad = |got: String| OriginError::Config { place: format!("AWS profile {name:?}"), got };
    let session = match profile.get("sso_session") {
        Some(session) => Some(
            files
                .sso_session(session)
                .ok_or_else(|| bad(format!("sso_session {session:?}, which has no section")))?,
        ),
        None => None,
    };
    let setting = |key: &str| {
        let value = session.and_then(|session| session.get(key)).or_else(|| profile.get(key));
        value.ok_or_else(|| bad(format!("no {key}, which SSO needs")))
    };
    let (role, region) = (setting("sso_role_name")?, setting("sso_region")?);
    let cached_as = match profile.get("sso_session") {
        Some(session) => session,
        None => setting("sso_start_url")?,
    };
    let token = login::token(environment, cached_as, region)
        .await
        .map_err(|got| bad(format!("{got}; log in as the node's user: aws sso login --profile {name}")))?;

    let base = environment.service("SSO", || format!("https://portal.sso.{region}.amazonaws.com"));
    let encode = |text| utf8_percent_encode(text, QUERY);
    let url =
        format!("{base}/federation/credentials?role_name={}&account_id={}", encode(role), encode(account));
    let (status, body) =
        Ask::get(&url, vec![("x-amz-sso_bearer_token", token)], Service::Remote(environment)).send().await?;
    if crate::verdict::is_down(status, "") {
        return Err(OriginError::Unreachable { endpoint: url, got: status.to_string() });
    }
    if !status.is_success() {
        return Err(bad(format!("{status} from {base} for role {role} of account {account}")));
    }
    let answer: Answer =
        serde_json::from_slice(&body).map_err(|_| bad(format!("no credential from {base}")))?;
    let RoleCredentials { access_key_id: id, secret_access_key: secret, session_token, expiration } =
        answer.role_credentials;
    let ends = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(expiration));
    Ok(Some(Keys { id, secret, session: Some(session_token), ends }))
}
