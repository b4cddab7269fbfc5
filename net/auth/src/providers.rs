//! Identity providers: issuers whose tokens say who the caller is, and give no right by themselves. The configuration
//! maps their claims to users of the cluster.

mod mapping;

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use weir_types::limits::PERSON_NAME_BYTES_MAX;

use crate::gate::trust::Entry;
use crate::membership::{Membership, Omitted};
use crate::{Denied, Directory};
pub use mapping::Mapping;
use mapping::{ANY, Comparison, EMAIL, flag, is_email_verified, nested, text};

/// An identity provider.
#[derive(Clone, Default, Debug)]
pub struct Provider {
    /// The value of `iss` in its tokens.
    pub issuer: String,
    /// A token must have one of these values as `aud`.
    pub audiences: Vec<String>,
    /// The claim that names a person, who gets the permissions of all matching users. Without it, a token acts as the
    /// first matching user.
    pub person: Option<String>,
    /// The mappings from claims to users.
    pub users: Vec<Mapping>,
}

/// A mapping that matches a token, and its user.
type Match<'p> = (&'p Mapping, String);

impl Provider {
    /// The mappings that can lead to this user.
    pub(crate) fn entries(&self, user: &str) -> impl Iterator<Item = Entry> {
        let mappings = self.users.iter().filter(move |mapping| mapping.user == user || mapping.user == ANY);
        mappings.cloned().map(|Mapping { claim, is, and, .. }| Entry::Mapping {
            issuer: self.issuer.clone(),
            claim,
            is: and.iter().fold(is, |all, (claim, value)| format!("{all} and {claim} = {value}")),
        })
    }

    /// The caller's name and further users, by the claims of a verified token. `None` if no existing user matches.
    pub(crate) fn identify(
        &self,
        claims: &Map<String, Value>,
        role: Option<&str>,
        directory: &Directory,
    ) -> Result<Option<(String, Membership)>, Denied> {
        let exists = |user: &String| directory.user(user).is_some();
        let binds = |found: &Match<'_>| self.is_trusted(found, claims);
        let names = |comparison| self.matches(claims, comparison).filter(binds).map(|(_, user)| user);
        let mut users = BTreeSet::from_iter(names(Comparison::Normalized));
        let name = match &self.person {
            Some(claim) => {
                self.expect_complete(claims)?;
                Some(person(claims, claim)?).filter(|_| users.iter().any(exists))
            }
            None => {
                let exact = BTreeSet::from_iter(names(Comparison::Exact));
                let chosen = role.filter(|_| directory.has_role_choice).and_then(|role| exact.get(role));
                // An untrusted first match must not uncover a later one, which may have more permissions.
                let first = || exact.get(&self.first_user(claims, directory)?);
                let name = chosen.filter(|user| exists(user)).or_else(first).cloned();
                users.extend(exact);
                name
            }
        };
        let Some(name) = name else { return Ok(None) };
        let Some(claim) = &self.person else {
            return Ok(Some((name, self.restricting(users, claims, directory)?)));
        };
        // Administrators copy an address from the provider, with its capital letters.
        let spelling = nested(claims, claim).and_then(text);
        let alias = spelling.filter(|spelling| *spelling != name && !users.contains(spelling));
        Ok(Some((name, Membership::new(users, alias, true, directory)?)))
    }

    /// The membership without `person`. Release 0.4.0 accepts a token with any number of groups, and one whose provider
    /// has left them out. So these are not refused, but count as members of each group that they may have.
    fn restricting(
        &self,
        mut names: BTreeSet<String>,
        claims: &Map<String, Value>,
        directory: &Directory,
    ) -> Result<Membership, Denied> {
        let mut omitted = None;
        for mapping in self.users.iter().filter(|mapping| mapping.omitted_claim(claims).is_some()) {
            if mapping.user == ANY {
                omitted = Some(Omitted::default());
            } else {
                names.insert(mapping.user.clone());
            }
        }
        let is_used = |name: &String| {
            directory.user(name).is_some()
                || directory.expect_unblocked(std::iter::once(name.as_str())).is_err()
        };
        let mut membership = Membership::new(names.clone(), None, false, directory).or_else(|_| {
            omitted.get_or_insert_with(|| Omitted::unused_in(directory));
            Membership::new(names.into_iter().filter(is_used), None, false, directory)
        })?;
        membership.omitted = omitted;
        Ok(membership)
    }

    fn matches(
        &self,
        claims: &Map<String, Value>,
        comparison: Comparison,
    ) -> impl Iterator<Item = Match<'_>> {
        self.users.iter().flat_map(move |mapping| {
            mapping.users(claims, comparison).into_iter().map(move |user| (mapping, user))
        })
    }

    /// The user that release 0.4.0 chooses.
    fn first_user(&self, claims: &Map<String, Value>, directory: &Directory) -> Option<String> {
        let counts = |(mapping, user): &Match<'_>| {
            (mapping.claim != EMAIL || flag(claims, "email_verified") != Some(false))
                && directory.user(user).is_some()
        };
        self.matches(claims, Comparison::Exact).find(counts).map(|(_, user)| user)
    }

    /// False for an unverified address, and for a person whose name is that of a group's user.
    fn is_trusted(&self, (mapping, user): &Match<'_>, claims: &Map<String, Value>) -> bool {
        let is_group = || self.users.iter().any(|other| other.user == *user && !other.is_personal());
        let is_verified =
            mapping.claim != EMAIL || is_email_verified(claims).unwrap_or(self.person.is_none());
        is_verified && !(mapping.user == ANY && mapping.is_personal() && is_group())
    }

    /// Fails if the token only refers to a mapped claim. One of the missing groups could have a denial.
    fn expect_complete(&self, claims: &Map<String, Value>) -> Result<(), Denied> {
        match self.users.iter().find_map(|mapping| mapping.omitted_claim(claims)) {
            Some(claim) => Err(Denied::Identity(format!(
                "the provider left the claim {claim} out of the token: let it send only the groups of this application"
            ))),
            None => Ok(()),
        }
    }
}

