//! Users, their access keys, and the tokens that were withdrawn. They are a part of the replicated state.
//!
//! The secrets of keys are encrypted. This module neither encrypts nor opens them, and knows no clock.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weir_types::limits::{
    BLOCKED_MAX, ENDED_KEY_DAYS, KEY_TEXT_BYTES_MAX, KEYS_OF_USER_MAX, PERSON_NAME_BYTES_MAX,
    RULES_BYTES_MAX, RULES_MAX, SEALS_MAX, SELF_SERVICE_KEYS_MAX, USER_KEYS_MAX, USER_NAME_BYTES_MAX,
    USERS_MAX, WITHDRAWN_TOKENS_MAX,
};
use weir_types::{Rule, Scope};

use crate::ClusterError;

/// SHA-256 of a token as it was sent.
pub type TokenDigest = [u8; 32];

/// A person or a program with rights of its own.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct User {
    /// Time at which the user was added, in nanoseconds since 1970.
    pub created_ns: u64,
    /// The user's rights.
    pub rules: Vec<Rule>,
}

/// An access key of a user.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserKey {
    /// Name of the user.
    pub user: String,
    /// Time at which the key was made, in nanoseconds since 1970.
    pub created_ns: u64,
    /// From this time on the key is refused, in seconds since 1970. `None`: it has no end.
    pub ends: Option<u64>,
    /// The rights to which the key is limited. A key never has more rights than its user. `None` means all of
    /// the user's rights.
    pub rules: Option<Vec<Rule>>,
    /// The encrypted secret.
    pub secret: Vec<u8>,
    /// Log index of the command that added the key. It tells the key from an earlier one with the same ID.
    pub serial: u64,
    /// Set for a self-service key, whose `user` may be a person that is no user.
    #[serde(default, with = "weir_types::tagged::added")]
    pub creator: Option<KeyCreator>,
}

/// The credential with which a caller created a key for itself. The key ends with it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyCreator {
    /// The subject and issuer of an OIDC token, or empty. It distinguishes the people who share a user.
    pub identity: String,
    /// The ID of the caller's access key, if it had one.
    pub key: Option<String>,
    /// A tagged `weir_auth::Delegation`. It contains no credential.
    #[serde(with = "serde_bytes")]
    pub delegation: Vec<u8>,
}

impl UserKey {
    /// The user, and for a self-service key the identity of its creator.
    pub fn owner(&self) -> (&str, Option<&str>) {
        (&self.user, self.creator.as_ref().map(|creator| creator.identity.as_str()))
    }

    fn parent(&self) -> Option<&String> {
        self.creator.as_ref()?.key.as_ref()
    }
}

/// An encrypted copy of the *key for secrets*, which encrypts the secrets of all access keys. Nodes decrypt
/// the seal with a key that they read from a file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seal {
    /// Identifies the key that decrypts this seal, without revealing that key.
    pub opener: [u8; 16],
    /// The encrypted key.
    pub sealed: Vec<u8>,
}

/// All users of the cluster, with their access keys, the withdrawn tokens and the seals.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Users {
    users: BTreeMap<String, User>,
    keys: BTreeMap<String, UserKey>,
    /// When each withdrawn token expires, in seconds since 1970.
    withdrawn: BTreeMap<TokenDigest, u64>,
    seals: Vec<Seal>,
    #[serde(default, with = "weir_types::tagged::added")]
    blocked: BTreeSet<String>,
    #[serde(default, with = "weir_types::tagged::added")]
    has_role_choice: bool,
}

