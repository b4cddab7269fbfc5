//! The kinds of callers.

use std::sync::Arc;

/// The caller that a grant belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Principal {
    /// A caller on this host, while no credential is configured.
    Anonymous,
    /// The holder of this access key of the configuration file.
    AccessKey(Arc<str>),
    /// The subject of a token, or the user of a trusted network.
    Subject(Arc<str>),
    /// A user of the cluster.
    User {
        /// Name of the user.
        name: Arc<str>,
        /// ID of the access key that signed the request.
        key: Arc<str>,
    },
    /// A caller without a credential at a node that demands one. It has only the rights that policies give everybody.
    Public,
}

impl Principal {
    /// The caller as the subject of a sentence.
    pub(crate) fn in_messages(&self) -> String {
        match self {
            Self::Anonymous | Self::Public => "a caller without a credential".into(),
            Self::AccessKey(id) => format!("the key {id}"),
            Self::Subject(name) => format!("the token of {name}"),
            Self::User { name, .. } => format!("the user {name}"),
        }
    }

    /// The caller's name. Empty for anonymous callers, and `*` for public ones.
    pub fn name(&self) -> &str {
        match self {
            Self::Anonymous => "",
            Self::Public => "*",
            Self::AccessKey(name) | Self::Subject(name) | Self::User { name, .. } => name,
        }
    }
}
