//! The `[[origins]]` of the configuration file.

use std::path::Path;

use serde::{Deserialize, Serialize};
use weir_origin::{Credentials, OriginError};
use weir_types::{OriginKind, Provider};

use crate::NodeError;

/// One origin behind the node.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct OriginConfig {
    /// Provider of its buckets: `s3` (`aws`), `gs` (`gcp`), `az` (`azure`), `oc` (`oci`), `ht`, `hf`, `hdfs`, `dir`,
    /// or `ais` for the token of an attached cluster.
    pub provider: String,
    /// URL of the endpoint, `http://` or `https://`. It may be empty for clouds that have one public endpoint.
    /// For `dir`, it is the absolute path of the directory.
    pub endpoint: String,
    /// Region that signatures name. If empty, it is the one in the name of an AWS endpoint, that of the profile,
    /// or `us-east-1`.
    pub region: String,
    /// Access key. If `access_key`, `profile` and `credentials` are all empty, the environment decides:
    /// `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, or for AWS endpoints a profile or role that it names.
    /// If it names none, requests are anonymous.
    pub access_key: String,
    /// Secret key. It is used only with `access_key`.
    pub secret_key: String,
    /// Directory with files that have the values of `access_key`, `secret_key`, `token` or `sas`, such as a mounted Secret.
    pub keys_dir: String,
    /// Profile of AWS's shared files (`~/.aws/config`, `~/.aws/credentials`) that has the credentials.
    pub profile: String,
    /// Where credentials come from. `aws` asks all of AWS's sources in AWS's order, the metadata service of
    /// the EC2 instance last. `anonymous` signs no request. `google` asks Google's sources: the environment,
    /// `gcloud`, and the metadata server. `azure` asks Azure's: the environment, and the managed identity.
    pub credentials: String,
    /// Shared access signature for Azure, the part of a URL after the question mark.
    pub sas: String,
    /// File with Google credentials in JSON, such as a service account's key.
    pub key_file: String,
    /// Google Cloud project whose buckets are listed. If it is empty, the environment or the credentials may name one.
    pub project: String,
    /// Further profiles that buckets may choose for this endpoint (a bucket property); `*` allows all. Clients that
    /// may set properties can then read everything that these profiles can read.
    pub profiles: Vec<String>,
    /// Whether URLs have the bucket in the path (true, `endpoint/bucket`) or in the host (false,
    /// `bucket.endpoint`). If unset, it is in the host for `*.amazonaws.com` and else in the path. Alibaba
    /// OSS, Huawei OBS and Tencent COS accept only the host.
    pub path_style: Option<bool>,
    /// Whether to pay for requests to buckets whose owners charge the requester. Needs an access key.
    pub requester_pays: bool,
    /// Bearer token for `ht`, `hf` and `ais`, or a delegation token for `hdfs`. For the public hub,
    /// `HF_TOKEN` is the default.
    pub token: String,
    /// Name of the user at HDFS, if there is no token.
    pub user: String,
    /// For `ht` and `dir`: the name of the bucket with the files below `endpoint`.
    pub bucket: String,
    /// For `s3`: the URL of an SQS queue that gets the event messages of its buckets.
    pub events: String,
    /// For `s3`: the encryption of new objects whose writers ask for none: `AES256`, `aws:kms` or `aws:kms:dsse`.
    pub sse: String,
    /// The KMS key for `sse`.
    pub sse_kms_key_id: String,
    /// Whether `credentials = "aws"` sends unsigned requests if no source has a credential.
    #[serde(skip)]
    pub may_be_anonymous: bool,
}

impl OriginConfig {
    /// The S3 origin that AWS's own tools would use in this process, with their credentials.
    pub fn of_aws_tools() -> Self {
        let weir_origin::AwsSettings { endpoint, region, path_style, .. } = weir_origin::AwsSettings::load();
        let (provider, credentials) = ("s3".into(), "aws".into());
        Self {
            provider,
            endpoint,
            region,
            path_style,
            credentials,
            may_be_anonymous: true,
            ..Self::default()
        }
    }

