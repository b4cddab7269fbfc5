//! Transport for the replicas of protected objects. [`ReplicaPort`] sends this owner's changes to other targets, and
//! `serve` applies the changes that other owners send. [`weir_disks::replicas`] decides what to send, and when.

mod serve;

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use weir_auth::Grant;
use weir_cluster::hrw;
use weir_conn::full;
use weir_disks::RingFile;
use weir_disks::replicas::{Answer, Delivery, Letter, Order, TargetPort, Undelivered};
use weir_ring::Sender;
use weir_store::{Access as Way, CommitId, Content, Record, StoreError};
use weir_types::{Access, limits};

use crate::fail::Failure;
use crate::object::place::{Place, There};
use crate::object::source;
use crate::peers::relay::{Replica, Sending, Sent, Taking};
use crate::shard::{Inbound, Shard};
pub(crate) use serve::serve;

/// After this long without a lease, a target stops trying to deliver its messages. It is marked away by then.
const CUT_OFF: Duration = Duration::from_secs(2);

/// Sends messages to other targets through the shards.
pub struct ReplicaPort(Vec<Sender<Inbound>>);

impl ReplicaPort {
    /// Creates a port over these shards. The digest of a name decides which shard sends its messages.
    pub fn new(shards: Vec<Sender<Inbound>>) -> Self {
        Self(shards)
    }
}

impl TargetPort for ReplicaPort {
    fn send(&self, letter: Letter) -> Delivery {
        let (tell, told) = oneshot::channel();
        let digest = hrw::object_digest(&letter.bucket, letter.name.as_str());
        let deliver = move |shard: &Rc<Shard>| {
            let own = shard.clone();
            // If there is no room for the task, `tell` is dropped, and the sender tries again.
            let _ = shard.handle.spawn(async move { drop(tell.send(delivered(&own, letter).await)) });
        };
        if let Some(shard) = self.0.get((digest % self.0.len().max(1) as u64) as usize) {
            drop(shard.send(Inbound::Work(Box::new(deliver))));
        }
        told
    }
}

async fn delivered(shard: &Shard, letter: Letter) -> Result<Answer, Undelivered> {
    // Give up after `CUT_OFF` without a lease. A target that is cut off from the cluster never learns that the receiver
    // is away, or that its own names have another owner.
    let cut_off = async {
        while shard.shared.lease.stale_for(shard.handle.now()).is_none_or(|over| over < CUT_OFF) {
            shard.handle.sleep(CUT_OFF / 4).await;
        }
    };
    let (delivery, cut_off) = (pin!(deliver(shard, letter)), pin!(cut_off));
    let Either::Left((answer, _)) = select(delivery, cut_off).await else {
        return Err(Undelivered::Never("this target has lost contact with the cluster".into()));
    };
    answer.map_err(|failure| match failure {
        Failure::Full(why) => Undelivered::Never(why),
        Failure::Store(error) if error.is_damage() => Undelivered::Damaged(error),
        other => Undelivered::Later(other.to_string()),
    })
}

async fn deliver(shard: &Shard, letter: Letter) -> Result<Answer, Failure> {
    let Letter { view, to, bucket, name, plan, turn, order } = letter;
    let grant = Grant::of_job("replicas", [(bucket.clone(), Access::ALL)]);
    let there = There { view: view.clone(), bucket: bucket.clone(), owner: to };
    let from = Taking { shard, grant: &grant, there: &there, name: &name };
    let replica = Replica { shard, grant: &grant, there: &there, name: &name, plan, turn };
    let here = || {
        let permit = grant.require(Access::GET, &bucket);
        let permit = permit.map_err(|_| StoreError::Bug("a job lacks the rights that it was given"))?;
        Ok::<Place, Failure>(shard.place_under(view.clone(), &bucket, &name, permit)?)
    };
    let sent = match order {
        Order::Look => return Ok(Answer::Record(from.look().await?.map(Box::new))),
        Order::Fetch => {
            let Some((fetched, parts)) = from.take().await? else { return Ok(Answer::Fetched(None)) };
            let record = fetched.record().clone();
            let prepared = source::receive_moved(fetched, &here()?, parts).await?;
            return Ok(Answer::Fetched(Some(Box::new((prepared, record)))));
        }
        Order::Read(of) => {
            let Some(mut fetched) = from.take_range(of).await? else { return Ok(Answer::Bytes(None)) };
            let (buf, n) = fetched.fill(full(shard.handle.buffers().heap(of.range.len as usize))).await?;
            let read = (fetched.record().clone(), buf.get(..n).unwrap_or_default().to_vec());
            fetched.close();
            return Ok(Answer::Bytes(Some(Box::new(read))));
        }
        Order::Remove => replica.remove().await?,
        Order::SetCustom { over, record } => replica.set_custom(over, &record).await?,
        Order::Put { record, content, crc32c, parts } => {
            let sending = Sending { record: &record, parts: &parts, crc32c: Some(crc32c) };
            put(&replica, &here()?, sending, &content).await?
        }
        Order::Own { commit, record } => put_own(&replica, &here()?, commit, &record).await?,
    };
    Ok(match sent {
        Sent::Done => Answer::Done,
        Sent::Differs => Answer::Differs,
    })
}

/// Sends an object that has no name yet.
async fn put(
    replica: &Replica<'_>,
    place: &Place,
    sending: Sending<'_>,
    content: &Content<RingFile>,
) -> Result<Sent, Failure> {
    if sending.record.is_stub() {
        return replica.put(sending, &[]).await;
    }
    if let Some(bytes) = content.in_memory().filter(|bytes| bytes.len() <= limits::IO_BUFFER_BYTES) {
        return replica.put(sending, bytes).await;
    }
    let mut putting = replica.begin(sending).await?;
    for chunk in content.chunks() {
        let buf = content.read(place.volume().disk(), chunk).await?;
        putting.send(buf.0, 0..chunk.len).await?;
    }
    putting.finish().await
}

/// Sends the bytes of this target's object, which must have the ID `commit`, with `record` as their metadata.
async fn put_own(
    replica: &Replica<'_>,
    place: &Place,
    commit: CommitId,
    record: &Record,
) -> Result<Sent, Failure> {
    // The sender of the message holds the name's lock, so the object is on its disk and stays the same.
    let object = place.volume().open_as(&place.bucket, &place.name, Way::Direct).await?;
    if object.record().commit != commit {
        return Err(StoreError::Contended("the object changed while it was sent to another target").into());
    }
    let parts = object.parts().await?;
    let sending = Sending { record, parts: &parts, crc32c: None };
    if sending.record.is_stub() {
        return replica.put(sending, &[]).await;
    }
    if let Some(bytes) = object.content().filter(|bytes| bytes.len() <= limits::IO_BUFFER_BYTES) {
        return replica.put(sending, bytes).await;
    }
    let mut putting = replica.begin(sending).await?;
    for chunk in object.chunks(object.all()) {
        let piece = object.read(chunk).await?;
        putting.send(piece.buf.0, piece.from..piece.to).await?;
    }
    putting.finish().await
}
