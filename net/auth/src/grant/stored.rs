//! The caller of a job, in a form from which any node can derive its present permissions.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_types::Access;
use weir_types::policy::Policies;

use crate::rights::{Rights, Ruled};
use crate::session::TokenRights;
use crate::{BodyRule, Denied, Directory, Facts, Grant, Principal, Session, TokenDigest, Trust};

/// A grant without its credential. It is a part of the cluster state, in the tagged encoding.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredGrant {
    holder: Holder,
    token: Option<TokenDigest>,
    session: Option<Session>,
    facts: Facts,
    /// The ID of the node that admitted the caller, and the part of its configuration that did.
    #[serde(default)]
    admitted_by: Option<(String, Trust)>,
}

/// The caller, and the source of its permissions.
#[derive(Debug, Serialize, Deserialize)]
enum Holder {
    Anonymous,
    Public,
    ConfiguredKey {
        id: String,
    },
    /// The serial tells the key from a later one with the same ID.
    UserKey {
        id: String,
        serial: u64,
    },
    Subject {
        name: String,
        rights: TokenRights,
    },
}

impl StoredGrant {
    /// The stored form of a request's grant.
    pub fn new(grant: &Grant, facts: Facts, users: &Directory, node: String, trust: Trust) -> Self {
        let holder = match grant.principal() {
            Principal::Anonymous => Holder::Anonymous,
            Principal::Public => Holder::Public,
            Principal::AccessKey(id) => Holder::ConfiguredKey { id: id.to_string() },
            Principal::User { key, .. } => Holder::UserKey {
                id: key.to_string(),
                serial: users.key(key).map_or(0, |known| known.key.serial),
            },
            Principal::Subject(name) => {
                Holder::Subject { name: name.to_string(), rights: TokenRights::of(grant, users) }
            }
        };
        Self {
            holder,
            token: grant.token,
            session: grant.session.as_deref().cloned(),
            facts,
            admitted_by: Some((node, trust)),
        }
    }

    /// The ID of the node that admitted the caller, and the configuration that the caller depends on.
    pub fn admitted_by(&self) -> Option<&(String, Trust)> {
        self.admitted_by.as_ref()
    }

    /// The caller's grant at the time `now`, in seconds since 1970. Fails if its user, key or token was revoked.
    /// The expiry of a token or session does not count, because these are often shorter than a job.
    pub fn renew(self, users: &Directory, policies: Arc<dyn Policies>, now: u64) -> Result<Grant, Denied> {
        if self.token.is_some_and(|token| users.has_withdrawn(&token)) {
            return Err(Denied::TokenWithdrawn);
        }
        let (principal, rights) = match self.holder {
            Holder::Anonymous => (Principal::Anonymous, Rights::Everywhere(Access::ALL)),
            Holder::Public => {
                (Principal::Public, Rights::Ruled(Arc::new(Ruled { user: Vec::new(), key: None })))
            }
            Holder::ConfiguredKey { id } => {
                (Principal::AccessKey(id.into()), Rights::Everywhere(Access::ALL))
            }
            Holder::UserKey { id, serial } => {
                let known =
                    users.key(&id).filter(|known| known.key.serial == serial).ok_or(Denied::UnknownKey)?;
                if known.key.ends.is_some_and(|end| now >= end) {
                    return Err(Denied::KeyEnded);
                }
                (Principal::User { name: known.key.user.clone(), key: id.into() }, known.rights.clone())
            }
            Holder::Subject { name, rights } => {
                let rights = rights.now(&name, self.session.as_ref(), users).ok_or(Denied::TokenWithdrawn)?;
                (Principal::Subject(name.into()), rights)
            }
        };
        let grant = Grant::new(principal, rights, BodyRule::Plain).in_session(self.session.map(Arc::new));
        Ok(grant.unless_blocked(users)?.under(policies, self.facts.at(now)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use weir_types::policy::Policy;
    use weir_types::{Bucket, Rule, tagged};

    use super::*;
    use crate::{Secret, UserKey};

    struct NoPolicies;

    impl Policies for NoPolicies {
        fn policy(&self, _: &Bucket, _: bool) -> Option<&Policy> {
            None
        }
        fn of_other_names(&self, _: &Bucket) -> Vec<&Policy> {
            Vec::new()
        }
        fn aliases(&self, _: &Bucket) -> Vec<&str> {
            Vec::new()
        }
        fn is_alias(&self, _: &Bucket) -> bool {
            false
        }
        fn any_with_policy(&self, _: &dyn Fn(&Bucket) -> bool) -> bool {
            false
        }
    }

    /// Also pins the stored names.
    fn renewed(holder: Value, now: u64) -> Result<Grant, Denied> {
        let written = json!({
            "holder": holder, "token": vec![1; 32],
            "session": {"name": "s", "identity": "", "ends": 1, "policy": null, "source_identity": "",
                "membership": {"users": [{"name": "ann", "created_ns": 0}], "is_united": true, "omitted": null}},
            "facts": {"peer": "::1", "is_secure": true, "now": 1, "is_s3": false, "unused": false, "texts": []},
            "admitted_by": ["node", {"name": "ann", "peer": "::1", "entries": [], "users": []}],
        });
        let stored: StoredGrant = tagged::decode(&tagged::encode(&written).unwrap()).unwrap();
        assert_eq!(json!(stored), written);
        let key =
            UserKey { user: "ann".into(), secret: Secret::new("s"), serial: 7, ends: Some(100), rules: None };
        let users =
            Directory::new([("ann".into(), vec![Rule::everywhere(Access::GET)])], [("K".into(), key)], []);
        stored.renew(&users, Arc::new(NoPolicies), now)
    }

    #[test]
    fn a_stored_caller_has_the_present_permissions_of_its_source() {
        let key = |id, serial| json!({"UserKey": {"id": id, "serial": serial}});
        let subject = |rights| json!({"Subject": {"name": "ann", "rights": rights}});
        for (holder, now, may_get) in [
            (json!("Anonymous"), 9, Ok(true)),
            (json!("Public"), 9, Ok(false)),
            (json!({"ConfiguredKey": {"id": "C"}}), 9, Ok(true)),
            (key("K", 7), 99, Ok(true)),
            (key("K", 7), 100, Err(Denied::KeyEnded)),
            (key("K", 6), 9, Err(Denied::UnknownKey)),
            (key("L", 7), 9, Err(Denied::UnknownKey)),
            (subject(json!({"OfUser": {"created_ns": 0}})), 9, Ok(true)),
            (subject(json!({"OfUser": {"created_ns": 5}})), 9, Err(Denied::TokenWithdrawn)),
            (subject(json!({"Everywhere": Access::PUT})), 9, Ok(false)),
            (subject(json!("United")), 9, Ok(true)),
            (subject(json!({"Listed": []})), 9, Ok(false)),
        ] {
            let got = renewed(holder.clone(), now).map(|grant| grant.require_cluster(Access::GET).is_ok());
            assert_eq!(got, may_get, "{holder}");
        }
    }
}
