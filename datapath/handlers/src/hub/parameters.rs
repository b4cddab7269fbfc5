//! Reads the parameters of a call. Weir acts on each one, passes it on to the hub, or refuses the call.

use percent_encoding::utf8_percent_encode;
use serde_json::{Map, Value};
use weir_http::{Head, query_pairs};

use super::errors::HubError;
use super::route::Call;
use super::tree::WORD;

/// The parameters of a call.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Parameters {
    /// Whether a tree includes its subdirectories.
    pub(super) recursive: bool,
    /// The beginning of a tree's page. It is the hub's if `passed` is set, and otherwise a path.
    pub(super) cursor: String,
    /// The query for the hub, without the cursor. `None` if the plain documents about the commit answer the call.
    pub(super) passed: Option<String>,
}

impl Parameters {
    pub(super) fn of(call: &Call, head: &Head<'_>) -> Result<Self, HubError> {
        // A ticket is the last parameter.
        let own = if weir_auth::has_ticket(head) {
            head.query.rsplit_once('&').unwrap_or_default().0
        } else {
            head.query
        };
        Self::in_query(call, own)
    }

    fn in_query(call: &Call, query: &str) -> Result<Self, HubError> {
        let (mut found, mut passed, mut has_blobs) = (Self::default(), Vec::new(), false);
        let is_presigned = weir_auth::is_presigned(query);
        for parameter in query_pairs(query) {
            let (name, value) = parameter.map_err(|error| HubError::new(400, "", error.to_string()))?;
            match (call, &*name) {
                (Call::Info, "expand" | "expand[]") | (Call::Tree(_), "limit") => {
                    passed.push(pair(&name, &value))
                }
                (Call::Info, "securityStatus") | (Call::Tree(_), "expand") => {
                    passed.extend(flag(&name, &value)?.then(|| pair(&name, "true")));
                }
                (Call::Info, "blobs") => has_blobs = flag(&name, &value)?,
                (Call::Tree(_), "recursive") => found.recursive = flag(&name, &value)?,
                (Call::Tree(_), "cursor") => found.cursor = value.into_owned(),
                // The refs always include pull requests. Every file is a download, and has no Content-Disposition.
                (Call::Refs, "include_prs")
                | (Call::File(_) | Call::Raw(_), "download" | "noContentDisposition") => {}
                _ if is_presigned && name.starts_with("X-Amz-") => {}
                _ => return Err(unknown(&name)),
            }
        }
        if !passed.is_empty() {
            let flags = [("blobs", has_blobs), ("recursive", found.recursive)];
            passed
                .extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| pair(name, "true")));
            // Equal calls then share one document.
            passed.sort_unstable();
            passed.dedup();
            found.passed = Some(passed.join("&"));
        }
        Ok(found)
    }
}

/// The body of a request for paths.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct PathsBody {
    pub(super) paths: Vec<String>,
    pub(super) expand: bool,
}

impl PathsBody {
    /// The client for Python sends a form, and those for JavaScript and Rust send JSON.
    pub(super) fn read(body: &[u8]) -> Result<Self, HubError> {
        let invalid = || {
            HubError::new(400, "", "expected a form with paths, or JSON as {\"paths\": [\"config.json\"]}")
        };
        let (text, mut found) = (std::str::from_utf8(body).map_err(|_| invalid())?, Self::default());
        if !text.trim_start().starts_with('{') {
            // An empty list of paths leaves no trace in a form.
            for field in query_pairs(text) {
                match field.map_err(|_| invalid())? {
                    (name, path) if name == "paths" => found.paths.push(path.into_owned()),
                    (name, value) if name == "expand" => found.expand = flag(&name, &value)?,
                    (_, value) if value.is_empty() => return Err(invalid()),
                    (name, _) => return Err(unknown(&name)),
                }
            }
            return Ok(found);
        }
        let mut fields: Map<String, Value> = serde_json::from_str(text).map_err(|_| invalid())?;
        found.paths = match fields.remove("paths").unwrap_or_default() {
            Value::String(path) => vec![path],
            paths => serde_json::from_value(paths).map_err(|_| invalid())?,
        };
        found.expand = match fields.remove("expand").unwrap_or_default() {
            Value::Null => false,
            Value::String(value) => flag("expand", &value)?,
            value => flag("expand", &value.to_string())?,
        };
        fields.keys().next().map_or(Ok(found), |name| Err(unknown(name)))
    }
}

/// One parameter of a query or a form.
pub(super) fn pair(name: &str, value: &str) -> String {
    format!("{}={}", utf8_percent_encode(name, WORD), utf8_percent_encode(value, WORD))
}

fn flag(name: &str, value: &str) -> Result<bool, HubError> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" | "" => Ok(false),
        _ => Err(HubError::new(400, "", format!("{name} is {value:?}: expected true or false"))),
    }
}

fn unknown(name: &str) -> HubError {
    HubError::new(
        501,
        "",
        format!("Weir does not know the parameter {name:?} here: unset HF_ENDPOINT for this call"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_is_used_passed_on_or_refused() {
        let (tree, file) = (Call::Tree(String::new()), Call::File("a".into()));
        for (call, query, expected) in [
            (&Call::Info, "blobs=True&securityStatus=False", Ok(None)),
            (&Call::Info, "expand=sha&expand=gated&expand=sha", Ok(Some("expand=gated&expand=sha"))),
            (&Call::Info, "securityStatus=True&blobs=1", Ok(Some("blobs=true&securityStatus=true"))),
            (&Call::Info, "expand[]=a%26b", Ok(Some("expand%5B%5D=a%26b"))),
            (&Call::Info, "recursive=true", Err(501)),
            (&tree, "recursive=True&expand=False&cursor=a", Ok(None)),
            (&tree, "recursive=True&expand=True&cursor=a", Ok(Some("expand=true&recursive=true"))),
            (&tree, "limit=5", Ok(Some("limit=5"))),
            (&tree, "expand=maybe", Err(400)),
            (&tree, "sort=size", Err(501)),
            (&file, "download=true", Ok(None)),
            (&file, "X-Amz-Date=1", Err(501)),
            (&Call::Paths, "expand=true", Err(501)),
        ] {
            let passed = Parameters::in_query(call, query).map(|found| found.passed);
            assert_eq!(
                passed.as_ref().map(Option::as_deref).map_err(|error| error.status),
                expected,
                "{query}"
            );
        }
    }

    #[test]
    fn a_body_names_paths_and_nothing_unknown() {
        for (body, expected) in [
            ("paths=a&paths=b&expand=True", Ok((2, true))),
            ("expand=False", Ok((0, false))),
            (r#"{"paths": "a", "expand": true}"#, Ok((1, true))),
            (r#"{"paths": [], "expand": null}"#, Ok((0, false))),
            ("paths=a&deep=1", Err(501)),
            (r#"{"paths": [], "deep": 1}"#, Err(501)),
            (r#"{"expand": true}"#, Err(400)),
            (r#"["a"]"#, Err(400)),
        ] {
            let found = PathsBody::read(body.as_bytes()).map(|found| (found.paths.len(), found.expand));
            assert_eq!(found.map_err(|error| error.status), expected, "{body}");
        }
    }
}
