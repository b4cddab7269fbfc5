//! The streams from which a target takes the items of a batch: its own reads, and one connection to each other
//! owner.
//!
//! If a stream breaks, the items that have not arrived are planned again under the current cluster map. Protected items wait for their failover. A node
//! that is marked away cannot give its other items. A node that restarts or does not answer is given up after a bounded time.
//! This target stands in for such a node's remote items, and reads them from their origins. A gateway asks a target to.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use weir_ais::{BatchItem, BatchRequest, direct};
use weir_auth::Grant;
use weir_cluster::{ClusterView, NodeId, failover, hrw};
use weir_conn::ConnError;
use weir_shard::object::place::There;
use weir_shard::peers;
use weir_shard::peers::stand_in;
use weir_shard::{Failure, Shard};
use weir_store::StoreError;
use weir_types::{Bucket, ObjectName, limits};

use super::ahead::Ahead;
use super::item::{Found, Mode, Outcome, Unread, Why};
use super::out::Out;
use super::reads::Role;
use super::stream::Stream;
use crate::archive;

/// Query parameter of a request between nodes, with the name of its [`Mode`].
pub(super) const MODE: &str = "mode";
/// Query parameter of a request between nodes that stands for [`BatchRequest::latest`].
pub(super) const LATEST: &str = "latest";
/// Query parameter by which a node says that it knows [`Why::Forbidden`]. Only release 0.6.0 reads it.
pub(super) const FORBIDDEN: &str = "forbidden";
/// Query parameter by which a node says that it reuses the connection.
pub(super) const KEEP: &str = "keep";
/// Query parameter for [`Role::StandIn`].
pub(super) const STAND_IN: &str = "stand-in";

/// Pause before items are planned again.
const AGAIN: Duration = Duration::from_millis(100);
/// How long items are planned again while none arrives.
const RECOVERY: Duration = Duration::from_secs(limits::BATCH_RECOVERY_SECONDS_MAX);

/// All streams of one batch.
pub(crate) struct Sources<'s> {
    shard: &'s Rc<Shard>,
    grant: &'s Grant,
    request: Rc<BatchRequest>,
    mode: Mode,
    sources: Vec<Source>,
    /// The source of each item.
    of: Vec<usize>,
    /// When the first failure since the last received item happened. `None` if there was no such failure.
    failing_since: Option<Instant>,
    /// Whether the batch waits for items that are on their way to their owners. It waits in vain only once, because
    /// the next such item has the same obstacle.
    waits_for_moves: bool,
    /// Owners that did not answer, and accept no connections.
    silent: Vec<NodeId>,
}

