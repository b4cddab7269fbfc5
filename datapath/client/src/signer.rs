//! Authenticates requests: by a bearer token, or by AWS Signature Version 4 with an unsigned payload.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use percent_encoding::{AsciiSet, percent_decode_str, percent_encode, utf8_percent_encode};
use ring::{digest, hmac};
use serde_json::json;
use time::{Date, OffsetDateTime};
use weir_types::Access;

use crate::{Credential, Method, PATH, QUERY};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const PAYLOAD: &str = "UNSIGNED-PAYLOAD";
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
        let key = DailyKey::new(self, &stamp);
        // A session token has no character that needs an escape.
        let token =
            String::from_iter(self.session.iter().flat_map(|token| ["&X-Amz-Security-Token=", token]));
        let query = format!(
            "X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={}&X-Amz-Date={stamp}&X-Amz-Expires={seconds}\
             {token}&X-Amz-SignedHeaders=host",
            utf8_percent_encode(&format!("{}/{}", self.id, key.scope), QUERY)
        );
        let signature =
            key.sign(&stamp, &format!("{method}\n{path}\n{query}\nhost:{host}\n\nhost\n{PAYLOAD}"));
        format!("{scheme}://{host}{path}?{query}&X-Amz-Signature={signature}")
    }
}

/// A credential, with the token or the key that is derived from it for one day.
pub(crate) struct Signer {
    pub(crate) credential: Credential,
    pub(crate) day: Date,
    pub(crate) token: Option<String>,
    key: Option<DailyKey>,
}

impl Signer {
    pub(crate) fn new(credential: Credential, now: OffsetDateTime) -> Self {
        let (token, key) = match &credential {
            Credential::Anonymous => (None, None),
            Credential::Token(token) => (Some(token.clone()), None),
            Credential::TokenKey(key) => (Some(operator_token(key, now)), None),
            Credential::Key(key) => (None, Some(DailyKey::new(key, &stamp(now)))),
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
        let (stamp, (path, query)) = (stamp(now), canonical(target));
        let (mut request, mut names) = (String::with_capacity(512), String::from("host"));
        request.extend([method.as_str(), "\n", &path, "\n", &query, "\nhost:", host, "\n"]);
        let session = session.as_deref().map(|token| ("x-amz-security-token", token));
        let own = [("x-amz-content-sha256", PAYLOAD), ("x-amz-date", &stamp)].into_iter().chain(session);
        own.clone().for_each(|(name, value)| head.extend([name, ": ", value, "\r\n"]));
        let given = headers.iter().filter(|(name, _)| name.starts_with("x-amz-"));
        let mut signed = Vec::from_iter(own.chain(given.map(|(name, value)| (*name, value.as_str()))));
        signed.sort_unstable();
        for (name, value) in signed {
            request.extend([name, ":"]);
            // The canonical value has one space between its words.
            let words = value.split_ascii_whitespace().enumerate();
            request.extend(words.flat_map(|(at, word)| [if at == 0 { "" } else { " " }, word]));
            request.push('\n');
            names.extend([";", name]);
        }
        request.extend(["\n", &names, "\n", PAYLOAD]);
        head.extend(["Authorization: ", ALGORITHM, " Credential=", id, "/", &key.scope]);
        head.extend([", SignedHeaders=", &names, ", Signature=", &key.sign(&stamp, &request), "\r\n"]);
    }
}

struct DailyKey {
    scope: String,
    key: hmac::Key,
}

impl DailyKey {
    fn new(key: &AccessKey, stamp: &str) -> Self {
        let scope = format!("{}/us-east-1/s3/aws4_request", &stamp[..8]);
        let first = hmac_key(format!("AWS4{}", key.secret).as_bytes());
        let key =
            scope.split('/').fold(first, |key, part| hmac_key(hmac::sign(&key, part.as_bytes()).as_ref()));
        Self { scope, key }
    }

    fn sign(&self, stamp: &str, canonical_request: &str) -> String {
        let digest = hex::encode(digest::digest(&digest::SHA256, canonical_request.as_bytes()));
        hex::encode(hmac::sign(&self.key, [ALGORITHM, stamp, &self.scope, &digest].join("\n").as_bytes()))
    }
}

fn hmac_key(bytes: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, bytes)
}

fn stamp(at: OffsetDateTime) -> String {
    let ((year, month, day), (hour, minute, second)) = (at.to_calendar_date(), at.to_hms());
    format!("{year:04}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", u8::from(month))
}

/// The path, and the sorted parameters, each with exactly the escapes that AWS prescribes.
fn canonical(target: &str) -> (String, String) {
    let escaped = |text: &str, set: &'static AsciiSet| {
        String::from_iter(percent_encode(&std::borrow::Cow::from(percent_decode_str(text)), set))
    };
    let parameter = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        [name, value].map(|part| escaped(&part.replace('+', " "), QUERY))
    };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut pairs = Vec::from_iter(query.split('&').filter(|pair| !pair.is_empty()).map(parameter));
    pairs.sort();
    (escaped(path, PATH), Vec::from_iter(pairs.iter().map(|pair| pair.join("="))).join("&"))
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
    format!("{text}.{}", BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&hmac_key(key), text.as_bytes())))
}

#[cfg(test)]
mod tests {
    #[test]
    fn escapes_and_order_are_those_of_aws() {
        let (path, query) = super::canonical("/v1/users/a%2Db+c:d?pid=x&a-b=1&a=%7e/+&flag");
        assert_eq!([path, query], ["/v1/users/a-b%2Bc%3Ad", "a=~%2F%20&a-b=1&flag=&pid=x"]);
    }
}
