//! The origin of a remote bucket. It answers late, fails, refuses writes, and carries out writes whose answer was lost.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use weir_agreement::runtime;
use weir_cache::{Answer, Said};
use weir_store::{Etag, FlightError, Record, RemoteIdentity};
use weir_types::limits::{OPENED_UNASKED_BYTES_MAX, OUTAGE_SECONDS};
use weir_types::{Class, Classified, Error, ObjectName, Provider, Upstream};
use weir_work::{KeyState, RemoteEntry, RemotePage, RemoteQuery};

use crate::world::{NOBODY, World, by_chance};
use crate::{content, trace};

/// Usual time limit for a message to the origin or from it.
const WAY_MAX: Duration = Duration::from_millis(30);
/// The longest time after which a write without an answer takes effect.
const LATE_MAX: Duration = Duration::from_secs(3);
/// The most names on a page. It is small, so that a few names need several pages.
const PAGE_MAX: usize = 7;

/// The origin refuses every key that ends with this.
pub(super) const INVALID: &str = "//";

/// The number of the write that made an object. `None` if there is no object.
pub(super) type State = Option<u64>;

#[derive(Default)]
pub(super) struct Origin {
    /// The states of each name, with the times at which they began. Before the first one, the name had no object.
    states: BTreeMap<ObjectName, Vec<(Duration, State)>>,
    writes: u64,
    pub(super) is_down: bool,
    /// Until this time, the answers to reads wait. An origin that throttles looks the same, because its client retries.
    pub(super) hangs_until: Duration,
    /// How many of 1000 writes are refused.
    pub(super) refused_writes: u64,
    /// How many of 1000 writes get no answer.
    pub(super) lost_writes: u64,
    /// All writes are refused until an operator acts, as with expired credentials.
    pub(super) denies_all: bool,
    /// All writes of this name are refused.
    pub(super) refused_name: Option<ObjectName>,
    /// The changes that programs have made through write-back.
    pub(super) promises: crate::promises::Promises,
    /// The programs that write through with timeouts.
    pub(super) writers: crate::writers::Writers,
    /// The times at which a node found that the origin does not answer.
    failures: Vec<Duration>,
    /// Number of pages that owners have ordered to confirm their copies.
    pub(super) confirming_pages: u64,
}

/// Uses the origin of this thread's simulation. The closure also gets the time.
pub(super) fn with<T>(work: impl FnOnce(&mut Origin, Duration) -> T) -> T {
    let world = World::here().expect("a simulation runs");
    work(&mut world.origin.borrow_mut(), world.elapsed())
}

impl Origin {
    pub(super) fn new_write(&mut self) -> u64 {
        self.writes += 1;
        self.writes
    }

    /// Changes a name. Returns the number of the new state.
    pub(super) fn set(&mut self, name: &ObjectName, state: State, now: Duration) -> usize {
        let states = self.states.entry(name.clone()).or_insert_with(|| vec![(Duration::ZERO, None)]);
        states.push((now, state));
        trace(format_args!("the origin has {state:?} as {name}, state {}", states.len() - 1));
        states.len() - 1
    }

    pub(super) fn state(&self, name: &ObjectName) -> State {
        self.states.get(name)?.last()?.1
    }

    /// The states that a name had during a time, with their numbers.
    pub(super) fn during(&self, name: &ObjectName, time: RangeInclusive<Duration>) -> Vec<(usize, State)> {
        let Some(states) = self.states.get(name) else { return vec![(0, None)] };
        let has_ended = |number: usize| states.get(number + 1).is_some_and(|next| next.0 < *time.start());
        let begun = states.iter().enumerate().filter(|(_, (since, _))| since <= time.end());
        begun.filter(|(number, _)| !has_ended(*number)).map(|(number, (_, state))| (number, *state)).collect()
    }

    pub(super) fn note_failure(&mut self, now: Duration) {
        self.failures.push(now);
    }

    /// Whether a node may have counted the origin as down at some time from `since` on.
    pub(super) fn was_down(&self, since: Duration) -> bool {
        self.failures.last().is_some_and(|last| *last + Duration::from_secs(OUTAGE_SECONDS) >= since)
    }

    fn page(&mut self, query: &RemoteQuery) -> RemotePage {
        let (list, only) = (&query.list, query.only.as_ref());
        self.confirming_pages += u64::from(only.is_none() && list.limit == weir_types::limits::S3_PAGE_MAX);
        let is_meant = |name: &&ObjectName| {
            only.is_none_or(|only| only == *name)
                && name.as_str().starts_with(&list.prefix)
                && name.as_str() > list.start_after.as_str()
        };
        let mut all = self.states.keys().filter(is_meant).filter_map(|name| {
            let Record { size, remote, .. } = record_of(name, self.state(name)?);
            let RemoteIdentity { etag, version, modified_ns, .. } = remote?;
            Some(RemoteEntry {
                name: name.clone(),
                size,
                etag,
                version,
                modified_ns,
                storage_class: None,
                created_ns: None,
                state: KeyState::Unknown,
            })
        });
        let entries = all.by_ref().take(PAGE_MAX.min(list.limit)).collect();
        RemotePage { entries, more: all.next().is_some(), ..RemotePage::default() }
    }
}