    /// The origin in the form that its client needs. Values with which no request could succeed are an error.
    pub(crate) fn client(&self) -> Result<weir_origin::OriginConfig, NodeError> {
        if !self.keys_dir.is_empty() {
            return self.with_keys()?.client();
        }
        let kind = self.kind().ok_or_else(|| self.unknown_provider())?;
        self.expect_effect(kind)?;
        let (credentials, has_public) = match kind {
            OriginKind::Cloud(Provider::Gcp) => (self.google_credentials()?, true),
            OriginKind::Cloud(Provider::Azure) => (self.azure_credentials()?, true),
            OriginKind::Cloud(Provider::Aws | Provider::Oci | Provider::Ais) => {
                (self.aws_credentials()?, false)
            }
            OriginKind::Web | OriginKind::Hub => (self.token_or_user(kind), true),
            OriginKind::Cluster | OriginKind::Hdfs => (self.token_or_user(kind), false),
            OriginKind::Directory => (Credentials::Anonymous, false),
        };
        let is_public = self.endpoint.is_empty() && has_public;
        let is_url = self.endpoint.starts_with("http://") || self.endpoint.starts_with("https://");
        if !is_public && !is_url && kind != OriginKind::Directory {
            return Err(bad("endpoint", format!("{:?}; expected http:// or https://", self.endpoint)));
        }
        let client = weir_origin::OriginConfig {
            kind,
            bucket: self.bucket.clone(),
            events: self.events.clone(),
            sse: self.sse.clone(),
            sse_kms_key_id: self.sse_kms_key_id.clone(),
            region: self.region.clone(),
            credentials,
            profiles: self.profiles.clone(),
            path_style: self.path_style,
            requester_pays: self.requester_pays,
            project: self.project.clone(),
            ..weir_origin::OriginConfig::s3(self.endpoint.clone())
        };
        client.check().map_err(|error| match error {
            OriginError::Config { place, got } => {
                NodeError::Config { place: format!("origins, {place}"), got }
            }
            other => NodeError::Config { place: "origins".into(), got: other.to_string() },
        })?;
        Ok(client)
    }

    /// The same origin with the values of the files in `keys_dir`.
    fn with_keys(&self) -> Result<Self, NodeError> {
        let (dir, mut read) = (Path::new(&self.keys_dir), Self { keys_dir: String::new(), ..self.clone() });
        let settings = [
            (&mut read.access_key, &["access_key", "AWS_ACCESS_KEY_ID"][..]),
            (&mut read.secret_key, &["secret_key", "AWS_SECRET_ACCESS_KEY"]),
            (&mut read.token, &["token"]),
            (&mut read.sas, &["sas"]),
        ];
        let mut has_any = false;
        for (setting, names) in settings {
            let Some(file) = names.iter().map(|name| dir.join(name)).find(|file| file.exists()) else {
                continue;
            };
            let text = std::fs::read_to_string(&file)
                .map_err(|e| bad("keys_dir", format!("{}: {e}", file.display())))?;
            weir_types::text_without_byte_order_mark(&text).trim().clone_into(setting);
            has_any = true;
        }
        if let Some(file) = Some(dir.join("key.json")).filter(|file| file.exists()) {
            (read.key_file, has_any) = (file.to_string_lossy().into_owned(), true);
        }
        let expected = "the files access_key and secret_key, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, token, sas or key.json";
        match has_any && read.access_key.is_empty() == read.secret_key.is_empty() {
            true => Ok(read),
            false => Err(bad("keys_dir", format!("{}; expected {expected} in it", self.keys_dir))),
        }
    }

    /// Its path, if it is a directory.
    pub(crate) fn directory(&self) -> Option<&Path> {
        (self.kind() == Some(OriginKind::Directory)).then(|| Path::new(&self.endpoint))
    }

    fn kind(&self) -> Option<OriginKind> {
        let provider = Provider::parse(&self.provider).filter(|_| !self.provider.is_empty());
        provider.map(OriginKind::from).or_else(|| OriginKind::with_alias(&self.provider))
    }

    fn unknown_provider(&self) -> NodeError {
        let clouds = Provider::CLOUDS.map(Provider::scheme).join(", ");
        let [aliases @ .., last] = OriginKind::ALIASED.map(OriginKind::as_str);
        bad(
            "provider",
            format!("{:?}; expected {clouds}, ais, {} or {last}", self.provider, aliases.join(", ")),
        )
    }