/// The node that reads an item.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Reader<'v> {
    Nobody,
    Here(Role),
    There(&'v NodeId, Role),
    /// The replica that is about to take over from this owner.
    Successor(&'v NodeId),
}

struct Source {
    feed: Feed,
    /// Numbers of the items that have not arrived, in order.
    items: VecDeque<usize>,
}

enum Feed {
    /// This node.
    Here(Ahead),
    /// Another owner.
    There(There, Result<Box<Stream>, String>),
    /// No node yet, and why.
    Postponed(String),
    /// A node that cannot give its items, and why.
    Gone(String),
}

impl<'s> Sources<'s> {
    /// Asks all owners for their items.
    pub(crate) async fn plan(
        shard: &'s Rc<Shard>,
        grant: &'s Grant,
        request: Rc<BatchRequest>,
        numbers: Vec<usize>,
        mode: Mode,
    ) -> Self {
        let of = vec![0; request.items.len()];
        let sources = Vec::new();
        let mut this = Self {
            shard,
            grant,
            request,
            mode,
            sources,
            of,
            failing_since: None,
            waits_for_moves: true,
            silent: Vec::new(),
        };
        this.add(numbers).await;
        this
    }

    /// Adds sources for these items.
    async fn add(&mut self, numbers: impl IntoIterator<Item = usize>) {
        let view = self.shard.view();
        let mut owned: BTreeMap<Reader<'_>, VecDeque<usize>> = BTreeMap::new();
        for number in numbers {
            let Some(item) = self.request.items.get(number) else { continue };
            owned.entry(self.reader(&view, item)).or_default().push_back(number);
        }
        let begun = owned.into_iter().map(|(owner, items)| {
            let (view, this) = (&view, &*self);
            async move {
                let feed = match owner {
                    Reader::Nobody => Feed::Gone("no target is in service".into()),
                    Reader::Here(role) => this.here(&items, role),
                    Reader::Successor(owner) => Feed::Postponed(format!("t[{owner}] is down")),
                    Reader::There(owner, role) => {
                        let bucket = items.front().and_then(|number| this.request.items.get(*number));
                        let bucket = (*bucket?.bucket).clone();
                        let there = There { view: view.clone(), bucket, owner: owner.clone() };
                        this.there(there, &items, role).await
                    }
                };
                Some(Source { feed, items })
            }
        });
        for source in join_all(begun).await.into_iter().flatten() {
            for number in &source.items {
                if let Some(of) = self.of.get_mut(*number) {
                    *of = self.sources.len();
                }
            }
            self.sources.push(source);
        }
    }

    fn reader<'v>(&self, view: &'v ClusterView, item: &BatchItem) -> Reader<'v> {
        let bucket = view.behind(&item.bucket);
        let Some(owner) = view.owner(&bucket, item.object.as_str()) else { return Reader::Nobody };
        let is_away = failover::is_down(view, owner) || self.silent.contains(&owner.id);
        if view.me.target.as_ref() == Some(&owner.id) {
            Reader::Here(Role::Owner)
        } else if is_away && let Some(reader) = self.stand_in(view, &bucket, &item.object) {
            reader
        } else if is_away && self.shard.awaits_failover(view, &bucket, &item.object) {
            Reader::Successor(&owner.id)
        } else {
            Reader::There(&owner.id, Role::Owner)
        }
    }

    /// The target that reads a remote object whose owner is away.
    fn stand_in<'v>(&self, view: &'v ClusterView, bucket: &Bucket, name: &ObjectName) -> Option<Reader<'v>> {
        // Only the owner knows whether an archive has a stored index.
        if self.mode == Mode::Indexed || !stand_in::is_allowed(view, bucket, name) {
            return None;
        }
        if view.me.target.is_some() {
            return Some(Reader::Here(Role::StandIn));
        }
        let digest = hrw::object_digest(bucket, name.as_str());
        let target = failover::stand_in(view, digest, &self.silent, false)?;
        stand_in::report(self.shard, bucket, name);
        Some(Reader::There(target, Role::StandIn))
    }

    fn here(&self, items: &VecDeque<usize>, role: Role) -> Feed {
        let numbers = items.iter().copied().collect();
        match Ahead::begin(self.shard, self.grant, self.request.clone(), numbers, self.mode, role) {
            Ok(items) => Feed::Here(items),
            Err(failure) => Feed::Gone(failure.to_string()),
        }
    }

    async fn there(&self, there: There, items: &VecDeque<usize>, role: Role) -> Feed {
        if there.node().is_some_and(|node| node.is_restarting()) {
            return Feed::There(there, Err("it is restarting".into()));
        }
        if !there.node().is_some_and(|node| node.is_here()) {
            return Feed::Gone(format!("t[{}] is offline", there.owner));
        }
        let wanted = items.iter().filter_map(|number| self.request.items.get(*number));
        let body = match self.mode.is_direct() {
            true => direct::Request::write(wanted.map(direct::Item::from)),
            false => BatchRequest::body_of(wanted),
        };
        let flags = [
            (LATEST, self.request.latest),
            (FORBIDDEN, true),
            (KEEP, true),
            (STAND_IN, role == Role::StandIn),
        ];
        let mut query = format!("{MODE}={}", self.mode.as_str());
        query.extend(flags.iter().filter(|(_, is_set)| *is_set).flat_map(|(name, _)| ["&", name, "=true"]));
        let open = std::pin::pin!(Stream::open(
            self.shard,
            self.grant,
            &there,
            (items.len(), &body),
            (self.mode, &query)
        ));
        let stream = peers::while_reachable(self.shard, &there, open).await;
        Feed::There(there.clone(), stream.map(Box::new).map_err(|error| error.to_string()))
    }

    /// The next item. Items must be taken in order, and the content of an arriving one must be read before
    /// the next is taken.
    pub(crate) async fn next(&mut self, number: usize) -> Result<Found, Unread> {
        self.outcome(number).await.found
    }

    /// Like [`Sources::next`], with the version of the item's object.
    pub(super) async fn outcome(&mut self, number: usize) -> Outcome {
        loop {
            let at = self.of.get(number).copied().unwrap_or_default();
            let Some(source) = self.sources.get_mut(at) else {
                return failed("the item was not planned".into()).into();
            };
            let taken = match &mut source.feed {
                Feed::Gone(why) => return failed(why.clone()).into(),
                Feed::Postponed(why) => Err(why.clone()),
                Feed::Here(items) => {
                    items.next(self.shard).await.ok_or_else(|| "this node's reads ended".to_owned())
                }
                Feed::There(there, Ok(stream)) => {
                    // Boxed: each local item would hold the state of this future.
                    let arrived = Box::pin(peers::while_reachable(self.shard, there, stream.next())).await;
                    arrived.map_err(|error| format!("t[{}]: {error}", there.owner))
                }
                Feed::There(there, Err(error)) => Err(format!("t[{}]: {error}", there.owner)),
            };
            if matches!(taken, Ok(Outcome { found: Err(Unread { why: Why::Elsewhere, .. }), .. })) {
                // Only this item fails then. The other items of its source can be read.
                self.waits_for_moves &=
                    self.failing_since.is_none_or(|since| self.shard.handle.now() - since <= RECOVERY);
            }
            match taken {
                Ok(Outcome { found: Err(Unread { why: Why::Elsewhere, text, .. }), .. })
                    if self.waits_for_moves =>
                {
                    Box::pin(self.again(at, text)).await
                }
                Err(error) => Box::pin(self.again(at, error)).await,
                Ok(found) => {
                    source.items.pop_front();
                    self.failing_since = None;
                    return found;
                }
            }
        }
    }

    /// Requests the outstanding items of a broken source again, under the current cluster map. Gives them up once
    /// failures have lasted for `BATCH_RECOVERY_SECONDS_MAX`.
    async fn again(&mut self, at: usize, error: String) {
        let now = self.shard.handle.now();
        let since = *self.failing_since.get_or_insert(now);
        let Some(source) = self.sources.get_mut(at) else { return };
        if now - since > RECOVERY {
            source.feed = Feed::Gone(error);
            return;
        }
        tracing::debug!("items of a batch are planned again: {error}");
        let broken = std::mem::replace(&mut source.feed, Feed::Gone(error));
        let items = std::mem::take(&mut source.items);
        match broken {
            Feed::There(there, _)
                if !self.silent.contains(&there.owner) && !peers::is_reachable(self.shard, &there).await =>
            {
                self.silent.push(there.owner);
            }
            _ => self.shard.handle.sleep(AGAIN).await,
        }
        self.add(items).await;
    }

    /// Reads the next item into memory. Fails if it has more than `most` bytes. A [`Found::Size`] is returned
    /// as 8 bytes, little-endian.
    pub(crate) async fn collect(&mut self, number: usize, most: u64) -> Result<Vec<u8>, Unread> {
        let found = self.next(number).await?;
        if let Found::Size(size) = found {
            return Ok(size.to_le_bytes().to_vec());
        }
        let (size, mut all) = (found.size(), Vec::new());
        let read = self.pass_on(number, found, async |bytes| {
            // An item that is too large is still read to its end, because the next item follows in the same stream.
            if size <= most {
                all.extend_from_slice(bytes);
            }
            Ok(())
        });
        read.await.map_err(|error| failed(error.to_string()))?;
        match size <= most {
            true => Ok(all),
            false => Err(Unread::new(Why::Range, format!("{size} bytes: expected at most {most}"))),
        }
    }

    /// Like [`Sources::pass_on`], but without a copy where the bytes are sent as they are.
    pub(super) async fn send(
        &mut self,
        number: usize,
        found: Found,
        out: &mut Out<'_>,
    ) -> Result<(), Failure> {
        match found {
            Found::Arriving(_) => {
                Box::pin(self.pass_on(number, found, async |bytes| out.write(bytes).await)).await
            }
            found => out.content(found).await,
        }
    }

    /// Passes on the content of an item that [`Sources::next`] has returned.
    pub(crate) async fn pass_on(
        &mut self,
        number: usize,
        found: Found,
        mut to: impl AsyncFnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        match found {
            Found::Bytes(segments) => {
                for segment in segments {
                    for piece in segment.chunks(limits::IO_BUFFER_BYTES) {
                        to(piece).await?;
                    }
                    segment.recycle();
                }
            }
            Found::Part(part, _) => {
                let mut reader = part.reader(self.shard)?;
                while let Some(bytes) = reader.next().await.map_err(archive::failure)? {
                    to(&bytes).await?;
                }
            }
            Found::Arriving(_) => {
                let source = self.of.get(number).and_then(|at| self.sources.get_mut(*at));
                match source.map(|source| &mut source.feed) {
                    Some(Feed::There(there, Ok(stream))) => stream.pass_on(self.shard, there, to).await?,
                    _ => return Err(ConnError::Closed.into()),
                }
            }
            Found::Size(_) => return Err(StoreError::Bug("a batch has a size in the place of bytes").into()),
        }
        Ok(())
    }
}

impl Drop for Sources<'_> {
    fn drop(&mut self) {
        for source in self.sources.drain(..) {
            if let Feed::There(_, Ok(stream)) = source.feed {
                stream.close(self.shard);
            }
        }
    }
}

fn failed(text: String) -> Unread {
    Unread::new(Why::Failed, text)
}
