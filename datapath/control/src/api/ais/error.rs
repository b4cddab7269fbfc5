//! Converts errors of the control core into AIS errors.

use weir_agreement::ControlError;
use weir_ais::AisError;

/// The AIS error for a failure in the control core. A refused setting keeps the type name that AIS gives it.
pub(super) fn of(error: impl Into<ControlError>) -> AisError {
    match error.into() {
        ControlError::Cluster(error) => error.into(),
        error => AisError::of(error),
    }
}
