//! Finds the key or the token that a kind of credentials stands for.

use super::environment::Environment;
use super::{Credentials, Keys, aws, azure, google};
use crate::OriginError;

/// Finds a key. `None` for anonymous requests.
///
/// A source that is configured and fails ends the search. The next source would be another identity, with other
/// rights.
pub(super) async fn find(
    credentials: &Credentials,
    environment: &Environment,
) -> Result<Option<Keys>, OriginError> {
    match credentials {
        Credentials::Anonymous
        | Credentials::Key { .. }
        | Credentials::Sas(_)
        | Credentials::Token(_)
        | Credentials::User(_) => Ok(credentials.fixed()),
        Credentials::Profile(name) => {
            aws::find(environment, Some(name)).await?.ok_or_else(none_found).map(Some)
        }
        Credentials::Chain => aws::find(environment, None).await?.ok_or_else(none_found).map(Some),
        Credentials::ChainOrAnonymous => aws::find(environment, None).await,
        Credentials::Google(file) => google::find(environment, file).await.map(Some),
        Credentials::Azure => azure::find(environment).await.map(Some),
    }
}

fn none_found() -> OriginError {
    OriginError::Config {
        place: "AWS credentials".into(),
        got: "none in the environment, in AWS's shared files, from a web identity, a container or an EC2 instance; \
              for a public bucket set credentials = \"anonymous\""
            .into(),
    }
}
