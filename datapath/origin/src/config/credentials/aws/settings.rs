//! The S3 endpoint that AWS's tools would use, and how they would address it.

use super::profiles::Profiles;
use super::source::{Identity, Source};
use crate::config::credentials::{Credentials, Environment};

/// The domain of all regions that [`PARTITIONS`] does not name.
const DOMAIN: &str = "amazonaws.com";
/// The beginning of a region's name, and the domain of its partition (botocore's `partitions.json`).
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// The settings for S3 that the AWS CLI would use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwsSettings {
    /// The URL of S3, without a trailing slash.
    pub endpoint: String,
    /// The configured region, or `us-east-1`.
    pub region: String,
    /// The profile's `addressing_style`. `None` for `auto`, and for `virtual` with an IP address.
    pub path_style: Option<bool>,
    /// The file with the certificate authorities.
    pub ca_bundle: Option<String>,
    /// The files that any of the profiles names as its `ca_bundle`.
    pub ca_bundles_of_profiles: Vec<String>,
    /// The role of the default chain. `None` if its source is of another kind, or if its settings are unusable.
    pub role: Option<AwsRole>,
}

/// A role, whose temporary keys differ between processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AwsRole {
    /// A role that is assumed with the key of another identity.
    Assumed {
        /// The role of the selected profile.
        arn: String,
    },
    /// A role that is assumed with a token.
    WebIdentity {
        /// The role.
        arn: String,
        /// The path of the token.
        token_file: String,
    },
    /// A role of IAM Identity Center.
    Sso {
        /// The ID of the account.
        account: String,
        /// The name of the role.
        role: String,
        /// The URL of the portal.
        start_url: String,
        /// The profile's `sso_session`.
        session: Option<String>,
    },
}

impl AwsSettings {
    /// Reads the variables of this process and AWS's shared files. Needs no runtime, and does no network I/O. If a file
    /// cannot be read, only the variables count, and [`super::aws_keys`] reports the error.
    pub fn load() -> Self {
        Self::of(&Environment::of_process())
    }

    fn of(environment: &Environment) -> Self {
        let read = Profiles::read(environment, None);
        let role = read.as_ref().ok().and_then(|profiles| AwsRole::of(&Identity::of(profiles).ok()?));
        let profiles = read.unwrap_or_else(|_| Profiles::without_files(environment, None));
        let addressing = Addressing::in_profiles(&profiles);
        let region = profiles.region().unwrap_or("us-east-1").to_owned();
        // Other S3 clients read these, and the program would have been given one of them for such a client.
        let of_others = environment
            .first(&["AWS_ENDPOINT", "S3_ENDPOINT_URL"])
            .filter(|url| url.contains("://") && !profiles.is_on("ignore_configured_endpoint_urls"));
        let custom = profiles.endpoint("S3").or(of_others.map(|url| url.trim_end_matches('/').to_owned()));
        let has_address = custom.as_deref().is_some_and(crate::endpoint::has_address);
        let bundle =
            profiles.setting("ca_bundle").or(environment.first(&["REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"]));
        Self {
            endpoint: custom.unwrap_or_else(|| format!("https://{}", addressing.host(&region))),
            region,
            path_style: addressing.path_style.filter(|is_path| *is_path || !has_address),
            ca_bundle: bundle.map(str::to_owned),
            ca_bundles_of_profiles: (profiles.all.profiles())
                .filter_map(|name| Some(profiles.all.get_profile(name)?.get("ca_bundle")?.to_owned()))
                .collect(),
            role,
        }
    }
}

impl AwsRole {
    fn of(identity: &Identity<'_>) -> Option<Self> {
        match (identity.roles.first(), &identity.source) {
            (Some(role), _) => Some(Self::Assumed { arn: role.arn.into() }),
            (None, &Source::WebIdentity { arn, token_file, .. }) => {
                Some(Self::WebIdentity { arn: arn.into(), token_file: token_file.into() })
            }
            (None, &Source::Sso { account, role, start_url, session, .. }) => {
                let (start_url, session) = (start_url.into(), session.map(str::to_owned));
                Some(Self::Sso { account: account.into(), role: role.into(), start_url, session })
            }
            _ => None,
        }
    }
}

