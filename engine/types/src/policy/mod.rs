//! A bucket policy in the form in which it is evaluated. `weir_s3` makes it from JSON, and `weir_auth` evaluates it.
//!
//! The replicated state has these types ([`crate::tagged`]): new variants may only be added at the end.

mod action;
mod key;
mod pattern;

use core::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::Bucket;

pub use action::{Action, Actions, Need};
pub use key::Key;
pub use pattern::{Pattern, Piece};

/// The policy of one bucket, or of a session. That of a session has no text and no bucket.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Policy {
    /// The JSON as its author sent it.
    pub text: String,
    /// The name that the bucket has in the resources. It stays when the bucket is renamed.
    pub bucket: String,
    /// Its statements.
    pub statements: Vec<Statement>,
}

/// One statement of a policy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Statement {
    /// Whether it allows, or denies.
    pub allows: bool,
    /// The callers that it is about.
    pub principals: Chosen<Who>,
    /// The actions that it is about.
    pub actions: Actions,
    /// Patterns for `BUCKET` and `BUCKET/NAME`.
    pub resources: Chosen<Pattern>,
    /// It applies only if all of these hold.
    pub conditions: Vec<Condition>,
}

/// Some things, or all but these.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Chosen<T> {
    /// The things that the statement names.
    pub named: Vec<T>,
    /// Whether it is about all others (`NotPrincipal`, `NotResource`).
    pub is_inverted: bool,
}

/// A principal of a statement.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Who {
    /// `*`.
    Everybody,
    /// An account. The cluster is the only one.
    Account,
    /// A user, the subject of a token, or a key of the configuration file.
    Named(String),
}

/// One condition of a statement.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Condition {
    /// The fact that is tested.
    pub key: Key,
    /// The test for one value of the fact.
    pub test: Test,
    /// Whether a value must fail the test.
    pub is_negated: bool,
    /// Whether each value of the fact must pass (`ForAllValues`). Otherwise one is enough.
    pub of_all: bool,
    /// The result if the request does not have the fact.
    pub if_absent: bool,
}

/// A test that passes if one of its values fits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Test {
    /// The value matches a pattern.
    Matches(Vec<Pattern>),
    /// The value in lower case is one of these.
    InLowerCase(Vec<String>),
    /// The value is a number within one of these bounds, which are included.
    Within(Vec<(i64, i64)>),
    /// The value is an address in one of these networks: an address, and the length of its prefix in bits.
    InNetwork(Vec<(IpAddr, u8)>),
    /// Every value gets this result (`Null`).
    Always(bool),
}

/// The policies of all buckets at one time.
pub trait Policies: Send + Sync {
    /// The policy that judges a caller in a bucket. `is_public` says that the caller has no credential.
    fn policy(&self, bucket: &Bucket, is_public: bool) -> Option<&Policy>;

    /// The policies of the other names that the bucket's objects [may have](Bucket::may_be_same). Only their denials count.
    fn of_other_names(&self, bucket: &Bucket) -> Vec<&Policy>;

    /// The names of the `ais://` buckets whose `backend_bck` may be this bucket.
    fn aliases(&self, bucket: &Bucket) -> Vec<&str>;

    /// Whether the bucket has a `backend_bck`.
    fn is_alias(&self, bucket: &Bucket) -> bool;

    /// Whether a bucket with a policy passes a test.
    fn any_with_policy(&self, test: &dyn Fn(&Bucket) -> bool) -> bool;

    /// When the user with this name was created, in nanoseconds since 1970.
    fn user_created_ns(&self, _name: &str) -> Option<u64> {
        None
    }
}

impl Statement {
    /// Whether this name takes something from a caller: a `Deny` names it, or an `Allow` excludes it.
    pub fn restricts(&self, user: &str) -> bool {
        let matches = |test: &Test| match test {
            Test::Matches(patterns) => patterns.iter().any(|pattern| pattern.matches(user, Some(user))),
            Test::InLowerCase(texts) => texts.contains(&user.to_lowercase()),
            _ => false,
        };
        self.restricted_principals().any(|name| name == user) || self.restricting_tests().any(matches)
    }

    fn restricted_principals(&self) -> impl Iterator<Item = &str> {
        let named = self.principals.named.iter().filter(|_| self.allows == self.principals.is_inverted);
        named.filter_map(|who| if let Who::Named(name) = who { Some(name.as_str()) } else { None })
    }

    fn restricting_tests(&self) -> impl Iterator<Item = &Test> {
        let on_names = self.conditions.iter().filter(|condition| condition.key == Key::UserName);
        on_names.filter(|condition| condition.is_negated == self.allows).map(|condition| &condition.test)
    }
}

impl Test {
    /// Whether it may match one of the texts for which `is_possible` holds.
    pub fn may_match(&self, is_possible: &dyn Fn(&str) -> bool) -> bool {
        match self {
            Self::Matches(patterns) => patterns.iter().any(|pattern| pattern.fixed().is_none_or(is_possible)),
            Self::InLowerCase(_) => true,
            Self::Within(_) | Self::InNetwork(_) | Self::Always(_) => false,
        }
    }
}

impl Policy {
    /// The facts that its conditions test.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.statements.iter().flat_map(|statement| &statement.conditions).map(|condition| &condition.key)
    }

    /// The names of the header fields and query parameters that its conditions test.
    pub fn tested(&self) -> impl Iterator<Item = &String> {
        self.keys().filter_map(|key| match key {
            Key::Field(name) | Key::S3Field(name) | Key::Parameter(name) => Some(name),
            _ => None,
        })
    }

    /// Whether a decision may depend on the tags that an object has.
    pub fn tests_object_tags(&self) -> bool {
        self.keys().any(|key| matches!(key, Key::ObjectTag(_)))
    }

    /// Whether it allows something to everybody, without a limit to fixed networks or users (S3, "The meaning of public").
    pub fn is_public(&self) -> bool {
        self.statements.iter().any(|statement| {
            statement.allows
                && statement.principals.named.contains(&Who::Everybody)
                && !statement.conditions.iter().any(Condition::limits_callers)
        })
    }
}

impl Condition {
    fn limits_callers(&self) -> bool {
        let is_narrow = |(address, bits): &(IpAddr, u8)| *bits >= if address.is_ipv4() { 8 } else { 32 };
        match (&self.key, &self.test) {
            _ if self.is_negated => false,
            (Key::SourceIp, Test::InNetwork(networks)) => networks.iter().all(is_narrow),
            (Key::UserName, Test::Matches(names)) => !self.if_absent && names.iter().all(Pattern::is_fixed),
            _ => false,
        }
    }
}
