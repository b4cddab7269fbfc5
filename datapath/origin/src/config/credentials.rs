//! Credentials for origins: fixed keys, or temporary credentials from the sources of AWS, Google or Azure.
//!
//! [`Renewal`] keeps one credential. `chain` asks the cloud that it belongs to, and each cloud has a module of its
//! own. Only this module contacts metadata services, and their addresses never come from a client.

mod answer;
mod aws;
mod azure;
mod chain;
mod environment;
mod files;
mod google;
mod http;
mod limits;
mod oauth;
mod process;
mod renewal;

use std::fmt;
use std::time::SystemTime;

pub(crate) use aws::{Addressing, domain_of_region};
pub use aws::{AwsKeys, AwsRole, AwsSettings, aws_keys, split_aws_host};
pub(crate) use environment::Environment;
pub(crate) use renewal::Renewal;

/// How requests are signed.
#[derive(Clone, PartialEq, Eq, Default)]
pub enum Credentials {
    /// Requests are not signed.
    #[default]
    Anonymous,
    /// A fixed key.
    Key {
        /// Access key ID.
        id: String,
        /// Secret access key.
        secret: String,
        /// Session token of temporary credentials.
        session: Option<String>,
    },
    /// The first of AWS's sources that is configured: keys in the environment, a profile's role, web identity, the
    /// rest of the profile, container, and the metadata service of the instance.
    Chain,
    /// The same, or none if no source has any. A program may read public buckets.
    ChainOrAnonymous,
    /// A profile of AWS's shared files.
    Profile(String),
    /// Google's credentials in this file. If it is empty, the first of Google's sources that is configured:
    /// `GOOGLE_APPLICATION_CREDENTIALS`, the login of `gcloud`, and the metadata server.
    Google(String),
    /// The first source of Azure's that is configured: a client's secret, a workload identity, or a managed identity.
    Azure,
    /// A shared access signature of Azure, the part of a URL after the question mark.
    Sas(String),
    /// A bearer token, or a delegation token of HDFS.
    Token(String),
    /// A user of HDFS, without a proof.
    User(String),
}

impl Credentials {
    /// `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and `AWS_SESSION_TOKEN`. Anonymous unless the first two
    /// are set.
    pub fn from_env() -> Self {
        Self::of(&Environment::of_process())
    }

    /// The credentials that the environment of this process names for an endpoint. Access keys in the environment apply
    /// to any endpoint. A profile, a web identity or a container's role applies only to an AWS endpoint. Anonymous if
    /// the environment names none of these.
    ///
    /// Other services would refuse the credentials of an AWS role, so requests to them stay anonymous.
    pub fn named_for(endpoint: &str) -> Self {
        const ROLES: [&str; 3] = [
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ];
        let environment = Environment::of_process();
        match (Self::of(&environment), environment.profile()) {
            (Self::Anonymous, _) if !crate::endpoint::is_aws(endpoint) => Self::Anonymous,
            (Self::Anonymous, Some(name)) => Self::Profile(name.to_owned()),
            (Self::Anonymous, None) if environment.first(&ROLES).is_some() => Self::Chain,
            (found, _) => found,
        }
    }

    fn of(environment: &Environment) -> Self {
        match (environment.get("AWS_ACCESS_KEY_ID"), environment.get("AWS_SECRET_ACCESS_KEY")) {
            (Some(id), Some(secret)) => Self::Key {
                id: id.to_owned(),
                secret: secret.to_owned(),
                session: environment.get("AWS_SESSION_TOKEN").map(str::to_owned),
            },
            _ => Self::Anonymous,
        }
    }

    /// A fixed key; anonymous when `id` is empty.
    pub fn key(id: impl Into<String>, secret: impl Into<String>) -> Self {
        match id.into() {
            id if id.is_empty() => Self::Anonymous,
            id => Self::Key { id, secret: secret.into(), session: None },
        }
    }

    /// The key, if it is a fixed one.
    fn fixed(&self) -> Option<Keys> {
        match self {
            Self::Key { id, secret, session } => {
                Some(Keys { id: id.clone(), secret: secret.clone(), session: session.clone(), ends: None })
            }
            Self::Token(token) => {
                Some(Keys { id: String::new(), secret: token.clone(), session: None, ends: None })
            }
            Self::Anonymous
            | Self::User(_)
            | Self::Chain
            | Self::ChainOrAnonymous
            | Self::Profile(_)
            | Self::Google(_)
            | Self::Azure
            | Self::Sas(_) => None,
        }
    }

    /// Google's credentials, if the environment names a file with them. Otherwise anonymous.
    pub fn named_for_google() -> Self {
        let named = Environment::of_process().get("GOOGLE_APPLICATION_CREDENTIALS").is_some();
        if named { Self::Google(String::new()) } else { Self::Anonymous }
    }

    /// The key or signature for Azure that the environment names. Otherwise anonymous.
    pub fn named_for_azure() -> Self {
        let environment = Environment::of_process();
        let get = |name: &str| environment.get(name).map(str::to_owned);
        match (get("AZURE_STORAGE_ACCOUNT"), get("AZURE_STORAGE_KEY"), get("AZURE_STORAGE_SAS_TOKEN")) {
            (Some(id), Some(secret), _) => Self::Key { id, secret, session: None },
            (_, _, Some(signature)) => Self::Sas(signature),
            _ => Self::Anonymous,
        }
    }

    /// The Google Cloud project that the environment or the credentials file names.
    pub(crate) fn project(&self, environment: &Environment) -> Option<String> {
        google::project(environment, if let Self::Google(file) = self { file } else { "" })
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => f.write_str("Anonymous"),
            Self::Key { id, .. } => f.debug_struct("Key").field("id", id).finish_non_exhaustive(),
            Self::Chain => f.write_str("Chain"),
            Self::ChainOrAnonymous => f.write_str("ChainOrAnonymous"),
            Self::Profile(name) => f.debug_tuple("Profile").field(name).finish(),
            Self::Google(file) => f.debug_tuple("Google").field(file).finish(),
            Self::Azure => f.write_str("Azure"),
            Self::Sas(_) => f.write_str("Sas"),
            Self::Token(_) => f.write_str("Token"),
            Self::User(name) => f.debug_tuple("User").field(name).finish(),
        }
    }
}

/// A key that signs requests, or a token that goes with them.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Keys {
    /// Empty for a token.
    pub(crate) id: String,
    pub(crate) secret: String,
    pub(crate) session: Option<String>,
    /// The end of a temporary key.
    pub(crate) ends: Option<SystemTime>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").field("id", &self.id).field("ends", &self.ends).finish_non_exhaustive()
    }
}
