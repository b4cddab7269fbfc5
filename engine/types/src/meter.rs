//! Measures the request that is being polled (decision 108).
//!
//! A future that returns `Pending` names the cause with [`blocked`]. The time until the request's next poll counts for
//! that cause, so waits never overlap. Outside a request, the functions of this module do nothing.

use core::net::IpAddr;
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Instant;

use crate::limits::FAILURE_CAUSE_BYTES_MAX;
use crate::traffic::Flow;
use crate::usage::Totals;

thread_local! {
    static CURRENT: RefCell<Option<Rc<RefCell<Meter>>>> = const { RefCell::new(None) };
}

/// The cause of a wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// A limit on a rate or a resource.
    Limit,
    /// A disk.
    Disk,
    /// Another node.
    Peer,
    /// The origin.
    Origin,
    /// A task that the request has started. The cause of that task's wait counts.
    Subtask,
    /// The same for a download. If another request has started it, its source counts.
    Download,
}

/// How the cache has served a read. Of several results in one request, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CacheResult {
    /// Without the origin.
    Hit,
    /// From the cache, after the origin had confirmed the object.
    Revalidated,
    /// From the origin.
    Miss,
}

/// The names under which a request is counted.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Account {
    /// The user.
    pub user: String,
    /// The ID of the access key.
    pub key_id: String,
    /// The bucket.
    pub bucket: String,
    /// The client. `None` in a peer's request that serves no client.
    pub client: Option<IpAddr>,
}

/// The facts about a request that need no memory of their own.
#[derive(Default, Debug)]
pub struct Facts {
    /// The figures that this node has yet to add to its totals.
    pub own: Totals,
    /// The figures that are counted already, here or at a peer.
    pub counted: Totals,
    /// The result of its lookups in the cache, here or at a peer.
    pub lookup: Option<CacheResult>,
    /// Whether it has needed the origin. Readahead does not count.
    pub used_origin: bool,
    /// Whether a rate limit has refused it.
    pub is_throttled: bool,
    /// The chart that it counts in. `None` for probes and scrapes.
    pub flow: Option<Flow>,
    /// Whether its error is one that correct clients cause, such as a false precondition.
    pub is_expected: bool,
    /// Whether it has waited for too long.
    pub is_slow: bool,
    /// Whether its items count in its place.
    pub is_batch: bool,
    /// Whether it works for a peer, which has not got the figures yet.
    pub owes_report: bool,
    /// Whether its downloads come from other nodes.
    pub downloads_from_peers: bool,
    /// The cause that has delayed a peer's response. Further waits for the peer are taken to have the same cause.
    pub cause_at_peer: Option<Cause>,
    /// Whether it has ended. Its subtasks may go on.
    pub has_ended: bool,
    in_subtask: bool,
    /// Whether this poll has named a cause. The first one counts.
    is_named: bool,
    /// The causes for the request's task, and for its subtasks.
    causes: [Option<Cause>; 2],
    waits_since: Option<Instant>,
}

/// The disk or node of the longest wait.
#[derive(Default, Debug)]
pub struct Slowest {
    /// Its name.
    pub name: String,
    /// The wait, in microseconds.
    pub micros: u64,
}

impl Slowest {
    /// Takes the name if this wait is the longest.
    pub fn note(&mut self, name: &str, micros: u64) {
        if micros > self.micros && !name.is_empty() {
            name.clone_into(&mut self.name);
            self.micros = micros;
        }
    }
}

/// The measurements of one request. A connection reuses its memory.
#[derive(Default, Debug)]
pub struct Meter {
    /// Its account.
    pub account: Account,
    /// Where the shard last found the account's totals.
    pub row: usize,
    /// The person that an identity provider has named.
    pub person: String,
    /// The key of the first item, if it is a batch.
    pub first_key: String,
    /// The code of its last error, here or at a peer. A retry may have succeeded since.
    pub error: String,
    /// The message of that error.
    pub cause: String,
    /// Its figures.
    pub facts: Facts,
    /// A disk of this node.
    pub disk: Slowest,
    /// A disk that a peer has reported.
    pub peer_disk: Slowest,
    /// A peer.
    pub peer: Slowest,
    /// The names that belong to [`Facts::causes`].
    names: [String; 2],
}

