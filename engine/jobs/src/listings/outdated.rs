//! Drops the copies that a fresh page of an origin's listing shows to be outdated or gone.
//!
//! A difference is not always real. Some origins state ETags in another form in listings than in reads, some listings
//! lag behind, and a copy may be newer than the page. So a few of the differing copies are looked up at the origin. If
//! one is current, its kinds of difference prove nothing about the others. Copies that do not differ cost no request.

use std::collections::{BTreeMap, HashMap};

use futures_util::future::{join, join_all};
use weir_agreement::ControlError;
use weir_cache::version::opaque;
use weir_store::{ListQuery, ListedObject};
use weir_types::limits::LISTING_SAMPLES_MAX;
use weir_types::{Bucket, ObjectName};
use weir_work::peer::ListingCall;
use weir_work::{RemoteEntry, RemotePage, RemoteQuery};

use super::copies::{Copies, Held};
use crate::core::Core;

/// Kinds of difference between a copy and a listing, as bits.
type Signs = u8;

const ABSENT: Signs = 1;
const OTHER_SIZE: Signs = 2;
const OTHER_ETAG: Signs = 4;
const LATER_TIME: Signs = 8;

/// Listings state times in milliseconds, and reads in seconds.
const SECOND_NS: u64 = 1_000_000_000;

/// A copy that differs from the listing.
struct Suspect<'c> {
    name: ObjectName,
    held: &'c Held,
    signs: Signs,
}

fn signs(copy: &ListedObject, listed: Option<&RemoteEntry>) -> Signs {
    let Some(listed) = listed else { return ABSENT };
    let sign = |sign: Signs, holds: bool| if holds { sign } else { 0 };
    let Some(remote) = &copy.remote else { return sign(OTHER_SIZE, copy.size != listed.size) };
    let etags = remote.etag.as_deref().zip(listed.etag.as_deref());
    let is_same = etags.map(|(here, there)| opaque(here) == opaque(there));
    let times = remote.modified_ns.zip(listed.modified_ns);
    let is_later = times.is_some_and(|(here, there)| there / SECOND_NS > here / SECOND_NS);
    sign(OTHER_SIZE, copy.size != listed.size)
        | sign(OTHER_ETAG, is_same == Some(false))
        | sign(LATER_TIME, is_later && is_same != Some(true))
}

/// Drops the outdated ones of `copies` at their targets, and takes them out of `copies`. The request for `page` began
/// at `asked_ns`. A failure leaves a copy until the next listing, and does not fail this one.
pub(super) async fn drop_copies(
    core: &Core,
    bucket: &Bucket,
    page: &RemotePage,
    asked_ns: u64,
    copies: &mut Copies,
) {
    if copies.held.is_empty() {
        return;
    }
    let listed: HashMap<&str, &RemoteEntry> = page.entries.iter().map(|e| (e.name.as_str(), e)).collect();
    let suspects = copies.held.iter().filter_map(|(name, held)| {
        let signs =
            Some(signs(&held.object, listed.get(name.as_str()).copied())).filter(|signs| *signs != 0)?;
        Some(Suspect { name: ObjectName::new(name.as_str()).ok()?, held, signs })
    });
    // A copy that was stored during the request may differ because it is newer. That says nothing about older ones.
    let (older, newer) = suspects.partition(|suspect| suspect.held.object.modified_ns < asked_ns);
    let (older, newer) = join(outdated(core, bucket, older), outdated(core, bucket, newer)).await;
    let mut at_targets: BTreeMap<_, Vec<ObjectName>> = BTreeMap::new();
    let moving = core.view().ok().filter(|view| view.may_be_moving(bucket));
    for Suspect { name, held, .. } in older.into_iter().chain(newer) {
        // The copy may be migrating to its owner.
        if let Some(owner) = moving.as_ref().and_then(|view| view.owner(bucket, name.as_str()))
            && owner.id.as_str() != &*held.place.target
        {
            at_targets.entry(owner.id.as_str().into()).or_default().push(name.clone());
        }
        at_targets.entry(held.place.target.clone()).or_default().push(name);
    }
    for name in at_targets.values().flatten() {
        copies.held.remove(name.as_str());
    }
    let dropped = join_all(at_targets.into_iter().map(|(id, names)| drop_at(core, bucket, id, names))).await;
    if let Some(error) = dropped.into_iter().find_map(Result::err) {
        tracing::warn!("stale cached objects of {bucket} stay until its next listing: {error}");
    }
}

/// The suspects that are outdated.
async fn outdated<'c>(core: &Core, bucket: &Bucket, suspects: Vec<Suspect<'c>>) -> Vec<Suspect<'c>> {
    let step = suspects.len().div_ceil(LISTING_SAMPLES_MAX).max(1);
    let samples = || suspects.iter().step_by(step);
    let answers = join_all(samples().map(|sample| is_current(core, bucket, sample))).await;
    let misleading = samples().zip(&answers).filter(|(_, answer)| **answer == Some(true));
    let misleading = misleading.fold(0, |all, (sample, _)| all | sample.signs);
    let proving = if answers.iter().any(Option::is_some) { !misleading } else { OTHER_SIZE };
    let is_outdated = |(at, suspect): &(usize, Suspect<'_>)| {
        let answer = answers.get(at / step).copied().flatten().filter(|_| at % step == 0);
        answer.map_or(suspect.signs & proving != 0, |is_current| !is_current)
    };
    suspects.into_iter().enumerate().filter(is_outdated).map(|(_, suspect)| suspect).collect()
}

/// Whether a read at the origin would give the copy's version. `None` if the origin does not say.
async fn is_current(core: &Core, bucket: &Bucket, suspect: &Suspect<'_>) -> Option<bool> {
    let query = core.remote_query(bucket, ListQuery::default()).ok()?;
    let query = RemoteQuery { only: Some(suspect.name.clone()), as_read: true, ..query };
    let page = core.backend.remote().ok()?.remote_page(bucket, &query).await.ok()?;
    Some(signs(&suspect.held.object, page.entries.iter().find(|entry| entry.name == suspect.name)) == 0)
}

/// Evicts copies at the target with this ID. An empty ID is this process's.
async fn drop_at(
    core: &Core,
    bucket: &Bucket,
    id: std::sync::Arc<str>,
    names: Vec<ObjectName>,
) -> Result<(), ControlError> {
    let view = core.view()?;
    let id = if id.is_empty() { core.identity().target.as_str() } else { &id };
    let Some(target) = view.smap.targets.get(id) else { return Ok(()) };
    for names in names.chunks(weir_types::limits::LIST_PAGE_MAX) {
        let call = ListingCall::Evict { bucket: bucket.clone(), names: names.to_vec() };
        core.ask_about_listing::<()>(target, call).await?;
    }
    Ok(())
}
