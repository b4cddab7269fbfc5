//! Users of the cluster, their access keys, and withdrawn tokens: carries out the requests of administrators.
//!
//! The state is replicated, with encrypted secrets. A change is answered when every node that may serve clients has
//! applied it. So a withdrawn key is refused everywhere from the answer on.

mod follower;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use weir_agreement::runtime::{self, on_worker};
use weir_agreement::{Command, ControlError};
use weir_ais::{KeyJson, KeyOrder, NewKeyJson, UserJson, UsersOrder, rfc3339, rights};
use weir_auth::{
    AuthError, Grant, Secret, SecretsKey, canonical_name, generate_access_key, token_digest, token_expiry,
    user_revocation,
};
use weir_cluster::{ClusterError, KeyCreator, Seal, UserKey, Users, UsersChange};
use weir_types::limits::{KEY_SECRET_BYTES_MIN, KEY_TEXT_BYTES_MAX, SEALS_MAX, SESSION_SECONDS_MAX};

use crate::core::ControlCore;

pub(crate) use follower::Follower;

const DAY_SECONDS: u64 = 24 * 3600;

/// Why a key is created.
pub(crate) enum Purpose {
    /// An administrator adds it to a user.
    Additional,
    /// It replaces the key with this ID, which then expires at this time.
    Replacement(String, u64),
    /// A caller creates it for itself, and it may last until this time.
    SelfService(KeyCreator, Option<u64>),
}

/// The [`UserKey::owner`] of the caller's self-service keys.
pub(crate) fn owner(grant: &Grant) -> (&str, Option<&str>) {
    (grant.principal().name(), Some(grant.session().map_or("", |session| &session.identity)))
}

/// Carries out a request that is authorized already, and returns the body of its answer.
pub(crate) async fn carry_out(
    core: &ControlCore,
    order: UsersOrder,
    grant: &Grant,
) -> Result<Option<Value>, ControlError> {
    let view = core.view()?;
    let (users, now_ns) = (&view.users, runtime::now_ns());
    let now = now_ns / 1_000_000_000;
    let change = match order {
        UsersOrder::List => {
            let users = users.clone();
            return on_worker(move || Some(serde_json::json!(listed(&users, now)))).await;
        }
        UsersOrder::OwnKeys => {
            let own = users.keys().filter(|(_, key)| key.owner() == owner(grant));
            return Ok(Some(own.map(|(id, key)| serde_json::json!(key_json(id, key, now))).collect()));
        }
        UsersOrder::Blocked => return Ok(Some(serde_json::json!(users.blocked()))),
        UsersOrder::SetBlocked { name, is_blocked } => {
            UsersChange::SetBlocked { name: canonical_name(&name).into_owned(), is_blocked }
        }
        UsersOrder::Add { name, .. } if users.user(&name).is_ok() => {
            return Err(ClusterError::Taken { what: "user", name }.into());
        }
        UsersOrder::Add { name, rules } => {
            let (digest, expiry) = user_revocation(&name, now);
            if users.revoked_until(&digest) >= Some(expiry) {
                // Tokens state whole seconds. One from the second of the removal would count as the removed user's.
                runtime::sleep(Duration::from_secs(1)).await;
            }
            UsersChange::SetUser { name, rules, now_ns }
        }
        UsersOrder::Set { name, rules } => {
            users.user(&name)?;
            UsersChange::SetUser { name, rules, now_ns }
        }
        UsersOrder::Remove { name } => {
            users.user(&name)?;
            return remove_user(core, name, now).await.map(|()| None);
        }
        UsersOrder::AddKey(order) => {
            return add_key(core, order, Purpose::Additional, now_ns).await.map(Some);
        }
        UsersOrder::RotateKey { id, days, kept_days } => {
            let old = users.key(&id)?.clone();
            if old.creator.is_some() {
                let what = format!("{id} is a self-service key: its holder must create the replacement");
                return Err(ClusterError::Conflict { what }.into());
            }
            // Unless the request gives a lifetime, the new key gets the same lifetime as the old one had.
            let created = old.created_ns / 1_000_000_000;
            let lifetime = old.ends.map(|ends| (ends.saturating_sub(created) / DAY_SECONDS).max(1));
            let order = KeyOrder { user: old.user, rules: old.rules, days: days.or(lifetime), known: None };
            let purpose = Purpose::Replacement(id, now + kept_days * DAY_SECONDS);
            return add_key(core, order, purpose, now_ns).await.map(Some);
        }
        UsersOrder::RemoveKey { id } => {
            users.key(&id)?;
            UsersChange::RemoveKey { id }
        }
        UsersOrder::Withdraw { tokens, .. } => {
            // The gates refuse every token without a readable expiry, so such a token need not be recorded.
            // The session of an OIDC token may outlast it, and must stay revoked.
            let read = |token: &String| {
                Some((token_digest(token), token_expiry(token)?.saturating_add(SESSION_SECONDS_MAX)))
            };
            let tokens: Vec<_> = match tokens.len() {
                1 => tokens.iter().filter_map(read).collect(),
                _ => on_worker(move || tokens.iter().filter_map(read).collect()).await?,
            };
            let digests = tokens.iter().map(|(digest, _)| *digest).collect();
            let _refused = core.users.refuse_ahead(digests);
            return propose(core, withdrawal(core, tokens)).await.map(|()| None);
        }
    };
    propose(core, change).await?;
    Ok(None)
}

