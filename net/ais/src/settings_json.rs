//! Writes settings as nested JSON, and reads JSON as assignments to dotted names.

use serde_json::{Map, Value};
use weir_cluster::{BucketProps, ClusterConfig, Patch, Scalar, Settings};

use crate::AisError;

/// Settings whose JSON object also has read-only members, such as a bucket's ID. Clients send the whole object back
/// when they change a setting.
pub trait Document: Settings + Default {
    /// The names of the read-only members, in lower case. A request may contain them, but cannot change them.
    const SHOWN: &'static [&'static str];
}

impl Document for BucketProps {
    const SHOWN: &'static [&'static str] = &["provider", "renamed", "bid", "created"];
}

impl Document for ClusterConfig {
    const SHOWN: &'static [&'static str] = &[
        "uuid",
        "lastupdate_time",
        "config_version",
        "ext",
        // These are shown with the configuration of one node.
        "fspaths",
        "confdir",
        "log_dir",
        "test_fspaths",
        "host_net",
    ];
}

/// The settings as a JSON object in AIS's shape.
pub fn settings_json(settings: &dyn Settings) -> Map<String, Value> {
    let mut root = Map::new();
    settings.walk("", &mut |name, value| {
        let value = match value {
            Scalar::Section => Value::Object(Map::new()),
            Scalar::Bool(b) => b.into(),
            Scalar::Int(n) => n.into(),
            Scalar::Text(t) => t.into(),
            Scalar::List(l) => l.into(),
        };
        if !name.is_empty() {
            insert(&mut root, name, value);
        }
    });
    root
}

/// The inverse of [`settings_json`]. It ignores unknown names, but a missing setting is an error, not its default.
pub fn read_settings<T: Settings + Default>(section: &Value) -> Result<T, AisError> {
    let (mut settings, mut given, mut missing) = (T::default(), Vec::new(), None);
    flatten("", section, &mut given)?;
    settings.walk("", &mut |name, default| {
        if default != Scalar::Section && given.iter().all(|(other, _)| other != name) {
            missing.get_or_insert_with(|| AisError::Bad(format!("missing setting {name:?}")));
        }
    });
    for (name, text) in &given {
        if let Some(expected) = settings.set(name, text).err().filter(|expected| !expected.is_empty()) {
            return Err(AisError::Bad(format!("invalid {name:?}: expected {expected}, got {text:?}")));
        }
    }
    missing.map_or(Ok(settings), Err)
}

/// Sections come before their members, so every parent exists.
fn insert(root: &mut Map<String, Value>, name: &str, value: Value) {
    match name.split_once('.') {
        None => {
            root.insert(name.to_owned(), value);
        }
        Some((first, rest)) => {
            if let Some(Value::Object(section)) = root.get_mut(first) {
                insert(section, rest, value);
            }
        }
    }
}

/// Longest name of a setting with its sections, in bytes. Each assignment repeats the names of its sections, so without
/// a limit their memory is quadratic.
const NAME_BYTES_MAX: usize = 256;

/// Turns a partial JSON object into assignments. Null means absent.
fn flatten(prefix: &str, value: &Value, out: &mut Vec<(String, String)>) -> Result<(), AisError> {
    let text = match value {
        Value::Null => return Ok(()),
        Value::Object(map) if !map.is_empty() => {
            for (key, value) in map {
                let name = if prefix.is_empty() { key.clone() } else { format!("{prefix}.{key}") };
                if name.len() > NAME_BYTES_MAX {
                    let what = format!("invalid name {name:.64}...: expected at most {NAME_BYTES_MAX} bytes");
                    return Err(AisError::Bad(what));
                }
                flatten(&name, value, out)?;
            }
            return Ok(());
        }
        Value::Object(_) => String::new(),
        Value::Bool(b) => b.to_string(),
        Value::Number(n) => n.to_string(),
        Value::String(s) => s.clone(),
        Value::Array(items) => {
            let texts: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
            texts
                .ok_or_else(|| AisError::Bad(format!("invalid {prefix:?}: expected a list of texts")))?
                .join(",")
        }
    };
    out.push((prefix.to_owned(), text));
    Ok(())
}

