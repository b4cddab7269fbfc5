//! The users that a person's token maps to (docs/decisions/0110-identity.md). Sessions, redirects and jobs carry only
//! their names, and each node looks up their present permissions.

use serde::{Deserialize, Serialize};
use weir_types::Rule;
use weir_types::limits::MEMBERSHIP_BYTES_MAX;
use weir_types::policy::Policies;

use crate::{Denied, Directory};

/// The further names of a caller. A denial for any of them holds.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Membership {
    users: Vec<MappedUser>,
    /// Whether the caller is a person with the permissions of all these users. Otherwise it is one user.
    pub(crate) is_united: bool,
    #[serde(default)]
    pub(crate) omitted: Option<Omitted>,
}

/// Stands for further names that are too many to carry. A denial that could mean one of them holds.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Omitted {
    /// None of them is a user that was created before this time, in nanoseconds since 1970.
    users_before_ns: u64,
    /// None of them is among the blocked names with this digest.
    blocked: u64,
}

impl Omitted {
    /// For names that are neither users nor blocked at present. The default stands for any names.
    pub(crate) fn unused_in(directory: &Directory) -> Self {
        Self { users_before_ns: directory.last_created_ns + 1, blocked: directory.blocked_digest }
    }

    pub(crate) fn may_include(self, name: &str, policies: &dyn Policies) -> bool {
        policies.user_created_ns(name).is_none_or(|created| created >= self.users_before_ns)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct MappedUser {
    name: String,
    /// Tells the user from a later one with the same name. `None` if no user had the name, which then grants nothing.
    created_ns: Option<u64>,
}

impl Membership {
    /// An `alias` grants nothing. Fails if the names are too many, because leaving one out could pass its denial.
    pub(crate) fn new(
        names: impl IntoIterator<Item = String>,
        alias: Option<String>,
        is_united: bool,
        directory: &Directory,
    ) -> Result<Self, Denied> {
        let mapped = names.into_iter().map(|name| MappedUser { created_ns: directory.creation(&name), name });
        let users = Vec::from_iter(mapped.chain(alias.map(|name| MappedUser { name, created_ns: None })));
        match postcard::to_stdvec(&users) {
            Ok(bytes) if bytes.len() <= MEMBERSHIP_BYTES_MAX => Ok(Self { users, is_united, omitted: None }),
            _ => Err(Denied::Identity(format!(
                "the token maps to {} users, which exceed {MEMBERSHIP_BYTES_MAX} bytes: map fewer groups",
                users.len()
            ))),
        }
    }

    /// All names if `restricts`, and otherwise only those that grant permissions.
    pub(crate) fn names(&self, restricts: bool) -> impl Iterator<Item = &str> {
        let counts = move |user: &&MappedUser| restricts || self.is_united && user.created_ns.is_some();
        self.users.iter().filter(counts).map(|user| user.name.as_str())
    }

    /// Fails if one of the users was removed, if an omitted name may be blocked, or if policies would mistake
    /// the person `caller` for a user.
    pub(crate) fn check(&self, caller: &str, directory: &Directory) -> Result<(), Denied> {
        let is_removed = |user: &MappedUser| {
            user.created_ns.is_some() && user.created_ns != directory.creation(&user.name)
        };
        if self.users.iter().any(is_removed) {
            return Err(Denied::TokenWithdrawn);
        }
        if self.omitted.is_some_and(|omitted| omitted.blocked != directory.blocked_digest) {
            return Err(Denied::Identity("the token has too many groups to rule out a blocked one: log in again, or let the provider send fewer".into()));
        }
        if self.is_united && directory.user(caller).is_some() && !self.names(true).any(|name| name == caller)
        {
            return Err(Denied::Identity(format!(
                "the person {caller} has the name of a user: map the person to that user in auth.providers, or remove the user"
            )));
        }
        Ok(())
    }

    /// The rules of all users that grant permissions.
    pub(crate) fn rules(&self, directory: &Directory) -> Vec<Rule> {
        self.names(false).flat_map(|name| directory.rules(name)).cloned().collect()
    }
}
