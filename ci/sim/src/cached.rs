//! Serves the remote objects of a simulated process. It stands for `datapath/shard/src/object`, and calls `weir-cache` and
//! the store in the same order. A partial object has its header on the disk, and chance decides which blocks are there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_channel::oneshot;
use parking_lot::Mutex;
use weir_agreement::runtime;
use weir_cache::read::{self, Checked};
use weir_cache::version::{self, is_same};
use weir_cache::{
    Answer, Cache, Demand, Doubts, Moment, Name, Next, Owner, Question, Said, Want, WriteThrough, back,
};
use weir_replicas::moves::{self, Mover};
use weir_store::{
    Attrs, Change, Durability, Expected, FlightError, FlightHead, Lead, Outcome, Prepared, Put, Record,
    StoreError, Terms, WriteOptions,
};
use weir_types::{BlocksId, Bucket, Class, Classified as _, ObjectName, Upstream, WriteOutcome, reserved};

use weir_work::EntryCall;

use crate::content::{self, write_of};
use crate::origin::{self, Origin, State};
use crate::shard::{BODY_MAX, Found, Place, found};
use crate::store::{File, Key, digest, owner};
use crate::target::ThisTarget;
use crate::wire::What;
use crate::world::{World, by_chance};

/// How often a read looks for a copy or a download before it goes past the disk.
const LOOKS_MAX: usize = 4;

/// A request for a remote object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Call {
    Head(Want),
    Get(Want),
    Change(State),
    /// The change with this number, under write-back.
    Later(u64, State),
    /// An event names the object.
    Event,
    /// A former owner has changed the object.
    Forget,
}

/// A request at the name's owner.
struct Asking<'a> {
    place: &'a Place<'a>,
    bid: u64,
    demand: Demand,
}

impl Place<'_> {
    fn asking(&self, want: Want) -> Result<Asking<'_>, StoreError> {
        let bid = self.view.bmd.get(&self.key.0).ok_or(StoreError::Unavailable("it has no such bucket"))?.bid;
        Ok(Asking { place: self, bid, demand: Demand { came: self.shard.cache.now(), want } })
    }

    /// Has the origin carry out the pending change with this number.
    pub(super) async fn send_entry(
        &self,
        call: &EntryCall,
        number: u64,
        state: State,
    ) -> Result<(), StoreError> {
        self.asking(Want::Usual)?.change(state, Some((call, number))).await
    }

    /// Carries out a request for a remote object that this target owns.
    pub(super) async fn serve_remote(&self, call: Call) -> Found {
        let want = match call {
            Call::Head(want) | Call::Get(want) => want,
            Call::Event => Want::Suspicious,
            Call::Change(_) | Call::Later(..) | Call::Forget => Want::Usual,
        };
        let asking = self.asking(want)?;
        if matches!(call, Call::Head(_) | Call::Get(_))
            && let Some(state) = Box::pin(self.read_pending()).await?
        {
            return Ok(state);
        }
        let done = match call {
            Call::Head(_) => asking.head().await.map(Some),
            Call::Get(_) => asking.get().await.map(Some),
            Call::Change(state) => return asking.change(state, None).await.map(|()| state),
            Call::Later(number, state) => {
                return Box::pin(self.accept(asking.place().1, number, state)).await;
            }
            Call::Event => read::note_event(&asking).await.map(|()| None).or(Ok(None)),
            Call::Forget => {
                let write = WriteThrough::begin(&self.shard.cache, asking.place().1);
                write.delete_copies(asking.delete_copies()).await.map(|_| None)
            }
        };
        match done {
            Err(StoreError::Flight(FlightError::NotFound)) => Ok(None),
            done => done,
        }
    }
}

