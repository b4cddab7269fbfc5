//! Step 1 of a change through the journal ([`super::journaled`]): plans it against the state of its name.
//!
//! That state comes from the latest planned change of the name, else from the acknowledged changes, else from the disk.
//! A plan stays valid while the committer writes names back.

use std::sync::Arc;

use futures_util::future::join_all;

use super::beside::stale_beside;
use super::plan::created_ns;
use super::{Bug, Committer};
use crate::generation::Slot;
use crate::journal::{Key, OnDisk};
use crate::layout::BucketDirs;
use crate::writer::Body;
use crate::{
    Access, Change, CombinedChange, CommitId, Committed, Disk, Durability, Outcome, PendingWriteBack, Put,
    Record, Reply, Request, StoreError, Terms,
};

const NOT_JOURNALED: &str = "a change that the journal cannot hold reached it";

/// The changes that share one batch of the journal.
pub(super) struct Group<F> {
    pub(super) planned: Vec<Planned<F>>,
    pub(super) refused: Vec<(Reply<F>, StoreError)>,
    /// The most bytes that the changes take in the batch.
    pub(super) bytes: usize,
}

impl<F> Default for Group<F> {
    fn default() -> Self {
        Self { planned: Vec::new(), refused: Vec::new(), bytes: 0 }
    }
}

impl<F> Group<F> {
    /// The number of changes that wait for their answers.
    pub(super) fn changes(&self) -> usize {
        self.planned.len() + self.refused.len()
    }

    /// Answers every change with an error. That includes the refused ones, because a failed change may be their reason.
    pub(super) fn fail(self, error: &StoreError) {
        let planned = self.planned.into_iter().filter_map(|plan| plan.reply);
        let refused = self.refused.into_iter().map(|(reply, _)| reply);
        planned.chain(refused).for_each(|reply| reply(Err(error.clone())));
    }
}

/// A change on its way through the journal.
pub(super) struct Planned<F> {
    pub(super) key: Arc<Key>,
    pub(super) slot: Slot,
    pub(super) durable: bool,
    /// `None` removes the name.
    pub(super) record: Option<Arc<Record>>,
    pub(super) encoded: Vec<u8>,
    pub(super) content: Option<Arc<[u8]>>,
    pub(super) commit: CommitId,
    pub(super) on_disk: OnDisk,
    pub(super) outcome: Option<Result<Outcome<F>, StoreError>>,
    pub(super) reply: Option<Reply<F>>,
}

/// Why a change did not go through the journal. Nothing was changed.
enum Refusal<F> {
    Error(StoreError),
    /// All copies of the object must change together.
    HasCopies(Box<Change<F>>),
}

impl<F> From<StoreError> for Refusal<F> {
    fn from(error: StoreError) -> Self {
        Self::Error(error)
    }
}

/// The state of a name before a change.
struct Before {
    exists: bool,
    /// `None` if there is no object, or if its record cannot be read.
    record: Option<Arc<Record>>,
    on_disk: OnDisk,
    /// Whether the state is that of a change which is not written back yet.
    is_waiting: bool,
}

impl<D: Disk> Committer<D> {
    /// Plans requests and adds them to a group. `writing` are the changes before that group that are not visible yet.
    pub(super) async fn plan_group(
        &self,
        requests: Vec<Request<D::File>>,
        group: &mut Group<D::File>,
        writing: &[Planned<D::File>],
    ) {
        let mut asked = Vec::with_capacity(requests.len());
        for request in requests {
            let (bucket, Some(name)) = request.change.key() else {
                group.refused.push((request.reply, StoreError::Bug(NOT_JOURNALED)));
                continue;
            };
            let plan = Planned::begin((bucket.clone(), name.clone()));
            let before = self.after(&group.planned, &plan).or_else(|| self.after(writing, &plan));
            let before = before.or_else(|| self.in_memory(&plan.key));
            asked.push((request, plan, before.map(Ok)));
        }
        let unknown = asked.iter_mut().filter(|(_, _, before)| before.is_none());
        join_all(unknown.map(|(request, plan, before)| async move {
            *before = Some(self.on_disk(&plan.key, depends_on_record(&request.change)).await);
        }))
        .await;
        let first = group.planned.len();
        for (Request { change, combined, now_ns, reply }, plan, before) in asked {
            let nearer = self.after(group.planned.get(first..).unwrap_or_default(), &plan);
            let before = nearer.map(Ok).or(before).expect("every name was looked up");
            let planned = before.map_err(Refusal::Error);
            match planned.and_then(|before| self.plan_journaled(plan, before, change, combined, now_ns)) {
                Ok(plan) => group.planned.push(Planned { reply: Some(reply), ..plan }),
                Err(Refusal::Error(error)) => {
                    self.poison_if_io(&error);
                    group.refused.push((reply, error));
                }
                // The object has copies. The caller must resend the change to all of them, as a combined change.
                Err(Refusal::HasCopies(change)) => reply(Ok(Outcome::HasCopies(change))),
            }
        }
    }

