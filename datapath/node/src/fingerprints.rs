//! The settings that should be the same on all hosts, in a form that nodes can compare without revealing them.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};
use weir_origin::Credentials;

use crate::{NodeConfig, NodeError, OriginConfig, keys};

/// Lists whose order has no effect.
const UNORDERED: [&str; 5] = ["access_keys", "audiences", "issuers", "open", "trusted_proxies"];

/// The fingerprint of each such setting that has a value, by its name. A node by itself has none.
pub(crate) fn of(config: &NodeConfig) -> Result<BTreeMap<String, String>, NodeError> {
    if config.intra_control.is_none() {
        return Ok(BTreeMap::new());
    }
    let key = keys::peer_key(config)?;
    let fingerprint = |(name, value): (String, Value)| {
        let fingerprint = key.fingerprint(&name, canonical(&name, value)?.as_bytes());
        Some((name, fingerprint))
    };
    Ok(settings(config)?.into_iter().filter_map(fingerprint).collect())
}

/// `tls.client_ca` is missing here, because a running node reloads it.
fn settings(config: &NodeConfig) -> Result<BTreeMap<String, Value>, NodeError> {
    let tls = config.tls.clone().unwrap_or_default();
    let named = [
        ("audit.log", json!(config.audit.log)),
        ("auth.tokens", json!(config.has_credentials())),
        ("bucket_endpoints", json!(config.bucket_endpoints)),
        ("http_proxy", json!(config.http_proxy)),
        ("intra_tls", json!(config.intra_tls)),
        ("origins", config.origins.iter().map(label).collect()),
        ("s3_domain", json!(config.s3_domain)),
        ("stale_seconds", json!(config.stale_seconds)),
        ("tls", json!(config.tls.is_some())),
        ("tls.client_auth", json!(tls.client_auth)),
        ("tls.min_version", json!(tls.min_version)),
        ("token.key", json!(content(&config.dir.join("token.key")).filter(|_| config.has_credentials()))),
    ];
    // Every key of `[auth]` counts unless it is excepted here, so that a new one cannot be forgotten.
    let auth = fields(json!(config.auth)).filter(|(name, _)| name != "hosts");
    let mut all = BTreeMap::from_iter(auth.map(|(name, value)| (format!("auth.{name}"), value)));
    all.extend(named.map(|(name, value)| (name.to_owned(), value)));
    for origin in &config.origins {
        let OriginConfig { region, project, profiles, path_style, requester_pays, events, .. } = origin;
        let options = json!([region, project, profiles, path_style.map(u8::from), requester_pays, events]);
        all.insert(format!("the options of origin {}", label(origin)), options);
        let credentials = credentials(origin.client()?.credentials);
        all.insert(format!("the credentials of origin {}", label(origin)), credentials);
    }
    Ok(all)
}

/// Names an origin, without the parts of its URL that can hold a secret.
fn label(origin: &OriginConfig) -> String {
    let (scheme, rest) = origin.endpoint.split_once("://").unwrap_or_default();
    let place = rest.split('?').next().and_then(|rest| rest.rsplit('@').next()).unwrap_or_default();
    match place.trim_end_matches('/') {
        "" => origin.provider.clone(),
        place => format!("{scheme}://{place} {}", origin.bucket).trim_end().to_owned(),
    }
}

/// The credentials in effect, whether they come from the configuration, from `keys_dir` or from the environment.
fn credentials(credentials: Credentials) -> Value {
    match credentials {
        Credentials::Anonymous => Value::Null,
        // Each host gets temporary credentials of its own.
        Credentials::Chain
        | Credentials::ChainOrAnonymous
        | Credentials::Azure
        | Credentials::Key { session: Some(_), .. } => json!("role"),
        Credentials::Key { id, secret, .. } => json!(["key", id, secret]),
        Credentials::Profile(name) => json!(["profile", name]),
        Credentials::Google(file) => json!(["google", file]),
        Credentials::Sas(token) | Credentials::Token(token) => json!(["token", token]),
        Credentials::User(name) => json!(["user", name]),
    }
}

