//! Remembers for a time what origins said about single names: an object's metadata, or that there is none. Only
//! buckets with `metadata_ttl` have such answers, and named versions, which never change. Callers that ask about one name at the same time share a request.
//!
//! An answer counts only until the name is written through Weir or gets another owner. So it can hide only the changes
//! of other programs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::Shared;
use parking_lot::Mutex;
use weir_cluster::hrw;
use weir_origin::{GuardedDownload, OriginError};
use weir_store::Record;
use weir_store::clock::Clock;
use weir_types::{Classified, NULL_VERSION, ObjectName, limits};

use crate::fail::Failure;
use crate::object::cold;
use crate::object::place::Place;
use crate::shard::Shard;

/// Parts of the memory, each with its own lock, so that shards rarely wait for each other.
const STRIPES: usize = 64;
/// Memory of an answer besides its name and its record's texts, in bytes.
const ANSWER_BYTES: usize = 512;
/// After an origin failed, requests that have an older answer take that for this long, and do not wait for the origin.
const OUTAGE: Duration = Duration::from_secs(5);

/// An object's metadata, or why the origin gave none.
pub(crate) type Said = Result<Arc<Record>, OriginError>;

/// The answers that a node remembers, and the questions that it is asking.
pub struct Answers(Box<[Mutex<Stripe>]>);

struct Stripe {
    kept: Clock<(Name, Instant, Said)>,
    /// The limit on calls to origins bounds their number.
    asking: HashMap<(Name, Purpose), Shared<oneshot::Receiver<Said>>>,
    /// When the origin of a bucket last failed, by the bucket's ID.
    failed: HashMap<u64, Instant>,
}

/// A name between two writes, under one cluster map.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Name {
    bid: u64,
    name: ObjectName,
    version: Option<Box<str>>,
    writes: u64,
    map_version: u64,
}

/// The reason for a question. Only callers with the same reason share one.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    /// The node has no copy, and a client wants the metadata.
    Metadata,
    /// The node's copy is older than `max_age`.
    Recheck,
}

impl Default for Answers {
    fn default() -> Self {
        let stripe = |_| {
            let kept = Clock::new([usize::MAX, limits::ORIGIN_ANSWERS_BYTES_MAX / STRIPES]);
            Mutex::new(Stripe { kept, asking: HashMap::new(), failed: HashMap::new() })
        };
        Self((0..STRIPES).map(stripe).collect())
    }
}

fn stripe(shard: &Shard, digest: u64) -> &Mutex<Stripe> {
    // Placement and the cache use the digest itself, so its bits are mixed again.
    &shard.shared.answers.0[(hrw::mix(digest) % STRIPES as u64) as usize]
}

fn key_of(place: &Place) -> u64 {
    place.digest() ^ place.version().map_or(0, |version| hrw::digest(version.as_bytes()))
}

/// Whether the place names a version whose content never changes.
fn is_lasting(place: &Place) -> bool {
    place.version().is_some_and(|version| version != NULL_VERSION)
}

fn name_now(shard: &Shard, place: &Place) -> Name {
    let writes = shard.shared.origins.guard().writes_of(&place.bucket, &place.name);
    let map_version = shard.shared.view.load().smap.version;
    Name {
        bid: place.bid(),
        name: place.name.clone(),
        version: place.version().map(Into::into),
        writes,
        map_version,
    }
}

/// For how long the answers about this name count. `None` if none are remembered.
fn time_of(place: &Place) -> Option<Duration> {
    let ttl = if is_lasting(place) { Duration::MAX } else { place.view.cache.metadata_ttl(&place.bucket)? };
    let may_be_old = !place.stands_in() && !place.info().props.versioning.follows_origin();
    may_be_old.then(|| place.policy().max_age.map_or(ttl, |max_age| ttl.min(max_age)))
}

/// The last answer, and whether it is still within its time.
fn remembered(shard: &Shard, place: &Place) -> Option<(Said, bool)> {
    let (time, name) = (time_of(place)?, name_now(shard, place));
    let mut stripe = stripe(shard, key_of(place)).lock();
    let (_, asked, said) = stripe.kept.find(key_of(place)).filter(|(of, ..)| *of == name)?;
    Some((said.clone(), asked.elapsed() < time))
}

/// Fails if the origin said a short time ago that it has no such object.
pub(crate) fn refuse_absent(shard: &Shard, place: &Place) -> Result<(), Failure> {
    match remembered(shard, place) {
        Some((Err(absent), is_fresh)) if is_fresh || is_down(shard, place) => Err(absent.into()),
        _ => Ok(()),
    }
}

