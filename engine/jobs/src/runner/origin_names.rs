//! Provides the names in a remote bucket to the targets of a job. The bucket is listed once for the whole cluster.
//!
//! The first target of the job lists the origin and keeps the pages. Every target fetches its share of the
//! names from the first target. A target that cannot get a page lists that page at the origin itself. So a
//! target that dies or returns only causes a few more requests.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join;
use futures_util::{Stream, StreamExt, stream};
use weir_agreement::{ControlError, PeerAnswer, PeerCall, runtime};
use weir_cluster::{ClusterView, JobId, Node, NodeId, What};
use weir_store::{ListQuery, Record};
use weir_types::limits::PEER_CALL_MILLIS_MAX;
use weir_types::{Bucket, Classified, Error, ObjectName};
use weir_work::peer::Listed;

use super::parts::Progress;
use super::share::is_in_share;
use super::shared_listing::{Found, NamesPage, Position, Question};
use super::walk::{PAGE, Patience};
use crate::core::Core;

/// Pause before a page that is not listed yet is asked for again.
const LOOK: Duration = Duration::from_millis(20);
/// How long the first target may take to answer.
const ASK_MAX: Duration = Duration::from_millis(PEER_CALL_MILLIS_MAX);

/// The part of a remote bucket that a job works on.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'w> {
    /// The bucket.
    pub(crate) bucket: &'w Bucket,
    /// Only names with these prefixes, which are listed one after the other.
    pub(crate) prefixes: &'w [String],
    /// Only names without a further slash.
    pub(crate) flat: bool,
}

/// A range of names in the listing, with one part's share of the objects in that range.
pub(crate) struct Stretch {
    pub(crate) names: Vec<Listed>,
    /// The range begins after this name.
    pub(crate) after: String,
    /// The last name; `None` at the end of the listing.
    pub(crate) until: Option<String>,
}

/// One target's access to the names.
pub(crate) struct OriginNames<'n> {
    pub(crate) core: &'n Core,
    pub(crate) job: &'n JobId,
    /// The target whose part it is.
    pub(crate) own: &'n NodeId,
    pub(crate) wanted: Wanted<'n>,
    pub(crate) progress: &'n Progress,
}

