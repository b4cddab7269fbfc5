//! AWS's shared files, `~/.aws/config` and `~/.aws/credentials` (AWS SDKs reference, "Shared config and
//! credentials files").

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::path::Path;

use super::environment::Environment;
use super::limits::FILE_BYTES_MAX;
use crate::OriginError;

/// Settings by name, in lower case.
pub(super) type Section = BTreeMap<String, String>;

/// The settings that make up one access key. If the credentials file has a key ID, all three come from that file.
const KEY: [&str; 3] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];

/// The sections of both files.
#[derive(Default)]
pub(super) struct Files {
    profiles: BTreeMap<String, Section>,
    sso_sessions: BTreeMap<String, Section>,
    services: BTreeMap<String, Section>,
}

impl Files {
    /// Reads both files. A missing one counts as empty.
    pub(super) fn read(environment: &Environment) -> Result<Self, OriginError> {
        let read = |variable: &str, default: &str| match environment.file(variable, default) {
            Some(path) => text(&path).map(Option::unwrap_or_default),
            None => Ok(String::new()),
        };
        let config = read("AWS_CONFIG_FILE", "~/.aws/config")?;
        let credentials = read("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")?;
        Ok(Self::parse(&config, &credentials))
    }

    pub(super) fn parse(config: &str, credentials: &str) -> Self {
        let mut all = Self::default();
        for (header, section) in sections(config) {
            let (kind, name) = header.split_once([' ', '\t']).unwrap_or(("", &header));
            let name = name.trim().trim_matches('"').to_owned();
            match kind {
                "profile" => all.profiles.entry(name).or_default().extend(section),
                "sso-session" => all.sso_sessions.entry(name).or_default().extend(section),
                "services" => all.services.entry(name).or_default().extend(section),
                "" if name == "default" => all.profiles.entry(name).or_default().extend(section),
                _ => {}
            }
        }
        for (name, section) in sections(credentials) {
            let profile = all.profiles.entry(name.trim_matches('"').to_owned()).or_default();
            if section.contains_key(KEY[0]) {
                profile.retain(|setting, _| !KEY.contains(&setting.as_str()));
            }
            profile.extend(section);
        }
        all
    }

    pub(super) fn profile(&self, name: &str) -> Option<&Section> {
        self.profiles.get(name)
    }

    pub(super) fn services(&self, name: &str) -> Option<&Section> {
        self.services.get(name)
    }

    pub(super) fn sso_session(&self, name: &str) -> Option<&Section> {
        self.sso_sessions.get(name)
    }
}

/// Reads a text file of limited size, without its byte order mark. `None` if it does not exist.
pub(super) fn text(path: &Path) -> Result<Option<String>, OriginError> {
    let bad = |got: String| OriginError::Config { place: path.display().to_string(), got };
    let file = match std::fs::File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(bad(format!("{error}; expected a file that the node's user can read"))),
    };
    let mut text = String::new();
    file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text).map_err(|error| bad(error.to_string()))?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(bad(format!("more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(Some(text.trim_start_matches('\u{feff}').to_owned()))
}

/// The sections of a file by their headers, in order.
fn sections(text: &str) -> Vec<(String, Section)> {
    let mut all: Vec<(String, Section)> = Vec::new();
    // A line that is indented deeper than the setting before it belongs to that setting (`s3 =` and its members).
    // A member is stored as `s3.NAME`.
    let (mut indent, mut parent) = (usize::MAX, String::new());
    for line in text.lines() {
        let content = line.trim_start();
        let depth = line.len() - content.len();
        if content.is_empty() || content.starts_with(['#', ';']) {
            continue;
        }
        if let Some(header) = content.strip_prefix('[') {
            let name = header.split(']').next().unwrap_or_default().trim();
            all.push((name.to_owned(), Section::new()));
            indent = usize::MAX;
        } else if let (Some((_, section)), Some((name, value))) = (all.last_mut(), content.split_once('=')) {
            let mut name = name.trim().to_ascii_lowercase();
            match depth <= indent {
                true => (indent, parent) = (depth, name.clone()),
                false => name = format!("{parent}.{name}"),
            }
            section.insert(name, without_comment(value).trim().to_owned());
        }
    }
    all
}

/// A comment begins with `#` or `;` after a blank.
fn without_comment(value: &str) -> &str {
    let comments = [" #", " ;", "\t#", "\t;"];
    comments.iter().filter_map(|mark| value.find(mark)).min().map_or(value, |at| &value[..at])
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "\
# a comment
[default]
region = eu-west-1
aws_access_key_id = OLD
aws_secret_access_key = old
aws_session_token = old
s3 =
  region = nested
output = json

[profile \"team a\"]
  Region=eu-west-2 # of the team
  role_arn = arn:aws:iam::1:role/r;x
[sso-session corp]
sso_region = us-east-2
[services x]
s3 =
  endpoint_url = http://127.0.0.1:1
[plain]
region = x
";

    #[test]
    fn both_files_make_one_set_of_profiles() {
        let files = Files::parse(
            CONFIG,
            "[default]\naws_access_key_id=NEW\naws_secret_access_key=a=b\n[ci]\nregion=z",
        );
        let check = |profile: &str, name: &str, expected: Option<&str>| {
            let got = files.profile(profile).and_then(|p| p.get(name)).map(String::as_str);
            assert_eq!(got, expected, "{profile} {name}");
        };
        check("default", "region", Some("eu-west-1"));
        check("default", "output", Some("json"));
        check("default", "aws_access_key_id", Some("NEW"));
        check("default", "aws_secret_access_key", Some("a=b"));
        check("default", "aws_session_token", None);
        check("team a", "region", Some("eu-west-2"));
        check("team a", "role_arn", Some("arn:aws:iam::1:role/r;x"));
        check("ci", "region", Some("z"));
        check("plain", "region", None);
        assert_eq!(files.sso_session("corp").unwrap()["sso_region"], "us-east-2");
    }

    #[test]
    fn a_byte_order_mark_is_not_part_of_a_credential() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}[default]\n").unwrap();
        assert_eq!(text(file.path()).unwrap().as_deref(), Some("[default]\n"));
    }

    #[test]
    fn odd_files_are_read_as_far_as_they_make_sense() {
        for text in ["", "a=b", "[", "[]", "[default", "[default]\nno value\n=x\n", "\u{feff}[default]"] {
            assert!(Files::parse(text, text).profile("none").is_none(), "{text:?}");
        }
    }
}
