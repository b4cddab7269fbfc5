//! Lets the page that a client gets revalidate the cached objects on it, so that reading them needs no HEAD.
//!
//! An owner must know when the page was requested, by its own clock and never too late. So the lister first reads that
//! clock, and subtracts the page's age at the arrival of the answer. A delay of either call only makes the page older.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use weir_agreement::{ControlError, runtime};
use weir_cache::{Moment, version};
use weir_cluster::{ClusterView, IMMUTABLE, Node, NodeId, hrw};
use weir_types::Bucket;
use weir_work::RemotePage;
use weir_work::peer::ListingCall;

use super::copies::Copies;
use crate::core::Core;

/// How soon an idle target notices a new term.
const TERM_INTERVAL: Duration = Duration::from_secs(1);

impl Core {
    /// Tells the owners of `copies` what the page says about them. A failure only costs HEADs later.
    pub(super) async fn confirm_listed(
        &self,
        bucket: &Bucket,
        page: &RemotePage,
        asked: Instant,
        copies: &Copies,
    ) {
        let Ok(view) = self.view() else { return };
        let told = marks_by_owner(&view, bucket, page, copies).into_iter().filter_map(|(id, marks)| {
            let owner = view.smap.targets.get(id).filter(|owner| owner.is_here())?;
            Some(self.confirm_at(owner, marks, asked))
        });
        if let Some(error) = join_all(Vec::from_iter(told)).await.into_iter().find_map(Result::err) {
            tracing::debug!("a listing of {bucket} has not revalidated all its cached objects: {error}");
        }
    }

    async fn confirm_at(
        &self,
        owner: &Node,
        marks: Vec<(u64, u64)>,
        asked: Instant,
    ) -> Result<(), ControlError> {
        let now: Moment = self.ask_about_listing(owner, ListingCall::Clock).await?;
        let age = u64::try_from(runtime::since(asked).as_nanos()).unwrap_or(u64::MAX);
        self.ask_about_listing(owner, ListingCall::Confirm { asked: now.saturating_sub(age), marks }).await
    }

    /// A term begins when it is noticed. If only reads noticed it, the listing before the first read would be too old.
    pub(crate) async fn notice_terms_forever(self: Arc<Self>) {
        loop {
            if let Ok(view) = self.view() {
                self.cache.notice_term(&view, self.raft.lease());
            }
            runtime::sleep(TERM_INTERVAL).await;
        }
    }
}

/// The digests and marks of the page's objects that are cached and have a TTL.
fn marks_by_owner<'v>(
    view: &'v ClusterView,
    bucket: &Bucket,
    page: &RemotePage,
    copies: &Copies,
) -> BTreeMap<&'v NodeId, Vec<(u64, u64)>> {
    let mut marks: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let Some(kind) = bucket.origin_kind().filter(|kind| kind.has_flat_names()) else { return marks };
    for entry in page.entries.iter().filter(|entry| copies.held.contains_key(entry.name.as_str())) {
        let name = entry.name.as_str();
        let ttl = view.cache.of(bucket, name).max_age.or(view.cache.default_max_age());
        let digest = hrw::object_digest(bucket, name);
        if ttl.is_some_and(|ttl| ttl != IMMUTABLE && !ttl.is_zero())
            && let Some(owner) = view.owner_of(bucket, name, digest)
        {
            let mark = version::mark(kind, digest, entry.size, entry.etag.as_deref(), entry.modified_ns);
            marks.entry(&owner.id).or_default().push((digest, mark));
        }
    }
    marks
}
