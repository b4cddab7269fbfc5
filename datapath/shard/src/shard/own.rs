//! A shard's own copies of the state that the node publishes: the view, the disk set, and its part of the rates.
//!
//! Each request takes several references to the view and the disk set. With one reference count for the whole node, all
//! cores would fight for its cache line. So a shard hands out references to a copy. It compares the published pointer
//! each time, so a change holds for the next request.

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;

use weir_auth::{Denied, Grant};
use weir_cluster::{ClusterView, Credits};
use weir_disks::DiskSet;

use super::Shard;

/// The copies of one shard.
#[derive(Default)]
pub(crate) struct Own {
    view: OwnCopy<ClusterView>,
    disks: OwnCopy<DiskSet>,
    credits: RefCell<Credits>,
}

/// The value that was published last, and its copy. Holding the first keeps a later value from having its address.
struct OwnCopy<T>(RefCell<Option<(Arc<T>, Arc<T>)>>);

impl<T> Default for OwnCopy<T> {
    fn default() -> Self {
        Self(RefCell::new(None))
    }
}

impl<T: Clone> OwnCopy<T> {
    fn of(&self, published: &Arc<T>) -> Arc<T> {
        let mut kept = self.0.borrow_mut();
        kept.take_if(|(original, _)| !Arc::ptr_eq(original, published));
        kept.get_or_insert_with(|| (published.clone(), Arc::new(T::clone(published)))).1.clone()
    }
}

impl Shard {
    /// The current view of the cluster.
    pub fn view(&self) -> Arc<ClusterView> {
        self.own.view.of(&self.shared.view.load())
    }

    /// The current disk set.
    pub(crate) fn disk_set(&self) -> Arc<DiskSet> {
        self.own.disks.of(&self.shared.disks.load())
    }

    /// Takes back one request that has counted towards the caller's rate limits.
    pub fn refund(&self, grant: &Grant) {
        let view = self.shared.view.load();
        rates(&view, grant).for_each(|(name, _)| view.ledger.refund(name));
    }

    /// Whether the caller or one of its groups has a rate limit.
    pub fn has_rate_limit(&self, grant: &Grant) -> bool {
        let view = self.shared.view.load();
        rates(&view, grant).next().is_some()
    }

    /// Counts a client's request. Fails if the caller has exceeded its rate limit.
    pub(crate) fn pace(&self, grant: &Grant, now_ns: u64) -> Result<(), Denied> {
        let view = self.shared.view.load();
        let rates = rates(&view, grant);
        self.own.credits.borrow_mut().admit_all(&view.ledger, rates, now_ns).map_err(Denied::TooFast)
    }
}

/// The caller's rate limits, each once. That of an email address in lower case binds all its spellings.
fn rates<'r>(view: &'r ClusterView, grant: &'r Grant) -> impl Iterator<Item = (&'r str, u32)> {
    grant.names().take_while(|_| !view.budgets.is_empty()).filter_map(|name| {
        view.budgets.named_rate(name).or_else(|| {
            let Cow::Owned(address) = weir_auth::canonical_name(name) else { return None };
            view.budgets.named_rate(&address).filter(|_| grant.names().all(|other| other != address))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_hold_no_reference_to_the_published_value() {
        let (own, first, second) = (OwnCopy::default(), Arc::new(1), Arc::new(2));
        let held: Vec<_> = (0..1000).map(|_| own.of(&first)).collect();
        assert_eq!((Arc::strong_count(&first), *held[999]), (2, 1));
        assert_eq!((*own.of(&second), Arc::strong_count(&first)), (2, 1));
    }
}
