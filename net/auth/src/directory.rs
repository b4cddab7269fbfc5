//! The cluster's users as gates know them: their access keys with secrets, and the tokens that were withdrawn.
//!
//! The control core replaces the whole directory when the cluster agrees on a change. Gates read it without a lock,
//! once for each request, so a change holds for the next request of every open connection.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use sha2::{Digest as _, Sha256};
use weir_types::Rule;

use crate::Secret;
use crate::rights::{Rights, Ruled};

/// SHA-256 of a token, or of a part of it.
pub type TokenDigest = [u8; 32];

/// Characters of a signature by ES256 or ES384. Those by HS256 are shorter, and those by RSA longer.
const CURVE_SIGNATURE_CHARS: [usize; 2] = [86, 128];

/// The digest under which a token is withdrawn. It leaves out an ECDSA signature, because the holder of a token can turn
/// such a signature into a second valid one.
pub fn token_digest(token: &str) -> TokenDigest {
    let signed =
        token.rsplit_once('.').filter(|(_, signature)| CURVE_SIGNATURE_CHARS.contains(&signature.len()));
    Sha256::digest(signed.map_or(token, |(message, _)| message)).into()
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
}

/// All users at one time.
#[derive(Default, Debug)]
pub struct Directory {
    keys: HashMap<Arc<str>, KnownKey>,
    users: HashMap<Arc<str>, Rights>,
    /// When each user was created, in nanoseconds since 1970.
    created: HashMap<Arc<str>, u64>,
    withdrawn: HashSet<TokenDigest>,
}

impl Directory {
    /// A directory of these users, their keys by ID, and the withdrawn tokens. Keys without a user are left out.
    pub fn new(
        users: impl IntoIterator<Item = (Arc<str>, Vec<Rule>)>,
        keys: impl IntoIterator<Item = (Arc<str>, UserKey)>,
        withdrawn: impl IntoIterator<Item = TokenDigest>,
    ) -> Self {
        let ruled = |user, key| Rights::Ruled(Arc::new(Ruled { user, key }));
        let users: HashMap<_, _> =
            users.into_iter().map(|(name, rules)| (name, ruled(rules, None))).collect();
        let known = |(id, key): (Arc<str>, UserKey)| {
            let rights = match (users.get(&key.user)?, &key.rules) {
                (Rights::Ruled(of_user), Some(_)) => ruled(of_user.user.clone(), key.rules.clone()),
                (of_user, _) => of_user.clone(),
            };
            Some((id.clone(), KnownKey { id, key, rights }))
        };
        let keys = keys.into_iter().filter_map(known).collect();
        Self { keys, users, created: HashMap::new(), withdrawn: withdrawn.into_iter().collect() }
    }

    /// Adds the time at which each user was created. It tells a user from an earlier one with the same name.
    #[must_use]
    pub fn with_creation_times(self, times_ns: impl IntoIterator<Item = (Arc<str>, u64)>) -> Self {
        Self { created: times_ns.into_iter().collect(), ..self }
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
