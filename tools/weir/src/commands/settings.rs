//! Settings by their dotted names: read from the command line, looked up, and compared.

use serde_json::{Map, Value, json};

use super::Context;
use crate::error::ToolError;
use crate::output::printable;

/// Splits `a.b=1` into name and value. The value stays as it was typed, because `1.10` is a text in some
/// settings. Only an object or an array is read as JSON.
pub(super) fn assignment(text: &str) -> Result<(String, Value), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    if name.split('.').any(str::is_empty) {
        return Err(format!("{name:?} is no name of a setting"));
    }
    if name == "backend_bck" && value.contains("://") {
        let crate::uri::BucketUri(bucket) = value.parse()?;
        let named = json!({ "provider": bucket.provider.as_str(), "name": bucket.name, "namespace": bucket.namespace });
        return Ok((name.to_owned(), named));
    }
    let json = value.starts_with(['{', '[']).then(|| serde_json::from_str(value).ok()).flatten();
    Ok((name.to_owned(), json.unwrap_or_else(|| value.into())))
}

/// Converts `{"a.b": 1}` to `{"a": {"b": 1}}`.
pub(super) fn nested(settings: Vec<(String, Value)>) -> Result<Value, ToolError> {
    let mut root = Map::new();
    for (name, value) in settings {
        let mut parts: Vec<_> = name.split('.').collect();
        let last = parts.pop().unwrap_or_default();
        let mut place = &mut root;
        for part in parts {
            let inner = place.entry(part).or_insert_with(|| Value::Object(Map::new()));
            let wrong = || ToolError::Usage(format!("{name}: {part} already has a value"));
            place = inner.as_object_mut().ok_or_else(wrong)?;
        }
        place.insert(last.to_owned(), value);
    }
    Ok(Value::Object(root))
}

/// All settings of a document with their dotted names, in the document's order.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Settings(pub(crate) Vec<(String, Value)>);

impl Settings {
    /// Converts `{"a": {"b": 1}}` to `a.b = 1`.
    pub(crate) fn of(document: &Value) -> Self {
        let mut rows = Vec::new();
        flatten("", document, &mut rows);
        Self(rows)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value)
    }

    /// The settings that these names select. A name selects one setting or a whole section, and an empty list selects
    /// all. The error is a name that selects nothing.
    pub(super) fn chosen(&self, names: &[String]) -> Result<Self, String> {
        let mut rows = Vec::new();
        for name in names {
            let section = name.trim_end_matches('.');
            let is_inside = |known: &str| {
                known.strip_prefix(section).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            };
            let before = rows.len();
            rows.extend(self.0.iter().filter(|(known, _)| is_inside(known)).cloned());
            if rows.len() == before {
                return Err(name.clone());
            }
        }
        Ok(if names.is_empty() { self.clone() } else { Self(rows) })
    }
}

fn flatten(name: &str, value: &Value, rows: &mut Vec<(String, Value)>) {
    match value.as_object() {
        Some(fields) if !fields.is_empty() => {
            let dot = if name.is_empty() { "" } else { "." };
            fields.iter().for_each(|(key, value)| flatten(&format!("{name}{dot}{key}"), value, rows));
        }
        _ => rows.push((name.to_owned(), value.clone())),
    }
}

/// Formats a value for display. A string loses its quotes.
pub(super) fn shown(value: &Value) -> String {
    match value {
        Value::String(text) if text.is_empty() => "\"\"".into(),
        Value::String(text) => printable(text),
        other => other.to_string(),
    }
}

/// Prints the settings that differ between two documents, and those in `named` that already had the requested value.
/// `job` is the job that adapts existing objects.
pub(super) fn changes(
    context: &Context,
    before: &Settings,
    after: &Settings,
    named: &[String],
    job: Option<&str>,
) -> Result<(), ToolError> {
    let old = |name: &str| before.get(name).cloned().unwrap_or(Value::Null);
    let changed: Vec<_> = after.0.iter().filter(|(name, value)| old(name) != *value).collect();
    let json: Vec<_> = changed
        .iter()
        .map(|(name, value)| json!({"name": name, "before": old(name), "after": value}))
        .collect();
    context.output.result(&json!({ "changed": json, "job": job }), |out| {
        for (name, value) in &changed {
            writeln!(out, "{name}: {} -> {}", shown(&old(name)), shown(value))?;
        }
        // A name may stand for a whole section, as `backend_bck` does.
        let is_same = |name: &&String| {
            !changed.iter().any(|(changed, _)| changed == *name || changed.starts_with(&format!("{name}.")))
        };
        for name in named.iter().filter(is_same) {
            writeln!(out, "{name}: {}, as before", after.get(name).map(shown).unwrap_or_default())?;
        }
        if changed.is_empty() && named.is_empty() {
            writeln!(out, "nothing to change: every setting has its default")?;
        }
        match job {
            Some(job) => writeln!(
                out,
                "existing objects are adapted by job {job}: `weir wait {job}` waits for its end"
            ),
            None => Ok(()),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_nest() {
        let check = |texts: &[&str], expected: Option<Value>| {
            let settings = texts.iter().map(|t| assignment(t).unwrap()).collect();
            assert_eq!(nested(settings).ok(), expected);
        };
        let both = json!({"mirror": {"enabled": "true", "copies": "2"}, "etag": "fast"});
        check(&["mirror.enabled=true", "mirror.copies=2", "etag=fast"], Some(both));
        check(&["a=1", "a.b=2"], None);
        check(&["extra.custom=1.10", "note=a=b"], Some(json!({"extra": {"custom": "1.10"}, "note": "a=b"})));
        check(&[r#"mirror={"copies":2}"#], Some(json!({"mirror": {"copies": 2}})));
        assert!(assignment("a").is_err() && assignment("a..b=1").is_err() && assignment("=1").is_err());
    }

    #[test]
    fn settings_are_found_by_name_and_section() {
        let all = Settings::of(&json!({"a": {"b": 1, "c": {}}, "ab": {"d": "x"}, "e": true}));
        let names = |asked: &[&str]| {
            let asked: Vec<_> = asked.iter().map(|name| (*name).to_owned()).collect();
            all.chosen(&asked).map(|found| found.0.into_iter().map(|(name, _)| name).collect::<Vec<_>>())
        };
        assert_eq!(names(&[]).unwrap(), ["a.b", "a.c", "ab.d", "e"]);
        assert_eq!(names(&["a", "e"]).unwrap(), ["a.b", "a.c", "e"]);
        assert_eq!(names(&["ab."]).unwrap(), ["ab.d"]);
        assert_eq!(names(&["e", "x"]).unwrap_err(), "x");
    }
}
