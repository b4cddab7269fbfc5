//! AWS's settings and credentials, as the AWS CLI finds them.
//!
//! The crate `aws-config` parses the shared files and speaks to STS, SSO and the metadata services. Its own chain is
//! not used: it has another order than the CLI, ignores `mfa_serial`, and goes on to the next identity after an
//! incomplete profile or an unreadable file. So `source` chooses one source, and `fetch` shows the crate only that one.

mod fetch;
mod profiles;
mod settings;
mod source;
mod transport;

pub(crate) use settings::{Addressing, domain_of_region};
pub use settings::{AwsRole, AwsSettings, split_aws_host};

use super::environment::Environment;
use super::limits::SEARCH_MAX;
use super::{Credentials, Keys};
use crate::OriginError;
use profiles::Profiles;
use source::Identity;

/// An access key.
pub struct AwsKeys {
    /// The access key ID.
    pub id: String,
    /// The secret access key.
    pub secret: String,
    /// Whether it needs a session token.
    pub is_temporary: bool,
}

/// The access key that a node's default chain finds now, without any cache. `None` if no source is
/// configured. Must run on a tokio runtime with I/O and time enabled.
pub async fn aws_keys() -> Result<Option<AwsKeys>, OriginError> {
    let found = tokio::time::timeout(SEARCH_MAX, find(&Environment::of_process(), None)).await;
    let found = found.map_err(|_| OriginError::Config {
        place: "AWS credentials".into(),
        got: format!("no credential within {SEARCH_MAX:?}"),
    })?;
    Ok(found?.map(|keys| AwsKeys { id: keys.id, secret: keys.secret, is_temporary: keys.session.is_some() }))
}

/// The key of a profile, or that of the default chain. Each call reads the files again, so they may be rotated.
pub(super) async fn find(
    environment: &Environment,
    profile: Option<&str>,
) -> Result<Option<Keys>, OriginError> {
    if let (None, Some(keys)) = (profile, Credentials::of(environment).fixed()) {
        return Ok(Some(keys));
    }
    let profiles = Profiles::read(environment, profile)?;
    // The futures of AWS's clients are large, and would become part of each caller's.
    Box::pin(fetch::keys(&profiles, Identity::of(&profiles)?)).await
}