/// A change of the users. New variants may only be added at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum UsersChange {
    /// Adds a user, or gives an existing one other rights.
    SetUser {
        /// Name of the user.
        name: String,
        /// All rights of the user.
        rules: Vec<Rule>,
        /// Current time, nanoseconds since 1970.
        now_ns: u64,
    },
    /// Removes a user with all keys.
    RemoveUser {
        /// Name of the user.
        name: String,
    },
    /// Adds a key.
    AddKey {
        /// The access key ID.
        id: String,
        /// The key. Its serial does not matter here.
        key: Box<UserKey>,
        /// ID of a key that this one replaces, and the new end of that key in seconds since 1970.
        replaces: Option<(String, u64)>,
    },
    /// Removes a key.
    RemoveKey {
        /// The access key ID.
        id: String,
    },
    /// Switches to a new key for secrets, and replaces all seals with those of the new key. Refused if existing access
    /// keys still need the old key, or if another node has changed the seals first.
    SealAnew {
        /// The present seals, as the sender knows them.
        seen: Vec<Seal>,
        /// The new seals.
        seals: Vec<Seal>,
    },
    /// Adds a seal: the current key for secrets, encrypted with one more key from the nodes' files. It replaces a seal
    /// with the same `opener`.
    AddSeal(Seal),
    /// Withdraws tokens.
    Withdraw {
        /// The tokens, each with the time at which it expires, in seconds since 1970.
        tokens: Vec<(TokenDigest, u64)>,
        /// Current time, in seconds since 1970.
        now: u64,
    },
    /// Blocks or unblocks a user or a person.
    SetBlocked {
        /// The name.
        name: String,
        /// Whether its requests are refused.
        is_blocked: bool,
    },
}

impl Users {
    /// The users of a cluster that never ran release 0.4.0 or an earlier one.
    pub fn of_new_cluster() -> Self {
        Self { has_role_choice: true, ..Self::default() }
    }

    /// Whether `RoleArn` may choose among the OIDC mappings that match a token. Mappings that were written for release
    /// 0.4.0 may rely on the first match to hide the others.
    pub fn has_role_choice(&self) -> bool {
        self.has_role_choice
    }

    /// The names of the users and people whose requests are refused.
    pub fn blocked(&self) -> &BTreeSet<String> {
        &self.blocked
    }