impl Asking<'_> {
    /// The copy, if it may be served. Otherwise the origin's object, if a check has brought its metadata.
    async fn current(&self) -> Result<Result<Arc<Record>, Option<Arc<Record>>>, StoreError> {
        let Some(copy) = self.here().await else { return Ok(Err(None)) };
        let ((cache, name, demand), proofs) = (self.place(), &self.place.shard.proofs);
        let is_proved = proofs.lock().get(&copy.commit).is_some_and(|proof| proof.holds(cache, name));
        if demand.want != Want::Usual || !is_proved {
            match read::judge(cache, name, demand, &copy) {
                Ok(proof) => drop(proofs.lock().insert(copy.commit, proof)),
                Err(due) => {
                    if let Checked::Outdated(there) = read::check(self, &copy, due).await? {
                        return Ok(Err(there));
                    }
                }
            }
        }
        Ok(Ok(copy))
    }

    async fn head(&self) -> Result<u64, StoreError> {
        Ok(match self.current().await? {
            Ok(record) | Err(Some(record)) => write_of(&record),
            Err(None) => write_of(&*read::metadata(self).await?),
        })
    }

    async fn get(&self) -> Result<u64, StoreError> {
        for _ in 0..LOOKS_MAX {
            let found = match self.current().await? {
                Ok(header) if header.partial().is_some() => self.block(&header).await?,
                Ok(copy) => Some(write_of(&copy)),
                Err(_) if self.place.view.cache.of(&self.place.key.0, self.name().as_str()).no_cache => break,
                Err(_) => Box::pin(self.by_flight()).await?,
            };
            if let Some(write) = found {
                return Ok(write);
            }
        }
        let (question, said) = self.read_origin(Arc::default(), None).await;
        question.settle(self, &said).await;
        Ok(write_of(&*said?))
    }

    fn name(&self) -> &ObjectName {
        &self.place.key.1
    }

    async fn read_origin(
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

    /// Reads a block of a partial object. `None` if the origin has another version.
    async fn block(&self, header: &Record) -> Result<Option<u64>, StoreError> {
        if World::here().is_some_and(|world| world.chance(400))
            && let (_question, Err(error)) = self.read_origin(Arc::default(), Some(header)).await
        {
            return match error.class() {
                Class::Origin(Upstream::Changed) | Class::Absent(_) => {
                    self.remove(header).await.map(|()| None)
                }
                _ => Err(error.into()),
            };
        }
        Ok(Some(write_of(header)))
    }

    /// Joins or begins the download. `None` if the reader must look again.
    async fn by_flight(&self) -> Result<Option<u64>, StoreError> {
        let ((cache, name, demand), (bucket, object)) = (self.place(), self.place.key.clone());
        read::refuse_absent(cache, name, demand)?;
        let flight = match self.commit(Change::ColdBegin { bucket, name: object }).await? {
            Outcome::Lead(_) if self.here().await.is_some() => return Ok(None),
            Outcome::Lead(lead) => return self.fill(lead).await.map(Some),
            Outcome::Follow(flight) => flight,
            _ => return Ok(None),
        };
        let head = flight.head().await.map(|head| {
            let Attrs { custom, etag, remote, .. } = head.attrs.clone();
            Arc::new(Record { size: head.size.unwrap_or(0), custom, etag, remote, ..Record::default() })
        });
        if matches!(head, Ok(_) | Err(FlightError::NotFound)) && !read::may_follow(self, head.clone()).await?
        {
            flight.outdated().store(true, Ordering::Release);
            return self.place.wait_for_changes().await.map(|()| None);
        }
        match head {
            Err(FlightError::Abandoned) => Ok(None),
            head => Ok(Some(write_of(&*head?))),
        }
    }

    async fn fill(&self, lead: Lead<File>) -> Result<u64, StoreError> {
        let (question, said) = self.read_origin(lead.flight().outdated().clone(), None).await;
        let there = match said {
            Ok(there) => there,
            Err(error) => {
                lead.fail(error.clone());
                return Err(error.into());
            }
        };
        let (volume, write, mut attrs) = (&self.place.shard.store.volume, write_of(&there), attrs_of(&there));
        version::stamp(&mut attrs.custom, question.asked());
        let prepared = if origin::is_read_in_ranges(self.name()) {
            let id = BlocksId::of(self.name(), there.size, &write.to_string(), "");
            attrs.custom.set(reserved::BLOCKS, id.to_string()).expect("the metadata is small");
            volume.header(there.size).await?
        } else {
            let size = Some(there.size);
            let options = WriteOptions { size_hint: size, small_in_memory: false, ..WriteOptions::default() };
            let mut writer = volume.writer(&options).await?;
            lead.begin(FlightHead { size, attrs: attrs.clone() }, &writer);
            runtime::sleep(by_chance(BODY_MAX)).await;
            writer.write(content::bytes_of(write)).await.1?;
            writer.finish(&Expected { size, checksums: Vec::new() }).await?
        };
        match question.keep() {
            Some(_permit) => self.store(prepared, attrs, Some(lead)).await,
            None if prepared.is_header() => drop(lead),
            None => lead.finish(),
        }
        Ok(write)
    }

    /// Commits a copy. The request goes on without one.
    async fn store(&self, prepared: Prepared<File>, attrs: Attrs, flight: Option<Lead<File>>) {
        let ((bucket, name), terms) = (self.place.key.clone(), Terms::default());
        let put = Put { bucket, name, prepared, terms, attrs, flight, upload: None };
        drop(self.commit(Change::Put(Box::new(put))).await);
    }

    async fn commit(&self, change: Change<File>) -> Result<Outcome<File>, StoreError> {
        self.place.change(ThisTarget::of(self.place.shard), change, None).await
    }

    /// The steps of [`WriteThrough`].
    async fn change(&self, state: State, entry: Option<(&EntryCall, u64)>) -> Result<(), StoreError> {
        let (cache, name, _) = self.place();
        let mut write = WriteThrough::begin(cache, name);
        runtime::sleep(by_chance(BODY_MAX / 4)).await;
        let old = write.prepare(cache, name, self.delete_copies()).await?;
        let next = write.answered(match entry {
            Some((call, number)) => self.send(call, number, state).await?,
            None => origin::change(self.name(), state, None).await,
        });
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
        if let Some(owner) = owner(&now.view, now.key).filter(|_| !now.is_own()) {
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
    async fn send(&self, call: &EntryCall, number: u64, state: State) -> Result<Answer, StoreError> {
        let shard = self.place.shard;
        loop {
            if !back::may_send(&*shard.view()?, shard.raft.lease(), runtime::now(), &call.bucket, &call.name)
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

fn attrs_of(record: &Record) -> Attrs {
    let Record { custom, etag, remote, .. } = record.clone();
    Attrs { custom, etag, remote, ..Attrs::default() }
}

impl Owner for Asking<'_> {
    type Error = StoreError;

    fn place(&self) -> (&Cache, Name<'_>, Demand) {
        let (Place { shard, view, key }, bid) = (self.place, self.bid);
        let (lease, (bucket, name), digest) = (shard.raft.lease(), key, digest(key));
        let name = Name { view, lease, bucket, bid, name, digest, version: None, stands_in: false };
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

    async fn remove(&self, old: &Record) -> Result<(), StoreError> {
        if !self.here().await.is_some_and(|now| is_same(&now, old)) {
            return Ok(());
        }
        let (bucket, name) = self.place.key.clone();
        found(self.commit(Change::Evict { bucket, name }).await).map(drop)
    }

    /// The metadata of a version never changes here, and the ages are too short for stamps.
    async fn amend(&self, _: &Record, _: &Record, stamp: Option<Moment>) {
        assert_eq!(stamp, None);
    }

    async fn within<T>(&self, time: Duration, work: impl Future<Output = T>) -> Option<T> {
        runtime::timeout(time, work).await.inspect_err(|_| origin::with(Origin::note_failure)).ok()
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
