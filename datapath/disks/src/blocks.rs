//! Finds the blocks of a partial object on all disks, to count or remove them. The walker does that, because it
//! lists names.

use std::rc::Rc;
use std::sync::Arc;

use futures_channel::oneshot;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use weir_ring::{Mailbox, Sender, mailbox};
use weir_store::{Change, CountQuery, ListQuery, StoreError, Volume};
use weir_types::{BlocksId, Bucket, ObjectName, limits};

use crate::change::change_by_name;
use crate::handles::Volumes;
use crate::locks::NameLocks;
use crate::uring::RingDisk;

/// Blocks that are listed at a time.
const PAGE_NAMES: usize = 1000;
/// Removals that one disk gets at a time. Its committer carries them out in one round.
const REMOVALS_AT_ONCE: usize = 64;
/// Objects whose blocks the walker works on at a time.
const OBJECTS_AT_ONCE: usize = 16;

/// Sends the walker its work on blocks. Clones share the queue.
#[derive(Clone)]
pub struct BlockOrders {
    orders: Sender<Order>,
    /// The walker takes this when it starts.
    queue: Arc<Mutex<Option<Mailbox<Order>>>>,
}

struct Order {
    bucket: Bucket,
    prefix: String,
    removes: bool,
    bytes: oneshot::Sender<u64>,
}

impl Default for BlockOrders {
    fn default() -> Self {
        let (orders, queue) = mailbox(limits::WALKER_QUEUE_MAX);
        Self { orders, queue: Arc::new(Mutex::new(Some(queue))) }
    }
}

impl BlockOrders {
    /// The bytes of a remote object that its blocks hold. `None` if the walker is too busy.
    pub async fn count(&self, bucket: &Bucket, name: &ObjectName, id: BlocksId) -> Option<u64> {
        self.order(bucket, id.prefix(name), false).await
    }

    /// Removes the blocks of a remote object. Blocks that stay after a failure do no harm: no header names them,
    /// so the eviction takes them first.
    pub async fn remove(&self, bucket: &Bucket, name: &ObjectName, id: BlocksId) {
        self.order(bucket, id.prefix(name), true).await;
    }

    async fn order(&self, remote: &Bucket, prefix: String, removes: bool) -> Option<u64> {
        // Without a walker nobody would answer.
        self.queue.lock().is_none().then_some(())?;
        let (bytes, done) = oneshot::channel();
        self.orders.send(Order { bucket: remote.blocks(), prefix, removes, bytes }).ok()?;
        done.await.ok()
    }
}

/// Returns the walker's task that carries out the orders.
pub(crate) fn run(volumes: Rc<Volumes>, moves: NameLocks) -> impl Future<Output = ()> {
    let mut queue = moves.blocks.queue.lock().take().expect("a node has one walker");
    let orders = stream::poll_fn(move |cx| queue.poll_recv(cx));
    orders.for_each_concurrent(OBJECTS_AT_ONCE, move |order| carry_out(volumes.clone(), moves.clone(), order))
}

async fn carry_out(volumes: Rc<Volumes>, moves: NameLocks, order: Order) {
    let set = volumes.disks().now();
    let on_disk = async |volume: Volume<RingDisk>| match order.removes {
        true => remove(&volumes, &moves, &volume, &order).await.map(|()| 0),
        false => {
            let query =
                CountQuery { prefix: order.prefix.clone(), names_max: u64::MAX, ..CountQuery::default() };
            volume.count(&order.bucket, &query, |_, _| true).await.map(|(sizes, _)| sizes.bytes)
        }
    };
    let done = join_all((0..set.disks.len()).filter_map(|at| volumes.at(&set, at)).map(on_disk)).await;
    let logged =
        |error: &StoreError| tracing::warn!("the blocks {}* cannot be listed: {error}", order.prefix);
    let bytes = done.into_iter().filter_map(|bytes| bytes.inspect_err(logged).ok()).sum();
    // The receiver is gone if its client went away.
    let _ = order.bytes.send(bytes);
}

async fn remove(
    volumes: &Volumes,
    moves: &NameLocks,
    volume: &Volume<RingDisk>,
    Order { bucket, prefix, .. }: &Order,
) -> Result<(), StoreError> {
    let evict = async |name: ObjectName| {
        if let Err(error) =
            change_by_name(volumes, moves, Change::Evict { bucket: bucket.clone(), name }).await
        {
            tracing::debug!("a block of {prefix}* is not removed: {error}");
        }
    };
    let mut query = ListQuery { prefix: prefix.clone(), limit: PAGE_NAMES, ..ListQuery::default() };
    loop {
        let page = volume.list(bucket, &query).await?;
        let names = page.rows.iter().filter_map(|row| row.object_name().ok());
        stream::iter(names).for_each_concurrent(REMOVALS_AT_ONCE, &evict).await;
        match page.next {
            Some(next) => query.start_after = next,
            None => return Ok(()),
        }
    }
}