    /// Refuses settings that this kind of origin would ignore.
    fn expect_effect(&self, kind: OriginKind) -> Result<(), NodeError> {
        let is_cloud = matches!(kind, OriginKind::Cloud(_));
        let settings = [
            ("token", &self.token, !is_cloud && kind != OriginKind::Directory),
            ("user", &self.user, kind == OriginKind::Hdfs),
            ("bucket", &self.bucket, matches!(kind, OriginKind::Web | OriginKind::Directory)),
            ("events", &self.events, kind.speaks_s3()),
            ("sse", &self.sse, kind.speaks_s3()),
            ("sse_kms_key_id", &self.sse_kms_key_id, kind.speaks_s3()),
            ("access_key", &self.access_key, is_cloud),
            ("credentials", &self.credentials, is_cloud),
            ("key_file", &self.key_file, is_cloud),
            ("profile", &self.profile, is_cloud),
            ("sas", &self.sas, is_cloud),
        ];
        match settings.into_iter().find(|(_, value, counts)| !value.is_empty() && !counts) {
            Some((name, ..)) => Err(bad(name, format!("a value; expected none for {}", self.provider))),
            None => Ok(()),
        }
    }

    fn token_or_user(&self, kind: OriginKind) -> Credentials {
        let of_hub =
            std::env::var("HF_TOKEN").ok().filter(|_| kind == OriginKind::Hub && self.endpoint.is_empty());
        match [self.token.clone()].into_iter().chain(of_hub).find(|token| !token.is_empty()) {
            Some(token) => Credentials::Token(token),
            None if self.user.is_empty() => Credentials::Anonymous,
            None => Credentials::User(self.user.clone()),
        }
    }

    fn aws_credentials(&self) -> Result<Credentials, NodeError> {
        match (self.access_key.as_str(), self.profile.as_str(), self.credentials.as_str()) {
            _ if !self.key_file.is_empty() => Err(bad("key_file", "a file; expected none for s3".into())),
            ("", "", "") => Ok(Credentials::named_for(&self.endpoint)),
            (id, "", "") => Ok(Credentials::key(id, self.secret_key.clone())),
            ("", name, "") => Ok(Credentials::Profile(name.into())),
            ("", "", "aws") if self.may_be_anonymous => Ok(Credentials::ChainOrAnonymous),
            ("", "", "aws") => Ok(Credentials::Chain),
            ("", "", "anonymous") => Ok(Credentials::Anonymous),
            ("", "", other) => {
                Err(bad("credentials", format!("{other:?}; expected aws, anonymous, or nothing")))
            }
            _ => Err(bad(
                "credentials",
                "more than one of access_key, profile and credentials; expected one".into(),
            )),
        }
    }

    fn google_credentials(&self) -> Result<Credentials, NodeError> {
        let of_aws = [&self.access_key, &self.secret_key, &self.profile];
        match (self.key_file.as_str(), self.credentials.as_str()) {
            _ if of_aws.iter().any(|setting| !setting.is_empty()) => Err(bad(
                "credentials",
                "an access key or a profile; expected key_file or credentials for gs. HMAC keys work with provider = \"s3\"".into(),
            )),
            ("", "") => Ok(Credentials::named_for_google()),
            (file, "") => Ok(Credentials::Google(file.into())),
            ("", "google") => Ok(Credentials::Google(String::new())),
            ("", "anonymous") => Ok(Credentials::Anonymous),
            (_, other) => {
                Err(bad("credentials", format!("{other:?}; expected key_file, google, anonymous, or nothing")))
            }
        }
    }

    fn azure_credentials(&self) -> Result<Credentials, NodeError> {
        match (self.access_key.as_str(), self.sas.as_str(), self.credentials.as_str()) {
            _ if !self.key_file.is_empty() || !self.profile.is_empty() => Err(bad(
                "credentials",
                "a key file or a profile; expected access_key, sas or credentials for az".into(),
            )),
            ("", "", "") => Ok(Credentials::named_for_azure()),
            (account, "", "") => Ok(Credentials::key(account, self.secret_key.clone())),
            ("", signature, "") => Ok(Credentials::Sas(signature.into())),
            ("", "", "azure") => Ok(Credentials::Azure),
            ("", "", "anonymous") => Ok(Credentials::Anonymous),
            ("", "", other) => {
                Err(bad("credentials", format!("{other:?}; expected azure, anonymous, or nothing")))
            }
            _ => Err(bad(
                "credentials",
                "more than one of access_key, sas and credentials; expected one".into(),
            )),
        }
    }
}

