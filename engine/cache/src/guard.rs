//! Decides whether the node may keep a copy of a remote object that it has just written or read.
//!
//! A copy must never be older than the origin's object. So each write to an origin is registered here from
//! its beginning to its end, and so is each download. A copy is kept only if no other write of its name was in
//! progress meanwhile. If overlapping requests see two versions, only the origin knows the later one: that is a sign.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};

use futures_channel::oneshot;
use weir_cluster::hrw;
use weir_types::limits::{ORIGIN_DOUBT_SECONDS, ORIGIN_DOUBTS_MAX};
use weir_types::{Bucket, ObjectName};

use crate::cache::{Moment, SECOND, Time};
use crate::injected::{Bug, injected};
use crate::signs::Signs;
use crate::stripes::{STRIPES, Stripes};

/// A name and its digest.
type Key = Arc<(Bucket, ObjectName, u64)>;

const STRIPE_DOUBTS_MAX: usize = ORIGIN_DOUBTS_MAX / STRIPES;
const DOUBT: u64 = ORIGIN_DOUBT_SECONDS * SECOND;
/// With this many counters, a write outdates one in 65,536 of the answers about other names.
const WRITE_COUNTS: u64 = 1 << 16;

/// Tells the next process of the node which writes had no answer from their origin.
pub trait Doubts: Send + Sync + std::fmt::Debug {
    /// Whether a write of an earlier process may still change this object.
    fn is_inherited(&self, bucket: &Bucket, name: &ObjectName) -> bool;
    /// Marks a write. The receiver completes when the mark would survive the process.
    fn mark(&self, bucket: &Bucket, name: &ObjectName) -> oneshot::Receiver<()>;
    /// Removes one mark, because the origin has answered.
    fn clear(&self, bucket: &Bucket, name: &ObjectName);
    /// Removes one mark after [`ORIGIN_DOUBT_SECONDS`].
    fn clear_later(&self, bucket: &Bucket, name: &ObjectName);
}

/// The names with writes or downloads in progress. Clones share them.
#[derive(Clone)]
pub struct CacheGuard(Arc<Shared>);

struct Shared {
    time: Time,
    signs: Signs,
    /// Each read that asks an origin takes its lock several times.
    names: Stripes<Names>,
    /// Carries doubts from one process of the node to the next.
    file: OnceLock<Box<dyn Doubts>>,
    writes: WriteCounts,
    /// The time at which each of those counters last changed.
    write_times: WriteCounts,
}

/// Counts the beginnings and ends of writes. Names share a counter if their hashes agree.
#[derive(Debug)]
struct WriteCounts(Box<[AtomicU64]>);