/// The settings that an origin takes where its own configuration is silent.
pub(crate) struct Addressing {
    /// The region of a named profile.
    pub(crate) region: Option<String>,
    pub(crate) path_style: Option<bool>,
    fips: bool,
    dual_stack: bool,
}

impl Addressing {
    /// The shared files count only if the credentials come from them. Otherwise they may describe another store.
    pub(crate) fn of(credentials: &Credentials, environment: &Environment) -> Self {
        Self::in_profiles(&match credentials {
            Credentials::Profile(name) => Profiles::read_or_empty(environment, Some(name)),
            Credentials::Chain | Credentials::ChainOrAnonymous => Profiles::read_or_empty(environment, None),
            _ => Profiles::without_files(environment, None),
        })
    }

    fn in_profiles(profiles: &Profiles<'_>) -> Self {
        let dual_stack =
            profiles.s3("use_dualstack_endpoint").map(|value| value.eq_ignore_ascii_case("true"));
        Self {
            region: profiles.named.and(profiles.get("region")).map(str::to_owned),
            path_style: match profiles.s3("addressing_style") {
                Some("path") => Some(true),
                Some("virtual") => Some(false),
                _ => None,
            },
            fips: profiles.is_on("use_fips_endpoint"),
            dual_stack: dual_stack.unwrap_or_else(|| profiles.is_on("use_dualstack_endpoint")),
        }
    }

    pub(crate) fn has_variant(&self) -> bool {
        self.fips || self.dual_stack
    }

    /// The host name of AWS's S3 in a region.
    pub(crate) fn host(&self, region: &str) -> String {
        let fips = if self.fips { "-fips" } else { "" };
        let dual_stack = if self.dual_stack { ".dualstack" } else { "" };
        format!("s3{fips}{dual_stack}.{region}.{}", domain_of_region(region))
    }
}

/// Splits `LABELS.amazonaws.SUFFIX` into the labels and the domain, if a partition has that domain.
pub fn split_aws_host(host: &str) -> Option<(&str, &str)> {
    let at = host.rfind(".amazonaws.")?;
    let (labels, domain) = (&host[..at], &host[at + 1..]);
    (domain == DOMAIN || PARTITIONS.iter().any(|(_, known)| *known == domain)).then_some((labels, domain))
}