/// Checks all origins. With `http_proxy`, at least one of them must have the provider `ht`.
pub(super) fn check(origins: &[OriginConfig], http_proxy: bool) -> Result<(), NodeError> {
    if http_proxy && origins.iter().all(|origin| origin.kind() != Some(OriginKind::Web)) {
        let got = "true; expected [[origins]] with provider = \"ht\" as well".into();
        return Err(NodeError::Config { place: "http_proxy".into(), got });
    }
    origins.iter().try_for_each(|origin| origin.client().map(drop))
}

/// The error for a setting of an origin.
fn bad(setting: &str, got: String) -> NodeError {
    NodeError::Config { place: format!("origins.{setting}"), got }
}

impl std::fmt::Debug for OriginConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OriginConfig")
            .field("provider", &self.provider)
            .field("endpoint", &self.endpoint)
            .field("region", &self.region)
            .field("access_key", &self.access_key)
            .field("profile", &self.profile)
            .field("credentials", &self.credentials)
            .field("key_file", &self.key_file)
            .field("project", &self.project)
            .field("profiles", &self.profiles)
            .field("path_style", &self.path_style)
            .field("requester_pays", &self.requester_pays)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_setting_decides_about_credentials() {
        let check =
            |access_key: &str, profile: &str, credentials: &str, expected: Result<Credentials, &str>| {
                let config = OriginConfig {
                    provider: "s3".into(),
                    endpoint: "http://127.0.0.1:1".into(),
                    access_key: access_key.into(),
                    secret_key: "secret".into(),
                    profile: profile.into(),
                    credentials: credentials.into(),
                    ..OriginConfig::default()
                };
                match (config.client(), expected) {
                    (Ok(client), Ok(expected)) => assert_eq!(client.credentials, expected),
                    (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{part}: {error}"),
                    (got, _) => panic!("{got:?}"),
                }
            };
        check("id", "", "", Ok(Credentials::key("id", "secret")));
        check("", "prod", "", Ok(Credentials::Profile("prod".into())));
        check("", "", "aws", Ok(Credentials::Chain));
        check("", "", "anonymous", Ok(Credentials::Anonymous));
        check("", "", "role", Err("expected aws, anonymous"));
        check("id", "prod", "", Err("expected one"));
        check("", "prod", "aws", Err("expected one"));
    }

    #[test]
    fn azure_has_credentials_of_its_own() {
        let check = |access_key: &str, sas: &str, credentials: &str, expected: Result<Credentials, &str>| {
            let config = OriginConfig {
                provider: "az".into(),
                endpoint: "http://127.0.0.1:1/account".into(),
                access_key: access_key.into(),
                secret_key: "a2V5".into(),
                sas: sas.into(),
                credentials: credentials.into(),
                ..OriginConfig::default()
            };
            match (config.client(), expected) {
                (Ok(client), Ok(expected)) => assert_eq!(client.credentials, expected),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{part}: {error}"),
                (got, _) => panic!("{got:?}"),
            }
        };
        check("account", "", "", Ok(Credentials::key("account", "a2V5")));
        check("", "sv=1&sig=x", "", Ok(Credentials::Sas("sv=1&sig=x".into())));
        check("", "", "azure", Ok(Credentials::Azure));
        check("", "", "google", Err("expected azure, anonymous"));
        check("account", "sv=1", "", Err("expected one"));
    }

    #[test]
    fn google_has_credentials_of_its_own() {
        let check =
            |key_file: &str, credentials: &str, access_key: &str, expected: Result<Credentials, &str>| {
                let config = OriginConfig {
                    provider: "gcp".into(),
                    key_file: key_file.into(),
                    credentials: credentials.into(),
                    access_key: access_key.into(),
                    ..OriginConfig::default()
                };
                match (config.client(), expected) {
                    (Ok(client), Ok(expected)) => assert_eq!(client.credentials, expected),
                    (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{part}: {error}"),
                    (got, _) => panic!("{got:?}"),
                }
            };
        check("/key.json", "", "", Ok(Credentials::Google("/key.json".into())));
        check("", "google", "", Ok(Credentials::Google(String::new())));
        check("", "anonymous", "", Ok(Credentials::Anonymous));
        check("/key.json", "google", "", Err("expected key_file, google"));
        check("", "", "id", Err("HMAC keys work with provider = \"s3\""));
    }
}
