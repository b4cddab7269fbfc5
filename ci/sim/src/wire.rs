//! Requests about objects between simulated processes. It stands for `datapath/shard/src/peers`, which sends them as
//! HTTP.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use weir_agreement::runtime;
use weir_cluster::NodeId;
use weir_cluster::failover::{Evidence, OutageWatch};
use weir_replicas::moves::{self, Mover};
use weir_replicas::spread::{Part, Supply, Want};
use weir_replicas::{Arrival, Received, Verdict};
use weir_store::{Change, CommitId, Durability, Prepared, Record, SlicedRange, StoreError};
use weir_types::SlicesId;
use weir_types::limits::CATCH_UP_SECONDS_MAX;

use crate::cached::Call;
use crate::content;
use crate::net::{Listener, Lost, Port, carry};
use crate::readers::Served;
use crate::relay::Request;
use crate::shard::{BODY_MAX, Op, Place, Shard, Told, found};
use crate::store::{File, Key, SYNC_MAX};
use crate::target::ThisTarget;
use crate::world::{World, by_chance, has_failover};

/// After this long without an answer, the connection breaks. The other process may still carry the request out.
const PATIENCE: Duration = Duration::from_secs(4);
/// Pause between two checks of the log index by a process that is behind.
const CATCH_UP_TICK: Duration = Duration::from_millis(5);
/// Pause between two checks whether to go on waiting for an answer.
pub(super) const LOOK: Duration = Duration::from_millis(250);

/// Why a request has no answer.
#[derive(Debug)]
pub(super) enum Silence {
    /// The target is marked offline, or has refused the connection.
    Unsent,
    /// The target may still carry the request out.
    Unanswered,
}

/// A request from one process to another.
struct Question {
    to: NodeId,
    key: Key,
    /// The log index that the sender has applied.
    index: u64,
    /// Version of the sender's cluster map.
    version: u64,
    what: What,
}

pub(super) enum What {
    /// A client's request, relayed to the owner.
    Request(Op),
    /// A request for a remote object, relayed to the owner.
    Remote(Call),
    /// Either of them, relayed with failover.
    Relayed(Request),
    /// A client's read, relayed by this keeper.
    ReadFor(NodeId),
    /// A keeper asks for the bytes of a hot object.
    Want(Want),
    /// A client's read, sent to a target that may hold the object.
    Read,
    /// A new owner asks for a cached object, or for one of its blocks.
    Cached(Option<u64>),
    /// Asks for the record of an object.
    Look,
    /// Asks for an object, or a range of it.
    Fetch(Option<SlicedRange>),
    /// The owner has stored the object: the holder deletes its copy if it has this commit.
    Release(CommitId),
    /// A change of a replica or a slice.
    Change { plan: u64, turn: CommitId, carried: Box<Carried> },
}

/// A change on its way. It is [`Received`] once its bytes are on the receiver's disk.
pub(super) enum Carried {
    Put(Record, Vec<u8>),
    SetCustom(Record, CommitId),
    Remove,
}

pub(super) enum Reply {
    Told(Told),
    Served(Served),
    Offered(Told, Option<Part>),
    Supplied(Supply<Vec<u8>>),
    Read(Option<u64>),
    Object(Option<Box<(Record, Vec<u8>)>>),
    Changed(Verdict),
}

