//! Sessions: short-lived keys that stand for another credential, their *source* (decision 93).
//!
//! The cluster stores nothing about a session. Its token has the terms, and its key follows from them by an HMAC. A gate
//! looks the source up for each request, so the session has no right that its source lacks, and ends with it.

mod limit;
mod terms;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_types::policy::Policy;

use crate::{Grant, Secret};

pub(crate) use limit::Limit;
pub use terms::is_session_token;
pub(crate) use terms::{Opened, Roots, Source, Terms, TokenRights};

/// The facts of a session that go with each of its requests. A token of an identity provider has them too, without a name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Session {
    /// The name that the caller has chosen.
    pub name: String,
    /// The subject and the issuer of a provider's token, as `SUBJECT at ISSUER`. Empty for other sources.
    pub identity: String,
    /// From this time on the session is refused, in seconds since 1970.
    pub ends: u64,
    /// A request must also be allowed by this policy.
    pub policy: Option<Policy>,
}

/// A caller that has proved the source of a new session.
#[derive(Debug)]
pub struct Applicant {
    /// The rights of the source.
    pub grant: Grant,
    pub(crate) source: Source,
    /// The session cannot last beyond this time, in seconds since 1970.
    pub(crate) ends: u64,
}

/// The credential of a new session.
#[derive(Debug)]
pub struct SessionKey {
    /// The access key ID.
    pub id: Arc<str>,
    /// The secret key.
    pub secret: Secret,
    /// The session token. It gives no right without the secret.
    pub token: String,
    /// When the session ends, in seconds since 1970.
    pub ends: u64,
}
