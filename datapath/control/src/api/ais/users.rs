//! Decides who may make a request about users and keys: administrators, and other callers for their self-service keys.

use weir_agreement::runtime;
use weir_ais::{AisError, KeyOrder, UsersOp, UsersOrder};
use weir_auth::{Delegation, Principal, canonical_name};
use weir_cluster::KeyCreator;
use weir_types::{Access, tagged};

use super::{Answer, error, json, on_cluster};
use crate::api::Asked;
use crate::core::ControlCore;
use crate::{ControlResponse, users};

pub(super) async fn answer(core: &ControlCore, op: UsersOp, asked: &Asked<'_>) -> Answer {
    let (grant, as_admin) = (&asked.grant, || on_cluster(asked, Access::ADMIN));
    let delegation = || Delegation::of(grant, &core.config.users.load()).map_err(AisError::of);
    match op {
        UsersOp::OwnKeys | UsersOp::AddKey | UsersOp::RemoveKey { .. } => {
            as_admin().or_else(|_| delegation().map(drop))?
        }
        _ => as_admin()?,
    }
    let (order, view) = (UsersOrder::read(op, &asked.body)?, core.view().map_err(error::of)?);
    let owner = users::owner(grant);
    match order {
        UsersOrder::AddKey(order)
            if order.user.is_empty() || order.user == owner.0 && as_admin().is_err() =>
        {
            return add_own_key(core, order, delegation()?, asked).await;
        }
        UsersOrder::OwnKeys => {}
        UsersOrder::RemoveKey { ref id } if view.users.key(id).is_ok_and(|key| key.owner() == owner) => {}
        UsersOrder::SetBlocked { ref name, .. } => {
            if grant.blockable_names().any(|own| canonical_name(own) == canonical_name(name)) {
                return Err(AisError::Bad(format!(
                    "{name} is one of your own names: ask another administrator"
                )));
            }
        }
        _ => as_admin()?,
    }
    let to_verify = match &order {
        UsersOrder::Withdraw { tokens, verify: true } => Some(tokens.clone()),
        _ => None,
    };
    let answer = users::carry_out(core, order, grant).await.map_err(error::of)?;
    // The revocation comes first, so that neither a typo nor an unreachable issuer keeps a leaked token alive.
    if let Some(tokens) = to_verify {
        expect_signed(core, tokens).await?;
    }
    Ok(answer.map_or_else(|| ControlResponse::new(200), |answer| json(&answer)))
}

/// Fails if one of these texts is no token of the cluster. The error has its position, because it may be nearly a secret.
async fn expect_signed(core: &ControlCore, tokens: Vec<String>) -> Result<(), AisError> {
    let (gate, all) = (core.config.gate.clone(), tokens.len());
    let wrong = super::node::on_worker(move || {
        Vec::from_iter(
            (1..).zip(&tokens).filter_map(|(at, token)| Some((at, gate.expect_signed(token).err()?))),
        )
    })
    .await?;
    let Some((at, why)) = wrong.first() else { return Ok(()) };
    Err(AisError::Bad(format!(
        "revoked {} of {all}: number {at} is no token of this cluster ({why}), so the token that you meant may still work. \
         Expected the whole token, without quotes or \"Bearer\"",
        all - wrong.len()
    )))
}

async fn add_own_key(
    core: &ControlCore,
    order: KeyOrder,
    delegation: Delegation,
    asked: &Asked<'_>,
) -> Answer {
    if order.known.is_some() {
        return Err(AisError::Forbidden("only an administrator can import a key, for a named user".into()));
    }
    let ((user, identity), now_ns) = (users::owner(&asked.grant), runtime::now_ns());
    let creator = KeyCreator {
        identity: identity.unwrap_or_default().into(),
        key: if let Principal::User { key, .. } = asked.grant.principal() {
            Some(key.to_string())
        } else {
            None
        },
        delegation: tagged::encode(&delegation).map_err(|error| AisError::Internal(error.to_string()))?,
    };
    let purpose = users::Purpose::SelfService(creator, delegation.ends(&asked.head, now_ns / 1_000_000_000));
    let key = users::add_key(core, KeyOrder { user: user.into(), ..order }, purpose, now_ns).await;
    Ok(json(&key.map_err(error::of)?))
}
