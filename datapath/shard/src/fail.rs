//! Failures of object operations, before they are turned into errors of the AIS or S3 API.

mod place;
mod transport;

use weir_conn::ConnError;
use weir_disks::CommitError;
use weir_etl::EtlError;
use weir_origin::OriginError;
use weir_store::{FlightError, StoreError};
use weir_types::{Class, Classified, Error, RangeError, Reason};

use crate::records::note;

pub use place::PlaceError;
pub use transport::{BodyError, LinkError};

/// A failure of an object operation.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The connection is closed, so there is nobody to answer.
    #[error(transparent)]
    Conn(#[from] ConnError),
    /// The body could not be read.
    #[error("{0}")]
    Body(BodyError),
    /// No `Place` can be made for the object on this node: for instance, its bucket does not exist.
    #[error(transparent)]
    Place(#[from] PlaceError),
    /// The store refused or failed.
    #[error(transparent)]
    Store(StoreError),
    /// The object's disk is too full for clients' writes.
    #[error("{0}")]
    Full(String),
    /// A queue is full: retry later.
    #[error("{0}")]
    Overloaded(&'static str),
    /// The origin refused or failed.
    #[error(transparent)]
    Origin(#[from] OriginError),
    /// The range cannot be served.
    #[error(transparent)]
    Range(#[from] RangeError),
    /// The request needs a newer view of the cluster than this node has, and the node did not catch up in
    /// time.
    #[error("this node has not caught up with the cluster yet")]
    Behind,
    /// The owner of the name did not answer.
    #[error("{node}: {error}")]
    Peer {
        /// Which node.
        node: String,
        /// Why.
        error: LinkError,
    },
    /// Another target was asked for the object, but no longer has it.
    #[error("the object is on its way to its owner: try again")]
    NotHeld,
    /// A file of this host that cannot be turned into an object.
    #[error("{0}")]
    NotPromoted(String),
    /// A transformer refused the object, or died.
    #[error(transparent)]
    Transform(#[from] EtlError),
    /// Not supported for remote buckets.
    #[error("{0}")]
    Unsupported(&'static str),
    /// Any other failure. Callers see only its class.
    #[error(transparent)]
    Other(#[from] Error),
}

impl From<BodyError> for Failure {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Conn(error) => Self::Conn(error),
            other => Self::Body(other),
        }
    }
}

impl From<CommitError> for Failure {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Overloaded => Self::Overloaded("the disk's queue of changes is full"),
            CommitError::Stopped => Self::Overloaded("the node is stopping"),
            CommitError::Store(error) => error.into(),
        }
    }
}

/// An origin's error becomes [`Failure::Origin`], even if it reached this request through a shared download.
impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        let origin = match &error {
            StoreError::Flight(flight) => flight.origin::<OriginError>().cloned(),
            _ => None,
        };
        origin.map_or(Self::Store(error), Self::Origin)
    }
}

impl From<FlightError> for Failure {
    fn from(error: FlightError) -> Self {
        StoreError::Flight(error).into()
    }
}

impl Failure {
    /// Logs an answer that was cut short. If the client disconnected, this is only a debug message: people
    /// interrupt downloads.
    pub fn log_cut(&self, request: &str) {
        let code = if matches!(self, Self::Conn(_)) { note::CLIENT_GONE } else { note::BODY_CUT };
        note::error(code, &self.to_string());
        match self {
            Self::Conn(error @ ConnError::Stalled(_)) => {
                crate::metrics::STALLED_ANSWERS.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                tracing::info!(
                    request,
                    "a response was aborted, because its client stopped reading: {error}"
                );
            }
            Self::Conn(error) => tracing::debug!(request, "the client disconnected: {error}"),
            error => tracing::warn!(request, "body cut short: {error}"),
        }
    }

    /// Whether the condition of a change was false.
    pub fn is_unmet(&self) -> bool {
        matches!(self.class(), Class::Refused(Reason::Precondition(_)))
            || matches!(self, Self::Origin(OriginError::Changed { .. }))
    }

    /// Whether the failure means that the object does not exist.
    pub fn is_not_found(&self) -> bool {
        match self {
            Self::Store(StoreError::Flight(FlightError::NotFound)) => true,
            Self::Store(error) => error.is_not_found(),
            Self::Origin(error) => matches!(error, OriginError::NotFound { .. }),
            _ => false,
        }
    }
}

impl Classified for Failure {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::Place(error) => error.class(),
            Self::Store(error) => error.class(),
            Self::Origin(error) => error.class(),
            Self::Transform(error) => error.class(),
            Self::Peer { error, .. } => error.class(),
            Self::Other(error) => error.class.clone(),
            Self::Conn(_) | Self::Behind | Self::NotHeld => Class::Unavailable,
            Self::Overloaded(_) => Class::Busy,
            Self::Full(_) => Class::NoSpace,
            Self::Body(_) | Self::NotPromoted(_) => Reason::Invalid.into(),
            Self::Range(error) => Reason::Range(*error).into(),
            Self::Unsupported(_) => Reason::Unsupported.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_that_came_through_a_flight_is_the_origins() {
        let refused = OriginError::Denied {
            place: "s3://b/o at http://h".into(),
            status: 403,
            code: "InvalidObjectState".into(),
            got: "InvalidObjectState: archived".into(),
        };
        let flight = FlightError::of_origin(refused.clone());
        for failure in [Failure::from(flight.clone()), Failure::from(StoreError::Flight(flight.clone()))] {
            assert!(matches!(&failure, Failure::Origin(error) if *error == refused), "{failure:?}");
        }
        let committed = CommitError::Store(StoreError::Flight(flight));
        assert!(matches!(Failure::from(committed), Failure::Origin(_)));
        assert!(matches!(Failure::from(FlightError::NoSpace), Failure::Store(StoreError::Flight(_))));
    }
}