    /// The state of the plan's name after the `earlier` changes. `None` if they do not change the name.
    fn after(&self, earlier: &[Planned<D::File>], plan: &Planned<D::File>) -> Option<Before> {
        let last = earlier.iter().rev().find(|p| p.slot == plan.slot && p.key == plan.key);
        let last = last.filter(|_| !self.has_bug(Bug::SameVersionTwice))?;
        let (record, on_disk) = (last.record.clone(), last.on_disk.clone());
        Some(Before { exists: record.is_some(), record, on_disk, is_waiting: true })
    }

    /// The state of a name, if it waits for write-back or the index knows that it has no file.
    fn in_memory(&self, key: &Key) -> Option<Before> {
        let (bucket, name) = key;
        if let Some(on_disk) = self.journal.as_ref().and_then(|j| j.backlog.on_disk(key)) {
            let record = match self.mountpath().acknowledged().find(bucket, name) {
                Some(PendingWriteBack::Put { record, .. }) => Some(record),
                Some(PendingWriteBack::Deleted) | None => None,
            };
            return Some(Before { exists: record.is_some(), record, on_disk, is_waiting: true });
        }
        let absent = Before { exists: false, record: None, on_disk: OnDisk::Absent, is_waiting: false };
        self.mountpath().names.lacks(bucket, name).then_some(absent)
    }

    /// The state of a name in its file. For `sure`, see [`present`](Self::present).
    async fn on_disk(&self, (bucket, name): &Key, sure: bool) -> Result<Before, StoreError> {
        let dirs = BucketDirs::of(bucket)?;
        let located = self.parallel.locate(&dirs, name, Access::Buffered).await?.located;
        let record = self.present(&dirs, name, located.as_ref(), sure).await?.map(Arc::new);
        let exists = located.as_ref().is_some_and(|l| l.record.is_some());
        let on_disk = match located {
            None => OnDisk::Absent,
            Some(located) => {
                let beside = stale_beside(&dirs.beside, located.readable(), None);
                OnDisk::At { path: located.path, beside }
            }
        };
        Ok(Before { exists, record, on_disk, is_waiting: false })
    }

    /// Completes the plan of one change. A change that fails here has changed nothing.
    fn plan_journaled(
        &self,
        mut plan: Planned<D::File>,
        before: Before,
        change: Change<D::File>,
        combined: Option<CombinedChange>,
        now_ns: u64,
    ) -> Result<Planned<D::File>, Refusal<D::File>> {
        self.mountpath().refuse_poisoned()?;
        let alone = combined.is_none();
        // Write-back may give a waiting name other files before this change is visible.
        let unknown = OnDisk::Unknown { commit: None, is_complete: false };
        plan.on_disk = if before.is_waiting { unknown } else { before.on_disk.clone() };
        let planned = match change {
            Change::Put(put) => self.plan_journaled_put(plan, before, *put, combined, now_ns),
            Change::Delete { terms, durability, .. } => {
                let durable = durability == Durability::Durable;
                self.plan_tombstone(plan, before, &terms, durable, alone)
            }
            Change::Evict { .. } => self.plan_tombstone(plan, before, &Terms::default(), false, false),
            Change::Release { commit, .. } => {
                let terms = Terms { if_commit: Some(commit), ..Terms::default() };
                self.plan_tombstone(plan, before, &terms, true, alone)
            }
            _ => Err(StoreError::Bug(NOT_JOURNALED).into()),
        };
        let mut plan = planned?;
        if let Some(all) = combined.filter(|all| all.targets.is_some()) {
            // Use the commit ID from the name's owner, which orders the changes on all targets. An ID of this node
            // could be smaller than the removed object's, and recovery would then keep the object.
            plan.commit = all.commit;
        }
        Ok(plan)
    }