/// The change also drops the revocations that have expired.
fn withdrawal(core: &ControlCore, tokens: Vec<(weir_auth::TokenDigest, u64)>) -> UsersChange {
    UsersChange::Withdraw { tokens, now: core.expiry_clock.now_ns() / 1_000_000_000 }
}

/// Revokes a user's tokens, and removes the user. A full list of revocations is an error, but does not keep the user.
async fn remove_user(core: &ControlCore, name: String, now: u64) -> Result<(), ControlError> {
    let tokens = vec![user_revocation(&name, now)];
    let revoked = match propose(core, withdrawal(core, tokens)).await {
        Err(ControlError::Refused(why)) => {
            let what =
                format!("{name} is removed, but a new user of that name would inherit the tokens: {why}");
            Err(ClusterError::Conflict { what }.into())
        }
        other => Ok(other?),
    };
    propose(core, UsersChange::RemoveUser { name }).await.and(revoked)
}

/// Adds a seal for each key file of this process. A seal is an encrypted copy of the key that encrypts the
/// secrets of access keys. Any one of the files can then decrypt the secrets, so an operator may replace the
/// join secret.
///
/// When the list of seals is full, the oldest one is dropped. So a seal is added again if it is not among the
/// newest `SEALS_MAX / 2`. The seal of the join secret, which every node can open, is added last.
pub(crate) async fn share_seals(core: Arc<ControlCore>) {
    let follower = &core.users;
    let Some(key) = core.view().ok().and_then(|view| follower.secrets_key(&view.users)) else { return };
    for opener in follower.openers().iter().rev() {
        let Ok(view) = core.view() else { return };
        let mut recent = view.users.seals().iter().rev().take(SEALS_MAX / 2);
        if let (false, Ok(sealed)) = (recent.any(|seal| seal.opener == opener.id()), opener.seal(&key)) {
            let added = propose(&core, UsersChange::AddSeal(Seal { opener: opener.id(), sealed })).await;
            if let Err(error) = added {
                tracing::warn!("the next start will share the key for secrets: {error}");
            }
        }
    }
}

async fn propose(core: &ControlCore, change: UsersChange) -> Result<(), ControlError> {
    core.raft.propose(Command::Users(Box::new(change))).await.map(drop)
}