/// The domain of a region's partition.
pub(crate) fn domain_of_region(region: &str) -> &'static str {
    PARTITIONS.into_iter().find(|(start, _)| region.starts_with(start)).map_or(DOMAIN, |(_, domain)| domain)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "[default]\nregion = eu-west-1\naws_access_key_id = k\naws_secret_access_key = s\n\
        [profile own]\nendpoint_url = http://own/\nca_bundle = p\ns3 =\n  addressing_style = virtual\n\
        [profile split]\nservices = x\nendpoint_url = http://all\n[services x]\nsts =\n  endpoint_url = http://sts\n\
        s3 =\n  endpoint_url = http://s3\n\
        [profile dual]\ns3 =\n  use_dualstack_endpoint = true\n  addressing_style = path\n\
        [profile role]\nrole_arn = outer\nsource_profile = web\n\
        [profile web]\nrole_arn = inner\nweb_identity_token_file = /t\n\
        [profile sso]\nsso_account_id = 12\nsso_role_name = admin\nsso_region = r\nsso_start_url = u\n";

    fn settings(variables: &str) -> AwsSettings {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), CONFIG).unwrap();
        let variables = variables.split(' ').filter_map(|pair| pair.split_once('='));
        AwsSettings::of(&variables.chain([("AWS_CONFIG_FILE", file.path().to_str().unwrap())]).collect())
    }

    #[test]
    fn the_ca_bundle_comes_from_a_variable_or_the_profile() {
        for (variables, expected) in [
            ("", None),
            ("REQUESTS_CA_BUNDLE=r", Some("r")),
            ("REQUESTS_CA_BUNDLE=r AWS_PROFILE=own", Some("p")),
            ("AWS_CA_BUNDLE=a AWS_PROFILE=own", Some("a")),
        ] {
            assert_eq!(settings(variables).ca_bundle.as_deref(), expected, "{variables}");
        }
    }

    #[test]
    fn the_most_specific_setting_wins() {
        for (variables, expected) in [
            ("", "https://s3.eu-west-1.amazonaws.com eu-west-1"),
            ("AWS_DEFAULT_REGION=cn-north-1", "https://s3.cn-north-1.amazonaws.com.cn cn-north-1"),
            ("AWS_REGION=eusc-de-east-1", "https://s3.eusc-de-east-1.amazonaws.eu eusc-de-east-1"),
            ("AWS_USE_FIPS_ENDPOINT=true", "https://s3-fips.eu-west-1.amazonaws.com eu-west-1"),
            ("AWS_USE_DUALSTACK_ENDPOINT=True", "https://s3.dualstack.eu-west-1.amazonaws.com eu-west-1"),
            (
                "AWS_PROFILE=dual AWS_USE_FIPS_ENDPOINT=true",
                "https://s3-fips.dualstack.us-east-1.amazonaws.com us-east-1",
            ),
            ("AWS_PROFILE=own", "http://own us-east-1"),
            (
                "AWS_PROFILE=own AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true",
                "https://s3.us-east-1.amazonaws.com us-east-1",
            ),
            ("AWS_PROFILE=split", "http://s3 us-east-1"),
            ("AWS_PROFILE=split AWS_DEFAULT_PROFILE=own", "http://own us-east-1"),
            ("AWS_PROFILE=split AWS_ENDPOINT_URL=http://a", "http://a us-east-1"),
            ("AWS_ENDPOINT_URL=http://a AWS_ENDPOINT_URL_S3=http://b", "http://b eu-west-1"),
            ("S3_ENDPOINT_URL=http://c", "http://c eu-west-1"),
        ] {
            let AwsSettings { endpoint, region, .. } = settings(variables);
            assert_eq!(format!("{endpoint} {region}"), expected, "{variables}");
        }
    }

    #[test]
    fn the_addressing_style_comes_from_the_profile() {
        for (variables, expected) in [
            ("", None),
            ("AWS_PROFILE=own", Some(false)),
            ("AWS_PROFILE=own AWS_ENDPOINT_URL=http://127.0.0.1:9", None),
            ("AWS_PROFILE=dual", Some(true)),
        ] {
            assert_eq!(settings(variables).path_style, expected, "{variables}");
        }
    }

    #[test]
    fn the_role_is_that_of_the_first_source() {
        let web =
            |arn: &str, file: &str| Some(AwsRole::WebIdentity { arn: arn.into(), token_file: file.into() });
        for (variables, expected) in [
            ("", None),
            ("AWS_PROFILE=web", web("inner", "/t")),
            ("AWS_ROLE_ARN=pod AWS_WEB_IDENTITY_TOKEN_FILE=/p", web("pod", "/p")),
            (
                "AWS_PROFILE=role AWS_WEB_IDENTITY_TOKEN_FILE=/p",
                Some(AwsRole::Assumed { arn: "outer".into() }),
            ),
            (
                "AWS_PROFILE=sso",
                Some(AwsRole::Sso {
                    account: "12".into(),
                    role: "admin".into(),
                    start_url: "u".into(),
                    session: None,
                }),
            ),
            ("AWS_PROFILE=sso AWS_ACCESS_KEY_ID=k AWS_SECRET_ACCESS_KEY=s", None),
        ] {
            assert_eq!(settings(variables).role, expected, "{variables}");
        }
    }
}
