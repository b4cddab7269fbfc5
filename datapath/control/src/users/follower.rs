//! Updates the directory of users, against which requests are authenticated, when the replicated state changes.

use std::sync::Arc;

use parking_lot::Mutex;
use weir_auth::{Directory, Opener, SecretsKey, SharedDirectory, TokenDigest};
use weir_cluster::Users;
use weir_types::tagged;

/// Decrypts the secrets of users' access keys, and gives them to this process's gates.
#[derive(Default)]
pub(crate) struct Follower {
    directory: SharedDirectory,
    openers: Vec<Opener>,
    /// The state from which the directory was made.
    last: Mutex<Arc<Users>>,
    /// Tokens whose withdrawal this process has proposed. The requests in progress bound their number.
    withdrawing: Mutex<Vec<Arc<[TokenDigest]>>>,
}

/// Keeps tokens refused in this process until the cluster has decided about their withdrawal.
pub(crate) struct Withdrawing<'f>(&'f Follower, Arc<[TokenDigest]>);

impl Drop for Withdrawing<'_> {
    fn drop(&mut self) {
        self.0.withdrawing.lock().retain(|tokens| !Arc::ptr_eq(tokens, &self.1));
    }
}

impl Follower {
    pub(crate) fn new(directory: SharedDirectory, openers: Vec<Opener>) -> Self {
        Self { directory, openers, last: Mutex::default(), withdrawing: Mutex::default() }
    }

    pub(crate) fn openers(&self) -> &[Opener] {
        &self.openers
    }

    /// Updates the gates' directory from the replicated state. When this returns, the gates refuse removed
    /// keys and withdrawn tokens.
    pub(crate) fn follow(&self, users: &Arc<Users>) {
        let mut last = self.last.lock();
        if Arc::ptr_eq(&last, users) || last.is_empty() && users.is_empty() {
            return;
        }
        self.directory.replace(self.opened(users));
        *last = users.clone();
    }

    /// Makes this process's gates refuse tokens at once. AIS's AuthN server answers a logout before it tells
    /// the cluster. The client's next request could otherwise arrive before Raft has committed the
    /// withdrawal, which waits for disks.
    pub(crate) fn refuse_ahead(&self, tokens: Arc<[TokenDigest]>) -> Withdrawing<'_> {
        let last = self.last.lock();
        self.withdrawing.lock().push(tokens.clone());
        self.directory.replace(self.opened(&last));
        Withdrawing(self, tokens)
    }

    /// The key that encrypts the secrets of access keys. `None` if there is none yet, or if this process cannot
    /// decrypt it.
    pub(crate) fn secrets_key(&self, users: &Users) -> Option<SecretsKey> {
        users.seals().iter().find_map(|seal| {
            let opener = self.openers.iter().find(|opener| opener.id() == seal.opener)?;
            opener.open(&seal.sealed)
        })
    }

    fn opened(&self, users: &Users) -> Directory {
        let secrets = self.secrets_key(users);
        let before = self.directory.load();
        let (mut keys, mut self_service, mut unreadable) = (Vec::new(), Vec::new(), 0);
        for (id, key) in users.keys() {
            let known = before.secret(id, key.serial).cloned();
            let Some(secret) = known.or_else(|| secrets.as_ref()?.open(id, &key.secret)) else {
                unreadable += 1;
                continue;
            };
            let opened = weir_auth::UserKey {
                user: key.user.as_str().into(),
                secret,
                serial: key.serial,
                ends: key.ends,
                rules: key.rules.clone(),
            };
            match key.creator.as_ref().map(|creator| tagged::decode(&creator.delegation)) {
                None => keys.push((id.into(), opened)),
                Some(Ok(delegation)) => self_service.push((id.into(), opened, delegation)),
                Some(Err(error)) => {
                    tracing::error!("access key {id} is refused: cannot read its creator: {error}")
                }
            }
        }
        if unreadable > 0 {
            tracing::error!(
                "{unreadable} access keys of users are refused here: their secrets were encrypted with a join secret or \
                 token.key that this node does not have"
            );
        }
        let rules = users.iter().map(|(name, user)| (name.into(), user.rules.clone()));
        let withdrawing = self.withdrawing.lock();
        let withdrawn = users.withdrawn().chain(withdrawing.iter().flat_map(|tokens| tokens.iter()));
        let created = users.iter().map(|(name, user)| (name.into(), user.created_ns));
        Directory::new(rules, keys, withdrawn.copied())
            .with_creation_times(created)
            .with_user_revocations(|digest| users.revoked_until(digest))
            .with_blocked(users.blocked().iter().cloned())
            .with_role_choice(users.has_role_choice())
            .with_self_service_keys(self_service)
    }
}
