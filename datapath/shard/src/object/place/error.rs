//! The reasons why this node has no place for a name.

use weir_cluster::ClusterError;

use super::There;

/// Why a place could not be made.
#[derive(Debug, thiserror::Error)]
pub enum PlaceError {
    /// Usually: the bucket does not exist.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The bucket's origin did not answer.
    #[error("{0}")]
    Origin(String),
    /// The origin refuses to show the bucket, or this node must not contact it.
    #[error("{0}")]
    Denied(String),
    /// The bucket's access mask does not allow the operation.
    #[error("the bucket's access mask does not allow this")]
    Masked,
    /// The name belongs to another node.
    #[error("the name belongs to t[{}]", .0.owner)]
    Elsewhere(Box<There>),
    /// This target owns the name, but it is marked away. Another one may take the name over.
    #[error("this target is marked away, and another one may take its names over: try again")]
    MarkedAway,
    /// Every target is in maintenance, or there is none.
    #[error("no target is in service")]
    NoTarget,
    /// Every disk is out of service.
    #[error("no disk is in service")]
    NoDisk,
}
