//! Self-service keys: access keys that callers create for themselves. Like a session, such a key has no permission that
//! its creator's credential lacks, and ends with that credential.

use serde::{Deserialize, Serialize};
use weir_http::Head;
use weir_types::Rule;
use weir_types::limits::SESSION_SECONDS_MAX;

use crate::gate::Presented;
use crate::rights::Rights;
use crate::session::TokenRights;
use crate::{Denied, Directory, Grant, Principal, Session, TokenDigest, token_expiry};

/// The source of a self-service key's permissions. It is a part of the cluster state, in the tagged encoding.
#[derive(Debug, Serialize, Deserialize)]
pub struct Delegation {
    rights: TokenRights,
    token: Option<TokenDigest>,
    pub(crate) session: Option<Session>,
}

impl Delegation {
    /// Fails unless the caller has all permissions of its users. Otherwise it could revoke keys that are stronger than itself.
    pub fn of(grant: &Grant, users: &Directory) -> Result<Self, Denied> {
        let refused = |kind| Err(Denied::NoSelfService(kind));
        match (grant.principal(), grant.rights()) {
            _ if grant.session_policy().is_some() => refused("a session with a policy"),
            (_, Rights::Everywhere(_) | Rights::Listed(_)) => refused("a credential that belongs to no user"),
            (_, Rights::Ruled(ruled)) if ruled.key.is_some() => refused("a restricted key"),
            (Principal::User { key, .. }, _) if users.key(key).is_none_or(|known| known.is_self_service) => {
                refused("a self-service key")
            }
            (Principal::Subject(_) | Principal::Public, _) if grant.token().is_none() => {
                refused("a caller without a credential")
            }
            _ => Ok(Self {
                rights: TokenRights::of(grant, users),
                token: grant.token().copied(),
                session: grant.session().map(|session| Session::clone(session)),
            }),
        }
    }

    /// The expiry of the session or token of this request, in seconds since 1970. A token counts no longer than a session,
    /// because the key would survive the replacement of the token's signing key.
    pub fn ends(&self, head: &Head<'_>, now: u64) -> Option<u64> {
        match Presented::of(head) {
            Ok(Presented::Token(token)) => {
                Some(token_expiry(token).unwrap_or(now).min(now + SESSION_SECONDS_MAX))
            }
            _ => self.session.as_ref().map(|session| session.ends),
        }
    }

    /// The present rules of the creator. `None` if its token was revoked, or one of its users removed.
    pub(crate) fn rules(&self, creator: &str, users: &Directory) -> Option<Vec<Rule>> {
        let Rights::Ruled(ruled) = self.rights.now(creator, self.session.as_ref(), users)? else {
            return None;
        };
        self.token.is_none_or(|token| !users.has_withdrawn(&token)).then(|| ruled.user.clone())
    }
}
