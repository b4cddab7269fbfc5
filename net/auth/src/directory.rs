//! The cluster's users as gates know them: their access keys with secrets, and the tokens that were withdrawn.
//!
//! The control core replaces the whole directory when the cluster agrees on a change. Gates read it without a lock,
//! once for each request, so a change holds for the next request of every open connection.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use sha2::{Digest as _, Sha256};
use weir_types::Rule;
use weir_types::limits::TOKEN_SECONDS_MAX;

use crate::rights::Rights;
use crate::{Delegation, Denied, Secret, Session};

/// SHA-256 of a token, or of a part of it.
pub type TokenDigest = [u8; 32];

/// Characters of a signature by ES256 or EdDSA, ES384, and ES512. Those by HS256 are shorter, and those by RSA longer.
const CURVE_SIGNATURE_CHARS: [usize; 3] = [86, 128, 176];

/// The digest under which a token is withdrawn. It leaves out an ECDSA signature, because the holder of a token can turn
/// such a signature into a second valid one.
pub fn token_digest(token: &str) -> TokenDigest {
    let signed =
        token.rsplit_once('.').filter(|(_, signature)| CURVE_SIGNATURE_CHARS.contains(&signature.len()));
    Sha256::digest(signed.map_or(token, |(message, _)| message)).into()
}

/// The revocation that ends all tokens that were issued for a user until the second `now`, and its expiry.
///
/// The removal of a user records it, so that a later user of that name inherits no token. The time of the later user's
/// creation would not do: a token may be issued before its user exists.
pub fn user_revocation(user: &str, now: u64) -> (TokenDigest, u64) {
    (user_digest(user), now + TOKEN_SECONDS_MAX)
}

/// No token has this digest, because none contains a space.
fn user_digest(user: &str) -> TokenDigest {
    Sha256::new_with_prefix("user ").chain_update(user).finalize().into()
}

/// The spelling under which a name is blocked or limited. The case of an email address does not matter.
pub fn canonical_name(name: &str) -> Cow<'_, str> {
    let is_folded = name.contains('@') && name.bytes().any(|byte| byte.is_ascii_uppercase());
    if is_folded { name.to_ascii_lowercase().into() } else { name.into() }
}

/// An access key of a user.
#[derive(Debug)]
pub struct UserKey {
    /// Name of the user.
    pub user: Arc<str>,
    /// The secret.
    pub secret: Secret,
    /// Distinguishes this key from an earlier key with the same ID. Never zero.
    pub serial: u64,
    /// From this time on the key is refused, in seconds since 1970.
    pub ends: Option<u64>,
    /// Rules to which the key is limited, if it has fewer rights than its user.
    pub rules: Option<Vec<Rule>>,
}

/// A user's access key with its rights, prepared once so that all grants for the key can share them.
#[derive(Debug)]
pub(crate) struct KnownKey {
    pub(crate) id: Arc<str>,
    pub(crate) key: UserKey,
    pub(crate) rights: Rights,
    /// The identity and groups of the person who created the key for their own use.
    pub(crate) session: Option<Arc<Session>>,
    pub(crate) is_self_service: bool,
}

/// All users at one time.
#[derive(Default, Debug)]
pub struct Directory {
    keys: HashMap<Arc<str>, KnownKey>,
    users: HashMap<Arc<str>, Rights>,
    /// When each user was created, in nanoseconds since 1970.
    created: HashMap<Arc<str>, u64>,
    /// The latest of those times.
    pub(crate) last_created_ns: u64,
    withdrawn: HashSet<TokenDigest>,
    /// When each revocation expires, in seconds since 1970.
    expiries: HashMap<TokenDigest, u64>,
    blocked: HashSet<String>,
    /// Changes with the blocked names. Zero if there are none.
    pub(crate) blocked_digest: u64,
    /// Whether `RoleArn` may choose among the mappings that match a token.
    pub(crate) has_role_choice: bool,
}

impl Directory {
    /// A directory of these users, their keys by ID, and the withdrawn tokens. Keys without a user are left out.
    pub fn new(
        users: impl IntoIterator<Item = (Arc<str>, Vec<Rule>)>,
        keys: impl IntoIterator<Item = (Arc<str>, UserKey)>,
        withdrawn: impl IntoIterator<Item = TokenDigest>,
    ) -> Self {
        let ruled = Rights::ruled;
        let users: HashMap<_, _> =
            users.into_iter().map(|(name, rules)| (name, ruled(rules, None))).collect();
        let known = |(id, key): (Arc<str>, UserKey)| {
            let rights = match (users.get(&key.user)?, &key.rules) {
                (Rights::Ruled(of_user), Some(_)) => ruled(of_user.user.clone(), key.rules.clone()),
                (of_user, _) => of_user.clone(),
            };
            Some((id.clone(), KnownKey { id, key, rights, session: None, is_self_service: false }))
        };
        let keys = keys.into_iter().filter_map(known).collect();
        Self { keys, users, withdrawn: withdrawn.into_iter().collect(), ..Self::default() }
    }

