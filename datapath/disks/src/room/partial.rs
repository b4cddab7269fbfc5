//! Keeps the two halves of partial objects consistent: removes blocks without a header, and updates or removes the header of evicted blocks.

use std::ops::ControlFlow;
use std::sync::Arc;

use weir_store::{Access, Change, Durability, ListQuery, ListedObject, Outcome, Record, StoreError, Terms};
use weir_types::{BlocksId, Bucket, ObjectName, limits};

use super::history::{Past, State};
use super::policy::Rank;
use super::round::Round;
use super::survey::{Candidate, Opened, Partial, Tier};
use crate::background::Walker;
use crate::change::change_by_name;
use crate::committer::CommitError;
use crate::handles::Volumes;
use crate::relocate;
use crate::state::DiskState;
use crate::uring::RingFile;

impl Round {
    /// Checks the partial objects that a survey of one disk has chosen. Adds blocks without a header to the candidates,
    /// and removes headers without blocks.
    pub(super) async fn check(
        &self,
        (at, disk): (usize, &Opened),
        partials: impl Iterator<Item = Partial>,
        candidates: &mut Vec<Candidate>,
    ) -> Result<(), StoreError> {
        let Walker { volumes, state, .. } = &*disk.walker;
        let most = candidates.len() + limits::EVICTIONS_MAX;
        for partial in partials {
            let part = &self.parts[partial.part];
            if !part.has_blocks() {
                drop_if_empty(volumes, state, &part.remote, &partial.object, partial.id).await;
                continue;
            }
            let Some(name) = whole_name(&partial) else { continue };
            let found = header(volumes, state, &part.remote, &name, partial.id).await;
            if candidates.len() >= most || !matches!(found, Ok(None)) {
                continue;
            }
            let add = |name: &str, listed: &ListedObject| {
                let (rank, past) =
                    ((Tier::Usual, Rank::Garbage), Past { read_ms: 0, reads: 0, state: State::Cached });
                let (name, bytes) = (name.to_owned(), listed.size);
                candidates.push(Candidate {
                    rank,
                    disk: at,
                    part: partial.part,
                    name,
                    upload: None,
                    bytes,
                    past,
                    space: None,
                });
                if candidates.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            };
            disk.each(&part.stored, (&partial.id.prefix(&name), ""), add).await?;
        }
        Ok(())
    }
}

/// Evicts one copy or block for a job. The header of a partial object goes with its last block.
pub(crate) async fn evict(
    volumes: &Volumes,
    state: &DiskState,
    bucket: Bucket,
    name: ObjectName,
) -> Result<Outcome<RingFile>, CommitError> {
    let evicted =
        change_by_name(volumes, state, Change::Evict { bucket: bucket.clone(), name: name.clone() }).await?;
    let view = state.views().now().filter(|_| bucket.holds_blocks());
    if let (Some(view), Some((object, id, _))) = (view, BlocksId::of_name(name.as_str()))
        && let Some((remote, _)) =
            view.bmd.iter().find(|(remote, _)| remote.is_remote() && remote.blocks() == bucket)
    {
        update_header(volumes, state, remote, object, id).await;
    }
    Ok(evicted)
}

/// Updates the header of a partial object that has lost blocks.
pub(super) async fn update_header(
    volumes: &Volumes,
    state: &DiskState,
    bucket: &Bucket,
    object: &str,
    id: BlocksId,
) {
    if let Ok(name) = ObjectName::new(object)
        && let Ok(Some(header)) = header(volumes, state, bucket, &name, id).await
        && header.is_complete()
    {
        // After a failure, the next read of a missing block does this.
        drop(
            change_by_name(volumes, state, Change::of_completeness(bucket.clone(), name, &header, false))
                .await,
        );
    }
    drop_if_empty(volumes, state, bucket, object, id).await;
}

/// Removes the header of a partial object if no disk has a block of it. After a failure the header stays, and a later
/// survey finds it.
async fn drop_if_empty(volumes: &Volumes, state: &DiskState, bucket: &Bucket, object: &str, id: BlocksId) {
    let (Ok(name), Some(view), set) = (ObjectName::new(object), state.views().now(), volumes.disks().now())
    else {
        return;
    };
    if !set.settled || view.cache.of(bucket, object).pinned {
        return;
    }
    let (blocks, query) =
        (bucket.blocks(), ListQuery { prefix: id.prefix(&name), limit: 1, ..ListQuery::default() });
    let usable = set.disks.iter().filter(|disk| disk.mountpath.poisoned().is_none());
    for volume in usable.filter_map(|disk| volumes.of(disk).ok()) {
        if !volume.list(&blocks, &query).await.is_ok_and(|page| page.rows.is_empty()) {
            return;
        }
    }
    let Ok(Some(header)) = header(volumes, state, bucket, &name, id).await else { return };
    // The whole object may replace the header meanwhile.
    let terms = Terms { if_commit: Some(header.commit), ..Terms::default() };
    let removal = Change::Delete { bucket: bucket.clone(), name, terms, durability: Durability::Relaxed };
    if change_by_name(volumes, state, removal).await.is_ok() {
        view.ledger.evicted(bucket, 1, 0);
    }
}

/// The header of a partial object. `None` if its name has no object, or another one.
async fn header(
    volumes: &Volumes,
    state: &DiskState,
    bucket: &Bucket,
    name: &ObjectName,
    id: BlocksId,
) -> Result<Option<Arc<Record>>, StoreError> {
    match relocate::find(volumes, state, bucket, name, Access::Buffered).await {
        Ok(object) => Ok(Some(object.record().clone()).filter(|record| record.partial() == Some(id))),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The object's name, unless the names of its blocks may have only its beginning. That is so if a longer name gives
/// the same names. Such blocks go once they are idle.
fn whole_name(partial: &Partial) -> Option<ObjectName> {
    let stem = |name: &ObjectName| partial.id.prefix(name).len();
    let (name, longer) = (ObjectName::new(&partial.object).ok()?, format!("{}{}", partial.object, char::MAX));
    (stem(&ObjectName::new(longer).ok()?) > stem(&name)).then_some(name)
}