/// Turns a partial JSON object into a patch of `T`. A name that `T` does not have is an error, because the
/// user would believe that something was set. The member `force` sets the patch's `force`.
pub fn assignments<T: Document>(value: &Value) -> Result<Patch<T>, AisError> {
    let mut all = Vec::new();
    flatten("", value, &mut all)?;
    let is_force = |name: &str| name.eq_ignore_ascii_case("force");
    let force = all.iter().any(|(name, text)| is_force(name) && text == "true");
    let is_shown = |name: &str| {
        let first = name.split('.').next().unwrap_or_default();
        T::SHOWN.iter().any(|shown| shown.eq_ignore_ascii_case(first))
    };
    all.retain(|(name, _)| !is_force(name) && !is_shown(name));
    // An empty section changes nothing, unless the whole section can be cleared.
    let asks_nothing = |name: &str, text: &str| {
        text.is_empty()
            && Patch::<T>::is_section(name)
            && Patch::<T>::new([(name.to_owned(), String::new())], false).is_err()
    };
    all.retain(|(name, text)| !asks_nothing(name, text));
    Ok(Patch::new(all, force)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn assignments_of_json() {
        let check = |value: Value, expected: &[(&str, &str)], force: bool| {
            let patch: Patch<BucketProps> = assignments(&value).unwrap();
            assert_eq!(patch.iter().collect::<Vec<_>>(), expected, "{value}");
            assert_eq!(patch.force(), force);
        };
        check(Value::Null, &[], false);
        check(json!({}), &[], false);
        check(
            json!({"mirror": {"enabled": true, "copies": 2}, "force": true}),
            &[("mirror.copies", "2"), ("mirror.enabled", "true")],
            true,
        );
        check(
            json!({"Versioning": {"Enabled": false}, "ec": null}),
            &[("Versioning.Enabled", "false")],
            false,
        );
        check(
            json!({"access": "255", "bid": "7", "provider": "ais", "Renamed": "", "extra": {"aws": {}}}),
            &[("access", "255")],
            false,
        );
        check(
            json!({"backend_bck": {"name": "x", "provider": "aws", "namespace": null}}),
            &[("backend_bck.name", "x"), ("backend_bck.provider", "aws")],
            false,
        );
        check(json!({"durability": "relaxed"}), &[("durability", "relaxed")], false);
        check(json!({"backend_bck": {}, "checksum": {}}), &[("backend_bck", "")], false);
        for (bad, text) in [
            (json!({"lru": {"enabled": "maybe"}}), "expected true or false"),
            (json!({"mirror": {"copies": [1]}}), "expected a list of texts"),
            (json!({"mirror": {"enable": true}}), "\"mirror.enable\": did you mean \"mirror.enabled\"?"),
            (json!({"mirror.enable": true}), "did you mean \"mirror.enabled\"?"),
            (json!({"nonsense": {"x": 1}}), "unknown property \"nonsense.x\""),
            (json!({"nonsense": {}}), "unknown property \"nonsense\""),
        ] {
            let error = assignments::<BucketProps>(&bad).unwrap_err();
            assert!(error.status() == 400 && error.to_string().contains(text), "{bad}: {error}");
        }
        let patch: Patch<ClusterConfig> =
            assignments(&json!({"backend": {"aws": {}, "ais": {"a": ["u1", "u2"]}}})).unwrap();
        assert_eq!(patch.iter().collect::<Vec<_>>(), [("backend.ais.a", "u1,u2"), ("backend.aws", "")]);
    }

    #[test]
    fn json_gives_the_settings_back() {
        let config = ClusterConfig::default();
        let value = Value::Object(settings_json(&config));
        let patch: Patch<ClusterConfig> = assignments(&value).unwrap();
        assert_eq!(config.patched(&patch).unwrap(), config);
        assert_eq!(value["net"]["http"]["idle_conn_time"], "6s");
        assert_eq!(value["space"]["highwm"], 90);
        assert_eq!(value["backend"], json!({}));
        assert_eq!(value["auth"]["client_auth_required"], false);
        assert_eq!(value["features"], "0");
    }
}
