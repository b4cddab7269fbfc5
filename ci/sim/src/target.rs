//! Gives `weir-replicas` the simulated disk, clock and network, as `datapath/disks` gives it the real ones.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use weir_agreement::runtime;
use weir_cluster::{BucketProps, ClusterView, NodeId};
use weir_replicas::moves::Mover;
use weir_replicas::{
    Answer, Changing, Message, NameGuard, Named, Order, ReplicaState, Site, Target, Undelivered, Verdict,
};
use weir_store::sim::SimDisk;
use weir_store::{
    Change, CombinedChange, CommitId, CopyHolder, Holder, Outcome, Prepared, Record, StoreError, Volume,
};
use weir_types::Scheme;
use weir_types::checksum::Crc32c;

use crate::content;
use crate::ledger::Ledger;
use crate::shard::{Op, Place, Shard, found};
use crate::stalls::Wait;
use crate::store::{File, Key, Store};
use crate::wire::{Carried, Reply, What};

/// A simulated target, while it works for one request.
#[derive(Clone, Copy)]
pub(super) struct ThisTarget<'t> {
    pub(super) shard: &'t Shard,
    /// The client's change. The ledger is told of its commit ID before any disk has it.
    pub(super) op: Option<Op>,
}

impl<'t> ThisTarget<'t> {
    /// The target, for work that no client has asked for.
    pub(super) fn of(shard: &'t Shard) -> Self {
        Self { shard, op: None }
    }

    async fn deliver(&self, message: Message<File>) -> Result<Answer<File>, StoreError> {
        let Message { view, to, bucket, name, plan, turn, order } = message;
        let (key, volume) = ((bucket, name), &self.shard.store.volume);
        let place = Place { shard: self.shard, view, key: &key };
        let carried = match order {
            Order::Upload(..) => unreachable!("the simulation begins no upload"),
            Order::Look => return Ok(Answer::Record(place.look(&to).await?.map(Box::new))),
            Order::Fetch => return Ok(Answer::Fetched(place.fetch(&to).await?.map(Box::new))),
            Order::Read(range) => {
                let Reply::Object(read) = place.ask(&to, What::Fetch(Some(range))).await? else {
                    unreachable!("the answer to another question")
                };
                return Ok(Answer::Bytes(read));
            }
            Order::Remove => {
                note(&self.shard.ledger, self.op.filter(|op| *op == Op::Delete), &key, turn);
                Carried::Remove
            }
            Order::SetCustom { over, record } => Carried::SetCustom(Record::clone(&record), over),
            Order::Put { record, content, .. } => {
                note(&self.shard.ledger, self.op, &key, turn);
                let mut bytes = Vec::new();
                for chunk in content.chunks() {
                    bytes.extend(content.read(volume.disk(), chunk).await?);
                }
                Carried::Put(Record::clone(&record), bytes)
            }
            Order::Keep { record, ticket, crc32c } => {
                let Some(bytes) = crate::early::held(&to, ticket) else {
                    return Ok(Answer::Changed(Verdict::Differs));
                };
                assert_eq!((bytes.len() as u64, Crc32c::of(&bytes)), (record.size, crc32c), "other bytes");
                note(&self.shard.ledger, self.op, &key, turn);
                Carried::Put(Record::clone(&record), bytes)
            }
            Order::Own { commit, record } => {
                let object = volume.open(&key.0, &key.1).await?;
                assert_eq!(object.record().commit, commit, "the object changed while its name was locked");
                let bytes = if record.is_stub() { Vec::new() } else { content::read_all(&object).await? };
                Carried::Put(Record::clone(&record), bytes)
            }
        };
        match place.ask(&to, What::Change { plan, turn, carried: Box::new(carried) }).await? {
            Reply::Changed(verdict) => Ok(Answer::Changed(verdict)),
            _ => unreachable!("the answer to another question"),
        }
    }
}

/// Tells the ledger of the commit ID of a client's change.
fn note(ledger: &Ledger, op: Option<Op>, key: &Key, commit: CommitId) {
    match op.filter(|_| key.0.slices_of().is_none()) {
        Some(Op::Put(write)) => ledger.begins(key, commit, Some(write)),
        Some(Op::Delete) => ledger.begins(key, commit, None),
        Some(Op::Get | Op::Tag) | None => {}
    }
}