    /// Whether there is nothing to keep.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// All users, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (name.as_str(), user))
    }

    /// All keys, by ID.
    pub fn keys(&self) -> impl Iterator<Item = (&str, &UserKey)> {
        self.keys.iter().map(|(id, key)| (id.as_str(), key))
    }

    /// The user with this name. Fails if there is none.
    pub fn user(&self, name: &str) -> Result<&User, ClusterError> {
        self.users.get(name).ok_or_else(|| absent("user", name))
    }

    /// The key with this ID. Fails if there is none.
    pub fn key(&self, id: &str) -> Result<&UserKey, ClusterError> {
        self.keys.get(id).ok_or_else(|| absent("access key", id))
    }

    /// Digests of the withdrawn tokens.
    pub fn withdrawn(&self) -> impl Iterator<Item = &TokenDigest> {
        self.withdrawn.keys()
    }

    /// When a revocation expires, in seconds since 1970.
    pub fn revoked_until(&self, digest: &TokenDigest) -> Option<u64> {
        self.withdrawn.get(digest).copied()
    }

    /// The encrypted forms of the key for secrets.
    pub fn seals(&self) -> &[Seal] {
        &self.seals
    }

    /// Applies a change, which is log entry `index`. If it fails, nothing has changed.
    pub fn apply(&mut self, index: u64, change: UsersChange) -> Result<(), ClusterError> {
        match change {
            UsersChange::SetUser { name, rules, now_ns } => self.set_user(name, rules, now_ns),
            UsersChange::RemoveUser { name } => {
                self.user(&name)?;
                self.users.remove(&name);
                self.keys.retain(|_, key| key.user != name);
                Ok(())
            }
            UsersChange::AddKey { id, key, replaces } => {
                if let Some((old, _)) = &replaces {
                    self.key(old)?;
                }
                self.add_key(id, UserKey { serial: index, ..*key })?;
                let Some((old, ends)) = replaces else { return Ok(()) };
                for (_, key) in
                    self.keys.iter_mut().filter(|(id, key)| **id == old || key.parent() == Some(&old))
                {
                    key.ends = Some(key.ends.map_or(ends, |before| before.min(ends)));
                }
                Ok(())
            }
            UsersChange::RemoveKey { id } => {
                self.keys.remove(&id).ok_or_else(|| absent("access key", &id))?;
                self.keys.retain(|_, key| key.parent() != Some(&id));
                Ok(())
            }
            UsersChange::SealAnew { seen, seals } => {
                if self.seals != seen || !self.keys.is_empty() && !self.seals.is_empty() {
                    return conflict("the secrets of the present keys need the present seal");
                }
                self.seals = seals;
                self.seals.truncate(SEALS_MAX);
                Ok(())
            }
            UsersChange::AddSeal(seal) => {
                self.seals.retain(|other| other.opener != seal.opener);
                if self.seals.len() >= SEALS_MAX {
                    self.seals.remove(0);
                }
                self.seals.push(seal);
                Ok(())
            }
            UsersChange::Withdraw { tokens, now } => self.withdraw(tokens, now),
            UsersChange::SetBlocked { name, is_blocked: true } => self.block(name),
            UsersChange::SetBlocked { name, is_blocked: false } => {
                self.blocked.take(&name).map(drop).ok_or_else(|| absent("blocked name", &name))
            }
        }
    }

    fn block(&mut self, name: String) -> Result<(), ClusterError> {
        if !(1..=PERSON_NAME_BYTES_MAX).contains(&name.len()) || name.contains('*') {
            return conflict(format!(
                "expected a name of 1 to {PERSON_NAME_BYTES_MAX} bytes, without wildcards"
            ));
        }
        if self.blocked.len() >= BLOCKED_MAX {
            return conflict(format!("too many blocked names: at most {BLOCKED_MAX}"));
        }
        self.blocked.insert(name);
        Ok(())
    }

    fn set_user(&mut self, name: String, rules: Vec<Rule>, now_ns: u64) -> Result<(), ClusterError> {
        check_name(&name)?;
        check_rules(&rules)?;
        if let Some(user) = self.users.get_mut(&name) {
            user.rules = rules;
            return Ok(());
        }
        if self.users.len() >= USERS_MAX {
            return conflict(format!("too many users: at most {USERS_MAX}"));
        }
        self.users.insert(name, User { created_ns: now_ns, rules });
        Ok(())
    }

    fn add_key(&mut self, id: String, mut key: UserKey) -> Result<(), ClusterError> {
        check_key_id(&id)?;
        check_rules(key.rules.as_deref().unwrap_or_default())?;
        if key.creator.is_none() {
            self.user(&key.user)?;
        }
        if let Some(parent) = key.parent() {
            // The parent may have been removed or rotated since its request was admitted.
            key.ends = key.ends.into_iter().chain(self.key(parent)?.ends).min();
        }
        if self.seals.is_empty() {
            return conflict("no seal for the secrets of keys");
        }
        if self.keys.contains_key(&id) {
            return Err(ClusterError::Taken { what: "access key", name: id });
        }
        let now = key.created_ns / 1_000_000_000;
        self.keys.retain(|_, other| {
            let kept_days = if other.creator.is_some() { 0 } else { ENDED_KEY_DAYS };
            other.ends.is_none_or(|ends| ends >= now.saturating_sub(kept_days * 24 * 3600))
        });
        let self_service = self.keys.values().filter(|other| other.creator.is_some());
        if key.creator.is_some() && self_service.count() >= SELF_SERVICE_KEYS_MAX {
            return conflict(format!("too many self-service keys: at most {SELF_SERVICE_KEYS_MAX}"));
        }
        let of_user = self.keys.values().filter(|other| other.owner() == key.owner()).count();
        if of_user >= KEYS_OF_USER_MAX {
            return conflict(format!("user {:?} has {of_user} access keys: remove one first", key.user));
        }
        if self.keys.len() >= USER_KEYS_MAX {
            return conflict(format!("too many access keys: at most {USER_KEYS_MAX}"));
        }
        self.keys.insert(id, key);
        Ok(())
    }

    fn withdraw(&mut self, tokens: Vec<(TokenDigest, u64)>, now: u64) -> Result<(), ClusterError> {
        let is_live = |expires: &u64| *expires > now;
        let new = tokens
            .iter()
            .filter(|(digest, expires)| is_live(expires) && !self.withdrawn.contains_key(digest));
        let present = self.withdrawn.values().filter(|expires| is_live(expires)).count();
        if present + new.count() > WITHDRAWN_TOKENS_MAX {
            return conflict(format!(
                "too many revoked tokens: at most {WITHDRAWN_TOKENS_MAX}. Replace the key that signed them instead"
            ));
        }
        self.withdrawn.extend(tokens);
        self.withdrawn.retain(|_, expires| is_live(expires));
        Ok(())
    }
}

