//! AWS's shared files, `~/.aws/config` and `~/.aws/credentials`, together with the variables that outrank them.

use std::collections::HashMap;

use aws_config::profile::{Profile, ProfileSet};
use aws_runtime::env_config::EnvConfigValue;
use aws_runtime::env_config::file::{EnvConfigFileKind, EnvConfigFiles};
use aws_types::os_shim_internal::{Env, Fs};
use futures_util::FutureExt;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::OriginError;
use crate::config::credentials::{Environment, files};
use crate::rest::chain;

/// The bytes that aws-config refuses in the name of a profile. The AWS CLI accepts them, so they are percent-encoded.
const NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The profiles of both files, one of which is selected.
pub(super) struct Profiles<'a> {
    pub(super) environment: &'a Environment,
    /// The profile that the node's configuration or a bucket names. Without one, the environment selects it.
    pub(super) named: Option<&'a str>,
    pub(super) all: ProfileSet,
    /// The profiles of the credentials file alone.
    secrets: ProfileSet,
}

impl<'a> Profiles<'a> {
    /// Reads both files. A missing file counts as empty, and an unreadable one is an error.
    pub(super) fn read(environment: &'a Environment, named: Option<&'a str>) -> Result<Self, OriginError> {
        let mut profiles = Self::without_files(environment, named);
        let read = |variable: &str, default: &str, kind: EnvConfigFileKind| {
            let path = environment.file(variable, default).unwrap_or_default();
            let text = files::text(&path)?.unwrap_or_default();
            Ok::<_, OriginError>((path.display().to_string(), kind, normalize(&text, kind)))
        };
        let config = read("AWS_CONFIG_FILE", "~/.aws/config", EnvConfigFileKind::Config)?;
        let secrets =
            read("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials", EnvConfigFileKind::Credentials)?;
        let selected = encode(profiles.name());
        let parse = |place: &str, texts: &[&(String, EnvConfigFileKind, String)]| {
            let files = (texts.iter())
                .fold(EnvConfigFiles::builder(), |files, (_, kind, text)| files.with_contents(*kind, text));
            let (fs, env) = (Fs::from_slice(&[]), Env::from_slice(&[]));
            aws_config::profile::load(&fs, &env, &files.build(), Some(selected.clone().into()))
                .now_or_never()
                .expect("texts in memory are parsed without waiting")
                .map_err(|error| {
                    let got = chain(&error).split_whitespace().collect::<Vec<_>>().join(" ");
                    OriginError::Config { place: place.to_owned(), got }
                })
        };
        profiles.secrets = parse(&secrets.0, &[&secrets])?;
        profiles.all = parse(&config.0, &[&config, &secrets])?;
        Ok(profiles)
    }

    /// Like [`Self::read`], but without the files if they cannot be read. The search for credentials reports that error.
    pub(super) fn read_or_empty(environment: &'a Environment, named: Option<&'a str>) -> Self {
        Self::read(environment, named).unwrap_or_else(|_| Self::without_files(environment, named))
    }

    pub(super) fn without_files(environment: &'a Environment, named: Option<&'a str>) -> Self {
        Self { environment, named, all: ProfileSet::default(), secrets: ProfileSet::default() }
    }