impl Meter {
    /// Prepares for the next request.
    #[inline]
    pub fn reset(&mut self, client: Option<IpAddr>) {
        (self.facts, self.account.client) = (Facts::default(), client);
        let Account { user, key_id, bucket, .. } = &mut self.account;
        [user, key_id, bucket, &mut self.person, &mut self.error].into_iter().for_each(String::clear);
        for slowest in [&mut self.disk, &mut self.peer_disk, &mut self.peer] {
            slowest.name.clear();
            slowest.micros = 0;
        }
    }

    /// All figures so far.
    #[inline]
    pub fn totals(&self) -> Totals {
        let mut all = self.facts.own;
        all += self.facts.counted;
        all
    }

    /// Notes the result of a lookup in the cache.
    #[inline]
    pub fn note_lookup(&mut self, result: CacheResult) {
        self.facts.lookup = self.facts.lookup.max(Some(result));
    }

    /// The disk or peer that the task which is being polled has last waited for.
    pub fn awaited(&self) -> &str {
        &self.names[usize::from(self.facts.in_subtask)]
    }

    /// Counts bytes of the response. A batch counts those of its items instead.
    #[inline]
    pub fn note_sent(&mut self, bytes: u64) {
        self.facts.own.sent_bytes += if self.facts.is_batch { 0 } else { bytes };
    }

    /// Notes an error.
    pub fn note_error(&mut self, code: &str, cause: &str) {
        for (to, text) in [(&mut self.error, code), (&mut self.cause, cause)] {
            text[..text.floor_char_boundary(FAILURE_CAUSE_BYTES_MAX)].clone_into(to);
        }
    }

    /// Counts a call to the origin.
    pub fn note_origin_call(&mut self) {
        self.facts.own.origin_requests += 1;
        self.facts.used_origin |= !self.facts.in_subtask;
    }

    /// How the cache has served the request, if that is a read.
    #[inline]
    pub fn cache_result(&self) -> Option<CacheResult> {
        match (self.facts.lookup, self.facts.used_origin) {
            (Some(CacheResult::Hit), true) => Some(CacheResult::Revalidated),
            (None, true) => Some(CacheResult::Miss),
            (lookup, _) => lookup,
        }
    }

    fn add_wait(&mut self, micros: u64) {
        let facts = &mut self.facts;
        let (cause, name) = match facts.causes {
            [Some(Cause::Subtask | Cause::Download), Some(cause)] => (cause, self.names[1].as_str()),
            [Some(cause), _] => (cause, self.names[0].as_str()),
            [None, _] => return,
        };
        let (totals, cause) = match (cause, facts.cause_at_peer) {
            (Cause::Download, None) if facts.downloads_from_peers => (&mut facts.own, Cause::Peer),
            (Cause::Peer | Cause::Download, Some(there)) => (&mut facts.counted, there),
            (Cause::Peer, None) => {
                self.peer.note(name, micros);
                (&mut facts.own, cause)
            }
            (Cause::Disk, _) => {
                self.disk.note(name, micros);
                (&mut facts.own, cause)
            }
            _ => (&mut facts.own, cause),
        };
        match cause {
            Cause::Limit => totals.limit_micros += micros,
            Cause::Disk => totals.disk_micros += micros,
            Cause::Peer => totals.peer_micros += micros,
            Cause::Origin | Cause::Download => totals.origin_micros += micros,
            Cause::Subtask => {}
        }
    }
}

/// Leaves the meter, also after a panic.
struct Entered;

impl Drop for Entered {
    #[inline]
    fn drop(&mut self) {
        CURRENT.set(None);
    }
}

