//! Lets an S3 client wait for a page in S3's own way. While the origin sends empty pages, the client gets empty pages
//! too, and its next request joins the search for the page that has gone on meanwhile.
//!
//! The searches are only a shortcut: a node that does not know one begins it again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use parking_lot::Mutex;
use weir_agreement::{ControlError, runtime};
use weir_store::ListQuery;
use weir_types::Bucket;
use weir_work::RemotePage;

use crate::Caller;
use crate::core::Core;

/// A request waits at least this long for a page with names. pyarrow accepts 3 s of silence.
const WAIT_MIN: Duration = Duration::from_secs(1);
/// After that, the pause between two looks for an empty page of the origin.
const LOOK: Duration = Duration::from_millis(100);
/// A search ends if its client has not returned for this long.
const ABANDONED: Duration = Duration::from_secs(60);
/// Searches that no request waits for. Each holds at most one page. Beyond this, requests keep waiting.
const DETACHED_MAX: usize = 256;

type Page = Result<RemotePage, ControlError>;
/// The ID in the client's token, the user, the bucket and the query.
type Key = (u64, Option<u64>, Bucket, [String; 3], usize);

/// The searches of this process.
#[derive(Default)]
pub(super) struct Waits {
    /// The counts of the origin's empty pages, by bucket and prefix. The listings in progress keep them alive.
    empty_pages: Mutex<BTreeMap<(Bucket, String), Weak<AtomicUsize>>>,
    /// Each with the time at which its client left.
    detached: Mutex<BTreeMap<Key, (Search, Instant)>>,
}

/// A search for one page. Dropping it cancels the search.
struct Search {
    page: BoxFuture<'static, Page>,
    has_own_task: bool,
    empty_pages: Arc<AtomicUsize>,
    /// The count when the client last got a response.
    reported: usize,
}

impl Waits {
    pub(super) fn empty_pages(&self, bucket: &Bucket, prefix: &str) -> Arc<AtomicUsize> {
        let mut all = self.empty_pages.lock();
        all.retain(|_, count| count.strong_count() > 0);
        let known = all.entry((bucket.clone(), prefix.to_owned())).or_default();
        let count = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&count);
        count
    }

    /// The result of a listing. `None` if it takes a while, and the origin has sent an empty page meanwhile.
    pub(super) async fn unless_empty<T>(
        &self,
        (bucket, prefix): (&Bucket, &str),
        mut listing: impl Future<Output = T> + Unpin,
    ) -> Option<T> {
        let empty_pages = self.empty_pages(bucket, prefix);
        until_empty_page(&mut listing, &empty_pages, empty_pages.load(Ordering::Relaxed)).await
    }

    /// Ends the abandoned searches.
    pub(super) fn tidy(&self) {
        self.detached.lock().retain(|_, (_, left)| runtime::since(*left) < ABANDONED);
    }

    /// The page of the search with this key, or else of `page`. `None` if the search goes on after an empty page.
    async fn wait(&self, key: Key, page: BoxFuture<'static, Page>) -> Option<Page> {
        let known = self.detached.lock().remove(&key);
        let mut search = known.map(|(search, _)| search).unwrap_or_else(|| {
            let empty_pages = self.empty_pages(&key.2, &key.3[0]);
            Search { page, has_own_task: false, reported: empty_pages.load(Ordering::Relaxed), empty_pages }
        });
        loop {
            if let Some(page) = until_empty_page(&mut search.page, &search.empty_pages, search.reported).await
            {
                return Some(page);
            }
            search.reported = search.empty_pages.load(Ordering::Relaxed);
            let mut detached = self.detached.lock();
            if detached.len() < DETACHED_MAX {
                detached.insert(key, (search.on_own_task(), runtime::now()));
                return None;
            }
        }
    }
}

/// Awaits a listing for [`WAIT_MIN`], and after that until the count of empty pages differs from `known`.
async fn until_empty_page<T>(
    listing: &mut (impl Future<Output = T> + Unpin),
    empty_pages: &AtomicUsize,
    known: usize,
) -> Option<T> {
    let mut pause = WAIT_MIN;
    loop {
        let result = runtime::timeout(pause, &mut *listing).await.ok();
        if result.is_some() || empty_pages.load(Ordering::Relaxed) != known {
            return result;
        }
        pause = LOOK;
    }
}

impl Search {
    fn on_own_task(self) -> Self {
        if self.has_own_task {
            return self;
        }
        let ((mut tell, told), page) = (oneshot::channel(), self.page);
        runtime::spawn(Caller::current().scope(async move {
            if let Either::Left((page, _)) = select(page, tell.cancellation()).await {
                drop(tell.send(page));
            }
        }));
        let page = told.map(|page| page.unwrap_or(Err(ControlError::Stopped))).boxed();
        Self { page, has_own_task: true, ..self }
    }
}

impl Core {
    /// Like [`Self::client_page`], but `None` if the origin has sent only empty pages so far. The client must then ask
    /// again with the same `id`, which is random for each page. It never gets a page that is older than its first request.
    pub async fn page_unless_empty(
        self: &Arc<Self>,
        bucket: &Bucket,
        query: &ListQuery,
        is_fresh: bool,
        id: u64,
    ) -> Result<Option<RemotePage>, ControlError> {
        let ListQuery { prefix, start_after, delimiter, limit } = query.clone();
        let key = (id, Caller::current().0, bucket.clone(), [prefix, start_after, delimiter], limit);
        let (core, bucket, query) = (self.clone(), bucket.clone(), query.clone());
        let page = async move { Ok(core.client_page(&bucket, &query, is_fresh).await?.0) };
        self.listings.waits.wait(key, page.boxed()).await.transpose()
    }
}