impl Place<'_> {
    /// Asks another target about the name. Any failure there but a full disk arrives as a 503 does: without its kind.
    pub(super) async fn ask(&self, to: &NodeId, what: What) -> Result<Reply, StoreError> {
        let again = match &what {
            What::Look => Some(What::Look),
            What::Fetch(range) => Some(What::Fetch(*range)),
            What::Cached(block) => Some(What::Cached(*block)),
            _ => None,
        };
        let (may_resend, outage, mut is_back) = (again.is_some(), OutageWatch::default(), false);
        let gives_up = || {
            is_back = may_resend && outage.has_recovered(&self.shard.current(), to);
            is_back || self.shard.is_gone(to)
        };
        let mut asked = self.exchange(to, what, gives_up).await;
        if let Some(what) = again.filter(|_| is_back) {
            asked = self.exchange(to, what, || self.shard.is_gone(to)).await;
        }
        match asked {
            Ok(reply @ (Ok(_) | Err(StoreError::NoSpace(_)))) => reply,
            Ok(Err(error)) => Err(StoreError::Replicas(format!("{to}: {error}"))),
            Err(silence) => Err(StoreError::Replicas(format!("{to}: {silence:?}"))),
        }
    }

    /// Sends one request. With failover it waits until the caller `abandons` it, and otherwise for [`PATIENCE`].
    pub(super) async fn exchange(
        &self,
        to: &NodeId,
        what: What,
        mut abandons: impl FnMut() -> bool,
    ) -> Result<Result<Reply, StoreError>, Silence> {
        let node = self.view.smap.targets.get(to).filter(|node| node.is_here() || self.view.me.is(node));
        let endpoint = node.ok_or(Silence::Unsent)?.intra_control.authority();
        let (key, index, version) = (self.key.clone(), self.view.index, self.view.smap.version);
        let question = Question { to: to.clone(), key, index, version, what };
        // A connection ends with the process at its other end.
        let run = World::here().and_then(|world| world.net.run_at(&endpoint));
        let answered = carry(&endpoint, Port::Data, move |there: Listener| async move {
            match run == Some(there.shard.store.life) {
                true => Box::pin(there.shard.answer(question)).await,
                false => Err(StoreError::Unavailable("the connection broke")),
            }
        });
        let patience =
            if World::here().is_some_and(|world| world.breaks_early()) { SYNC_MAX } else { PATIENCE };
        let mut answered = pin!(answered.expect("a simulation runs"));
        loop {
            match runtime::timeout(if has_failover() { LOOK } else { patience }, &mut answered).await {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(Lost::Nobody)) => return Err(Silence::Unsent),
                Err(_) if has_failover() && !abandons() => self.shard.note(to, Evidence::Suspected),
                Ok(Err(Lost::CutOff)) | Err(_) => return Err(Silence::Unanswered),
            }
        }
    }

    /// Writes the bytes of another target's object to this target's disk.
    pub(super) async fn receive(
        &self,
        record: &Record,
        bytes: Vec<u8>,
    ) -> Result<Prepared<File>, StoreError> {
        runtime::sleep(by_chance(BODY_MAX / 10)).await;
        let volume = &self.shard.store.volume;
        if record.is_stub() {
            return volume.stub(record, Vec::new()).await;
        }
        let prepared = self.prepare(bytes).await?;
        assert_eq!(prepared.checksums, record.checksums, "the bytes are not those of the record");
        Ok(prepared)
    }

    /// Makes a change that the owner has sent.
    async fn replicate(&self, plan: u64, turn: CommitId, carried: Carried) -> Result<Verdict, StoreError> {
        let arrival = Arrival::new(&self.shard.state, self.named().digest, plan, turn);
        let received = match carried {
            Carried::Put(record, bytes) => {
                let prepared = self.receive(&record, bytes).await?;
                Received::Put(record, prepared)
            }
            Carried::SetCustom(record, over) => Received::SetCustom(record, over),
            Carried::Remove => Received::Remove,
        };
        let (change, judge) = Arrival::prepare(self.named(), received, Durability::Durable);
        self.change(ThisTarget::of(self.shard), change, Some(&arrival))
            .await
            .map_or_else(judge, |_| Ok(Verdict::Done))
    }

    /// Reads the object for its owner. A slice gives its part of a range.
    async fn give(&self, range: Option<SlicedRange>) -> Result<(Record, Vec<u8>), StoreError> {
        let object = self.open_here().await?;
        let record = Record::clone(object.record());
        if record.is_stub() {
            return Err(StoreError::Unavailable("a stub has no bytes"));
        }
        let slices = self.key.0.slices_of().and_then(|_| SlicesId::of_name(&self.key.1));
        let range = match (range, slices) {
            (None, _) => object.all(),
            (Some(of), Some((_, id))) => of.in_slice(id.scheme, record.slice_number()),
            (Some(of), None) => of.range,
        };
        let bytes = content::read_all(&object).await?;
        Ok((record, bytes[range.start as usize..][..range.len as usize].to_vec()))
    }
}

impl Shard {
    async fn answer(self: Arc<Self>, question: Question) -> Result<Reply, StoreError> {
        let Question { to, key, index, version, what } = question;
        if !self.is_open() || self.raft.published().me().target != Some(to) {
            return Err(StoreError::Unavailable("it takes no requests"));
        }
        self.reach(index).await?;
        let place = self.place(&key)?;
        if matches!(what, What::Look | What::Fetch(_) | What::Release(_)) {
            if !moves::may_hand_over(&place.view, place.named()) {
                return Err(StoreError::Unavailable("the asker knows an older map"));
            }
            // Finish the changes that began here while this target owned the name. Later ones are refused.
            place.wait_for_changes().await?;
        }
        let reply = match what {
            What::Request(op) => return Ok(Reply::Told(self.serve(&key, op).await)),
            What::Remote(call) => return self.serve_remote(&key, call).await.map(Reply::Served),
            What::Relayed(request) => return Box::pin(self.serve_relayed(&key, request)).await,
            What::ReadFor(keeper) => return Ok(Box::pin(place.offer(&keeper)).await),
            What::Want(want) => return Box::pin(place.supply(want)).await.map(Reply::Supplied),
            What::Change { plan, turn, carried } => {
                return Box::pin(place.replicate(plan, turn, *carried)).await.map(Reply::Changed);
            }
            What::Cached(block) => return place.give_cached(block).await.map(Reply::Object),
            What::Read => Reply::Read(found(place.read().await)?),
            What::Look => {
                let object = match place.open_here().await {
                    Err(error) if moves::counts_as_missing(&place.view, place.named(), &error) => None,
                    opened => found(opened)?,
                };
                Reply::Object(object.map(|object| Box::new((Record::clone(object.record()), Vec::new()))))
            }
            What::Fetch(range) => Reply::Object(found(place.give(range).await)?.map(Box::new)),
            What::Release(commit) => {
                let (bucket, name) = key.clone();
                let release = Change::Release { bucket, name, commit, map_version: version };
                match found(Mover::change(&place, release).await)? {
                    Some(()) => Reply::Changed(Verdict::Done),
                    None => Reply::Object(None),
                }
            }
        };
        if matches!(reply, Reply::Read(None) | Reply::Object(None))
            && !moves::may_deny(&*self.view()?, version)
        {
            return Err(StoreError::Unavailable("the asker is behind"));
        }
        Ok(reply)
    }

    /// Waits until this process has applied the log up to `index`.
    async fn reach(&self, index: u64) -> Result<(), StoreError> {
        let begun = runtime::now();
        while self.view()?.index < index {
            if runtime::since(begun) > Duration::from_secs(CATCH_UP_SECONDS_MAX) {
                return Err(StoreError::Unavailable("it is behind"));
            }
            runtime::sleep(CATCH_UP_TICK).await;
        }
        Ok(())
    }
}
