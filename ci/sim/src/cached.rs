//! The disk and the origin of a simulated process, as `weir-cache` uses them for a remote key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_channel::oneshot;
use parking_lot::Mutex;
use weir_agreement::runtime;
use weir_cache::back::{Queue, Risk, Waiter};
use weir_cache::fill::{self, Reader as _};
use weir_cache::resolve::{Lookup, Resolved, Storage, resolve};
use weir_cache::version::is_same;
use weir_cache::{
    Answer, Attempt, Cache, Client, Demand, Doubts, Moment, Name, Next, Owner, Proof, Question, Said,
    SendPermit, Want, WriteThrough, bypass, read,
};
use weir_cluster::ClusterView;
use weir_replicas::moves::{self, Mover};
use weir_store::{
    Attrs, Change, Durability, FlightError, FlightHead, Lead, Outcome, Prepared, Put, Record, StoreError,
    Terms,
};
use weir_types::{Bucket, EntryId, Error, ObjectName, WriteOutcome};

use weir_work::EntryCall;

use crate::content::{self, write_of};
use crate::fills::Read;
use crate::origin::{self, Origin, State};
use crate::shard::{BODY_MAX, Found, Place, found};
use crate::store::{File, Key, digest, owner};
use crate::target::ThisTarget;
use crate::wire::What;
use crate::world::{World, by_chance};

/// A request for a remote object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Call {
    Head(Want),
    Get(Want),
    Change(State),
    /// A change whose client may give up, and which a stand-in may write.
    Save(crate::writers::Save),
    /// The change with this number, under write-back.
    Later(u64, State, Risk),
    /// The disk needs room.
    Evict,
    /// An event names the object.
    Event,
    /// A former owner has changed the object.
    Forget,
}

/// A request at the name's owner.
pub(super) struct RemoteKey<'a> {
    pub(super) place: &'a Place<'a>,
    bid: u64,
    demand: Demand,
    pub(super) client: Client,
    stands_in: bool,
}

impl Place<'_> {
    pub(super) fn remote_key(&self, want: Want) -> Result<RemoteKey<'_>, StoreError> {
        let bid = self.view.bmd.get(&self.key.0).ok_or(StoreError::Unavailable("it has no such bucket"))?.bid;
        let demand = Demand { came: self.shard.cache.now(), want };
        Ok(RemoteKey { place: self, bid, demand, client: Client::Cluster, stands_in: false })
    }

    /// Has the origin carry out the pending change with this number.
    pub(super) async fn send_entry(
        &self,
        call: &EntryCall,
        number: u64,
        state: State,
    ) -> Result<(), StoreError> {
        let key = self.remote_key(Want::Usual)?;
        key.change(state, async |permit| key.send(call, (number, state), permit).await).await
    }

    /// Carries out a request for a remote object that this target owns.
    pub(super) async fn serve_remote(&self, call: Call) -> Found {
        let want = match call {
            Call::Head(want) | Call::Get(want) => want,
            Call::Event => Want::Suspicious,
            Call::Change(_) | Call::Save(_) | Call::Later(..) | Call::Evict | Call::Forget => Want::Usual,
        };
        let key = self.remote_key(want)?;
        let done = match call {
            Call::Head(_) => key.head().await.map(Some),
            Call::Get(_) => key.get().await.map(Some),
            Call::Change(state) => {
                return key
                    .change(state, async |_| Ok(origin::change(key.name(), state, None).await))
                    .await
                    .map(|()| state);
            }
            Call::Save(save) => {
                return Box::pin(
                    RemoteKey { client: save.client(), stands_in: !self.is_own(), ..key }.save(save),
                )
                .await;
            }
            Call::Evict => key.evict().await.map(|()| None),
            Call::Later(number, state, risk) => {
                return Box::pin(key.write(number, state, risk)).await;
            }
            Call::Event => read::note_event(&key).await.map(|()| None).or(Ok(None)),
            Call::Forget => {
                let write = WriteThrough::begin(&self.shard.cache, key.place().1, Client::Cluster);
                write.delete_copies(key.delete_copies()).await.map(|_| None)
            }
        };
        match done {
            Err(StoreError::Flight(FlightError::NotFound)) => Ok(None),
            done => done,
        }
    }
}