/// Whether programs read this object in ranges, so that the cache keeps it in blocks.
pub(super) fn is_read_in_ranges(name: &ObjectName) -> bool {
    name.as_str().ends_with(".parquet") || is_large(name)
}

pub(super) fn is_large(name: &ObjectName) -> bool {
    name.as_str().ends_with(".tar")
}

/// The metadata of the object that a write has made.
pub(super) fn record_of(name: &ObjectName, write: u64) -> Record {
    let (etag, modified_ns) = (write.to_string(), Some(write * 1_000_000_000));
    let more = if is_large(name) { OPENED_UNASKED_BYTES_MAX + 1 } else { 0 };
    Record {
        size: content::bytes_of(write).len() as u64 + more,
        custom: content::attrs_of(write).custom,
        etag: Some(Etag::Text(etag.clone())),
        remote: Some(RemoteIdentity {
            provider: Provider::Aws,
            etag: Some(etag),
            version: None,
            modified_ns,
        }),
        ..Record::default()
    }
}

/// A failed request.
#[derive(Debug)]
pub(super) struct Failed(pub(super) Upstream);

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the request to the origin failed: {:?}", self.0)
    }
}

impl Classified for Failed {
    fn class(&self) -> Class {
        Class::Origin(self.0)
    }
}

/// Sends a request that changes nothing.
async fn request<T>(answer: impl FnOnce(&mut Origin) -> T) -> Result<T, Failed> {
    runtime::sleep(by_chance(WAY_MAX)).await;
    let answer = with(|origin, _| (!origin.is_down).then(|| answer(origin)));
    runtime::sleep(with(|origin, now| origin.hangs_until.saturating_sub(now)) + by_chance(WAY_MAX)).await;
    answer.ok_or_else(|| {
        with(Origin::note_failure);
        Failed(Upstream::Down)
    })
}

/// A HEAD or a GET. With `if_match`, the object must be of that write.
pub(super) async fn read(name: &ObjectName, if_match: Option<u64>) -> Said {
    match request(|origin| origin.state(name)).await.map_err(FlightError::of_origin)? {
        None => Err(FlightError::NotFound),
        Some(write) if if_match.is_none_or(|wanted| wanted == write) => Ok(Arc::new(record_of(name, write))),
        Some(_) => Err(FlightError::of_origin(Failed(Upstream::Changed))),
    }
}

pub(super) async fn list(query: &RemoteQuery) -> Result<RemotePage, Error> {
    Ok(request(|origin| origin.page(query)).await?)
}

/// A PUT or a DELETE. It goes on if its sender dies. A pending change has its number.
pub(super) async fn change(name: &ObjectName, state: State, number: Option<u64>) -> Answer {
    change_if(name, state, number, false).await
}

/// Like [`change`]. With `if_absent`, an existing object stays.
pub(super) async fn change_if(
    name: &ObjectName,
    state: State,
    number: Option<u64>,
    if_absent: bool,
) -> Answer {
    let (tell, told) = futures_channel::oneshot::channel();
    let (world, name) = (World::here().expect("a simulation runs"), name.clone());
    let is_refused = world.chance(world.origin.borrow().refused_writes) || world.origin.borrow().is_down;
    let is_refused = is_refused || world.origin.borrow().refused_name.as_ref() == Some(&name);
    let is_refused = is_refused
        || with(|origin, _| {
            origin.denies_all
                || name.as_str().ends_with(INVALID)
                || number.is_some_and(|number| origin.promises.is_refused(number))
        });
    let (is_lost, is_late) = (world.chance(world.origin.borrow().lost_writes), world.chance(500));
    let late = LATE_MAX.mul_f64(world.below(1000) as f64 / 1000.0);
    world.spawn_at(NOBODY, async move {
        let tell = Some(tell).filter(|_| !is_lost);
        runtime::sleep(if is_lost && is_late { late } else { by_chance(WAY_MAX) }).await;
        let is_refused = is_refused || if_absent && with(|origin, _| origin.state(&name).is_some());
        if !is_refused {
            with(|origin, now| origin.set(&name, state, now));
            number.into_iter().for_each(|number| with(|origin, _| origin.promises.arrive(number)));
        }
        runtime::sleep(by_chance(WAY_MAX)).await;
        tell.map(|tell| tell.send(if is_refused { Answer::Refused } else { Answer::Done }));
    });
    told.await.unwrap_or(Answer::Lost)
}