/// Polls the task of a request, or a subtask, under its meter. It reads the clock only around a wait.
#[inline]
pub fn poll<T>(
    meter: &Rc<RefCell<Meter>>,
    is_subtask: bool,
    now: impl Fn() -> Instant,
    work: impl FnOnce() -> Poll<T>,
) -> Poll<T> {
    {
        let meter = &mut *meter.borrow_mut();
        if let Some(since) = meter.facts.waits_since.take() {
            meter.add_wait(now().saturating_duration_since(since).as_micros() as u64);
        }
        (meter.facts.in_subtask, meter.facts.is_named) = (is_subtask, false);
    }
    CURRENT.set(Some(meter.clone()));
    let _entered = Entered;
    let polled = work();
    let facts = &mut meter.borrow_mut().facts;
    // A subtask with many reads polls only those that were woken, so its last cause stays.
    if polled.is_ready() || !facts.is_named && !is_subtask {
        facts.causes[usize::from(is_subtask)] = None;
    }
    facts.waits_since = facts.causes[0].map(|_| now());
    polled
}

/// The meter of the request that is being polled.
pub fn current() -> Option<Rc<RefCell<Meter>>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Uses that meter. `work` must not call this module's functions.
#[inline]
pub fn with<T>(work: impl FnOnce(&mut Meter) -> T) -> Option<T> {
    CURRENT.with_borrow(|meter| meter.as_ref().map(|meter| work(&mut meter.borrow_mut())))
}

/// Returns `Pending`, and notes why. `name` is that of the disk or the peer, or empty.
pub fn blocked<T>(cause: Cause, name: &str) -> Poll<T> {
    note_cause(cause, name);
    Poll::Pending
}

fn note_cause(cause: Cause, name: &str) {
    with(|Meter { facts, names, .. }| {
        if !std::mem::replace(&mut facts.is_named, true) {
            let task = usize::from(facts.in_subtask);
            facts.causes[task] = Some(cause);
            facts.used_origin |= cause == Cause::Origin && !facts.in_subtask;
            name.clone_into(&mut names[task]);
        }
    });
}

/// Awaits `work`. Its waits have this cause, unless it names one itself.
pub fn waiting<F: Future + Unpin>(cause: Cause, name: &str, mut work: F) -> impl Future<Output = F::Output> {
    poll_fn(move |context| match Pin::new(&mut work).poll(context) {
        Poll::Pending => blocked(cause, name),
        ready => ready,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Cause::*;
    use super::*;

    /// Each step is a poll of the task or of a subtask, with the causes that it names. A microsecond follows it.
    fn check(steps: &[(bool, &[Cause])], expected: [u64; 4]) {
        let (meter, start) = (Rc::default(), Instant::now());
        for (at, (is_subtask, causes)) in (0..).zip(steps.iter().chain(&[(false, &[][..])])) {
            let work = || causes.iter().fold(Poll::<()>::Pending, |_, cause| blocked(*cause, "name"));
            assert!(poll(&meter, *is_subtask, || start + Duration::from_micros(at), work).is_pending());
        }
        let own = meter.borrow().facts.own;
        assert_eq!(
            [own.limit_micros, own.disk_micros, own.peer_micros, own.origin_micros],
            expected,
            "{steps:?}"
        );
        assert!(current().is_none());
    }

    #[test]
    fn each_wait_counts_for_one_cause() {
        check(&[(false, &[Limit]), (false, &[Disk, Peer]), (false, &[]), (false, &[Origin])], [1, 1, 0, 1]);
        // A cold read waits for the disk that its download writes to.
        check(&[(false, &[Download]), (true, &[Disk]), (true, &[]), (true, &[Origin])], [0, 2, 0, 2]);
        // Readahead goes on while the client takes no bytes.
        check(&[(false, &[]), (true, &[Origin])], [0; 4]);
        check(&[(false, &[Subtask]), (true, &[Peer])], [0, 0, 1, 0]);
    }
}
