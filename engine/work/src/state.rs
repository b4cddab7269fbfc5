//! The state of a remote key in the cluster.

use serde::{Deserialize, Serialize};

/// What the owner of a remote key has of it. `weir_cache::resolve` determines this.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum KeyState {
    /// An acknowledged object that the origin does not have yet.
    Pending,
    /// An acknowledged deletion that the origin does not have yet.
    Deleted,
    /// A cached object with all its bytes.
    Whole,
    /// Some blocks of an object.
    Partial,
    /// A download in progress.
    Arriving,
    /// Nothing: only the origin knows whether the object exists.
    #[default]
    Unknown,
}
