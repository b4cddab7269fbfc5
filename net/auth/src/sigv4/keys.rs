//! The access keys of the configuration and of the cluster's users, and the signing keys derived from them.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use weir_sigv4::{HmacSha256, Scope};
use weir_types::Access;
use weir_types::limits::SIGNING_KEYS_MAX;

use crate::callers::Callers;
use crate::directory::KnownKey;
use crate::grant::Principal;
use crate::rights::Rights;
use crate::session::{Opened, Roots};
use crate::{BodyRule, Denied, Directory, Grant, Secret, SharedDirectory};

/// Access keys, which clones share, and a bounded cache of signing keys, which each clone has for itself.
pub(crate) struct AccessKeys {
    /// Keys of the configuration. Each has every right.
    keys: Arc<HashMap<Arc<str>, Secret>>,
    users: SharedDirectory,
    cache: Mutex<VecDeque<Arc<SigningKey>>>,
    pub(crate) callers: Callers,
    pub(crate) roots: Roots,
}

/// An access key that a request names.
#[derive(Clone, Copy)]
pub(crate) enum Named<'k> {
    Configured(&'k Arc<str>, &'k Secret),
    OfUser(&'k KnownKey),
    OfSession(&'k Opened),
}

/// A signing key for one access key, day, region and service.
pub(crate) struct SigningKey {
    id: Arc<str>,
    /// Distinguishes the access key from an earlier key with the same ID and another secret.
    serial: u64,
    date: String,
    region: String,
    service: String,
    /// HMAC, initialised with the key.
    pub(crate) mac: HmacSha256,
}

impl Clone for AccessKeys {
    fn clone(&self) -> Self {
        let (keys, users) = (self.keys.clone(), self.users.clone());
        Self { keys, users, cache: Mutex::default(), callers: Callers::default(), roots: self.roots.clone() }
    }
}

impl Named<'_> {
    fn id(&self) -> &Arc<str> {
        match self {
            Self::Configured(id, _) => id,
            Self::OfUser(known) => &known.id,
            Self::OfSession(opened) => &opened.id,
        }
    }

    pub(crate) fn secret(&self) -> &Secret {
        match self {
            Self::Configured(_, secret) => secret,
            Self::OfUser(known) => &known.key.secret,
            Self::OfSession(opened) => &opened.secret,
        }
    }

    pub(crate) fn serial(&self) -> u64 {
        match self {
            Self::Configured(..) => 0,
            Self::OfUser(known) => known.key.serial,
            // The ID of a session follows from its secret.
            Self::OfSession(_) => u64::MAX,
        }
    }

    /// When the key expires, in seconds since 1970. `None` if it never does.
    pub(crate) fn ends(&self) -> Option<u64> {
        match self {
            Self::Configured(..) => None,
            Self::OfUser(known) => known.key.ends,
            Self::OfSession(opened) => Some(opened.session.ends),
        }
    }

    /// The holder of the key, and the rights that the key gives.
    pub(crate) fn holder(&self) -> (Principal, Rights) {
        match self {
            Self::Configured(id, _) => {
                (Principal::AccessKey(Arc::clone(id)), Rights::Everywhere(Access::ALL))
            }
            Self::OfUser(known) => {
                let (name, key) = (known.key.user.clone(), known.id.clone());
                (Principal::User { name, key }, known.rights.clone())
            }
            Self::OfSession(opened) => opened.caller.clone(),
        }
    }
}

impl AccessKeys {
    pub(crate) fn new(keys: HashMap<Arc<str>, Secret>) -> Self {
        let users = SharedDirectory::default();
        Self {
            keys: Arc::new(keys),
            users,
            cache: Mutex::default(),
            callers: Callers::default(),
            roots: Roots::default(),
        }
    }

    pub(crate) fn set_users(&mut self, users: SharedDirectory) {
        self.users = users;
    }

    /// The users of the cluster.
    pub(crate) fn users(&self) -> &SharedDirectory {
        &self.users
    }

    /// Finds the access key with this ID. A key in the configuration takes precedence over a user's key.
    pub(crate) fn find<'k>(&'k self, users: &'k Directory, id: &str) -> Option<Named<'k>> {
        let configured = self.keys.get_key_value(id).map(|(id, secret)| Named::Configured(id, secret));
        configured.or_else(|| users.key(id).map(Named::OfUser))
    }

    /// The secret of a key in the configuration.
    pub(crate) fn configured(&self, id: &str) -> Option<&Secret> {
        self.keys.get(id)
    }

