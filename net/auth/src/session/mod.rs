//! Sessions: short-lived keys that stand for another credential, their *source* (decision 93).
//!
//! The cluster stores nothing about a session. Its token has the terms, and its key follows from them by an HMAC. A gate
//! looks the source up for each request, so the session has no right that its source lacks, and ends with it.

mod limit;
mod terms;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_types::policy::Policy;

use crate::membership::Membership;
use crate::{Grant, Secret};

pub(crate) use limit::Limit;
pub use terms::is_session_token;
pub(crate) use terms::{Opened, Roots, Source, Terms, TokenRights};

/// The facts of a session that go with each of its requests. A token of an identity provider has them too, without a name.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Session {
    /// The name that the caller has chosen.
    pub name: String,
    /// The subject and the issuer of a provider's token, as `SUBJECT at ISSUER`. Empty for other sources.
    pub identity: String,
    /// From this time on the session is refused, in seconds since 1970.
    pub ends: u64,
    /// A request must also be allowed by this policy.
    pub policy: Option<Policy>,
    /// The caller's `SourceIdentity`, for the audit log. Chained sessions keep it.
    #[serde(default, with = "weir_types::tagged::added")]
    pub source_identity: String,
    #[serde(default, with = "weir_types::tagged::added")]
    pub(crate) membership: Membership,
}

impl Session {
    /// The fields that the positional encoding omits. Tokens and grants append them, where release 0.4.0 ignores them.
    pub(crate) fn trailer(&self) -> (&str, &Membership) {
        (&self.source_identity, &self.membership)
    }

    /// Reads the [`Self::trailer`], if there is one.
    pub(crate) fn read_trailer(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        if !bytes.is_empty() {
            (self.source_identity, self.membership) = postcard::from_bytes(bytes)?;
        }
        Ok(())
    }

    /// The subject and the issuer of a provider's token.
    pub fn subject_and_issuer(&self) -> Option<(&str, &str)> {
        self.identity.rsplit_once(" at ")
    }
}

/// A caller that has proved the source of a new session.
#[derive(Debug)]
pub struct Applicant {
    /// The rights of the source.
    pub grant: Grant,
    /// The audience by which a web identity was accepted.
    pub audience: Option<String>,
    /// The `SourceIdentity` that the caller asks for.
    pub source_identity: Option<String>,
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
