//! Requests whose disk is stalled or full. [`weir_disks::faults`] notices that.

use weir_disks::faults::{self, Wait};
use weir_store::StoreError;

use super::Place;
use crate::fail::Failure;

impl Place {
    /// Whether reads of the key's disk hang.
    pub(crate) fn has_stalled_reads(&self) -> bool {
        self.disk().watch.refuses(Wait::Read)
    }

    /// See [`faults::after_error`].
    pub(crate) async fn after_error(&self, error: StoreError) -> StoreError {
        faults::after_error(self.home(), self.named(), error).await
    }

    /// Like [`Self::after_error`], for any failure.
    pub(crate) async fn after_failure(&self, failure: Failure) -> Failure {
        match failure {
            Failure::Store(error) => self.after_error(error).await.into(),
            other => other,
        }
    }

    /// Holds the error of a stalled or full disk until the key has failed over.
    pub async fn or_failover<T>(&self, result: Result<T, impl Into<Failure>>) -> Result<T, Failure> {
        match result {
            Err(failure) => Err(self.after_failure(failure.into()).await),
            Ok(done) => Ok(done),
        }
    }

    /// See [`faults::after_refusal`].
    pub(crate) async fn after_refusal(&self, bytes: u64) -> Result<(), StoreError> {
        faults::after_refusal(self.home(), self.named(), bytes).await
    }
}
