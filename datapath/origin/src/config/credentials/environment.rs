//! The variables by which the tools of the clouds are configured.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

/// Prefixes of the environment variables that the node reads, besides `HOME` and those of proxies.
const PREFIXES: [&str; 10] = [
    "AWS_",
    "GOOGLE_",
    "GCLOUD_",
    "GCE_METADATA_",
    "CLOUDSDK_",
    "AZURE_",
    "IDENTITY_",
    "S3_ENDPOINT_URL",
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
];

/// Variables by name. A test passes its own, so that it never reaches the files and services of its host.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Environment(Arc<BTreeMap<String, String>>);

impl Environment {
    /// The variables of this process: `HOME`, and those of the clouds and of proxies.
    pub(crate) fn of_process() -> Self {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        let is_read = |(name, _): &(String, String)| {
            name == "HOME"
                || name.to_ascii_lowercase().ends_with("_proxy")
                || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        };
        std::env::vars_os().filter_map(text).filter(is_read).collect()
    }

    /// The value of a variable. An empty one counts as unset.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The value of the first of these variables that is set.
    pub(crate) fn first(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name))
    }

    /// The AWS profile that the environment names. If both variables are set, botocore takes the first.
    pub(super) fn profile(&self) -> Option<&str> {
        self.first(&["AWS_DEFAULT_PROFILE", "AWS_PROFILE"])
    }

    /// The variables that are set.
    pub(super) fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.keys().filter_map(|name| Some((name.as_str(), self.get(name)?)))
    }

    /// The path of a file: the value of `name`, or `default` in the home directory.
    pub(super) fn file(&self, name: &str, default: &str) -> Option<PathBuf> {
        let path = self.get(name).unwrap_or(default);
        match path.strip_prefix("~/") {
            Some(rest) => Some(PathBuf::from(self.get("HOME")?).join(rest)),
            None => Some(path.into()),
        }
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Environment {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(variables: I) -> Self {
        Self(Arc::new(variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect()))
    }
}

/// Shows the names only, because some values are secrets.
impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}