    /// The name of the selected profile.
    pub(super) fn name(&self) -> &'a str {
        self.named.or(self.environment.profile()).unwrap_or("default")
    }

    pub(super) fn profile(&self, name: &str) -> Option<&Profile> {
        self.all.get_profile(&encode(name))
    }

    /// The part of a profile that is in the credentials file.
    pub(super) fn secrets(&self, name: &str) -> Option<&Profile> {
        self.secrets.get_profile(&encode(name))
    }

    /// A setting of the selected profile. An empty one counts as unset.
    pub(super) fn get(&self, setting: &str) -> Option<&str> {
        self.all.get(setting).filter(|value| !value.is_empty())
    }

    /// A member of the selected profile's `s3` setting.
    pub(super) fn s3(&self, member: &str) -> Option<&str> {
        let mut members = self.get("s3")?.lines().filter_map(|line| line.split_once('='));
        members.find(|(name, _)| name.trim() == member)?.1.split_whitespace().next()
    }

    /// The variable `AWS_<SETTING>`, or else the setting of the selected profile.
    pub(super) fn setting(&self, setting: &str) -> Option<&str> {
        self.environment.get(&format!("AWS_{}", setting.to_ascii_uppercase())).or_else(|| self.get(setting))
    }

    pub(super) fn is_on(&self, setting: &str) -> bool {
        self.setting(setting).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// A named profile may be in another partition than the host, so its region outranks the variables.
    pub(super) fn region(&self) -> Option<&str> {
        let (own, variable) =
            (self.get("region"), self.environment.first(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
        if self.named.is_some() { own.or(variable) } else { variable.or(own) }
    }

    /// The URL that is configured for a service (AWS SDKs reference, "Service-specific endpoints").
    pub(super) fn endpoint(&self, service: &str) -> Option<String> {
        if self.is_on("ignore_configured_endpoint_urls") {
            return None;
        }
        let env = env(self.environment.all());
        let setting =
            EnvConfigValue::new().env("AWS_ENDPOINT_URL").profile("endpoint_url").service_id(service);
        let (url, _) = setting.load(&env, Some(&self.all))?;
        // aws-config leaves the comment on a line of a `services` section.
        Some(url.split_whitespace().next()?.trim_end_matches('/').to_owned())
    }
}

/// These variables in the form that aws-config reads in place of those of the process.
pub(super) fn env<'a>(variables: impl Iterator<Item = (&'a str, &'a str)>) -> Env {
    variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect::<HashMap<_, _>>().into()
}

fn encode(name: &str) -> String {
    utf8_percent_encode(name.trim().trim_matches('"'), NAME).to_string()
}

/// Rewrites the forms that the AWS CLI reads and aws-config does not: indented settings and comments, `name: value`, and
/// names of profiles with blanks. Each line keeps its number.
fn normalize(text: &str, kind: EnvConfigFileKind) -> String {
    let mut indent = usize::MAX;
    let rewrite = |line: &str| {
        let content = line.trim_start();
        let depth = line.len() - content.len();
        if content.is_empty() || content.starts_with(['#', ';']) {
            return String::new();
        }
        if let Some((header, _)) = content.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            indent = usize::MAX;
            return match (kind, header.trim().split_once([' ', '\t'])) {
                (EnvConfigFileKind::Credentials, _) => format!("[{}]", encode(header)),
                (_, Some(("profile", name))) => format!("[profile {}]", encode(name)),
                _ => format!("[{header}]"),
            };
        }
        // A line that is indented deeper than the setting before it belongs to that setting.
        if depth > indent {
            return line.to_owned();
        }
        indent = depth;
        content.split_once(['=', ':']).map_or(content.to_owned(), |(name, value)| format!("{name}={value}"))
    };
    text.lines().map(rewrite).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "\
# a comment
[default]
region = eu-west-1
  # another one
s3 =
  region = nested
output: json

[profile \"team a\"]
  Region=eu-west-2 # of the team
  role_arn = arn:aws:iam::1:role/r;x
[sso-session corp]
sso_region = us-east-2
[plain]
region = x
";

    #[test]
    fn both_files_make_one_set_of_profiles() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        std::fs::write(home.path().join(".aws/config"), CONFIG).unwrap();
        let secrets = "\u{feff}[default]\naws_secret_access_key=a=b\n[ci]\nregion=z\n[team a]\noutput = text";
        std::fs::write(home.path().join(".aws/credentials"), secrets).unwrap();
        let environment = [("HOME", home.path().to_str().unwrap())].into_iter().collect();
        let check = |profile: &str, name: &str, expected: Option<&str>| {
            assert_eq!(
                Profiles::read(&environment, Some(profile)).unwrap().get(name),
                expected,
                "{profile} {name}"
            );
        };
        check("default", "region", Some("eu-west-1"));
        check("default", "output", Some("json"));
        check("default", "aws_secret_access_key", Some("a=b"));
        check("team a", "region", Some("eu-west-2"));
        check("team a", "role_arn", Some("arn:aws:iam::1:role/r;x"));
        check("team a", "output", Some("text"));
        check("ci", "region", Some("z"));
        check("plain", "region", None);
    }
}
