//! The callers that one gate has admitted. Each shard has its own gate, and so its own copy of a caller's name and
//! rights. A grant therefore writes no reference count that another shard writes too.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest as _, Sha256};
use weir_types::limits::TOKENS_REMEMBERED_MAX;

use crate::grant::Principal;
use crate::rights::Rights;
use crate::session::Opened;
use crate::token::Lifetime;
use crate::{BodyRule, Denied, Directory, Grant, Session, TokenDigest};

/// A caller with its rights.
pub(crate) type Caller = (Principal, Rights);

/// A token whose signature is valid, and that is not withdrawn.
#[derive(Clone)]
pub(crate) struct Bearer {
    pub(crate) caller: Caller,
    pub(crate) lifetime: Lifetime,
    /// The digest under which it can be withdrawn.
    pub(crate) digest: TokenDigest,
    /// Whether it is signed with the node's own key.
    pub(crate) is_own: bool,
    /// Set for the token of an identity provider.
    pub(crate) session: Option<Arc<Session>>,
}

impl Bearer {
    /// Fails if the token is revoked, or its bearer blocked.
    pub(crate) fn unless_revoked(self, users: &Directory) -> Result<Self, Denied> {
        if users.has_withdrawn(&self.digest) {
            return Err(Denied::TokenWithdrawn);
        }
        self.clone().grant(BodyRule::Plain).unless_blocked(users).map(|_| self)
    }

    pub(crate) fn grant(self, body: BodyRule) -> Grant {
        let (principal, rights) = self.caller;
        Grant::new(principal, rights, body).with_token(Some(self.digest)).in_session(self.session)
    }
}

/// The callers that were admitted under one directory of users. A clone is empty.
#[derive(Default)]
pub(crate) struct Callers(Mutex<Known>);

#[derive(Default)]
struct Known {
    users: Weak<Directory>,
    /// By the ID of the access key.
    keys: HashMap<String, Caller>,
    /// By the number of the trusted network.
    networks: HashMap<usize, Caller>,
    /// By the SHA-256 of the whole token.
    tokens: HashMap<TokenDigest, Bearer>,
    /// The version of the issuers' keys that verified `tokens`.
    issuers: u64,
    /// By the session's token.
    sessions: HashMap<String, Arc<Opened>>,
}

impl Clone for Callers {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Callers {
    /// The holder of an access key. `shared` gives it as all gates share it.
    pub(crate) fn of_key(&self, users: &Arc<Directory>, id: &str, shared: impl FnOnce() -> Caller) -> Caller {
        own(&mut self.under(users).keys, id, shared)
    }

    /// The user of a trusted network.
    pub(crate) fn of_network(
        &self,
        users: &Arc<Directory>,
        number: usize,
        shared: impl FnOnce() -> Caller,
    ) -> Caller {
        own(&mut self.under(users).networks, &number, shared)
    }

    /// The bearer of a token. `verify` runs again only after the users or the version of the `issuers` keys have
    /// changed. The caller of this function checks the lifetime.
    pub(crate) fn of_token(
        &self,
        users: &Arc<Directory>,
        issuers: u64,
        token: &str,
        verify: impl FnOnce() -> Result<Bearer, Denied>,
    ) -> Result<Bearer, Denied> {
        let whole: TokenDigest = Sha256::digest(token).into();
        let mut known = self.under(users);
        if std::mem::replace(&mut known.issuers, issuers) != issuers {
            known.tokens.clear();
        }
        if let Some(bearer) = known.tokens.get(&whole) {
            return Ok(bearer.clone());
        }
        let bearer = verify()?;
        Ok(remember(&mut known.tokens, whole, Bearer { caller: copy(&bearer.caller), ..bearer }))
    }

    /// The session with this token. `open` runs again only after the users have changed.
    pub(crate) fn of_session(
        &self,
        users: &Arc<Directory>,
        token: &str,
        open: impl FnOnce() -> Result<Opened, Denied>,
    ) -> Result<Arc<Opened>, Denied> {
        let mut known = self.under(users);
        match known.sessions.get(token) {
            Some(opened) => Ok(opened.clone()),
            None => Ok(remember(&mut known.sessions, token.to_owned(), Arc::new(open()?))),
        }
    }

