//! The version of the cluster state and of the messages between nodes.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A cluster's format. Every member supports it, and only a finalization raises it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Format(pub u32);

impl Format {
    /// Releases up to 0.4.0: fields are identified by their position.
    pub const POSITIONAL: Self = Self(1);
    /// Release 0.5.0: fields are identified by their names ([`weir_types::tagged`]).
    pub const TAGGED: Self = Self(2);
    /// The format of every cluster that serves, since release 0.6.0.
    pub const NEWEST: Self = Self(3);
}

/// The format of a state or node that names none.
impl Default for Format {
    fn default() -> Self {
        Self::POSITIONAL
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
