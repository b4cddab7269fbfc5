//! Parses the JSON credential that a `credential_process` prints.

use std::time::SystemTime;

use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::Keys;

/// The document.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    #[serde(default)]
    access_key_id: String,
    #[serde(default)]
    secret_access_key: String,
    #[serde(alias = "Token")]
    session_token: Option<String>,
    expiration: Option<String>,
}

/// Reads a credential. The error says what is wrong with the document, without its secrets.
pub(super) fn read(json: &[u8]) -> Result<Keys, String> {
    let answer: Answer = serde_json::from_slice(json)
        .map_err(|e| format!("no credential in JSON: line {}, column {}", e.line(), e.column()))?;
    if answer.access_key_id.is_empty() || answer.secret_access_key.is_empty() {
        return Err("a document without AccessKeyId or SecretAccessKey".into());
    }
    Ok(Keys {
        id: answer.access_key_id,
        secret: answer.secret_access_key,
        session: answer.session_token.filter(|token| !token.is_empty()),
        ends: answer.expiration.as_deref().map(instant).transpose()?,
    })
}

/// Parses the end of a credential.
pub(super) fn instant(text: &str) -> Result<SystemTime, String> {
    let time = OffsetDateTime::parse(text, &Rfc3339);
    time.map(SystemTime::from)
        .map_err(|_| format!("the expiry time {text:?}; expected a time such as 2030-01-01T00:00:00Z"))
}