impl RemoteKey<'_> {
    async fn head(&self) -> Result<u64, StoreError> {
        Ok(write_of(&*match resolve(self, Lookup::FRESH).await? {
            Resolved::Pending(record, _)
            | Resolved::Whole(record)
            | Resolved::Partial(record)
            | Resolved::Unknown(Some(record)) => record,
            Resolved::Deleted => return Err(FlightError::NotFound.into()),
            Resolved::Arriving(..) | Resolved::Unknown(None) => read::metadata(self).await?,
        }))
    }

    async fn get(&self) -> Result<u64, StoreError> {
        let read = Read { key: self, extent: self.extent() };
        Ok(fill::open(&read, read.resolve().await?).await?)
    }

    pub(super) fn name(&self) -> &ObjectName {
        &self.place.key.1
    }

    pub(super) async fn read_origin(
        &self,
        outdated: Arc<std::sync::atomic::AtomicBool>,
        known: Option<&Record>,
    ) -> (Question, Said) {
        let (cache, name, _) = self.place();
        let question = Question::begin(cache, name, outdated);
        let said = origin::read(self.name(), known.map(write_of)).await;
        question.answered(cache, name, known, &said);
        (question, said)
    }

    /// Commits a copy. The request goes on without one.
    pub(super) async fn store(&self, prepared: Prepared<File>, attrs: Attrs, flight: Option<Lead<File>>) {
        let ((bucket, name), terms) = (self.place.key.clone(), Terms::default());
        let put = Put { bucket, name, prepared, terms, attrs, flight, upload: None };
        drop(self.commit(Change::Put(Box::new(put))).await);
    }

    pub(super) async fn commit(&self, change: Change<File>) -> Result<Outcome<File>, StoreError> {
        self.place.change(ThisTarget::of(self.place.shard), change, None).await
    }

    /// The steps of [`WriteThrough`].
    pub(super) async fn change(
        &self,
        state: State,
        send: impl AsyncFnOnce(&SendPermit) -> Result<Answer, StoreError>,
    ) -> Result<(), StoreError> {
        let (cache, name, _) = self.place();
        let mut write = WriteThrough::begin(cache, name, self.client.clone());
        runtime::sleep(by_chance(BODY_MAX / 4)).await;
        let bypass = async || bypass::open(cache, self, name).await.map_err(Failed::from);
        let invalidate = async {
            if self.stands_in { bypass().await.map(|()| None) } else { Ok(self.delete_copies().await?) }
        };
        let old = write.prepare(cache, name, invalidate).await?;
        let answer = send(write.permit()).await?;
        let next = write.answered(answer);
        let keep = async |record: &Record, attrs| {
            let bytes = content::bytes_of(write_of(record));
            let prepared = content::prepare(&self.place.shard.store.volume, bytes, true).await;
            self.store(prepared.expect("the disk has room"), attrs, None).await;
        };
        if next != Next::TellNewOwner {
            if let Some(old) = old.filter(|old| next == Next::Restore && old.partial().is_none())
                && let Some(_permit) = write.restore(&old)
            {
                keep(&old, attrs_of(&old)).await;
            }
            return Err(StoreError::Unavailable("the origin has not confirmed the change"));
        }
        let now = self.place.shard.place(self.place.key)?;
        if self.stands_in {
            bypass().await?;
        } else if let Some(owner) = owner(&now.view, now.key).filter(|_| !now.is_own()) {
            now.ask(&owner.id, What::Remote(Call::Forget)).await?;
        }
        let Some(record) = state.map(|number| origin::record_of(self.name(), number)) else {
            write.log(WriteOutcome::Deleted);
            return Ok(());
        };
        write.stored(&record);
        let mut attrs = attrs_of(&record);
        if let Some(_permit) = write.keep(&mut attrs).filter(|_| !origin::is_large(self.name())) {
            keep(&record, attrs).await;
        }
        Ok(())
    }

    /// Sends a pending change. Like the client of a real origin, this may repeat a request that got no answer.
    async fn send(
        &self,
        call: &EntryCall,
        (number, state): (u64, State),
        permit: &SendPermit,
    ) -> Result<Answer, StoreError> {
        let mut attempt = Attempt::First;
        loop {
            if permit
                .check(&*self.place.shard.view()?, std::mem::replace(&mut attempt, Attempt::Retry))
                .is_err()
            {
                return Err(StoreError::NoLease);
            }
            let answer = origin::change(self.name(), state, Some(number)).await;
            if answer != Answer::Lost {
                return Ok(answer);
            }
            call.progress.is_unanswered.store(true, Ordering::Release);
            if World::here().is_some_and(|world| world.chance(500)) {
                return Ok(answer);
            }
        }
    }

    /// Deletes all copies in the cluster, and returns this target's.
    async fn delete_copies(&self) -> Result<Option<Arc<Record>>, StoreError> {
        moves::drop_copies(self.place).await?;
        let (old, (bucket, name)) = (self.here().await, self.place.key.clone());
        let delete =
            Change::Delete { bucket, name, terms: Terms::default(), durability: Durability::Durable };
        Ok(found(self.commit(delete).await)?.and(old))
    }
}