/// The metadata that the origin gave last, however old it is.
pub(crate) fn last(shard: &Shard, place: &Place) -> Option<Arc<Record>> {
    remembered(shard, place)?.0.ok()
}

/// Drops the answer about a name, because a newer one is known or wanted.
pub(crate) fn forget(shard: &Shard, place: &Place) {
    if time_of(place).is_some() {
        stripe(shard, key_of(place)).lock().kept.remove(key_of(place));
    }
}

/// Whether the bucket allows old answers, and its origin failed a moment ago.
pub(crate) fn is_down(shard: &Shard, place: &Place) -> bool {
    let failed = || stripe(shard, place.bid()).lock().failed.get(&place.bid()).copied();
    time_of(place).is_some() && failed().is_some_and(|at| at.elapsed() < OUTAGE)
}

/// A request to an origin whose answer may be remembered.
pub(crate) struct Question {
    name: Name,
    asked: Instant,
    guarded: GuardedDownload,
}

impl Question {
    /// Call this before the request. `None` if the bucket remembers no answers.
    pub(crate) fn begin(shard: &Shard, place: &Place) -> Option<Self> {
        time_of(place)?;
        let name = name_now(shard, place);
        let guarded = shard.shared.origins.guard().download(&place.bucket, &place.name, Arc::default());
        Some(Self { name, asked: Instant::now(), guarded })
    }

    /// Remembers the answer, unless a write of the name overlapped with the request.
    pub(crate) fn end(self, shard: &Shard, place: &Place, said: &Said) {
        let texts = match said {
            Ok(record) => record.encode().len(),
            Err(OriginError::NotFound { object, .. }) if !is_lasting(place) => object.len(),
            Err(error) if error.is_temporary() => {
                let failed = &mut stripe(shard, place.bid()).lock().failed;
                failed.retain(|_, at| at.elapsed() < OUTAGE);
                failed.insert(place.bid(), Instant::now());
                return;
            }
            Err(_) => return forget(shard, place),
        };
        if self.guarded.keep().is_some() && self.name.map_version == place.view.smap.version {
            let costs = [1, ANSWER_BYTES + place.name.as_str().len() + texts];
            let answer = (self.name, self.asked, said.clone());
            stripe(shard, key_of(place)).lock().kept.keep(key_of(place), costs, answer);
        }
    }
}

/// The metadata of an object that the node has no copy of. While the origin is down, an answer counts past its time.
pub async fn head(shard: &Shard, place: &Place) -> Result<Arc<Record>, Failure> {
    if time_of(place).is_none() {
        return Ok(Arc::new(cold::head_origin(shard, place).await?));
    }
    let old = match remembered(shard, place) {
        Some((said, is_fresh)) if is_fresh || is_down(shard, place) => return Ok(said?),
        old => old,
    };
    cold::origins(shard, place)?;
    match (once(shard, place, Purpose::Metadata, ask(shard, place)).await, old) {
        (Err(error), Some((said, _))) if error.is_temporary() => Ok(said?),
        (said, _) => Ok(said?),
    }
}

/// Asks the origin for the metadata, and remembers the answer if the bucket allows that.
pub(crate) async fn ask(shard: &Shard, place: &Place) -> Said {
    let question = Question::begin(shard, place);
    let facts = shard.shared.origins.head(&cold::remote_bucket(place), &place.name).await;
    let said = facts.map(|facts| Arc::new(cold::record_of(place, &cold::head_of(place, &facts))));
    question.into_iter().for_each(|question| question.end(shard, place, &said));
    said
}

/// Runs `work`, or takes the result of a caller that is running it already. Callers on both sides of a write share
/// nothing.
pub(crate) async fn once(
    shard: &Shard,
    place: &Place,
    purpose: Purpose,
    work: impl Future<Output = Said>,
) -> Said {
    let (key, stripe) = ((name_now(shard, place), purpose), stripe(shard, key_of(place)));
    let tell = loop {
        let running = {
            let asking = &mut stripe.lock().asking;
            match asking.get(&key) {
                Some(running) => running.clone(),
                None => {
                    let (tell, told) = oneshot::channel();
                    asking.insert(key.clone(), told.shared());
                    break tell;
                }
            }
        };
        // If the other caller went away before its result, the loop takes over.
        if let Ok(said) = running.await {
            return said;
        }
    };
    let running = Running { stripe, key: &key };
    let said = work.await;
    drop(running);
    // Sending fails if no other caller is waiting.
    let _ = tell.send(said.clone());
    said
}

/// Held by the caller that does the work. Dropping it lets another caller begin.
struct Running<'r> {
    stripe: &'r Mutex<Stripe>,
    key: &'r (Name, Purpose),
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.stripe.lock().asking.remove(self.key);
    }
}