fn absent(what: &'static str, name: &str) -> ClusterError {
    ClusterError::Absent { what, name: name.to_owned() }
}

fn conflict(what: impl Into<String>) -> Result<(), ClusterError> {
    Err(ClusterError::Conflict { what: what.into() })
}

/// Checks a user's name. Its characters are restricted, because names appear in URLs, logs and tables.
fn check_name(name: &str) -> Result<(), ClusterError> {
    let is_plain = |c: char| !c.is_control() && !c.is_whitespace() && c != '/';
    if (1..=USER_NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_plain) {
        return Ok(());
    }
    let expected = "1 to 64 bytes without spaces, control characters and '/'";
    Err(ClusterError::Id { what: "user name", got: name.to_owned(), expected })
}

/// Checks an access key ID. Its characters are restricted, because S3 credentials use slashes and commas as separators.
fn check_key_id(id: &str) -> Result<(), ClusterError> {
    let is_plain = |b: u8| b.is_ascii_graphic() && !matches!(b, b'/' | b',' | b'=');
    if (3..=KEY_TEXT_BYTES_MAX).contains(&id.len()) && id.bytes().all(is_plain) {
        return Ok(());
    }
    let expected = "3 to 128 visible ASCII characters without '/', ',' and '='";
    Err(ClusterError::Id { what: "access key ID", got: id.to_owned(), expected })
}

