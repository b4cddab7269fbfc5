//! Migrates cached objects to the new owners of their keys. docs/decisions/0103-cache-migration.md has the reasons.
//!
//! **A migration is a download whose bytes come from the previous owner.** So readers share it, and a write of the key
//! keeps it from being committed. A miss starts it ([`for_read`]), or the previous owner's job does ([`for_job`]).
//!
//! | step | ends without a copy if |
//! |---|---|
//! | 1. lead the key's download, and register it ([`Question`]) | |
//! | 2. get the record from the previous owner | it has none, or does not respond |
//! | 3. keep its stamp if nothing casts doubt on it (`trust.rs`); otherwise revalidate it | the origin has another version, or is down |
//! | 4. receive the bytes, or make the header of a partial object | the disk or the budget has no room |
//! | 5. commit | the key was written or invalidated meanwhile |
//!
//! Blocks need no rule, because their names contain the version.

#[cfg(test)]
mod tests;
mod trust;

use std::sync::Arc;
use std::time::Duration;

use weir_cluster::NodeId;
use weir_store::{Attrs, Flight, FlightError, Lead, Outcome, Record};
use weir_types::limits::{MIGRATION_BACKOFF_SECONDS, MIGRATION_STALL_SECONDS};
use weir_types::{Class, Classified as _, Error};

use crate::cache::{Cache, Name, SECOND};
use crate::guard::KeepPermit;
use crate::injected::{Bug, injected};
use crate::read::{self, Checked, Question};
use crate::resolve::{LOOKUPS_MAX, Storage};
use crate::rule::Rule;
use crate::version::{self, is_same};
pub(crate) use trust::{Migrations, note_seen};
pub use trust::{invalidate, offered};

const STALL: Duration = Duration::from_secs(MIGRATION_STALL_SECONDS);

/// A key's new owner, with its connections to the previous ones.
pub trait Migrator: Storage {
    /// The record of a holder's cached object, as [`offered`] returns it there.
    async fn record_at(&self, holder: &NodeId) -> Result<Option<Record>, Self::Error>;

    /// The committer's response to `Change::ColdBegin`.
    async fn join_download(&self) -> Result<Outcome<Self::File>, Self::Error>;

    /// Runs [`for_read`] in a task that outlives the request, unless the key has a download. Returns when the request can
    /// follow the download, or when that has ended.
    async fn start_migration(&self);

    /// The record of a copy, with the metadata that the origin states for the same version.
    fn with_metadata(&self, copy: Record, there: &Record) -> Record;

    /// Steps 4 and 5. Returns whether the object or its header is committed.
    async fn receive(&self, migration: &Migration<'_>, lead: Lead<Self::File>) -> Result<bool, Self::Error>;

    /// Fetches the holder's blocks of this version, as far as there is room. Returns their bytes.
    async fn receive_blocks(&self, holder: &NodeId, header: &Record) -> Result<u64, Self::Error>;

    /// Deletes the previous owners' cached objects. A failure leaves them to the rebalance.
    async fn release(&self);
}

/// A copy that has passed step 3.
pub struct Migration<'m> {
    /// The target that has it.
    pub holder: &'m NodeId,
    /// Its record, with the stamp for this target.
    pub copy: Record,
    /// Whether a job has started the migration.
    pub is_for_job: bool,
    is_revalidated: bool,
    question: Question,
    place: (&'m Cache, Name<'m>),
}

impl Migration<'_> {
    /// The metadata to commit.
    pub fn attrs(&self) -> Attrs {
        Attrs { moved: None, ..Attrs::moved(&self.copy) }
    }

    /// The permission to commit.
    pub fn keep(&self) -> Option<KeepPermit> {
        self.question.keep().filter(|_| !self.is_invalidated())
    }

    fn is_invalidated(&self) -> bool {
        !self.is_revalidated && trust::is_contradicted(self.place.0, self.place.1, &self.copy)
    }
}

enum Migrated {
    /// An object of this many bytes.
    Whole(u64),
    /// The key has a header here. The blocks are still at the holder.
    Header,
    /// The origin has replaced or deleted the holder's version.
    Outdated,
    Nothing,
}

/// The targets from which this one may get a cached object. Empty unless the owners have just changed.
pub fn sources(name: Name<'_>) -> Vec<&NodeId> {
    let Name { view, bucket, digest, .. } = name;
    let applies = view.may_be_moving(bucket)
        && !name.stands_in
        && name.version.is_none()
        && view.is_own_digest(bucket, name.name.as_str(), digest)
        && !Rule::of(name).no_cache;
    if applies { view.previous_owners(bucket, name.name.as_str(), digest) } else { Vec::new() }
}

/// Awaits a holder's next response or bytes. A holder that stalls is left alone for a while, so few readers wait for it.
pub async fn from_holder<M: Migrator, T>(
    key: &M,
    holder: &NodeId,
    request: impl Future<Output = Result<T, M::Error>>,
) -> Result<T, M::Error> {
    let (cache, name, _) = key.place();
    let silent = &cache.migrations.silent_until;
    let is_silent = silent.lock().get(holder).is_some_and(|until| cache.now() < *until);
    if !is_silent && !name.view.health.is_unreachable(holder) {
        if let Some(response) = key.within(STALL, Box::pin(request)).await {
            return response;
        }
        let (mut silent, now) = (silent.lock(), cache.now());
        silent.retain(|_, until| now < *until);
        silent.insert(holder.clone(), now + MIGRATION_BACKOFF_SECONDS * SECOND);
    }
    Err(Error::unavailable(format!("the previous owner t[{holder}] does not respond")).into())
}

