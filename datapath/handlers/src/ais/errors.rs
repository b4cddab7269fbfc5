//! Turns failures into refusals of AIS requests.

use weir_ais::AisError;
use weir_shard::Failure;
use weir_shard::http::body::BodyError;
use weir_types::{Bucket, ObjectName};

/// A refused AIS request.
pub(crate) type Refusal = crate::refusal::Refusal<AisError>;

impl From<AisError> for Refusal {
    fn from(error: AisError) -> Self {
        Self::Answer(error, false)
    }
}

/// For failures that are not about one object. The others go through [`about`].
impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self::of(failure, of_body, AisError::of)
    }
}

/// Turns a failure about one object into an error. The messages of AIS name the object.
pub(crate) fn about(failure: Failure, node: &str, bucket: &Bucket, object: &ObjectName) -> Refusal {
    Refusal::of(failure, of_body, |error| AisError::about(error, node, bucket, object))
}

fn of_body(error: BodyError) -> AisError {
    match error {
        BodyError::Http(error) => AisError::Http(error),
        other => AisError::Bad(other.to_string()),
    }
}