impl Default for WriteCounts {
    fn default() -> Self {
        Self((0..WRITE_COUNTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl WriteCounts {
    fn of(&self, digest: u64) -> &AtomicU64 {
        &self.0[(digest % WRITE_COUNTS) as usize]
    }
}

#[derive(Debug, Default)]
struct Names {
    names: BTreeMap<Key, Name>,
    /// Number of the last write that began.
    last: u64,
    /// Number of names in doubt: their last write got no answer and may still take effect.
    doubts: usize,
    /// No copy of any name of this stripe is kept until this time, because too many names were in doubt.
    all_until: Option<Moment>,
}

#[derive(Debug, Default)]
struct Name {
    writes: u32,
    /// Number of the last write of this name.
    last: u64,
    /// Copies that are being committed.
    keeping: u32,
    /// One flag for each download in progress. Once it is set, new readers must not share the download.
    downloads: Vec<Arc<AtomicBool>>,
    doubt_until: Option<Moment>,
    /// The version that the last of these requests has seen.
    seen: Option<u64>,
    /// The flag that tells the last write that was sent of the next one.
    last_sent: Option<Arc<AtomicBool>>,
    waiting: Vec<Waker>,
}

fn key(bucket: &Bucket, name: &ObjectName) -> Key {
    Arc::new((bucket.clone(), name.clone(), hrw::object_digest(bucket, name.as_str())))
}

impl Name {
    fn is_idle(&self) -> bool {
        self.writes == 0 && self.keeping == 0 && self.downloads.is_empty() && self.doubt_until.is_none()
    }
}

impl Names {
    /// Whether a copy may be kept: `seen` must still be the name's last write, exactly `writes` writes must be in
    /// progress, and the name must not be in doubt. If so, the copy counts as being committed.
    fn admits(&mut self, key: &Key, seen: u64, writes: u32, now: Moment) -> bool {
        let all = self.all_until.is_none_or(|until| until <= now);
        let Some(name) = self.names.get_mut(key) else { return false };
        let sure = name.doubt_until.is_none_or(|until| until <= now);
        let keeps = all && sure && name.last == seen && name.writes == writes;
        name.keeping += u32::from(keeps);
        keeps
    }

    fn doubt(&mut self, key: &Key, now: Moment) {
        let until = now + DOUBT;
        let Some(name) = self.names.get_mut(key) else { return };
        self.doubts += usize::from(name.doubt_until.replace(until).is_none());
        if self.doubts > STRIPE_DOUBTS_MAX {
            self.forget_doubts(now);
        }
    }

    /// Removes the doubts that have expired. If too many names are still in doubt, the node keeps no copy of any name of this stripe
    /// for some time.
    fn forget_doubts(&mut self, now: Moment) {
        let left = |name: &Name| name.doubt_until.is_some_and(|until| until > now);
        if self.names.values().filter(|name| left(name)).count() > STRIPE_DOUBTS_MAX / 2 {
            self.all_until = Some(now + DOUBT);
            self.names.values_mut().for_each(|name| name.doubt_until = None);
        }
        self.names.values_mut().for_each(|name| name.doubt_until = name.doubt_until.filter(|u| *u > now));
        self.names.retain(|_, name| !name.is_idle());
        self.doubts = self.names.values().filter(|name| name.doubt_until.is_some()).count();
    }

    fn forget_if_idle(&mut self, key: &Key) {
        if self.names.get(key).is_some_and(Name::is_idle) {
            self.names.remove(key);
        }
    }
}

impl CacheGuard {
    pub(crate) fn new(time: Time) -> Self {
        let (signs, names, file, writes, write_times) = Default::default();
        Self(Arc::new(Shared { time, signs, names, file, writes, write_times }))
    }

    pub(crate) fn signs(&self) -> &Signs {
        &self.0.signs
    }

    /// Notes a sign for each name with a request in progress, from `first` on. `is_meant` returns `None` after the last name.
    pub(crate) fn doubt_requests(
        &self,
        bucket: &Bucket,
        first: &str,
        is_meant: impl Fn(&str) -> Option<bool>,
    ) {
        let first = ObjectName::new(first).ok().map(|first| Arc::new((bucket.clone(), first, 0)));
        self.0.names.each(|names| {
            // A text that is no name has no place in the map, so the search then reads all names.
            let keys = match &first {
                Some(first) => names.names.range::<Key, _>(first..),
                None => names.names.range::<Key, _>(..),
            };
            let keys =
                keys.map(|(key, _)| key).skip_while(|key| key.0 < *bucket).take_while(|key| key.0 == *bucket);
            let meant = keys
                .map_while(|key| Some((key, is_meant(key.1.as_str())?)))
                .filter(|(_, is_meant)| *is_meant);
            meant.for_each(|(key, _)| self.0.signs.note(key.2, self.0.time.now()));
        });
    }

    /// Notes the version that a registered request has seen.
    fn saw(&self, key: &Key, version: u64) {
        let mut names = self.0.names.lock(key.2);
        let name = names.names.get_mut(key).expect("the request is registered");
        if name.seen.replace(version).is_some_and(|other| other != version) && !injected(Bug::RivalsIgnored) {
            self.0.signs.note(key.2, self.0.time.now());
        }
    }

    /// Records writes without an answer in this file, and doubts those that an earlier process left in it. Call this
    /// once, before the first write or download.
    pub fn record_doubts_in(&self, file: Box<dyn Doubts>) {
        assert!(self.0.file.set(file).is_ok(), "a guard has only one file");
    }

    /// Registers a write or a deletion. Call this before the first request to the origin.
    pub fn write(&self, bucket: &Bucket, name: &ObjectName) -> GuardedWrite {
        let key = key(bucket, name);
        self.note_change(key.2);
        let mut names = self.0.names.lock(key.2);
        names.last += 1;
        let number = names.last;
        let name = names.names.entry(key.clone()).or_default();
        name.writes += 1;
        name.last = number;
        let overlaps = name.writes > 1;
        GuardedWrite { guard: self.clone(), key, number, overlaps, is_unanswered: false }
    }

    /// A number that changes when a write of the name begins, and again when it ends. An answer of the origin says
    /// nothing about the name once this number differs from the one before the question.
    pub(crate) fn writes_of(&self, digest: u64) -> u64 {
        self.0.writes.of(digest).load(Ordering::SeqCst)
    }

    /// Notes that the origin may have another object than the node knew. Earlier answers about the name stop counting.
    pub fn note_change(&self, digest: u64) {
        self.0.writes.of(digest).fetch_add(1, Ordering::SeqCst);
        self.0.write_times.of(digest).fetch_max(self.0.time.now(), Ordering::SeqCst);
    }

    /// No write of the name has begun or ended in this process after this time.
    pub(crate) fn last_write(&self, digest: u64) -> Moment {
        self.0.write_times.of(digest).load(Ordering::SeqCst)
    }

    /// Registers a download. Call this before the request to the origin. `outdated` is set when a write of the
    /// name has ended: then a reader that arrives must not share the download, because it may bring old bytes.
    pub(crate) fn download(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        outdated: Arc<AtomicBool>,
    ) -> GuardedDownload {
        let key = key(bucket, name);
        let mut names = self.0.names.lock(key.2);
        let name = names.names.entry(key.clone()).or_default();
        name.downloads.push(outdated.clone());
        let (seen, overlaps) = (name.last, name.writes > 0);
        GuardedDownload { guard: self.clone(), key, asked: self.0.time.now(), seen, overlaps, outdated }
    }

    /// Whether an earlier process has sent a write of the name that may still take effect.
    pub(crate) fn is_inherited(&self, bucket: &Bucket, name: &ObjectName) -> bool {
        self.0.file.get().is_some_and(|file| file.is_inherited(bucket, name))
    }

    fn keep(&self, key: &Key, seen: u64, writes: u32) -> Option<KeepPermit> {
        let now = self.0.time.now();
        let admitted =
            !self.is_inherited(&key.0, &key.1) && self.0.names.lock(key.2).admits(key, seen, writes, now);
        admitted.then(|| KeepPermit { guard: self.clone(), key: key.clone() })
    }
}

/// A write in progress. Drop it after the origin has answered and before answering the client. The drop stops later
/// readers from sharing downloads that began earlier.
pub struct GuardedWrite {
    guard: CacheGuard,
    key: Key,
    number: u64,
    overlaps: bool,
    /// Set from the time the write is sent until its answer.
    is_unanswered: bool,
}

impl GuardedWrite {
    /// Waits until no older copy of the object is being committed. No such commit can start while this write is in
    /// progress.
    pub async fn no_copy_is_made(&self) {
        poll_fn(|cx| {
            let mut names = self.guard.0.names.lock(self.key.2);
            match names.names.get_mut(&self.key) {
                Some(name) if name.keeping > 0 => {
                    name.waiting.push(cx.waker().clone());
                    Poll::Pending
                }
                _ => Poll::Ready(()),
            }
        })
        .await;
    }

    /// Notes that the origin may carry out the write from now on. Unless [`GuardedWrite::answered`] follows,
    /// the node keeps no copy of the name for [`ORIGIN_DOUBT_SECONDS`], even if it restarts.
    pub async fn sent(&mut self) {
        if !std::mem::replace(&mut self.is_unanswered, true)
            && let Some(file) = self.guard.0.file.get()
        {
            // This fails only if the file's thread has panicked. The write then goes on without a mark.
            let _ = file.mark(&self.key.0, &self.key.1).await;
        }
    }

    /// Makes this write the last one in the name's order. The returned flag is set when another write follows it.
    pub(crate) fn overtake(&self) -> Arc<AtomicBool> {
        let (mut names, own) = (self.guard.0.names.lock(self.key.2), Arc::default());
        let name = names.names.get_mut(&self.key).expect("the write is registered");
        if let Some(earlier) = name.last_sent.replace(Arc::clone(&own)) {
            earlier.store(true, Ordering::SeqCst);
        }
        own
    }

    /// Notes that the origin has answered, so the write cannot take effect later.
    pub fn answered(&mut self) {
        if let (true, Some(file)) = (std::mem::take(&mut self.is_unanswered), self.guard.0.file.get()) {
            file.clear(&self.key.0, &self.key.1);
        }
    }

    pub(crate) fn saw(&self, version: u64) {
        self.guard.saw(&self.key, version);
    }

    /// The permission to commit the written object as the copy. `None` if another write overlapped with this
    /// one: the origin alone knows which of them won.
    pub fn keep(&self) -> Option<KeepPermit> {
        if self.overlaps { None } else { self.guard.keep(&self.key, self.number, 1) }
    }
}

impl Drop for GuardedWrite {
    fn drop(&mut self) {
        if let (true, Some(file)) = (self.is_unanswered, self.guard.0.file.get()) {
            file.clear_later(&self.key.0, &self.key.1);
        }
        self.guard.note_change(self.key.2);
        let mut names = self.guard.0.names.lock(self.key.2);
        if self.is_unanswered {
            names.doubt(&self.key, self.guard.0.time.now());
        }
        if let Some(name) = names.names.get_mut(&self.key) {
            name.writes -= 1;
            name.downloads
                .iter()
                .for_each(|outdated| outdated.store(!injected(Bug::OverlapKept), Ordering::Release));
        }
        names.forget_if_idle(&self.key);
    }
}

/// A download in progress.
pub(crate) struct GuardedDownload {
    guard: CacheGuard,
    key: Key,
    asked: Moment,
    seen: u64,
    overlaps: bool,
    outdated: Arc<AtomicBool>,
}

impl GuardedDownload {
    /// When it was registered.
    pub(crate) fn asked(&self) -> Moment {
        self.asked
    }

    pub(crate) fn saw(&self, version: u64) {
        self.guard.saw(&self.key, version);
    }

    /// The permission to commit the object as the copy. `None` if the object may have been written since the
    /// download began.
    pub(crate) fn keep(&self) -> Option<KeepPermit> {
        let overlaps = self.overlaps && !injected(Bug::OverlapKept);
        if overlaps { None } else { self.guard.keep(&self.key, self.seen, 0) }
    }
}

impl Drop for GuardedDownload {
    fn drop(&mut self) {
        let mut names = self.guard.0.names.lock(self.key.2);
        if let Some(name) = names.names.get_mut(&self.key) {
            name.downloads.retain(|flag| !Arc::ptr_eq(flag, &self.outdated));
        }
        names.forget_if_idle(&self.key);
    }
}

/// The permission to commit a copy. Hold it until the commit is done: a write of the name waits for that.
pub struct KeepPermit {
    guard: CacheGuard,
    key: Key,
}

impl Drop for KeepPermit {
    fn drop(&mut self) {
        let mut names = self.guard.0.names.lock(self.key.2);
        let waiting = names.names.get_mut(&self.key).map(|name| {
            name.keeping -= 1;
            std::mem::take(&mut name.waiting)
        });
        names.forget_if_idle(&self.key);
        drop(names);
        waiting.into_iter().flatten().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use futures_executor::block_on;
    use futures_util::FutureExt;
    use weir_types::{BucketName, Provider};

    use super::*;

    fn guard() -> (CacheGuard, Bucket, ObjectName) {
        let bucket = Bucket::global(Provider::Aws, BucketName::new("b").unwrap());
        (CacheGuard::new(Time::new(crate::testing::now, 0)), bucket, ObjectName::new("o").unwrap())
    }

    fn flag() -> Arc<AtomicBool> {
        Arc::default()
    }

    #[test]
    fn only_a_write_that_was_alone_keeps_its_copy() {
        let (guard, b, o) = guard();
        let one = guard.write(&b, &o);
        assert!(one.keep().is_some());
        let two = guard.write(&b, &o);
        assert!(one.keep().is_none() && two.keep().is_none());
        drop(one);
        assert!(two.keep().is_none(), "the origin may have put the first one last");
        drop(two);
        assert!(guard.write(&b, &o).keep().is_some());
        guard.0.names.each(|stripe| assert!(stripe.names.is_empty()));
    }

    #[test]
    fn a_download_is_kept_only_without_a_write_meanwhile() {
        let (guard, b, o) = guard();
        let outdated = flag();
        let before = guard.download(&b, &o, outdated.clone());
        assert!(before.keep().is_some());
        let write = guard.write(&b, &o);
        let during = guard.download(&b, &o, flag());
        assert!(before.keep().is_none() && during.keep().is_none());
        assert!(!outdated.load(Ordering::Acquire), "readers may share it until the write has ended");
        drop(write);
        assert!(before.keep().is_none() && during.keep().is_none());
        assert!(outdated.load(Ordering::Acquire));
        assert!(guard.download(&b, &o, flag()).keep().is_some());
    }

    #[test]
    fn a_write_waits_for_the_commit_of_an_older_copy() {
        let (guard, b, o) = guard();
        let download = guard.download(&b, &o, flag());
        let permit = download.keep().unwrap();
        let write = guard.write(&b, &o);
        assert!(download.keep().is_none());
        assert!(write.no_copy_is_made().now_or_never().is_none());
        drop(permit);
        assert!(write.no_copy_is_made().now_or_never().is_some());
    }

    #[test]
    fn after_a_write_without_an_answer_nothing_is_kept_for_a_while() {
        let (guard, b, o) = guard();
        let mut write = guard.write(&b, &o);
        block_on(write.sent());
        drop(write);
        assert!(guard.download(&b, &o, flag()).keep().is_none());
        let later = guard.0.time.now() + DOUBT + SECOND;
        let key = key(&b, &o);
        let seen = guard.0.names.lock(key.2).names[&key].last;
        assert!(guard.0.names.lock(key.2).admits(&key, seen, 0, later));
        let mut write = guard.write(&b, &ObjectName::new("p").unwrap());
        block_on(write.sent());
        write.answered();
        assert!(write.keep().is_some());
    }

    #[test]
    fn doubts_are_bounded() {
        let (guard, b, _) = guard();
        let names =
            Vec::from_iter((0..2 * ORIGIN_DOUBTS_MAX).map(|i| ObjectName::new(format!("o{i}")).unwrap()));
        names.iter().for_each(|name| block_on(guard.write(&b, name).sent()));
        guard.0.names.each(|stripe| assert!(stripe.names.len() <= STRIPE_DOUBTS_MAX));
        assert!(names.iter().all(|name| guard.download(&b, name, flag()).keep().is_none()));
    }
}