/// Migrates an object that a reader has missed. Whatever fails, the readers go on to the origin.
pub async fn for_read<M: Migrator>(key: &M, lead: Lead<M::File>) -> Result<(), M::Error> {
    if let Migrated::Whole(_) | Migrated::Outdated = run(key, &sources(key.place().1), lead, false).await? {
        key.release().await;
    }
    Ok(())
}

/// Migrates an object with all its blocks, from this holder or else from the previous owners. Returns the bytes that
/// have arrived. After a success the holder's copy is of no further use.
pub async fn for_job<M: Migrator>(key: &M, holder: Option<&NodeId>) -> Result<u64, M::Error> {
    let (cache, name, _) = key.place();
    let holders = holder.map_or_else(|| sources(name), |holder| vec![holder]);
    if holders.is_empty() || Rule::of(name).no_cache {
        return Ok(0);
    }
    for _ in 0..LOOKUPS_MAX {
        if let Some(here) = key.here().await {
            let Some((holder, there)) = find(key, &holders).await? else { return Ok(0) };
            if !is_same(&here, &there) {
                // This target may have owned the key before the holder did. Only the origin knows the later version.
                cache.guard.note_change(name.digest);
                cache.guard.signs().note(name.digest, cache.now());
                if at_origin(key, &here).await?.is_none_or(|now| !is_same(&now, &there)) {
                    return Ok(0);
                }
            } else if here.partial().is_none() {
                return Ok(0);
            } else if there.partial().is_some() {
                return Box::pin(key.receive_blocks(holder, &here)).await;
            }
        }
        match key.join_download().await? {
            Outcome::Lead(lead) => match run(key, &holders, lead, true).await? {
                Migrated::Whole(bytes) => return Ok(bytes),
                Migrated::Outdated | Migrated::Nothing => return Ok(0),
                Migrated::Header => {}
            },
            Outcome::Follow(flight) => wait_for(key, &flight).await?,
            _ => {}
        }
    }
    Err(Error::unavailable("the cached object changed during each attempt to migrate it").into())
}

/// The metadata of an object that has not migrated yet, if the request may get it. It may be a header.
pub(crate) async fn metadata<M: Migrator>(key: &M) -> Result<Option<Arc<Record>>, M::Error> {
    let (cache, name, demand) = key.place();
    let Some(holder) = trust::only_holder(name) else { return Ok(None) };
    let question = Question::begin(cache, name, Arc::default());
    let Ok(Some((_, mut copy))) = find(key, &[holder]).await else { return Ok(None) };
    if !trust::accept(cache, name, &question, holder, &mut copy) {
        return Ok(None);
    }
    if let Err(due) = read::judge(cache, name, demand, &copy)
        && let Checked::Outdated(there) = read::check(key, &copy, due).await?
    {
        return Ok(there);
    }
    Ok(Some(Arc::new(copy)))
}

/// The steps of the table.
async fn run<M: Migrator>(
    key: &M,
    holders: &[&NodeId],
    lead: Lead<M::File>,
    is_for_job: bool,
) -> Result<Migrated, M::Error> {
    let (cache, name, _) = key.place();
    let question = Question::begin(cache, name, lead.flight().outdated().clone());
    let Some((holder, mut copy)) = find(key, holders).await? else { return Ok(Migrated::Nothing) };
    let is_partial = copy.partial().is_some();
    if key.here().await.is_some_and(|header| is_partial || !is_same(&header, &copy)) {
        return Ok(Migrated::Header);
    }
    let is_revalidated = !trust::accept(cache, name, &question, holder, &mut copy);
    if is_revalidated && !injected(Bug::MigratedUnchecked) {
        match at_origin(key, &copy).await? {
            Some(there) if is_same(&copy, &there) => copy = key.with_metadata(copy, &there),
            _ => return Ok(Migrated::Outdated),
        }
    }
    if is_revalidated || injected(Bug::MigratedCountsAsFresh) {
        version::stamp(&mut copy.custom, question.asked());
    }
    let migration = Migration { holder, copy, is_for_job, is_revalidated, question, place: (cache, name) };
    if !Box::pin(key.receive(&migration, lead)).await? {
        return Ok(Migrated::Nothing);
    }
    // An invalidation during the commit has found nothing to remove. Its sign has kept readers from the copy.
    if migration.is_invalidated() {
        return key.remove(&migration.copy).await.map(|()| Migrated::Outdated);
    }
    Ok(if is_partial { Migrated::Header } else { Migrated::Whole(migration.copy.size) })
}

/// Step 2. Fails if no holder has the object and one could not be asked.
async fn find<'h, M: Migrator>(
    key: &M,
    holders: &[&'h NodeId],
) -> Result<Option<(&'h NodeId, Record)>, M::Error> {
    let mut result = Ok(None);
    for holder in holders {
        match from_holder(key, holder, key.record_at(holder)).await {
            Ok(Some(copy)) if copy.remote.is_some() => return Ok(Some((holder, copy))),
            Ok(_) => {}
            Err(error) => result = Err(error),
        }
    }
    result
}

/// The origin's present object. An outdated copy on this target is removed.
async fn at_origin<M: Migrator>(key: &M, known: &Record) -> Result<Option<Arc<Record>>, FlightError> {
    match read::with_timeout(key, Box::pin(read::ask(key, Some(known)))).await {
        Some(Err(error)) if matches!(error.class(), Class::Absent(_)) => Ok(None),
        Some(said) => said.map(Some),
        None => Err(FlightError::Origin("it does not respond".into())),
    }
}

/// Waits for the end of another request's download, as long as that makes progress.
pub async fn wait_for<M: Migrator>(key: &M, flight: &Flight<M::File>) -> Result<(), Error> {
    loop {
        let written = flight.written();
        if key.within(STALL, flight.finished()).await.is_some() {
            return Ok(());
        }
        if flight.written() == written {
            return Err(Error::unavailable("a download of the object has stalled"));
        }
    }
}
