//! Access tokens of OAuth 2.0, which Google and Azure give.

use std::time::{Duration, SystemTime};

use http::Method;
use percent_encoding::utf8_percent_encode;
use serde::Deserialize;

use super::Keys;
use super::environment::Environment;
use super::http::{Ask, Service};
use crate::OriginError;
use crate::endpoint::QUERY;

/// The answer with a token, or with an error (RFC 6749, 5.1 and 5.2).
#[derive(Deserialize)]
struct Answer {
    #[serde(default)]
    access_token: String,
    expires_in: Option<Seconds>,
    error: Option<serde_json::Value>,
    error_description: Option<String>,
}

/// Azure's metadata service sends numbers as texts.
#[derive(Deserialize)]
#[serde(untagged)]
enum Seconds {
    Number(u64),
    Text(String),
}

/// Asks for a token with a form.
pub(super) async fn exchange(
    environment: &Environment,
    url: &str,
    fields: &[(&str, &str)],
) -> Result<Keys, OriginError> {
    let pair = |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, QUERY));
    let body = fields.iter().map(pair).collect::<Vec<_>>().join("&");
    let headers = vec![("content-type", "application/x-www-form-urlencoded".to_owned())];
    token(Ask { method: Method::POST, url, headers, body, service: Service::Remote(environment) }).await
}

/// Sends a request whose answer has a token.
pub(super) async fn token(ask: Ask<'_>) -> Result<Keys, OriginError> {
    let url = ask.url;
    let body = body(ask).await?;
    let refused = |got: String| OriginError::Config { place: format!("a token from {url}"), got };
    let answer: Answer = serde_json::from_slice(&body).map_err(|_| refused("no token in JSON".into()))?;
    if answer.access_token.is_empty() {
        return Err(refused("a response without a token".into()));
    }
    let seconds = match answer.expires_in {
        Some(Seconds::Number(seconds)) => Some(seconds),
        Some(Seconds::Text(text)) => text.parse().ok(),
        None => None,
    };
    let ends = seconds.and_then(|seconds| SystemTime::now().checked_add(Duration::from_secs(seconds)));
    Ok(bearer(answer.access_token, ends))
}

/// A token as a key.
pub(super) fn bearer(token: String, ends: Option<SystemTime>) -> Keys {
    Keys { id: String::new(), secret: token, session: None, ends }
}

/// The body of a successful answer. For any other answer, the error includes the service's message.
pub(super) async fn body(ask: Ask<'_>) -> Result<Vec<u8>, OriginError> {
    let url = ask.url.to_owned();
    let (status, body) = ask.send().await?;
    if crate::verdict::is_down(status, "") {
        return Err(OriginError::Unreachable { endpoint: url, got: status.to_string() });
    }
    if status.is_success() {
        return Ok(body);
    }
    let answer = serde_json::from_slice::<Answer>(&body).ok();
    let said = answer.map(|answer| {
        let error = answer.error.unwrap_or_default();
        let text = |value: &serde_json::Value| value.as_str().map(str::to_owned);
        let code = text(&error).or_else(|| text(&error["message"])).unwrap_or_default();
        format!(" {code} {}", answer.error_description.unwrap_or_default())
    });
    let got = format!("{status}{}", said.as_deref().map_or("", str::trim_end));
    Err(OriginError::Config { place: format!("a token from {url}"), got })
}