    /// Adds the time at which each user was created. It tells a user from an earlier one with the same name.
    #[must_use]
    pub fn with_creation_times(self, times_ns: impl IntoIterator<Item = (Arc<str>, u64)>) -> Self {
        let created = HashMap::from_iter(times_ns);
        Self { last_created_ns: created.values().copied().max().unwrap_or_default(), created, ..self }
    }

    /// Adds the expiry of each revocation. That of a [`user_revocation`] tells when the user was removed.
    #[must_use]
    pub fn with_user_revocations(self, expiry_of: impl Fn(&TokenDigest) -> Option<u64>) -> Self {
        let expiries =
            self.withdrawn.iter().filter_map(|digest| Some((*digest, expiry_of(digest)?))).collect();
        Self { expiries, ..self }
    }

    /// Adds the blocked names, each as [`canonical_name`] spells it.
    #[must_use]
    pub fn with_blocked(self, names: impl IntoIterator<Item = String>) -> Self {
        let blocked: HashSet<_> = names.into_iter().collect();
        let short = |name: &String| user_digest(name).first_chunk().copied().map_or(0, u64::from_le_bytes);
        Self { blocked_digest: blocked.iter().map(short).fold(0, u64::wrapping_add), blocked, ..self }
    }

    /// Sets whether `RoleArn` may choose among the mappings that match a token.
    #[must_use]
    pub fn with_role_choice(self, has_role_choice: bool) -> Self {
        Self { has_role_choice, ..self }
    }

    /// Adds the self-service keys whose creator is still valid. Call it after [`Self::with_creation_times`].
    #[must_use]
    pub fn with_self_service_keys(
        mut self,
        keys: impl IntoIterator<Item = (Arc<str>, UserKey, Delegation)>,
    ) -> Self {
        for (id, key, delegation) in keys {
            let Some(rules) = delegation.rules(&key.user, &self) else { continue };
            let (rights, session) =
                (Rights::ruled(rules, key.rules.clone()), delegation.session.map(Arc::new));
            self.keys.insert(id.clone(), KnownKey { id, key, rights, session, is_self_service: true });
        }
        self
    }

    pub(crate) fn expect_unblocked<'n>(
        &self,
        mut names: impl Iterator<Item = &'n str>,
    ) -> Result<(), Denied> {
        if self.blocked.is_empty() {
            return Ok(());
        }
        let blocked = names.find(|name| self.blocked.contains(&*canonical_name(name)));
        blocked.map_or(Ok(()), |name| Err(Denied::Blocked(name.into())))
    }

    /// Whether a user with this name was removed after a token was issued in this second.
    pub(crate) fn is_of_removed_user(&self, user: &str, issued: u64) -> bool {
        self.expiries
            .get(&user_digest(user))
            .is_some_and(|expiry| issued <= expiry.saturating_sub(TOKEN_SECONDS_MAX))
    }

    /// Whether a user was removed in this second or later, and no other has its name.
    pub fn is_removed_since(&self, user: &str, second: u64) -> bool {
        self.user(user).is_none() && self.is_of_removed_user(user, second)
    }

    /// When a user was created, if it exists.
    pub(crate) fn creation(&self, user: &str) -> Option<u64> {
        self.user(user).map(|_| self.created_ns(user))
    }

    /// The rules of a user. Empty if it does not exist.
    pub(crate) fn rules(&self, user: &str) -> &[Rule] {
        if let Some(Rights::Ruled(ruled)) = self.user(user) { &ruled.user } else { &[] }
    }

    pub(crate) fn created_ns(&self, user: &str) -> u64 {
        self.created.get(user).copied().unwrap_or_default()
    }

    /// The secret of a key, if it is the one with this serial.
    pub fn secret(&self, id: &str, serial: u64) -> Option<&Secret> {
        self.keys.get(id).filter(|known| known.key.serial == serial).map(|known| &known.key.secret)
    }

    pub(crate) fn key(&self, id: &str) -> Option<&KnownKey> {
        self.keys.get(id)
    }

    /// The rights of a user.
    pub(crate) fn user(&self, name: &str) -> Option<&Rights> {
        self.users.get(name)
    }

    pub(crate) fn has_withdrawn(&self, token: &TokenDigest) -> bool {
        self.withdrawn.contains(token)
    }
}

/// The place from which gates read the directory. Clones share it.
#[derive(Clone, Default, Debug)]
pub struct SharedDirectory(Arc<ArcSwap<Directory>>);

impl SharedDirectory {
    /// The present directory.
    pub fn load(&self) -> Guard<Arc<Directory>> {
        self.0.load()
    }

    /// Replaces the directory, for every request that gates get from here on.
    pub fn replace(&self, directory: Directory) {
        self.0.store(Arc::new(directory));
    }
}
