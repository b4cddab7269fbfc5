//! The owner of an object places, finds, joins and removes its slices (docs/decisions/0054-slices.md).
//!
//! Slices never change, and their name identifies their content. Two rules keep them safe. All slices are
//! durable before a stub refers to them. And slices are removed only when no witness has a stub that refers
//! to them. A witness is a target that knows the current state of the name.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use weir_cluster::{ClusterView, NodeId};
use weir_store::{CommitId, Cutter, Prepared, Record, SlicedRange, StoreError};
use weir_types::checksum::Checksum;
use weir_types::{Bucket, ChecksumKind, ObjectName, Scheme, SlicesId, limits};

use crate::early::sent_to;
use crate::injected::{Bug, injected};
use crate::owner::Owner;
use crate::peers::{Peers, all_told};
use crate::target::File;
use crate::{Named, Order, Target};

/// The slices of one version of an object's content.
pub(crate) struct Slices<'s, T: Target> {
    owner: &'s Owner<'s, T>,
    bucket: &'s Bucket,
    name: ObjectName,
    pub(crate) id: SlicesId,
    /// The targets that must hold one slice each. Empty if the cluster has too few suitable targets.
    pub(crate) holders: Vec<&'s NodeId>,
}

/// Slices to make: their targets and their numbers.
pub(crate) type Lacking<'s> = (Vec<&'s NodeId>, Vec<usize>);

/// The content that the name of a slice identifies.
fn content_of(record: &Record) -> u128 {
    if injected(Bug::SlicesMixed) { 0 } else { record.content_id() }
}

/// The scheme of an object's slices, if its bucket, its size and its name allow slices.
pub(crate) fn scheme_for<T: Target>(view: &ClusterView, named: Named<'_>, size: u64) -> Option<Scheme> {
    let scheme = T::scheme(&view.bmd.get(named.bucket)?.props, size)?;
    (named.name.as_str().len() <= limits::SLICED_NAME_BYTES_MAX).then_some(scheme)
}

/// The record of the slice with this number.
fn record_of(number: usize, size: u64, crc32c: u32, commit: CommitId) -> Arc<Record> {
    let checksums = vec![Checksum { kind: ChecksumKind::Crc32c, value: crc32c.to_be_bytes().to_vec() }];
    Arc::new(Record { size, version: number as u64 + 1, checksums, commit, ..Record::default() })
}

impl<T: Target> Owner<'_, T> {
    /// The slices that an object must have. `None` if the object must have whole replicas instead.
    pub(crate) fn slices_for(&self, record: &Record) -> Option<Slices<'_, T>> {
        self.possible_slices(record).filter(|slices| !slices.holders.is_empty())
    }

    /// The slices that an object has if there were enough targets for them.
    pub(crate) fn possible_slices(&self, record: &Record) -> Option<Slices<'_, T>> {
        let scheme = scheme_for::<T>(&self.peers.view, self.peers.named, record.size)?;
        self.slices(SlicesId { content: content_of(record), scheme })
    }

    pub(crate) fn slices(&self, id: SlicesId) -> Option<Slices<'_, T>> {
        let holders = self.peers.name().ok()?.slice_holders(id.scheme).unwrap_or_default();
        assert!(holders.is_empty() || holders.len() == id.scheme.slices(), "a slice without a holder");
        let (bucket, name) =
            (self.peers.view.bmd.slices(self.peers.named.bucket)?, id.name(self.peers.named.name)?);
        Some(Slices { owner: self, bucket, name, id, holders })
    }
}