    /// Forgets all callers if they were admitted under another directory.
    fn under(&self, users: &Arc<Directory>) -> MutexGuard<'_, Known> {
        let mut known = self.0.lock();
        // The weak reference keeps the address from being given to a later directory.
        if !std::ptr::eq(known.users.as_ptr(), Arc::as_ptr(users)) {
            *known = Known { users: Arc::downgrade(users), ..Known::default() };
        }
        known
    }
}

fn own<K>(known: &mut HashMap<K::Owned, Caller>, key: &K, shared: impl FnOnce() -> Caller) -> Caller
where
    K: ToOwned + Hash + Eq + ?Sized,
    K::Owned: Borrow<K> + Hash + Eq,
{
    match known.get(key) {
        Some(caller) => caller.clone(),
        None => remember(known, key.to_owned(), copy(&shared())),
    }
}

fn remember<K: Hash + Eq, V: Clone>(known: &mut HashMap<K, V>, key: K, value: V) -> V {
    if known.len() >= TOKENS_REMEMBERED_MAX {
        known.clear();
    }
    known.insert(key, value.clone());
    value
}

/// A copy that shares no memory with the original.
pub(crate) fn copy((principal, rights): &Caller) -> Caller {
    let text = |shared: &str| Arc::from(shared);
    let principal = match principal {
        Principal::Anonymous => Principal::Anonymous,
        Principal::Public => Principal::Public,
        Principal::AccessKey(id) => Principal::AccessKey(text(id)),
        Principal::Subject(name) => Principal::Subject(text(name)),
        Principal::User { name, key } => Principal::User { name: text(name), key: text(key) },
    };
    (principal, rights.unshared())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use weir_types::{Access, Rule};

    use super::*;
    use crate::rights::Ruled;

    #[test]
    fn a_token_is_verified_once_until_users_or_keys_change() {
        let (callers, verified) = (Callers::default(), Cell::new(0));
        let admit = |users: &Arc<Directory>, issuers, token: &str| {
            let verify = || {
                verified.set(verified.get() + 1);
                let caller = (Principal::Subject(token.into()), Rights::Everywhere(Access::GET));
                let lifetime = Lifetime { begins: 0, ends: 9 };
                let bearer = Bearer { caller, lifetime, digest: [0; 32], is_own: true, session: None };
                if token == "forged" { Err(Denied::Token) } else { Ok(bearer) }
            };
            let name = callers.of_token(users, issuers, token, verify).map(|b| b.caller.0.name().to_owned());
            assert_eq!(name.ok().as_deref(), Some(token).filter(|token| *token != "forged"));
            verified.take()
        };
        let (first, second) = (Arc::default(), Arc::default());
        assert_eq!(["a", "b", "a", "b"].map(|token| admit(&first, 0, token)), [1, 1, 0, 0]);
        assert_eq!(["forged", "forged", "a"].map(|token| admit(&first, 0, token)), [1, 1, 0]);
        assert_eq!([1, 1].map(|issuers| admit(&first, issuers, "a")), [1, 0]);
        assert_eq!([&second, &second].map(|users| admit(users, 1, "a")), [1, 0]);
    }

    #[test]
    fn grants_hold_no_reference_that_gates_share() {
        let name: Arc<str> = "ann".into();
        let rules = Arc::new(Ruled { user: vec![Rule::everywhere(Access::GET)], key: None });
        let shared =
            || (Principal::User { name: name.clone(), key: name.clone() }, Rights::Ruled(rules.clone()));
        let (callers, users) = (Callers::default(), Arc::default());
        let both = |_| [callers.of_key(&users, "K", shared), callers.of_network(&users, 0, shared)];
        let held: Vec<Caller> = (0..1000).flat_map(both).collect();
        assert_eq!((Arc::strong_count(&name), Arc::strong_count(&rules)), (1, 1));
        assert!(held.iter().all(|caller| *caller == shared()));
    }
}
