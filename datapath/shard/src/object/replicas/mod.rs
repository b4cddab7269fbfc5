//! Transport for the replicas of protected objects. [`ReplicaPort`] sends this owner's changes to other targets, and
//! `server` applies the changes that other owners send. [`weir_replicas`] decides what to send, and when.

mod early;
pub(crate) mod uploads;

use std::pin::pin;
use std::rc::Rc;

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use weir_auth::Grant;
use weir_cluster::hrw;
use weir_conn::full;
use weir_disks::{Delivery, TargetPort};
use weir_disks::{RingDisk, RingFile};
use weir_replicas::{Answer, Message, Order, Undelivered, Verdict};
use weir_ring::Sender;
use weir_store::{Access as Way, CommitId, Content, Object, Record, StoreError};
use weir_types::{Access, Bucket, limits};

use crate::fail::Failure;
use crate::object::moves::copy_here;
use crate::object::place::{Place, There};
use crate::peers::{Replica, Sending, Taking};
use crate::shard::{Inbound, Shard};
pub(crate) use early::Early;

/// Sends messages to other targets through the shards.
pub struct ReplicaPort(Vec<Sender<Inbound>>);

impl ReplicaPort {
    /// Creates a port over these shards. The digest of a name decides which shard sends its messages.
    pub fn new(shards: Vec<Sender<Inbound>>) -> Self {
        Self(shards)
    }
}

impl TargetPort for ReplicaPort {
    fn send(&self, message: Message<RingFile>) -> Delivery {
        let (mut tell, told) = oneshot::channel();
        let digest = hrw::object_digest(&message.bucket, message.name.as_str());
        let work = move |shard: &Rc<Shard>| {
            let own = shard.clone();
            // If there is no room for the task, `tell` is dropped, and the sender tries again.
            let _ = shard.handle.spawn(async move {
                let answer = match select(pin!(deliver(&own, message)), tell.cancellation()).await {
                    Either::Left((answer, _)) => answer,
                    Either::Right(_) => return,
                };
                drop(tell.send(answer.map_err(undelivered)));
            });
        };
        if let Some(shard) = self.0.get((digest % self.0.len().max(1) as u64) as usize) {
            drop(shard.send(Inbound::Work(Box::new(work))));
        }
        told
    }
}

fn undelivered(failure: Failure) -> Undelivered {
    match failure {
        Failure::Store(error) => error.into(),
        other => Undelivered::Failed(other.into()),
    }
}

/// The rights of this node at the other targets.
fn grant_for(bucket: &Bucket) -> Grant {
    Grant::of_job("replicas", [(bucket.clone(), Access::ALL)])
}

async fn deliver(shard: &Shard, message: Message<RingFile>) -> Result<Answer<RingFile>, Failure> {
    let Message { view, to, bucket, name, plan, turn, order } = message;
    let grant = grant_for(&bucket);
    let there = There { view: view.clone(), bucket: bucket.clone(), owner: to };
    let from = Taking { shard, grant: &grant, there: &there, name: &name };
    let replica = Replica { shard, grant: &grant, there: &there, name: &name, plan, turn, upload: None };
    let here = || {
        let permit = grant.require(Access::GET, &bucket);
        let permit = permit.map_err(|_| StoreError::Bug("a job lacks the permissions that it was given"))?;
        Ok::<Place, Failure>(shard.place_under(view.clone(), &bucket, &name, permit)?)
    };
    let sent = match order {
        Order::Look => return Ok(Answer::Record(from.look().await?.map(Box::new))),
        Order::Fetch => return Ok(Answer::Fetched(copy_here(&from, &here()?).await?.map(Box::new))),
        Order::Read(of) => {
            let Some(mut fetched) = from.take_range(of).await? else { return Ok(Answer::Bytes(None)) };
            let (buf, n) = fetched.fill(full(shard.handle.buffers().heap(of.range.len as usize))).await?;
            let read = (fetched.record().clone(), buf.get(..n).unwrap_or_default().to_vec());
            fetched.close();
            return Ok(Answer::Bytes(Some(Box::new(read))));
        }
        Order::Upload(id, piece) => Box::pin(uploads::send(replica, &here()?, &id, piece)).await?,
        Order::Remove => replica.remove().await?,
        Order::SetCustom { over, record } => replica.set_custom(over, &record).await?,
        Order::Put { record, content, crc32c, parts } => {
            let sending = Sending { record: &record, parts: &parts, crc32c: Some(crc32c) };
            put(&replica, &here()?, sending, &content).await?
        }
        Order::Keep { record, ticket, crc32c } => replica.keep(&record, ticket, crc32c).await?,
        Order::Own { commit, record } => put_own(&replica, &here()?, commit, &record).await?,
    };
    Ok(Answer::Changed(sent))
}

/// Sends an object that has no name yet.
async fn put(
    replica: &Replica<'_>,
    place: &Place,
    sending: Sending<'_>,
    content: &Content<RingFile>,
) -> Result<Verdict, Failure> {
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
) -> Result<Verdict, Failure> {
    // The sender of the message holds the name's lock, so the object is on its disk and stays the same.
    let object = place.volume().open_as(&place.bucket, &place.name, Way::Direct).await?;
    if object.record().commit != commit {
        return Err(StoreError::Contended("the object changed while it was sent to another target").into());
    }
    put_stored(replica, &object, record, None).await
}

/// Sends the bytes of a stored object or part. Every block is verified first.
async fn put_stored(
    replica: &Replica<'_>,
    object: &Object<RingDisk>,
    record: &Record,
    crc32c: Option<u32>,
) -> Result<Verdict, Failure> {
    let parts = object.parts().await?;
    let sending = Sending { record, parts: &parts, crc32c };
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
