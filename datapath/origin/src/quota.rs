//! Tells the requests of a listing from others, and keeps them within the caller's quota. One page may take many requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::StatusCode;
use weir_types::RequestQuota;

use crate::OriginError;

tokio::task_local! {
    /// Is set while this task lists: the quota, and the count of empty pages.
    static LISTING: (Option<RequestQuota>, Arc<AtomicUsize>);
}

/// Runs a listing.
pub(crate) async fn listing<T>(
    quota: Option<RequestQuota>,
    empty_pages: Arc<AtomicUsize>,
    call: impl Future<Output = T>,
) -> T {
    LISTING.scope((quota, empty_pages), call).await
}

/// Tells the caller of this task's listing that the origin has sent an empty page with a token.
pub(crate) fn note_empty_page() {
    let _ = LISTING.try_with(|(_, empty_pages)| empty_pages.fetch_add(1, Ordering::Relaxed));
}

pub(crate) fn is_listing() -> bool {
    LISTING.try_with(|_| ()).is_ok()
}

/// Whether this task's listing has a quota. Its caller accepts gaps, so no request is spent on finding or closing them.
pub(crate) fn is_limited() -> bool {
    with(|_| ()).is_some()
}

/// Fails if this task must send no further request.
pub(crate) fn admit() -> Result<(), OriginError> {
    match with(RequestQuota::admits) {
        Some(false) => Err(OriginError::OverQuota),
        _ => Ok(()),
    }
}

/// Charges a response to this task's quota. Providers do not bill their own failures.
pub(crate) fn charge(status: StatusCode) {
    if !crate::verdict::is_down(status, "") {
        with(RequestQuota::charge);
    }
}

fn with<T>(work: impl FnOnce(&RequestQuota) -> T) -> Option<T> {
    LISTING.try_with(|(quota, _)| quota.as_ref().map(work)).ok().flatten()
}