pub(super) fn attrs_of(record: &Record) -> Attrs {
    let Record { custom, etag, remote, .. } = record.clone();
    Attrs { custom, etag, remote, ..Attrs::default() }
}

impl Owner for RemoteKey<'_> {
    type Error = Failed;

    fn place(&self) -> (&Cache, Name<'_>, Demand) {
        let (Place { shard, view, key }, bid) = (self.place, self.bid);
        let (lease, (bucket, name), digest) = (shard.raft.lease(), key, digest(key));
        let name = Name {
            view,
            lease,
            bucket,
            bid,
            name,
            digest,
            version: None,
            stands_in: self.stands_in,
            run: None,
        };
        (&shard.cache, name, self.demand)
    }

    async fn here(&self) -> Option<Arc<Record>> {
        let (bucket, name) = self.place.key;
        runtime::sleep(by_chance(crate::store::SYNC_MAX)).await;
        self.place.shard.store.volume.head(bucket, name).await.ok()
    }

    async fn ask(&self, _: Option<&Record>) -> Said {
        origin::read(self.name(), None).await
    }

    async fn remove(&self, old: &Record) -> Result<(), Failed> {
        if !self.here().await.is_some_and(|now| is_same(&now, old)) {
            return Ok(());
        }
        let (bucket, name) = self.place.key.clone();
        Ok(found(self.commit(Change::Evict { bucket, name }).await).map(drop)?)
    }

    /// The metadata of a version never changes here, and a lost stamp only costs a request.
    async fn amend(&self, _: &Record, _: &Record, _: Option<Moment>) {}

    async fn sleep(&self, time: Duration) {
        runtime::sleep(time).await;
    }

    async fn within<T>(&self, time: Duration, work: impl Future<Output = T>) -> Option<T> {
        runtime::timeout(time, work).await.inspect_err(|_| origin::with(Origin::note_failure)).ok()
    }
}

impl Waiter for RemoteKey<'_> {
    fn view(&self) -> Arc<ClusterView> {
        self.place.shard.view().expect("the process is open")
    }

    fn now(&self) -> Moment {
        self.place.shard.cache.now()
    }

    async fn pause(&self, time: Duration) -> bool {
        runtime::sleep(time).await;
        true
    }
}