    /// Admits a request by an access key that has not ended. `token` is that of the key's session. `verify` checks the
    /// signature, and says how the body must be read.
    pub(crate) fn admit(
        &self,
        (id, token): (&str, Option<&str>),
        now: u64,
        verify: impl FnOnce(Named<'_>) -> Result<BodyRule, Denied>,
    ) -> Result<Grant, Denied> {
        let users = self.users.load();
        let Some(token) = token else {
            let key = self.find(&users, id).ok_or(Denied::UnknownKey)?;
            if key.ends().is_some_and(|end| now >= end) {
                return Err(Denied::KeyEnded);
            }
            let body = verify(key)?;
            let (principal, rights) = self.callers.of_key(&users, id, || key.holder());
            let session = if let Named::OfUser(known) = key { known.session.clone() } else { None };
            return Grant::new(principal, rights, body).in_session(session).unless_blocked(&users);
        };
        // Only genuine tokens are remembered, so a stranger cannot displace them.
        let open = || {
            Some(Opened::new(token, self, &users)?).filter(|opened| opened.has_id(id)).ok_or(Denied::Session)
        };
        let opened = self.callers.of_session(&users, token, open)?;
        if !opened.has_id(id) {
            return Err(Denied::Session);
        }
        if now >= opened.session.ends {
            return Err(Denied::SessionEnded);
        }
        let body = verify(Named::OfSession(&opened))?;
        let (principal, rights) = opened.caller.clone();
        Grant::new(principal, rights, body)
            .with_token(opened.token)
            .in_session(Some(opened.session.clone()))
            .unless_blocked(&users)
    }

    /// The signing key for a scope, from the cache or newly derived.
    pub(crate) fn signing_key(&self, key: Named<'_>, scope: &Scope<'_>) -> Arc<SigningKey> {
        let (id, serial) = (key.id(), key.serial());
        let is_same = |k: &SigningKey| k.id == *id && k.serial == serial;
        let known = |k: &&Arc<SigningKey>| {
            k.date == scope.date && is_same(k) && k.region == scope.region && k.service == scope.service
        };
        if let Some(found) = self.cache.lock().iter().find(known) {
            return found.clone();
        }
        let mac = scope.signing_key(key.secret().expose());
        let [date, region, service] =
            [&scope.date, &scope.region, &scope.service].map(|text| text.to_string());
        Arc::new(SigningKey { id: id.clone(), serial, date, region, service, mac })
    }

    /// Caches a key that has just verified a signature, and evicts the oldest one if the cache is full. Keys
    /// of failed claims are not cached: a stranger who knows an access key ID could otherwise flush the
    /// cache.
    pub(crate) fn remember(&self, key: &Arc<SigningKey>) {
        let mut cache = self.cache.lock();
        if !cache.iter().any(|known| Arc::ptr_eq(known, key)) {
            if cache.len() >= SIGNING_KEYS_MAX {
                cache.pop_front();
            }
            cache.push_back(key.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use hmac::Mac;

    use super::*;

    fn scope(region: &str) -> Scope<'_> {
        Scope { date: "20130524".into(), region: region.into(), service: "s3".into() }
    }

    fn tag(key: &SigningKey) -> String {
        let mut mac = key.mac.clone();
        mac.update(b"text");
        hex::encode(mac.finalize().into_bytes())
    }

    #[test]
    fn the_cache_is_bounded_and_tells_keys_apart() {
        let entries = [("a", "secret a"), ("b", "secret b")];
        let keys = AccessKeys::new(entries.map(|(id, s)| (Arc::from(id), Secret::new(s))).into());
        let derive = |id: &str, region: &str| {
            let users = keys.users().load();
            keys.signing_key(keys.find(&users, id).unwrap(), &scope(region))
        };
        assert!(keys.cache.lock().is_empty());
        let fresh = derive("a", "r0");
        // Deriving a key does not cache it. Verifying a signature caches it once.
        assert!(keys.cache.lock().is_empty());
        keys.remember(&fresh);
        keys.remember(&derive("a", "r0"));
        assert_eq!(keys.cache.lock().len(), 1);
        let is_cached = |key: &Arc<SigningKey>| keys.cache.lock().iter().any(|known| Arc::ptr_eq(known, key));
        assert!(is_cached(&derive("a", "r0")));
        assert!(!is_cached(&derive("a", "r1")) && !is_cached(&derive("b", "r0")));
        assert_eq!(tag(&derive("a", "r0")), tag(&fresh));
        assert_ne!(tag(&derive("b", "r0")), tag(&fresh));
        for i in 0..3 * SIGNING_KEYS_MAX {
            keys.remember(&derive("b", &format!("r{i}")));
        }
        assert_eq!(keys.cache.lock().len(), SIGNING_KEYS_MAX);
        assert_eq!(tag(&derive("a", "r0")), tag(&fresh), "a key that was driven out is derived again");
        assert!(keys.clone().cache.lock().is_empty());
    }
}