impl Target for ThisTarget<'_> {
    type Disk = SimDisk;
    type Error = StoreError;
    type Holder = ThisDisk;
    /// Delayed replicas promise less than the checks expect, so the simulation has no queue for them.
    type Slot = Infallible;

    fn state(&self) -> &ReplicaState {
        &self.shard.state
    }

    fn now(&self) -> Instant {
        runtime::now()
    }

    fn now_ns(&self) -> u64 {
        runtime::now_ns()
    }

    async fn sleep(&self, time: Duration) {
        runtime::sleep(time).await;
    }

    async fn send(&self, message: Message<File>) -> Result<Answer<File>, Undelivered> {
        Ok(Box::pin(self.deliver(message)).await?)
    }

    async fn site(&self, _: Named<'_>) -> Result<Site<ThisDisk>, StoreError> {
        let disk =
            ThisDisk { store: self.shard.store.clone(), ledger: self.shard.ledger.clone(), op: self.op };
        Ok(Site { holders: vec![disk], wanted: 1, anywhere: false, set: self.disk_set() })
    }

    async fn lock(&self, named: Named<'_>) -> Result<NameGuard<'_>, StoreError> {
        let guard = self.shard.state.locks.lock(named.digest).await;
        self.shard.store.watch.admit(Wait::Write).map(|()| guard)
    }

    fn disk_set(&self) -> u64 {
        1
    }

    fn reserve(&self, _: usize) -> Option<Infallible> {
        None
    }

    fn copy_later(&self, _: Named<'_>, slot: Infallible, _: Changing) {
        match slot {}
    }

    fn scheme(props: &BucketProps, size: u64) -> Option<Scheme> {
        content::scheme(props, size)
    }
}

/// The one disk of a simulated target.
pub(super) struct ThisDisk {
    store: Store,
    ledger: Ledger,
    op: Option<Op>,
}

impl Holder<SimDisk> for ThisDisk {
    type Error = StoreError;

    fn volume(&self) -> &Volume<SimDisk> {
        &self.store.volume
    }

    async fn change(&self, change: Change<File>) -> Result<Outcome<File>, StoreError> {
        self.store.commit(change, None, runtime::now_ns()).await
    }

    fn refusal(error: &StoreError) -> Option<&StoreError> {
        Some(error)
    }
}

impl CopyHolder<SimDisk> for ThisDisk {
    async fn change_together(
        &self,
        change: Change<File>,
        combined: CombinedChange,
        now_ns: u64,
    ) -> Result<Outcome<File>, StoreError> {
        if let (bucket, Some(name)) = change.key() {
            let key = (bucket.clone(), name.clone());
            let is_clients = match &change {
                Change::Put(put) => put.attrs.moved.is_none(),
                Change::Delete { .. } => self.store.volume.head(bucket, name).await.is_ok(),
                _ => false,
            };
            note(&self.ledger, self.op.filter(|_| is_clients), &key, combined.commit);
        }
        self.store.commit(change, Some(combined), now_ns).await
    }

    fn is_refusal(error: &StoreError) -> bool {
        !error.is_io() && !error.is_stall()
    }
}

impl Mover for Place<'_> {
    type File = File;
    type Error = StoreError;

    fn place(&self) -> (&ReplicaState, &ClusterView, Named<'_>) {
        (&self.shard.state, &self.view, self.named())
    }

    async fn commit_here(&self) -> Result<Option<CommitId>, StoreError> {
        Ok(found(self.open().await)?.map(|object| object.record().commit))
    }

    async fn wait_for_changes(&self) -> Result<(), StoreError> {
        let state = &self.shard.state;
        // A combined change holds the name's lock until it is done.
        let _lock = match state.views.spread(&self.key.0) {
            (1, false) => None,
            _ => Some(state.locks.lock(self.named().digest).await),
        };
        let barrier = Change::Barrier { bucket: self.key.0.clone() };
        self.shard.store.commit(barrier, None, runtime::now_ns()).await.map(drop)
    }

    async fn change(&self, change: Change<File>) -> Result<(), StoreError> {
        Place::change(self, ThisTarget::of(self.shard), change, None).await.map(drop)
    }

    fn refusal(error: &StoreError) -> Option<&StoreError> {
        Some(error)
    }

    async fn look(&self, holder: &NodeId) -> Result<Option<Record>, StoreError> {
        match self.ask(holder, What::Look).await? {
            Reply::Object(object) => Ok(object.map(|object| object.0)),
            _ => unreachable!("the answer to another question"),
        }
    }

    async fn fetch(&self, holder: &NodeId) -> Result<Option<(Prepared<File>, Record)>, StoreError> {
        let Reply::Object(object) = self.ask(holder, What::Fetch(None)).await? else {
            unreachable!("the answer to another question")
        };
        let Some((record, bytes)) = object.map(|object| *object) else { return Ok(None) };
        Ok(Some((self.receive(&record, bytes).await?, record)))
    }

    async fn release(&self, holder: &NodeId, commit: CommitId) -> Result<(), StoreError> {
        self.ask(holder, What::Release(commit)).await.map(drop)
    }
}
