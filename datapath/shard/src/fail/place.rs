//! The reasons why this node has no place for a name.

use weir_cluster::ClusterError;
use weir_types::{Class, Classified, Error, Reason};

use crate::there::There;

/// Why a place could not be made.
#[derive(Debug, thiserror::Error)]
pub enum PlaceError {
    /// Usually: the bucket does not exist.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The search for an unknown bucket at the origins failed.
    #[error(transparent)]
    Lookup(#[from] Error),
    /// The bucket's access mask does not allow the operation.
    #[error("the bucket's access mask does not allow this")]
    Masked,
    /// The name belongs to another node.
    #[error("the object belongs to t[{}]", .0.owner)]
    Elsewhere(Box<There>),
    /// This target owns the name, but it is marked away. Another one may take the name over.
    #[error("this target is marked offline, and its objects may fail over to another target: try again")]
    MarkedAway,
    /// This target owns the name by its view, but it has no lease, and cannot rule out a failover.
    #[error(
        "this target has lost contact with the quorum, and another target may have a newer version of the object: use another node"
    )]
    Unconfirmed,
    /// Every target is in maintenance, or there is none.
    #[error("no target is in service")]
    NoTarget,
    /// Every disk is out of service.
    #[error("no disk is in service")]
    NoDisk,
}

impl Classified for PlaceError {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::Cluster(error) => error.class(),
            Self::Lookup(error) => error.class.clone(),
            Self::Masked => Reason::Forbidden.into(),
            Self::Elsewhere(_) | Self::MarkedAway | Self::Unconfirmed | Self::NoTarget | Self::NoDisk => {
                Class::Unavailable
            }
        }
    }
}