impl OriginNames<'_> {
    /// The objects of the share, page by page. After an error, which the progress notes, no page
    /// follows.
    pub(crate) fn pages(&self) -> impl Stream<Item = Vec<Listed>> {
        self.stretches().map(|stretch| stretch.names)
    }

    /// Like [`Self::pages`], but each page comes with the range of names that it covers. For a single prefix.
    pub(crate) fn stretches(&self) -> impl Stream<Item = Stretch> {
        stream::unfold(self.start_of(0), move |at| async move {
            let at = at?;
            let after = at.after.clone();
            let prefix = self.wanted.prefixes.get(at.prefix_index())?;
            let NamesPage { mut names, next } = self.page(at).await?;
            // Some servers ignore the prefix.
            names.retain(|listed| listed.name.as_str().starts_with(prefix));
            let until = next.as_ref().map(|next| next.after.clone());
            Some((Stretch { names, after, until }, next))
        })
    }

    /// Does this target's work. Meanwhile, if this target is the first, lists the bucket for all targets.
    pub(crate) async fn shared_during(&self, work: impl Future<Output = ()>) {
        let listings = &self.core.parts.listings;
        if !self.is_first() {
            listings.close(self.job);
            return work.await;
        }
        listings.open(self.job, self.wanted.bucket);
        let works = AtomicBool::new(true);
        let work = async {
            work.await;
            works.store(false, Ordering::Relaxed);
        };
        let list = async {
            self.list(&works).await;
            // After an error no page follows, so no target may go on waiting for one.
            listings.close(self.job);
        };
        join(work, list).await;
    }

    fn start_of(&self, prefix_index: usize) -> Option<Position> {
        (prefix_index < self.wanted.prefixes.len()).then(|| Position::of_prefix(prefix_index))
    }

    fn is_first(&self) -> bool {
        self.core.view().is_ok_and(|view| first(&view, self.job).is_some_and(|first| first.id == *self.own))
    }

    /// Lists the bucket until nobody needs another page. Also ends if another target becomes the first,
    /// because two of them would wait for each other.
    async fn list(&self, works: &AtomicBool) {
        let listings = &self.core.parts.listings;
        let mut next = self.start_of(0);
        while !self.progress.is_over() && self.is_first() {
            let needed = self.needed(works.load(Ordering::Relaxed));
            let (has_room, is_empty) = listings.drop_taken(self.job, &needed);
            if needed.is_empty() || (next.is_none() && is_empty) {
                return;
            }
            match next.take_if(|_| has_room) {
                Some(at) => {
                    let Some(page) = self.listed(&at).await else { return };
                    next = page.next.clone();
                    listings.push(self.job, at, page);
                }
                None => runtime::sleep(LOOK).await,
            }
        }
    }

    /// The targets that still need pages. Targets that are away list for themselves when they come back.
    fn needed(&self, own_works: bool) -> BTreeSet<NodeId> {
        let Ok(view) = self.core.view() else { return BTreeSet::new() };
        let Some(job) = view.jobs.get(self.job.as_str()) else { return BTreeSet::new() };
        let is_here = |id: &NodeId| view.smap.targets.get(id).is_some_and(Node::is_here);
        let unfinished = job.parts.iter().filter(|(_, part)| part.ended_ns.is_none()).map(|(id, _)| id);
        unfinished.filter(|id| if *id == self.own { own_works } else { is_here(id) }).cloned().collect()
    }

    /// The page at a position, with the objects of the share.
    async fn page(&self, at: Position) -> Option<NamesPage> {
        while !self.progress.is_over() {
            match self.asked(&at).await {
                Found::Page(page) => return Some(page),
                Found::Wait => runtime::sleep(LOOK).await,
                Found::Absent => {
                    let mut page = self.listed(&at).await?;
                    let view = self.core.view().ok()?;
                    let (job, bucket) = (view.jobs.get(self.job.as_str())?, self.wanted.bucket);
                    page.names
                        .retain(|listed| is_in_share(&view, job, self.own, bucket, listed.name.as_str()));
                    return Some(page);
                }
            }
        }
        None
    }

    /// Asks the first target for a page.
    async fn asked(&self, at: &Position) -> Found {
        let Ok(view) = self.core.view() else { return Found::Absent };
        let Some(first) = first(&view, self.job) else { return Found::Absent };
        if first.id == *self.own {
            return self.core.parts.listings.take(&view, self.job, self.own, at);
        }
        let question = Question { job: self.job.clone(), who: self.own.clone(), at: at.clone() };
        let Ok(body) = question.encode() else { return Found::Absent };
        let call = PeerCall::About { node: first.id.clone(), what: What::JobSnaps, body };
        let found = match self.core.ask(first, call, ASK_MAX).await {
            Ok(PeerAnswer::Told { status: 200, body, .. }) => postcard::from_bytes(&body).ok(),
            Ok(_) => None,
            Err(error) => {
                tracing::debug!("{} is listed by this target itself: {error}", self.wanted.bucket);
                None
            }
        };
        found.unwrap_or(Found::Absent)
    }

    /// Lists a page at the origin. Retries while the origin cannot be reached, and notes a lasting error.
    async fn listed(&self, at: &Position) -> Option<NamesPage> {
        let mut patience = Patience::default();
        while !self.progress.is_over() {
            match self.at_origin(at).await {
                Ok(page) => return Some(page),
                Err(error) if error.is_temporary() && patience.again(self.core).await => {}
                Err(error) => {
                    self.progress.fail(error.to_string());
                    return None;
                }
            }
        }
        None
    }

    async fn at_origin(&self, at: &Position) -> Result<NamesPage, ControlError> {
        let Wanted { bucket, prefixes, flat } = self.wanted;
        let prefix =
            prefixes.get(at.prefix_index()).ok_or_else(|| Error::invalid("the job has no such prefix"))?;
        let list = ListQuery {
            prefix: prefix.to_owned(),
            start_after: at.after.clone(),
            delimiter: if flat { "/" } else { "" }.into(),
            limit: PAGE,
        };
        let mut query = self.core.remote_query(bucket, list)?;
        query.continuation = at.continuation.clone();
        let page = self.core.job_page(bucket, &query).await?;
        let last = page.entries.last().map(|entry| entry.name.to_string());
        let last = last.max(page.common_prefixes.last().cloned());
        let next = page.more.then(|| Position {
            number: at.number + 1,
            after: last.unwrap_or_else(|| at.after.clone()),
            continuation: page.continuation,
        });
        let next = next.or_else(|| self.start_of(at.prefix_index() + 1));
        Ok(NamesPage { names: page.entries.into_iter().map(Listed::from).collect(), next })
    }
}

/// Looks up one object in its origin's listing. A page of one entry is enough, because a name sorts before
/// all longer names that begin with it.
pub(crate) async fn looked_up(
    core: &Core,
    bucket: &Bucket,
    name: &ObjectName,
) -> Result<Option<Listed>, Error> {
    let list = ListQuery { prefix: name.to_string(), limit: 1, ..ListQuery::default() };
    let query = core.remote_query(bucket, list)?;
    let query = weir_work::RemoteQuery { only: Some(name.clone()), ..query };
    let page = core.job_page(bucket, &query).await?;
    Ok(page.entries.into_iter().find(|entry| entry.name == *name).map(Listed::from))
}

/// Whether a cached object is the version that its origin lists.
pub(crate) fn is_same(cached: &Record, listed: &Listed) -> bool {
    let Some(remote) = &cached.remote else { return false };
    let is_same = match (&remote.etag, &listed.etag) {
        (Some(here), Some(there)) => here == there,
        _ => remote.modified_ns == listed.modified_ns,
    };
    is_same && cached.size == listed.size
}

/// The target that lists for all: the first one that is present and has not ended its part.
fn first<'v>(view: &'v ClusterView, job: &JobId) -> Option<&'v Node> {
    let job = view.jobs.get(job.as_str())?;
    let unfinished = job.parts.iter().filter(|(_, part)| part.ended_ns.is_none());
    unfinished.filter_map(|(id, _)| view.smap.targets.get(id)).find(|target| target.is_here())
}
