//! The names of a caller: its own, and those of the users that its OIDC token maps to.

use std::iter::once;

use super::Grant;
use crate::membership::Membership;
use crate::{Denied, Directory};

impl Grant {
    /// Every name whose denials and limits bind the caller, once. Its own name is the first.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        once(self.principal.name()).chain(self.other_names(true))
    }

    /// The other users whose permissions the caller has.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.other_names(false)
    }

    fn other_names(&self, restricts: bool) -> impl Iterator<Item = &str> {
        let names = self.membership().into_iter().flat_map(move |membership| membership.names(restricts));
        names.filter(|name| *name != self.principal.name())
    }

    /// The names under which an administrator can block the caller: [`Self::names`], and its OIDC subject.
    pub fn blockable_names(&self) -> impl Iterator<Item = &str> {
        let subject = self.session.iter().filter_map(|session| Some(session.subject_and_issuer()?.0));
        self.names().chain(subject)
    }

    pub(crate) fn unless_blocked(self, users: &Directory) -> Result<Self, Denied> {
        users.expect_unblocked(self.blockable_names())?;
        Ok(self)
    }

    pub(crate) fn membership(&self) -> Option<&Membership> {
        self.session.as_ref().map(|session| &session.membership)
    }

    /// Whether the caller is a person with the united permissions of its users.
    pub(crate) fn is_person(&self) -> bool {
        self.membership().is_some_and(|membership| membership.is_united)
    }
}