impl<'s, T: Target> Slices<'s, T> {
    /// Returns the sender for messages about the slices. They are stored under another name than their object.
    pub(crate) fn port(&self) -> Peers<'_, T> {
        self.owner.peers.about(Named::new(self.bucket, &self.name))
    }

    /// The ID of the slices if `target` must keep its replica as a stub. `None` for the target that owns the
    /// name after the next sync, because that target needs the whole object.
    pub(crate) fn stub_at(&self, target: &NodeId) -> Option<SlicesId> {
        (self.owner.peers.name().ok()?.next_owner() != Some(target)).then_some(self.id)
    }

    /// Whether these are the slices of this record's content.
    pub(crate) fn are_of(&self, record: &Record) -> bool {
        self.id.content == content_of(record)
    }

    /// Stores all slices of a new object. Returns `false` if the replica plan has changed meanwhile.
    pub(crate) async fn store(&self, object: &Prepared<File<T>>, turn: CommitId) -> Result<bool, StoreError> {
        let Some(lacking) = self.keep_early(object, turn).await? else { return Ok(false) };
        if lacking.0.is_empty() {
            return Ok(true);
        }
        let mut cutter = self.owner.volume.cutter(self.id.scheme, &lacking.1).await?;
        let content = object.bytes();
        let mut sum = weir_types::checksum::Crc32c::default();
        for chunk in content.chunks() {
            // Copy the bytes out of the pool buffer, so that no task waits for a buffer while it holds another.
            let bytes = content.read(self.owner.volume.disk(), chunk).await?.to_vec();
            sum.update(&bytes);
            cutter.feed(&bytes).await?;
        }
        if sum.finish() != object.crc32c {
            return Err(StoreError::Contended("the work file changed while it was erasure-coded"));
        }
        self.send(cutter, &lacking, turn).await
    }

    /// Has the holders store the slices that they got early, and returns the other slices. Returns `None` if the replica
    /// plan has changed meanwhile.
    async fn keep_early(
        &self,
        object: &Prepared<File<T>>,
        turn: CommitId,
    ) -> Result<Option<Lacking<'s>>, StoreError> {
        let (port, scheme) = (self.port(), self.id.scheme);
        let keep = async |number: usize| {
            let (to, size) = (self.holders[number], object.size.div_ceil(scheme.data.into()));
            let Some(sent) = sent_to(object, to, Some((scheme, number))) else { return Ok(None) };
            port.tell_to_keep(to, record_of(number, size, sent.crc32c, turn), sent).await
        };
        let kept: Vec<Result<_, StoreError>> = join_all((0..self.holders.len()).map(&keep)).await;
        let lacking = (0..kept.len()).filter(|number| matches!(kept[*number], Ok(None)));
        let lacking = lacking.map(|number| (self.holders[number], number)).unzip();
        Ok(all_told(kept.into_iter().filter_map(Result::transpose).collect())?.then_some(lacking))
    }

    /// Sends the slices that a cutter has made. Returns `false` if the replica plan has changed meanwhile.
    pub(crate) async fn send(
        &self,
        cutter: Cutter<T::Disk>,
        (targets, numbers): &Lacking<'_>,
        turn: CommitId,
    ) -> Result<bool, StoreError> {
        let (port, slices) = (self.port(), cutter.finish().await?);
        assert_eq!((slices.len(), numbers.len()), (targets.len(), targets.len()), "a target gets one slice");
        let sent = slices.iter().zip(targets).zip(numbers).map(|((slice, to), number)| {
            let (record, content) = (record_of(*number, slice.size, slice.crc32c, turn), slice.bytes());
            port.tell(to, turn, Order::Put { record, content, crc32c: slice.crc32c, parts: Vec::new() })
        });
        all_told(join_all(sent).await)
    }

    /// Finds the holders that lack a slice, and the numbers of the missing slices. Each holder keeps the
    /// slice that it already has, so replacing one holder moves only one slice.
    pub(crate) async fn lacking(&self) -> Result<Lacking<'s>, StoreError> {
        let port = self.port();
        let (mut targets, mut numbers) = (Vec::new(), Vec::from_iter(0..self.holders.len()));
        let looks = join_all(self.holders.iter().map(|holder| port.look(holder))).await;
        for (place, seen) in looks.into_iter().enumerate() {
            let (holder, slice) = seen?;
            let has = slice.map(|slice| slice.slice_number());
            let has = has.filter(|number| *number == place || !injected(Bug::SlicesInOrder));
            match numbers.iter().position(|wanted| Some(*wanted) == has) {
                Some(at) => _ = numbers.remove(at),
                None => targets.push(holder),
            }
        }
        Ok((targets, numbers))
    }

    /// Fetches enough slices to rebuild the object, and writes it. Skips targets that fail and slices that are damaged.
    pub(crate) async fn join(
        &self,
        record: &Record,
        parts: Vec<u64>,
    ) -> Result<Prepared<File<T>>, StoreError> {
        let (port, view) = (self.port(), &self.owner.peers.view);
        // Ask all targets, the holders first: until a sync has ended, slices may still be on other targets.
        let mut targets: Vec<_> =
            view.smap.targets.values().filter(|node| node.is_here()).map(|node| &node.id).collect();
        targets.sort_by_key(|id| !self.holders.contains(id));
        let mut targets = targets.into_iter();
        let mut found = Vec::from_iter((0..self.id.scheme.slices()).map(|_| None));
        while let needed @ 1.. = usize::from(self.id.scheme.data) - found.iter().flatten().count()
            && targets.len() > 0
        {
            let fetched = join_all(targets.by_ref().take(needed).map(|from| port.fetch(from))).await;
            for (slice, record) in fetched.into_iter().flatten() {
                if let Some(place) = found.get_mut(record.slice_number()) {
                    *place = Some(slice);
                }
            }
        }
        let contents: Vec<_> = found.iter().map(|slice| slice.as_ref().map(Prepared::bytes)).collect();
        self.owner.volume.join_slices(self.id.scheme, &contents, record, parts).await
    }

    /// Reads a range of the object from its data slices. The range must fit into memory.
    pub(crate) async fn read(&self, range: SlicedRange) -> Result<Vec<u8>, StoreError> {
        let (port, scheme) = (self.port(), self.id.scheme);
        let holders = self.owner.peers.name()?.synced_slice_holders(scheme);
        let read = join_all(holders.into_iter().map(|from| port.read(from, range))).await;
        let mut shares: BTreeMap<usize, &[u8]> =
            read.iter().flatten().map(|(slice, bytes)| (slice.slice_number(), &bytes[..])).collect();
        let pieces = range.pieces(scheme).map(|(number, len)| shares.get_mut(&number)?.split_off(..len));
        let pieces: Option<Vec<&[u8]>> = pieces.collect();
        Ok(pieces.ok_or_else(|| StoreError::Replicas("a data slice is missing".into()))?.concat())
    }

    /// Removes the slice of one target. Returns `false` if the replica plan has changed meanwhile.
    pub(crate) async fn remove_at(&self, target: &NodeId, turn: CommitId) -> Result<bool, StoreError> {
        self.port().tell(target, turn, Order::Remove).await
    }

    /// Tries once to remove all slices. Returns whether that worked. Otherwise a sync must remove the rest.
    pub(crate) async fn discard(&self) -> bool {
        let (port, turn) = (self.port(), self.owner.next_turn());
        let removed = join_all(self.holders.iter().map(|holder| port.send(holder, turn, Order::Remove)));
        removed.await.iter().all(Result::is_ok)
    }
}
