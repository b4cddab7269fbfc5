//! Describes the action message of an AIS request for the audit log.

use serde::Deserialize;
use serde_json::{Value, json};
use weir_ais::{AisOp, MessageSize, NewKeyJson, UsersOp};
use weir_http::Method;
use weir_shard::http::request::Request;

/// Paths whose request bodies contain no secrets. Requests about access keys, tokens and transformers do have secrets.
const PLAIN: [&str; 6] =
    ["/v1/buckets", "/v1/objects", "/v1/cluster", "/v1/users", "/v1/quotas", "/v1/rates"];
/// The settings of AIS's configuration include secrets.
const SET_CONFIG: &str = "set-config";

#[derive(Deserialize, Default)]
#[serde(default)]
struct Message {
    action: String,
    name: String,
    value: Value,
}

/// Notes the action in the body of a request that changes something, and its arguments.
pub(super) fn note(request: &Request<'_>, body: &[u8]) {
    if matches!(request.head.method, Method::Get | Method::Head) || body.is_empty() {
        return;
    }
    let (action, detail) = described(request.head.path, body);
    request.trail.note_action(action);
    request.trail.note_detail(detail);
}

/// Whether the response to this operation has a new access key.
pub(super) fn creates_key(op: &AisOp) -> bool {
    matches!(op, AisOp::Users(UsersOp::AddKey | UsersOp::RotateKey { .. }))
}

/// Notes the key in such a response, without its secret.
pub(super) fn note_key(request: &Request<'_>, response: &[u8]) {
    if let Ok(NewKeyJson { id, user, ends, .. }) = serde_json::from_slice(response) {
        request.trail.note_action("create-key");
        request.trail.note_detail(json!({ "id": id, "user": user, "ends": ends }).to_string());
    }
}

fn described(path: &str, body: &[u8]) -> (String, String) {
    if MessageSize::of(body).check("the body").is_err() {
        // The request is refused for this reason.
        return Default::default();
    }
    let message: Message = serde_json::from_slice(body).unwrap_or_default();
    let is_plain = PLAIN.iter().any(|plain| path.starts_with(plain)) && message.action != SET_CONFIG;
    let detail = match (is_plain, message.action.is_empty()) {
        (false, _) => String::new(),
        (true, true) => String::from_utf8_lossy(body).into_owned(),
        (true, false) if message.name.is_empty() && message.value.is_null() => String::new(),
        (true, false) => json!({ "name": message.name, "value": message.value }).to_string(),
    };
    (message.action, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_are_described_without_secrets() {
        for (path, body, action, detail) in [
            ("/v1/buckets/b", r#"{"action":"destroy-bck"}"#, "destroy-bck", ""),
            (
                "/v1/buckets/b",
                r#"{"action":"delete-listrange","value":{"objnames":["a"]}}"#,
                "delete-listrange",
                r#"{"name":"","value":{"objnames":["a"]}}"#,
            ),
            ("/v1/cluster", r#"{"action":"set-config","value":{"auth":{"secret":"x"}}}"#, "set-config", ""),
            ("/v1/users/ann", r#"{"rights":[]}"#, "", r#"{"rights":[]}"#),
            ("/v1/keys", r#"{"user":"ann","secret":"x"}"#, "", ""),
            ("/v1/tokens", r#"{"tokens":["x"]}"#, "", ""),
            ("/v1/etl", "x", "", ""),
        ] {
            assert_eq!(described(path, body.as_bytes()), (action.into(), detail.into()), "{path}");
        }
    }
}
