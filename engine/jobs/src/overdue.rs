//! Keeps the listings that wait for a hanging origin from filling the control queue.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use weir_agreement::{ControlError, runtime};
use weir_types::limits::{CONTROL_QUEUE_MAX, LISTING_PATIENCE_SECONDS};
use weir_types::{Bucket, Error};

/// When a request is overdue.
const OVERDUE: Duration = Duration::from_secs(LISTING_PATIENCE_SECONDS);
/// Overdue requests that may go on waiting for one bucket.
const WAITING_MAX: usize = CONTROL_QUEUE_MAX / 8;

/// The overdue requests by bucket. Each holds one strong reference.
#[derive(Default)]
pub struct Overdue(Mutex<BTreeMap<Bucket, Weak<()>>>);

impl Overdue {
    /// Awaits a request that may need the bucket's origin. Fails it if it becomes overdue after too many others.
    pub async fn limit<T>(
        &self,
        bucket: &Bucket,
        mut request: impl Future<Output = Result<T, ControlError>> + Unpin,
    ) -> Result<T, ControlError> {
        if let Ok(done) = runtime::timeout(OVERDUE, &mut request).await {
            return done;
        }
        let _place = self.place(bucket)?;
        request.await
    }

    fn place(&self, bucket: &Bucket) -> Result<Arc<()>, Error> {
        let mut all = self.0.lock();
        all.retain(|_, waiting| waiting.strong_count() > 0);
        let waiting = all.entry(bucket.clone()).or_default();
        if waiting.strong_count() >= WAITING_MAX {
            return Err(Error::busy(format!("{WAITING_MAX} listings of {bucket} are overdue: retry later")));
        }
        let place = waiting.upgrade().unwrap_or_default();
        *waiting = Arc::downgrade(&place);
        Ok(place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::aws;

    #[test]
    fn each_bucket_has_its_own_limit() {
        let overdue = Overdue::default();
        let mut places = Vec::from_iter((0..1000).filter_map(|_| overdue.place(&aws("hangs")).ok()));
        assert_eq!(places.len(), WAITING_MAX);
        assert!(overdue.place(&aws("slow")).is_ok());
        places.pop();
        assert!(overdue.place(&aws("hangs")).is_ok());
    }
}
