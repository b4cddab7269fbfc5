//! Evaluates the policy of a session. It only takes rights away: each action needs an `Allow`, and must have no `Deny`.

use weir_types::Access;
use weir_types::policy::{Action, Need};

use crate::policy::{Case, Truth};
use crate::rights::Touched;

/// One request before the policy of its session.
pub(crate) struct Limit<'c>(pub(crate) Case<'c>);

impl Limit<'_> {
    /// Whether the policy leaves the caller an operation.
    pub(crate) fn leaves(&self, need: Need) -> Truth {
        // No action stands for the administration of the cluster, so not even `s3:*` includes it.
        if matches!(self.0.touched, Touched::Cluster) {
            return Truth::No;
        }
        let (mut unjudged, mut result) = (need.access, Truth::Yes);
        for (access, action, _) in need.parts() {
            unjudged = unjudged.without(access);
            let is_guard = access == Access(0);
            result = result.min(if is_guard { !self.denies(action) } else { self.allows(action) });
        }
        if unjudged == Access(0) { result } else { result.min(self.allows(Action::Other)) }
    }

    pub(crate) fn allows(&self, action: Action) -> Truth {
        self.0.any(true, action).min(!self.denies(action))
    }

    pub(crate) fn denies(&self, action: Action) -> Truth {
        self.0.any(false, action)
    }

    /// Whether an `Allow` may be about the bucket or one of its objects.
    pub(crate) fn names_bucket(&self) -> bool {
        let is_on = |statement, action| self.0.is_on(statement, action) != Truth::No;
        let mut allowing = self.0.policy.statements.iter().filter(|statement| statement.allows);
        allowing.any(|statement| is_on(statement, Action::GetObject) || is_on(statement, Action::ListBucket))
    }
}