fn check_rules(rules: &[Rule]) -> Result<(), ClusterError> {
    let length = |rule: &Rule| match &rule.scope {
        Scope::Cluster => 0,
        Scope::Bucket { bucket, prefix } => bucket.to_string().len() + prefix.len(),
    };
    if rules.len() > RULES_MAX || rules.iter().map(length).sum::<usize>() > RULES_BYTES_MAX {
        return conflict(format!(
            "too many permissions: expected at most {RULES_MAX}, and {RULES_BYTES_MAX} bytes for their buckets and prefixes"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use weir_types::{Access, Bucket, BucketName, Provider};

    use super::*;

    fn user(name: &str) -> UsersChange {
        UsersChange::SetUser { name: name.into(), rules: vec![Rule::everywhere(Access::GET)], now_ns: 1 }
    }

    fn key(id: &str, user: &str, created_s: u64, ends: Option<u64>) -> UsersChange {
        let (user, created_ns) = (user.to_owned(), created_s * 1_000_000_000);
        let key = UserKey { user, created_ns, ends, rules: None, secret: vec![1], serial: 0, creator: None };
        UsersChange::AddKey { id: id.into(), key: Box::new(key), replaces: None }
    }

    fn sealed(by: u8) -> UsersChange {
        UsersChange::SealAnew { seen: vec![], seals: vec![seal(by)] }
    }

    fn seal(opener: u8) -> Seal {
        Seal { opener: [opener; 16], sealed: vec![opener] }
    }

    fn with(changes: impl IntoIterator<Item = UsersChange>) -> Users {
        let mut users = Users::default();
        for (index, change) in changes.into_iter().enumerate() {
            users.apply(index as u64, change).unwrap();
        }
        users
    }

    #[test]
    fn a_user_goes_with_all_keys() {
        let mut users = with([
            sealed(1),
            user("ann"),
            user("bob"),
            key("K-1", "ann", 1, None),
            key("K-2", "bob", 1, None),
        ]);
        assert_eq!(users.key("K-1").unwrap().serial, 3);
        users.apply(9, UsersChange::RemoveUser { name: "ann".into() }).unwrap();
        assert_eq!(users.keys().map(|(id, _)| id).collect::<Vec<_>>(), ["K-2"]);
        assert_eq!(users.user("ann"), Err(absent("user", "ann")));
    }

    #[test]
    fn impossible_changes_change_nothing() {
        let before = with([sealed(1), user("ann"), key("K-1", "ann", 1, None)]);
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        let long = Rule::within(bucket, "x".repeat(RULES_BYTES_MAX), Access::GET);
        for (change, words) in [
            (user(""), "user name"),
            (user("a b"), "user name"),
            (user(&"x".repeat(65)), "user name"),
            (UsersChange::SetUser { name: "c".into(), rules: vec![long], now_ns: 1 }, "too many permissions"),
            (key("a/b", "ann", 1, None), "access key ID"),
            (key("K-1", "ann", 1, None), "exists"),
            (key("K-2", "eve", 1, None), "\"eve\" does not exist"),
            (UsersChange::RemoveKey { id: "K-9".into() }, "K-9"),
            (replacing("K-9", "K-2"), "K-9"),
            (replacing("K-1", "K-1"), "exists"),
            (sealed(2), "present seal"),
            (UsersChange::SealAnew { seen: vec![seal(1)], seals: vec![seal(2)] }, "present seal"),
        ] {
            let mut users = before.clone();
            let error = users.apply(9, change).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
            assert_eq!(users, before);
        }
    }

    fn replacing(old: &str, new: &str) -> UsersChange {
        match key(new, "ann", 1, None) {
            UsersChange::AddKey { id, key, .. } => {
                UsersChange::AddKey { id, key, replaces: Some((old.into(), 50)) }
            }
            other => other,
        }
    }

    #[test]
    fn a_replaced_key_ends_and_never_lives_longer() {
        let [first, second] = [None, Some(20)].map(|ends| key("K-1", "ann", 1, ends));
        for (old, end) in [(first, 50), (second, 20)] {
            let users = with([sealed(1), user("ann"), old, replacing("K-1", "K-2")]);
            assert_eq!((users.key("K-1").unwrap().ends, users.key("K-2").unwrap().ends), (Some(end), None));
        }
    }

    #[test]
    fn ended_keys_make_room_after_a_while() {
        let day = 24 * 3600;
        let mut users = with([sealed(1), user("ann")]);
        for n in 0..KEYS_OF_USER_MAX {
            users.apply(9, key(&format!("K-{n}"), "ann", day, Some(2 * day))).unwrap();
        }
        let one_more = |at| key("K-more", "ann", at, None);
        assert!(users.apply(9, one_more(3 * day)).unwrap_err().to_string().contains("remove one"));
        users.apply(9, one_more((3 + ENDED_KEY_DAYS) * day)).unwrap();
        assert_eq!(users.keys().count(), 1);
    }

    #[test]
    fn withdrawn_tokens_are_kept_until_they_expire() {
        let withdraw = |from: u64, count: u64, now| {
            let token = |n: u64| {
                let mut digest = [0; 32];
                digest[..8].copy_from_slice(&n.to_le_bytes());
                (digest, 100 + n % 2)
            };
            UsersChange::Withdraw { tokens: (from..from + count).map(token).collect(), now }
        };
        let most = WITHDRAWN_TOKENS_MAX as u64;
        let mut users = with([withdraw(0, most, 1), withdraw(0, most, 1)]);
        assert_eq!(users.withdrawn().count(), WITHDRAWN_TOKENS_MAX);
        assert!(users.apply(9, withdraw(most, 1, 1)).is_err());
        users.apply(9, withdraw(most, 1, 100)).unwrap();
        assert_eq!(users.withdrawn().count(), WITHDRAWN_TOKENS_MAX / 2);
    }

    #[test]
    fn seals_are_bounded_and_replaced_by_opener() {
        let mut users = with([sealed(0)]);
        for n in 0..=SEALS_MAX {
            users.apply(9, UsersChange::AddSeal(seal(n as u8))).unwrap();
        }
        assert_eq!(users.seals().len(), SEALS_MAX);
        assert_eq!(users.seals().first(), Some(&seal(1)));
        assert!(users.apply(9, sealed(9)).is_err(), "another node was faster");
        let seen = users.seals().to_vec();
        users.apply(9, UsersChange::SealAnew { seen, seals: vec![seal(9)] }).unwrap();
        assert_eq!(users.seals(), [seal(9)]);
    }
}
