//! The proof that a caller may do one thing, and the part of it that waits for tags.

use std::sync::Arc;

use weir_types::policy::{Action, Need, Policy};
use weir_types::{Access, Bucket};

use super::Grant;
use crate::Denied;
use crate::policy::{NewTags, Truth};
use crate::rights::Touched;

/// Proof that an admitted caller may do one thing. Only a [`Grant`] makes permits. Clone a permit for work
/// that continues elsewhere for the same caller.
#[derive(Clone, Debug)]
#[must_use = "an operation takes the permit it needs"]
pub struct Permit {
    pub(super) access: Access,
    pub(super) proviso: Option<Arc<Proviso>>,
    /// Set for a write under a policy.
    pub(super) at_commit: Option<Arc<Proviso>>,
    pub(super) run: u64,
}

/// The part of a decision that waits for tags: those that an object has, or those that a write gives it.
#[derive(Debug)]
pub struct Proviso {
    pub(super) grant: Grant,
    pub(super) need: Need,
}

impl Proviso {
    /// Fails unless the operation is permitted on an object with these tags, which are form-encoded.
    pub fn check(&self, bucket: &Bucket, name: &str, tags: &str) -> Result<(), Denied> {
        let touched = Touched::Object(bucket, name);
        self.grant
            .permit(self.need, touched, self.grant.decide(self.need, touched, Some(tags)) == Truth::Yes)
            .map(drop)
    }

    /// Whether the decision may depend on the tags that the object has.
    pub fn tests_object_tags(&self, bucket: &Bucket) -> bool {
        self.grant.policy(bucket).is_some_and(Policy::tests_object_tags)
    }

    /// Fails unless the write may replace an object with the tags `old` by one with the tags `new`. `None` for `new`
    /// says that the write extends the object, which keeps its tags.
    pub fn check_write(
        &self,
        bucket: &Bucket,
        name: &str,
        old: Option<&str>,
        new: Option<&str>,
    ) -> Result<(), Denied> {
        let (mut grant, touched) = (self.grant.clone(), Touched::Object(bucket, name));
        let need = self.need.guarded(Action::PutObjectTagging, new.is_some_and(|tags| !tags.is_empty()));
        grant.set_new_tags(|| NewTags::These(new.unwrap_or_default().to_owned()));
        grant.permit(need, touched, grant.decide(need, touched, old) == Truth::Yes).map(drop)
    }
}

impl PartialEq for Permit {
    fn eq(&self, other: &Self) -> bool {
        (self.access, self.is_provisional()) == (other.access, other.is_provisional())
    }
}

impl Permit {
    /// The permitted access.
    pub fn access(&self) -> Access {
        self.access
    }

    /// See [`Grant::run`].
    pub fn run(&self) -> u64 {
        self.run
    }

    /// Whether it holds only if its [`Proviso`] is met.
    pub fn is_provisional(&self) -> bool {
        self.proviso.is_some()
    }

    /// Takes the proviso. The caller of this function must check it before anybody uses the permit.
    pub fn take_proviso(&mut self) -> Option<Arc<Proviso>> {
        self.proviso.take()
    }

    /// The check that the commit of a write must pass. A write may inherit tags that its request did not show.
    pub fn at_commit(&self) -> Option<&Proviso> {
        self.at_commit.as_deref()
    }
}
