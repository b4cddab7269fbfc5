//! Evaluates the policy of a bucket for one caller, in the order of AWS. A denial wins. Otherwise the caller's own rules
//! or the policy must allow.
//!
//! An operation may touch many names, and some facts are known only later. So the result has three values. An
//! operation is permitted only if the result is the same for all its names, whatever those facts are.

mod condition;
mod facts;
mod step;

use std::ops::Not;

use weir_types::Access;
use weir_types::policy::{Action, Need, Pattern, Policies, Policy, Statement, Who};

use crate::Principal;
use crate::membership::{Membership, Omitted};
use crate::rights::{Rights, Touched};

pub(crate) use condition::Tested;
pub use facts::Facts;
pub use step::{NewTags, Step};

/// The result of a test. `min` is "and", and `max` is "or".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Truth {
    No,
    /// It depends on the name, or on a fact that is not known.
    Maybe,
    Yes,
}

impl From<bool> for Truth {
    fn from(holds: bool) -> Self {
        if holds { Self::Yes } else { Self::No }
    }
}

impl Not for Truth {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::No => Self::Yes,
            Self::Maybe => Self::Maybe,
            Self::Yes => Self::No,
        }
    }
}

/// One request before one policy.
pub(crate) struct Case<'c> {
    pub(crate) policy: &'c Policy,
    pub(crate) caller: &'c Principal,
    pub(crate) membership: Option<&'c Membership>,
    pub(crate) policies: &'c dyn Policies,
    pub(crate) rights: &'c Rights,
    pub(crate) facts: &'c Facts,
    pub(crate) tested: &'c Tested,
    pub(crate) step: Step,
    pub(crate) new_tags: &'c NewTags,
    /// The names that the request touches.
    pub(crate) touched: Touched<'c>,
    /// Further names of their bucket. A resource under any name of a bucket holds under all of them.
    pub(crate) aliases: &'c [&'c str],
    /// The tags of the object, form-encoded, if they are known.
    pub(crate) object_tags: Option<&'c str>,
}

impl Case<'_> {
    /// Whether the caller may do it. `own` is the access that its rules give.
    pub(crate) fn decide(&self, need: Need, own: Access) -> Truth {
        let mut unjudged = need.access;
        let mut result = Truth::Yes;
        for (access, action, can_be_given) in need.parts() {
            unjudged = unjudged.without(access);
            let allowed = match own.allows(access) {
                true => Truth::Yes,
                false if can_be_given && self.rights.ceiling(self.touched).allows(access) => {
                    self.any(true, action)
                }
                false => Truth::No,
            };
            let denied = if action.mends_policy() && self.is_administrator() {
                Truth::No
            } else {
                self.any(false, action)
            };
            result = result.min(allowed).min(!denied);
        }
        result.min(own.allows(unjudged).into())
    }

    fn is_administrator(&self) -> bool {
        self.rights.access(Touched::Cluster).allows(Access::ADMIN)
    }

    /// The caller's name, if it has a credential.
    fn user(&self) -> Option<&str> {
        (!matches!(self.caller, Principal::Anonymous | Principal::Public)).then(|| self.caller.name())
    }

    /// The caller's names for one test. If a match `restricts` the caller, they include names that grant it nothing.
    fn users(&self, restricts: bool) -> impl Iterator<Item = Option<&str>> {
        let others = self.membership.into_iter().flat_map(move |membership| membership.names(restricts));
        std::iter::once(self.user()).chain(others.map(Some))
    }

    /// The caller's names that [`Self::users`] lacks.
    fn omitted(&self, restricts: bool) -> Option<Omitted> {
        self.membership?.omitted.filter(|_| restricts)
    }

    /// Whether a statement with this effect applies.
    pub(crate) fn any(&self, allows: bool, action: Action) -> Truth {
        let is_about = |statement: &&Statement| {
            statement.allows == allows && statement.actions.has(action) && self.is_named(statement)
        };
        let applies = |statement: &Statement| {
            let and = |so_far: Truth, condition| match so_far {
                Truth::No => Truth::No,
                _ => so_far.min(self.holds(condition, allows, action)),
            };
            statement.conditions.iter().fold(self.is_on(statement, action), and)
        };
        self.policy.statements.iter().filter(is_about).map(applies).max().unwrap_or(Truth::No)
    }

    fn is_named(&self, statement: &Statement) -> bool {
        let principals = &statement.principals;
        let is_caller = |who: &Who| match who {
            Who::Everybody => true,
            Who::Named(name) => {
                let restricts = statement.allows == principals.is_inverted;
                self.users(restricts).any(|user| user == Some(name))
                    || self.omitted(restricts).is_some_and(|omitted| omitted.may_include(name, self.policies))
            }
            // As in AWS: a denial of the account binds all its users, but a leave for it does not reach them.
            Who::Account if !statement.allows && !principals.is_inverted => *self.caller != Principal::Public,
            Who::Account => self.is_administrator(),
        };
        principals.named.iter().any(is_caller) != principals.is_inverted
    }

    /// Whether the statement's resources are those of the request.
    pub(crate) fn is_on(&self, statement: &Statement, action: Action) -> Truth {
        // The policy of a session is about many buckets.
        let bucket = match self.policy.bucket.as_str() {
            "" => self.touched.bucket().map_or("", |bucket| bucket.name.as_str()),
            own => own,
        };
        let matches = |bucket| self.matches(statement, action, bucket);
        let named = self.aliases.iter().copied().map(matches).fold(matches(bucket), Truth::max);
        if statement.resources.is_inverted { !named } else { named }
    }

    /// Whether a pattern of the statement matches the request under one name of its bucket.
    fn matches(&self, statement: &Statement, action: Action, bucket: &str) -> Truth {
        let (resource, is_prefix) = match self.touched {
            _ if !action.is_on_objects() => (bucket.to_owned(), false),
            Touched::Object(_, name) => (format!("{bucket}/{name}"), false),
            Touched::Names(_, prefix) => (format!("{bucket}/{prefix}"), true),
            Touched::Some(_) | Touched::Cluster => (format!("{bucket}/"), true),
        };
        let fits = |pattern: &Pattern, user| match is_prefix {
            false => pattern.matches(&resource, user).into(),
            true if pattern.covers(&resource, user) => Truth::Yes,
            true => Truth::Maybe.min(pattern.may_match_below(&resource, user).into()),
        };
        let users = self.users(statement.allows == statement.resources.is_inverted);
        let best = |user| statement.resources.named.iter().map(|pattern| fits(pattern, user)).max();
        users.filter_map(best).max().unwrap_or(Truth::No)
    }
}
