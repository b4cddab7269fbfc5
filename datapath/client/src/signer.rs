//! Authenticates requests: by a bearer token, or by AWS Signature Version 4 with an unsigned payload.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use percent_encoding::utf8_percent_encode;
use ring::hmac;
use serde_json::json;
use time::{Date, OffsetDateTime};
use weir_sigv4::{ALGORITHM, Request, Scope, UNSIGNED_PAYLOAD, canonical, stamp};
use weir_types::Access;

use crate::{Credential, Method, QUERY};

/// Lifetime of a token that the client issues, in seconds. A command may pass it to a task that takes days.
const TOKEN_SECONDS: i64 = 7 * 24 * 3600;

/// An S3 access key.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    /// Its public part.
    pub id: String,
    /// Its secret part.
    pub secret: String,
    /// Its session token, if STS has issued the key.
    pub session: Option<String>,
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AccessKey({})", self.id)
    }
}

impl AccessKey {
    /// A URL that grants one kind of request for `seconds`. `path` is escaped.
    pub fn presign(&self, endpoint: &str, method: Method, path: &str, seconds: u64) -> String {
        let (scheme, host) = endpoint.split_once("://").unwrap_or(("http", endpoint));
        // Browsers leave the default port out of Host.
        let host = host.trim_end_matches(if scheme == "https" { ":443" } else { ":80" }).to_ascii_lowercase();
        let stamp = stamp(OffsetDateTime::now_utc());
        let key = self.daily_key(&stamp);
        // A session token has no character that needs an escape.
        let token =
            String::from_iter(self.session.iter().flat_map(|token| ["&X-Amz-Security-Token=", token]));
        let query = format!(
            "X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={}&X-Amz-Date={stamp}&X-Amz-Expires={seconds}\
             {token}&X-Amz-SignedHeaders=host",
            utf8_percent_encode(&key.credential(&self.id), QUERY)
        );
        let request =
            Request { method: method.as_str(), host: &host, path, query: &query, payload: UNSIGNED_PAYLOAD };
        let mut url = format!("{scheme}://{host}{path}?{query}&X-Amz-Signature=");
        key.signature_into(&mut url, &stamp, request, &[("host", &host)]);
        url
    }

    fn daily_key(&self, stamp: &str) -> weir_sigv4::Signer<'static> {
        let scope =
            Scope { date: stamp[..8].to_owned().into(), region: "us-east-1".into(), service: "s3".into() };
        weir_sigv4::Signer::new(self.secret.as_bytes(), scope)
    }
}

/// A credential, with the token or the key that is derived from it for one day.
pub(crate) struct Signer {
    pub(crate) credential: Credential,
    pub(crate) day: Date,
    pub(crate) token: Option<String>,
    key: Option<weir_sigv4::Signer<'static>>,
}

impl Signer {
    pub(crate) fn new(credential: Credential, now: OffsetDateTime) -> Self {
        let (token, key) = match &credential {
            Credential::Anonymous => (None, None),
            Credential::Token(token) => (Some(token.clone()), None),
            Credential::TokenKey(key) => (Some(operator_token(key, now)), None),
            Credential::Key(key) => (None, Some(key.daily_key(&stamp(now)))),
        };
        Self { credential, day: now.date(), token, key }
    }

    /// Appends the header lines that authenticate a request. A signature covers the `x-amz-*` ones among its `headers`,
    /// whose names must be distinct and in lower case.
    pub(crate) fn sign(
        &self,
        head: &mut String,
        method: Method,
        host: &str,
        target: &str,
        headers: &[(&str, String)],
        now: OffsetDateTime,
    ) {
        if let Some(token) = &self.token {
            head.extend(["Authorization: Bearer ", token, "\r\n"]);
        }
        let (Credential::Key(AccessKey { id, session, .. }), Some(key)) = (&self.credential, &self.key)
        else {
            return;
        };
        let (stamp, (path, sent_query)) = (stamp(now), target.split_once('?').unwrap_or((target, "")));
        // A node refuses a malformed escape whatever the signature is.
        let (path, mut query) =
            (canonical::path(path).unwrap_or_default(), String::with_capacity(sent_query.len()));
        _ = canonical::query_into(&mut query, sent_query);
        let request =
            Request { method: method.as_str(), host, path: &path, query: &query, payload: UNSIGNED_PAYLOAD };
        let session = session.as_deref().map(|token| ("x-amz-security-token", token));
        let own =
            [("x-amz-content-sha256", UNSIGNED_PAYLOAD), ("x-amz-date", &stamp)].into_iter().chain(session);
        own.clone().for_each(|(name, value)| head.extend([name, ": ", value, "\r\n"]));
        let given = headers.iter().filter(|(name, _)| name.starts_with("x-amz-"));
        let signed = own.chain(given.map(|(name, value)| (*name, value.as_str())));
        head.push_str("Authorization: ");
        key.authorization_into(head, (id, &stamp), request, signed);
        head.push_str("\r\n");
    }
}

/// A JWT with all permissions. Tokens are revoked by their digest, so `jti` makes each unique.
fn operator_token(key: &[u8], now: OffsetDateTime) -> String {
    let claims = json!({
        "sub": "operator",
        "iat": now.unix_timestamp(),
        "exp": now.unix_timestamp() + TOKEN_SECONDS,
        "jti": now.nanosecond().to_string(),
        "admin": true,
        "clusters": [{ "id": "", "perm": Access::ALL.0.to_string() }],
    });
    let parts = [json!({ "typ": "JWT", "alg": "HS256" }), claims];
    let text = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    format!("{text}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
}