/// The person's name in a claim.
fn person(claims: &Map<String, Value>, claim: &str) -> Result<String, Denied> {
    let is_name = |name: &String| {
        (1..=PERSON_NAME_BYTES_MAX).contains(&name.len())
            && !name.contains(|c: char| c.is_control() || c == '*')
    };
    match nested(claims, claim).and_then(text).filter(is_name) {
        None => Err(Denied::Identity(format!("expected the person's name in the token's claim {claim}"))),
        Some(name) if claim != EMAIL => Ok(crate::canonical_name(&name).into_owned()),
        Some(address) if is_email_verified(claims) == Some(true) => Ok(address.to_ascii_lowercase()),
        Some(_) => Err(Denied::Identity(
            "expected a verified address: email_verified or xms_edov must be true".into(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn directory() -> Directory {
        Directory::new(["trainer", "ann", "team", "root"].map(|name| (name.into(), Vec::new())), [], [])
    }

    fn provider(person: Option<&str>, users: Value) -> Provider {
        Provider {
            person: person.map(Into::into),
            users: serde_json::from_value(users).unwrap(),
            ..Provider::default()
        }
    }

    #[test]
    fn a_person_has_every_user_whose_claims_all_match() {
        let users = json!([
            { "claim": "email", "is": "*@example.org", "user": "*" },
            { "claim": "groups", "is": "7", "user": "team" },
            { "claim": "repository", "is": "lab/*", "and": { "workflow": "train", "protected": true }, "user": "trainer" },
        ]);
        let provider = provider(Some("sub"), users);
        for (mut claims, expected) in [
            (json!({ "email": "Ann@Example.org", "email_verified": true, "groups": [7] }), "ann team"),
            (json!({ "email": "ann@example.org", "xms_edov": true }), "ann"),
            (json!({ "email": "ann@example.org", "xms_edov": false, "email_verified": true }), ""),
            (json!({ "email": "ann@example.org" }), ""),
            (json!({ "email": "team@example.org", "email_verified": true }), ""),
            (json!({ "email": "ann@example.org", "xms_edov": true, "_claim_names": { "groups": "a" } }), ""),
            (json!({ "repository": "lab/a", "workflow": "train", "protected": "true" }), "trainer"),
            (json!({ "repository": "lab/a", "workflow": "other", "protected": true }), ""),
            (json!({ "repository": "lab/a", "workflow": "train" }), ""),
        ] {
            claims["sub"] = "4711".into();
            let found = provider.identify(claims.as_object().unwrap(), None, &directory());
            let (_, membership) = found.ok().flatten().unwrap_or_default();
            assert_eq!(Vec::from_iter(membership.names(false)).join(" "), expected, "{claims}");
        }
    }

    #[test]
    fn a_role_chooses_a_later_match_only_in_a_new_cluster() {
        let provider = provider(None, json!([{ "claim": "groups", "is": "*", "user": "*" }]));
        let claims = json!({ "groups": ["team", "root"] });
        for (is_new, role, expected) in
            [(true, "root", "root"), (true, "ann", "team"), (false, "root", "team")]
        {
            let found = provider.identify(
                claims.as_object().unwrap(),
                Some(role),
                &directory().with_role_choice(is_new),
            );
            let (name, membership) = found.unwrap().unwrap();
            assert_eq!(
                (&*name, membership.names(false).count(), membership.names(true).count()),
                (expected, 0, 2)
            );
        }
    }

    #[test]
    fn the_first_mapping_to_an_existing_user_decides() {
        let users = json!([
            { "is": "system:serviceaccount:ml:*", "user": "trainer" },
            { "claim": "email", "is": "*@example.org", "user": "*" },
            { "claim": "groups", "is": "vision", "user": "team" },
            { "claim": "realm_access.roles", "is": "ops", "user": "root" },
            { "claim": "kubernetes.io.namespace", "is": "ops", "user": "root" },
            { "claim": "https://a.example/role", "is": "ops", "user": "root" },
        ]);
        let provider = provider(None, users);
        for (claims, expected) in [
            (json!({ "sub": "system:serviceaccount:ml:default" }), Some("trainer")),
            (json!({ "sub": "system:serviceaccount:ml2:default" }), None),
            (json!({ "sub": "root" }), None),
            (json!({ "email": "ann@example.org", "groups": ["vision"] }), Some("ann")),
            (json!({ "email": "ann@example.org", "email_verified": "true" }), Some("ann")),
            (json!({ "email": "ann@example.org", "email_verified": false }), None),
            (json!({ "email": "ann@example.org", "email_verified": "false" }), None),
            (json!({ "email": "ann@example.org.example.com" }), None),
            (json!({ "email": "new@example.org", "groups": [7, "speech", "vision"] }), Some("team")),
            (json!({ "email": "ann@example.org", "xms_edov": false, "groups": ["vision"] }), None),
            (json!({ "email": "ann@Example.org" }), None),
            (json!({ "email": "team@example.org" }), None),
            (json!({ "groups": "Vision" }), None),
            (json!({ "realm_access": { "roles": ["ops"] } }), Some("root")),
            (json!({ "kubernetes.io": { "namespace": "ops" } }), Some("root")),
            (json!({ "https://a.example/role": "ops" }), Some("root")),
        ] {
            let found = provider.identify(claims.as_object().unwrap(), None, &directory()).unwrap();
            assert_eq!(found.map(|(name, _)| name).as_deref(), expected, "{claims}");
        }
    }
}
