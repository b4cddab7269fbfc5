//! Reads items of a batch before they are needed, so that all disks work at the same time.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Poll;

use futures_channel::mpsc;
use futures_util::StreamExt as _;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesOrdered;
use weir_ais::{BatchItem, BatchRequest};
use weir_auth::Grant;
use weir_shard::object::place::{Place, PlaceError};
use weir_shard::object::source;
use weir_shard::{Failure, Shard};
use weir_types::{Access, limits};

use super::item::{self, Found, Mode, Unread};
use crate::archive::MemberError;

/// An item with its number in the request.
pub(super) type Next = (usize, Result<Found, Unread>);

/// Why this node reads items.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// It owns them.
    Owner,
    /// They are remote objects whose owner is away.
    StandIn,
}

/// Number of items that all batches of this process have reserved for reading ahead, beyond one for each batch.
static AHEAD: AtomicUsize = AtomicUsize::new(0);

/// One batch's reservation in [`AHEAD`]. If the limit of the process is reached, the batch reads one item at a time.
struct Share(usize);

impl Share {
    fn take() -> Self {
        let free = limits::BATCHES_AHEAD_MAX.saturating_sub(AHEAD.load(Relaxed));
        let share = free.min(limits::BATCH_AHEAD_MAX - 1);
        AHEAD.fetch_add(share, Relaxed);
        Self(share)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        AHEAD.fetch_sub(self.0, Relaxed);
    }
}

/// Reads these items in order. The task ends when the receiver is dropped.
pub(super) fn ahead(
    shard: &Rc<Shard>,
    grant: &Grant,
    request: Rc<BatchRequest>,
    numbers: Vec<usize>,
    mode: Mode,
    role: Role,
) -> Result<mpsc::Receiver<Next>, Failure> {
    let (mut give, taken) = mpsc::channel(0);
    let (owner, grant) = (shard.clone(), grant.clone());
    let reading = async move {
        let share = Share::take();
        let read = |number: usize| {
            let (shard, grant, request) = (&owner, &grant, &request);
            async move {
                let item = request.items.get(number)?;
                Some((number, one(shard, grant, item, (mode, role), request.latest).await))
            }
        };
        let (mut numbers, mut ready) = (numbers.into_iter(), VecDeque::new());
        let mut reads = FuturesOrdered::new();
        loop {
            while reads.len() + ready.len() <= share.0
                && let Some(number) = numbers.next()
            {
                reads.push_back(read(number));
            }
            if reads.is_empty() && ready.is_empty() {
                return;
            }
            // Keep polling the reads while the receiver waits for another node. A suspended read may hold a
            // resource that the other node's items need, which would be a deadlock.
            let room = poll_fn(|context| match ready.is_empty() {
                true => Poll::Pending,
                false => give.poll_ready(context),
            });
            let read = poll_fn(|context| match reads.is_empty() {
                true => Poll::Pending,
                false => reads.poll_next_unpin(context),
            });
            match select(room, read).await {
                Either::Left((Ok(()), _)) => {
                    if ready.pop_front().is_none_or(|next| give.start_send(next).is_err()) {
                        return;
                    }
                }
                Either::Right((Some(Some(next)), _)) => ready.push_back(next),
                Either::Left((Err(_), _)) | Either::Right(_) => return,
            }
        }
    };
    shard.handle.spawn(reading).map_err(|_| Failure::Overloaded("no room for another task"))?;
    Ok(taken)
}

/// Reads one item. `latest` is [`BatchRequest::latest`].
async fn one(
    shard: &Rc<Shard>,
    grant: &Grant,
    item: &BatchItem,
    (mode, role): (Mode, Role),
    latest: bool,
) -> Result<Found, Unread> {
    let place =
        place_of(shard, grant, item, role).await.map_err(|error| MemberError::from(Failure::from(error)))?;
    if latest && item.version.is_none() {
        source::refresh(shard, &place).await.map_err(MemberError::from)?;
    }
    item::read(shard, place, item, mode).await
}

async fn place_of(shard: &Shard, grant: &Grant, item: &BatchItem, role: Role) -> Result<Place, PlaceError> {
    let view = shard.view();
    let bucket = view.behind(&item.bucket);
    let permit = grant.require_object(Access::GET, &bucket, item.object.as_str());
    let permit = permit.map_err(|_| PlaceError::Masked)?;
    match role {
        Role::Owner => shard.place(&bucket, &item.object, permit).await,
        Role::StandIn => shard.place_as_stand_in(view.clone(), &bucket, &item.object, permit),
    }
}