/// A text that is equal for values with the same effect. It has the content of each file in place of its path.
///
/// Unset values are `None`, so that a release with further settings agrees with an earlier one.
fn canonical(name: &str, value: Value) -> Option<String> {
    let parts = match value {
        Value::Null | Value::Bool(false) => return None,
        Value::String(text) if text.is_empty() => return None,
        // A running node rereads this file, so its content at the start says nothing.
        Value::String(_) if name == "jwks_file" => return Some(String::new()),
        Value::String(path) if path.starts_with('/') => return content(path.as_ref()).or(Some(path)),
        Value::Array(list) => {
            let mut items =
                Vec::from_iter(list.into_iter().map(|item| canonical("", item).unwrap_or_default()));
            if UNORDERED.contains(&name.trim_start_matches("auth.")) {
                items.sort();
            }
            items
        }
        Value::Object(_) => {
            let field = |(name, value): (String, _)| Some(format!("{name}={}", canonical(&name, value)?));
            fields(value).filter_map(field).collect()
        }
        scalar => return Some(scalar.to_string()),
    };
    (!parts.is_empty()).then(|| json!(parts).to_string())
}

fn fields(object: Value) -> impl Iterator<Item = (String, Value)> {
    serde_json::from_value::<BTreeMap<_, _>>(object).unwrap_or_default().into_iter()
}

fn content(path: &Path) -> Option<String> {
    let bytes = path.is_file().then(|| std::fs::File::open(path).and_then(weir_trust::pem::read))?.ok()?;
    Some(bytes.trim_ascii().escape_ascii().to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const ORIGIN: &str = "[[origins]]\nprovider = 's3'\nendpoint = 'http://127.0.0.1:1'\n";

    /// The fingerprints of a host whose directory `DIR` has these files.
    fn host(text: &str, files: &[(&str, &str)]) -> BTreeMap<String, String> {
        let dir = tempfile::tempdir().unwrap();
        for (name, content) in [("secret", "sixteen or more bytes")].iter().chain(files) {
            fs::write(dir.path().join(name), content).unwrap();
        }
        let text = format!("dir = 'DIR'\njoin_secret = 'DIR/secret'\nintra_control = '127.0.0.1:1'\n{text}");
        of(&toml::from_str(&text.replace("DIR", dir.path().to_str().unwrap())).unwrap()).unwrap()
    }

    #[test]
    fn only_the_effect_of_a_setting_counts() {
        let inline = format!(
            "auth = {{ open = ['health', 'metrics'], issuer_ca = 'DIR/a', hosts = ['a'] }}\n\
             {ORIGIN}access_key = 'id'\nsecret_key = 'new'"
        );
        let inline = host(&inline, &[("a", "CA")]);
        let differences = |ca, secret| {
            let text = format!(
                "auth = {{ open = ['metrics', 'health'], issuer_ca = 'DIR/b' }}\n{ORIGIN}keys_dir = 'DIR'"
            );
            let other = host(&text, &[("b", ca), ("access_key", "id"), ("secret_key", secret)]);
            Vec::from_iter(inline.keys().filter(|name| inline.get(*name) != other.get(*name)))
        };
        assert!(differences("CA\n", "new\n").is_empty());
        assert_eq!(
            differences("other", "old"),
            ["auth.issuer_ca", "the credentials of origin http://127.0.0.1:1"]
        );
    }

    #[test]
    fn a_report_reveals_no_secret() {
        let (one, other) = (host("", &[]), host("", &[("secret", "the secret of another cluster")]));
        assert!(!one.is_empty() && one.iter().all(|(name, fingerprint)| other[name] != *fingerprint));
        let origin = OriginConfig { endpoint: "https://ann:pass@h:1/a/?sig=x".into(), ..Default::default() };
        assert_eq!(label(&origin), "https://h:1/a");
    }
}