/// Creates an access key. Only this answer ever shows its secret.
pub(crate) async fn add_key(
    core: &ControlCore,
    order: KeyOrder,
    purpose: Purpose,
    now_ns: u64,
) -> Result<Value, ControlError> {
    let KeyOrder { user, rules, days, known } = order;
    let view = core.view()?;
    let mut ends = days.map(|days| now_ns / 1_000_000_000 + days * DAY_SECONDS);
    let (replaces, creator) = match purpose {
        Purpose::Additional => view.users.user(&user).map(|_| (None, None))?,
        Purpose::Replacement(id, ends) => (Some((id, ends)), None),
        Purpose::SelfService(creator, latest) => {
            let of_parent = creator.key.as_ref().and_then(|id| view.users.key(id).ok()?.ends);
            ends = [ends, latest, of_parent].into_iter().flatten().min();
            (None, Some(creator))
        }
    };
    let (id, secret) = match known {
        Some((id, secret)) => (id, Secret::new(secret)),
        None => generate_access_key().map_err(failed)?,
    };
    if !(KEY_SECRET_BYTES_MIN..=KEY_TEXT_BYTES_MAX).contains(&secret.len()) {
        let what = format!(
            "a secret of {} bytes: expected {KEY_SECRET_BYTES_MIN} to {KEY_TEXT_BYTES_MAX}",
            secret.len()
        );
        return Err(ClusterError::Conflict { what }.into());
    }
    let sealed = secrets_key(core).await?.seal(&id, &secret).map_err(failed)?;
    // The change also drops the keys that had expired by this time.
    let created_ns = now_ns.min(core.expiry_clock.now_ns());
    let key = UserKey { user: user.clone(), created_ns, ends, rules, secret: sealed, serial: 0, creator };
    propose(core, UsersChange::AddKey { id: id.clone(), key: Box::new(key), replaces }).await?;
    let new = NewKeyJson { id, user, secret: secret.reveal(), ends: ends.map(time) };
    Ok(serde_json::json!(new))
}

/// Returns the key that encrypts the secrets of access keys. Creates it for the cluster's first access key.
async fn secrets_key(core: &ControlCore) -> Result<SecretsKey, ControlError> {
    let follower = &core.users;
    let conflict = |what: &str| ControlError::from(ClusterError::Conflict { what: what.into() });
    let view = core.view()?;
    if let Some(key) = follower.secrets_key(&view.users) {
        return Ok(key);
    }
    if follower.openers().is_empty() {
        return Err(conflict(
            "this node requires no credentials, so keys would have no effect: set tokens = true in the section \
             [auth] of its configuration first",
        ));
    }
    let key = SecretsKey::generate().map_err(failed)?;
    let seal = |opener: &weir_auth::Opener| {
        opener.seal(&key).map(|sealed| Seal { opener: opener.id(), sealed }).map_err(failed)
    };
    let seals = follower.openers().iter().map(seal).collect::<Result<Vec<_>, _>>()?;
    match propose(core, UsersChange::SealAnew { seen: view.users.seals().to_vec(), seals }).await {
        // Another node may have created a key for secrets first. In that case, use that key.
        Ok(()) | Err(ControlError::Refused(_)) => follower.secrets_key(&core.view()?.users).ok_or_else(|| {
            conflict(
                "the secrets of the present keys were encrypted with a join secret or token.key that this node does not \
                 have: ask another node, or remove all keys first",
            )
        }),
        Err(error) => Err(error),
    }
}

fn failed(error: AuthError) -> ControlError {
    ControlError::Thread(error.to_string())
}

fn time(seconds: u64) -> String {
    rfc3339(seconds.saturating_mul(1_000_000_000))
}

fn key_json(id: &str, key: &UserKey, now: u64) -> KeyJson {
    KeyJson {
        id: id.to_owned(),
        created: rfc3339(key.created_ns),
        ends: key.ends.map(time),
        ended: key.ends.is_some_and(|ends| now >= ends),
        self_service: key.creator.is_some(),
        rights: key.rules.as_deref().map(rights),
    }
}

fn listed(users: &Users, now: u64) -> Vec<UserJson> {
    let mut keys: BTreeMap<&str, Vec<KeyJson>> = BTreeMap::new();
    for (id, key) in users.keys() {
        keys.entry(&key.user).or_default().push(key_json(id, key, now));
    }
    let listed = users.iter().map(|(name, user)| UserJson {
        name: name.to_owned(),
        created: rfc3339(user.created_ns),
        rights: rights(&user.rules),
        keys: keys.remove(name).unwrap_or_default(),
    });
    listed.collect()
}