    fn plan_journaled_put(
        &self,
        mut plan: Planned<D::File>,
        before: Before,
        put: Put<D::File>,
        combined: Option<CombinedChange>,
        now_ns: u64,
    ) -> Result<Planned<D::File>, Refusal<D::File>> {
        let Put { bucket, name, prepared, terms, attrs, .. } = put;
        plan.durable = prepared.durability == Durability::Durable;
        let present = before.record;
        if combined.is_none() && present.as_ref().is_some_and(|p| p.copies > 1) {
            let put = Put { bucket, name, prepared, terms, attrs, flight: None, upload: None };
            return Err(Refusal::HasCopies(Box::new(Change::Put(Box::new(put)))));
        }
        terms.check(&plan.key.0, &plan.key.1, present.as_deref())?;
        attrs.refuse_outdated(&plan.key.1, present.as_deref())?;
        let mut record = self.new_record(&prepared, &attrs, self.commit_of(&attrs, combined), now_ns);
        record.copies = combined.map_or(1, |all| all.copies);
        plan.commit = record.commit;
        record.version = attrs.version.after(present.as_deref());
        record.created_ns = created_ns(&attrs, combined, present.as_deref(), &record);
        plan.encoded = self.mountpath().encode(&record)?;
        let record = Arc::new(record);
        plan.record = Some(record.clone());
        let Body::Memory(content) = prepared.body else {
            return Err(StoreError::Bug("the journal got an object whose content is not in memory").into());
        };
        plan.content = Some(content);
        let replaced_bytes = present.map(|p| p.size);
        plan.outcome = Some(Ok(Outcome::Committed(Committed { record, replaced_bytes })));
        Ok(plan)
    }

    fn plan_tombstone(
        &self,
        mut plan: Planned<D::File>,
        before: Before,
        terms: &Terms,
        durable: bool,
        alone: bool,
    ) -> Result<Planned<D::File>, Refusal<D::File>> {
        plan.durable = durable;
        if !before.exists {
            let (bucket, name) = plan.key.as_ref().clone();
            let may_be_listed =
                matches!(before.on_disk, OnDisk::Absent) && self.mountpath().note_absent(&bucket, &name);
            let absent = StoreError::NotFound { bucket, name };
            let revived = self.journal.as_ref().and_then(|j| j.revived(&plan.key));
            if !revived.map_or(may_be_listed, |commit| terms.commits().all(|only| only == commit)) {
                return Err(absent.into());
            }
            // The file is gone, although no change of this node removed it. Without a tombstone, a crash
            // would bring back the object from the journal, or its name from the index.
            plan.commit = self.mountpath().next_commit();
            plan.outcome = Some(Err(absent));
            return Ok(plan);
        }
        // A caller that sets `if_commit` is moving the object, and takes care of the copies itself.
        if alone && terms.if_commit.is_none() && before.record.as_ref().is_some_and(|p| p.copies > 1) {
            let (bucket, name) = plan.key.as_ref().clone();
            let durability = if durable { Durability::Durable } else { Durability::Relaxed };
            let delete = Change::Delete { bucket, name, terms: terms.clone(), durability };
            return Err(Refusal::HasCopies(Box::new(delete)));
        }
        if !terms.is_empty() {
            terms.check(&plan.key.0, &plan.key.1, before.record.as_deref())?;
        }
        let dirs = BucketDirs::of(&plan.key.0).map_err(StoreError::from)?;
        // Make the removal of an escaped name durable. If a power loss brought its file back, that file could conflict
        // with the same name under its plain path.
        plan.durable |= match &before.on_disk {
            OnDisk::Absent => false,
            OnDisk::At { path, .. } => path.is_within(&dirs.named),
            OnDisk::Unknown { .. } => true,
        };
        plan.commit = self.mountpath().next_commit();
        plan.outcome = Some(Ok(Outcome::Deleted(before.record)));
        Ok(plan)
    }
}

impl<F> Planned<F> {
    fn begin(key: Key) -> Self {
        Self {
            slot: Slot::of(&key.0, &key.1),
            key: Arc::new(key),
            durable: false,
            record: None,
            encoded: Vec::new(),
            content: None,
            commit: CommitId::default(),
            on_disk: OnDisk::Absent,
            outcome: None,
            reply: None,
        }
    }
}

/// Whether the present record decides if the change is made.
fn depends_on_record<F>(change: &Change<F>) -> bool {
    match change {
        Change::Put(put) => !put.terms.is_empty() || put.attrs.moved.is_some(),
        Change::Delete { terms, .. } => !terms.is_empty(),
        Change::Release { .. } => true,
        _ => false,
    }
}