impl bypass::Proposer for RemoteKey<'_> {
    async fn propose(&self, change: weir_cluster::failover::BypassChange) -> Result<u64, Error> {
        Ok(self.place.shard.raft.propose(weir_agreement::Command::Bypass(Box::new(change))).await?.index)
    }
}

impl Storage for RemoteKey<'_> {
    type Object = Arc<Record>;
    type File = File;

    async fn open_entry(&self, queue: &Queue, id: EntryId) -> Result<Option<Arc<Record>>, Failed> {
        let key = (queue.entries.clone(), id.name());
        let Some(entry) = found(self.place.shard.own_place(&key)?.open().await)? else { return Ok(None) };
        assert_eq!(content::read_all(&entry).await?, content::bytes_of(write_of(entry.record())));
        Ok(Some(entry.record().clone()))
    }

    async fn open_cached(&self) -> Result<Option<Arc<Record>>, Failed> {
        Ok(self.here().await)
    }

    fn inspect<'o>(&self, record: &'o Arc<Record>) -> (&'o Arc<Record>, Proof) {
        (record, self.place.shard.proofs.lock().get(&record.commit).copied().unwrap_or_default())
    }

    fn keep_proof(&self, record: &Arc<Record>, proof: Proof) {
        self.place.shard.proofs.lock().insert(record.commit, proof);
    }

    async fn begin_download(&self) -> Result<Option<Outcome<File>>, Failed> {
        let (bucket, name) = self.place.key.clone();
        if self.place.view.cache.of(&bucket, name.as_str()).no_cache {
            return Ok(None);
        }
        Ok(Some(self.commit(Change::ColdBegin { bucket, name }).await?))
    }

    fn record_of(&self, head: &FlightHead) -> Record {
        let Attrs { custom, etag, remote, .. } = head.attrs.clone();
        Record { size: head.size.unwrap_or(0), custom, etag, remote, ..Record::default() }
    }

    async fn wait_for_commits(&self) -> Result<(), Failed> {
        Ok(self.place.wait_for_changes().await?)
    }
}

/// The simulated requests know only the errors of the store.
pub(super) struct Failed(pub(super) StoreError);

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self(StoreError::Replicas(error.message))
    }
}

impl From<FlightError> for Failed {
    fn from(error: FlightError) -> Self {
        Self(error.into())
    }
}

impl From<StoreError> for Failed {
    fn from(error: StoreError) -> Self {
        Self(error)
    }
}

impl From<Failed> for FlightError {
    fn from(failed: Failed) -> Self {
        Self::from(&failed.0)
    }
}

impl From<Failed> for StoreError {
    fn from(failed: Failed) -> Self {
        failed.0
    }
}

/// The writes of a target that have no answer. The marks outlive its processes. No run is long enough for one to expire.
#[derive(Clone, Debug, Default)]
pub(super) struct Unanswered {
    marks: Arc<Mutex<BTreeMap<Key, u32>>>,
    inherited: BTreeSet<Key>,
}

impl Unanswered {
    /// The same marks, for a new process.
    pub(super) fn inherited(&self) -> Self {
        let marks = self.marks.lock();
        let inherited = marks.iter().filter(|(_, count)| **count > 0).map(|(key, _)| key.clone()).collect();
        Self { marks: self.marks.clone(), inherited }
    }
}

impl Doubts for Unanswered {
    fn is_inherited(&self, bucket: &Bucket, name: &ObjectName) -> bool {
        self.inherited.contains(&(bucket.clone(), name.clone()))
    }

    fn mark(&self, bucket: &Bucket, name: &ObjectName) -> oneshot::Receiver<()> {
        *self.marks.lock().entry((bucket.clone(), name.clone())).or_default() += 1;
        oneshot::channel().1
    }

    fn clear(&self, bucket: &Bucket, name: &ObjectName) {
        self.marks.lock().entry((bucket.clone(), name.clone())).and_modify(|count| *count -= 1);
    }

    fn clear_later(&self, _: &Bucket, _: &ObjectName) {}
}
