//! The token of a session, and the key that follows from it.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use hmac::Mac as _;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;
use weir_types::limits::SESSION_TOKEN_BYTES_MAX;
use weir_types::{Access, Rule};

use super::Session;
use crate::callers::{Caller, copy};
use crate::grant::Principal;
use crate::rights::{Rights, Ruled};
use crate::sigv4::{AccessKeys, keyed};
use crate::{Denied, Directory, Grant, Secret, TokenDigest};

/// The beginning of a session's token, with the version of its form. No JSON Web Token begins like this.
const START: &str = weir_types::SESSION_TOKEN_PREFIX;
/// The beginning of a session's access key ID.
const ID_START: &str = "WEIRS";
/// Bytes of the HMAC in the ID. The ID proves that the token is genuine.
const ID_BYTES: usize = 16;

/// Whether the value of `X-Amz-Security-Token` is a session's. Otherwise it is a bearer token.
pub fn is_session_token(text: &str) -> bool {
    text.starts_with(START)
}

/// The secrets from which a gate derives the keys of sessions.
#[derive(Clone, Default)]
pub(crate) struct Roots {
    /// A secret that all nodes have. Without it, the gate has no sessions.
    pub(crate) cluster: Option<Secret>,
    /// The key of the node's own tokens.
    pub(crate) tokens: Option<Secret>,
}

/// The content of a session's token. Its holder can read it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Terms {
    /// Makes the keys of two sessions differ.
    pub(crate) nonce: [u8; 8],
    pub(crate) source: Source,
    pub(crate) session: Session,
}

/// The credential that a session stands for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Source {
    /// The access key with this ID.
    Key(String),
    /// A token. `is_own` says that it is signed with `token.key`.
    Token { subject: String, digest: TokenDigest, is_own: bool, rights: TokenRights },
}

/// The rights of a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum TokenRights {
    /// Those of the user that was created at this time. A later user with the same name is another one.
    OfUser {
        created_ns: u64,
    },
    Everywhere(Access),
    Listed(Vec<Rule>),
    /// Those of all users in the session's membership. Release 0.4.0 refuses such a token.
    United,
}

/// A session whose source is valid. It shares no memory with other gates.
pub(crate) struct Opened {
    pub(crate) id: Arc<str>,
    pub(crate) secret: Secret,
    pub(crate) caller: Caller,
    pub(crate) token: Option<TokenDigest>,
    /// It ends no later than its source, whose end an administrator may have moved.
    pub(crate) session: Arc<Session>,
}

impl TokenRights {
    pub(crate) fn of(grant: &Grant, users: &Directory) -> Self {
        match grant.rights() {
            _ if grant.is_person() => Self::United,
            Rights::Ruled(_) => Self::OfUser { created_ns: users.created_ns(grant.principal().name()) },
            Rights::Everywhere(access) => Self::Everywhere(*access),
            Rights::Listed(listed) => Self::Listed(listed.user.clone()),
        }
    }

    pub(crate) fn now(&self, subject: &str, session: Option<&Session>, users: &Directory) -> Option<Rights> {
        if let Some(session) = session {
            session.membership.check(subject, users).ok()?;
        }
        match self {
            Self::United => Some(Rights::ruled(session?.membership.rules(users), None)),
            Self::OfUser { created_ns } => {
                users.user(subject).filter(|_| users.created_ns(subject) == *created_ns).cloned()
            }
            Self::Everywhere(access) => Some(Rights::Everywhere(*access)),
            Self::Listed(rules) => Some(Rights::Listed(Arc::new(Ruled { user: rules.clone(), key: None }))),
        }
    }
}

impl Terms {
    /// The token with these terms.
    pub(crate) fn token(&self) -> Result<String, Denied> {
        let token = postcard::to_stdvec(&(self, self.session.trailer()))
            .map(|bytes| [START, &BASE64.encode(bytes)].concat());
        token.ok().filter(|token| token.len() <= SESSION_TOKEN_BYTES_MAX).ok_or(Denied::SessionTooLarge)
    }

    /// Reads a token. Anybody may have written it.
    pub(crate) fn read(token: &str) -> Result<Self, Denied> {
        let text = token.strip_prefix(START).filter(|_| token.len() <= SESSION_TOKEN_BYTES_MAX);
        let bytes = text.and_then(|text| BASE64.decode(text).ok()).ok_or(Denied::Session)?;
        let (mut terms, rest) = postcard::take_from_bytes::<Self>(&bytes).map_err(|_| Denied::Session)?;
        terms.session.read_trailer(rest).map_err(|_| Denied::Session)?;
        Ok(terms)
    }
}

impl Opened {
    /// Derives the key of a token, and finds the present rights of its source.
    pub(crate) fn new(token: &str, keys: &AccessKeys, users: &Directory) -> Result<Self, Denied> {
        let Terms { source, mut session, .. } = Terms::read(token)?;
        let mut mac = keyed(keys.roots.cluster.as_ref().ok_or(Denied::Session)?.expose());
        let mut bind = |part: &[u8]| {
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        };
        bind(token.as_bytes());
        let (caller, digest) = match source {
            Source::Key(id) => {
                let key = keys.find(users, &id).ok_or(Denied::Session)?;
                // A new key with the same ID revives no session.
                bind(key.secret().expose());
                bind(&key.serial().to_le_bytes());
                session.ends = key.ends().map_or(session.ends, |end| end.min(session.ends));
                (key.holder(), None)
            }
            Source::Token { subject, digest, is_own, rights } => {
                if is_own {
                    bind(keys.roots.tokens.as_ref().ok_or(Denied::Session)?.expose());
                }
                let rights =
                    rights.now(&subject, Some(&session), users).filter(|_| !users.has_withdrawn(&digest));
                ((Principal::Subject(subject.into()), rights.ok_or(Denied::Session)?), Some(digest))
            }
        };
        let derived = |purpose: &str| mac.clone().chain_update(purpose).finalize().into_bytes();
        Ok(Self {
            id: [ID_START, &hex::encode_upper(&derived("id of a session")[..ID_BYTES])].concat().into(),
            secret: Secret::new(BASE64.encode(derived("secret of a session"))),
            caller: copy(&caller),
            token: digest,
            session: Arc::new(session),
        })
    }

    /// Whether the session has this access key ID. The comparison takes constant time.
    pub(crate) fn has_id(&self, id: &str) -> bool {
        self.id.as_bytes().ct_eq(id.as_bytes()).into()
    }
}
