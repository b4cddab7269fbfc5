//! Changes that do not simply arrive: the origin refuses them, an operator discards them, or their disks are lost.

use std::sync::Arc;
use std::time::Duration;

use weir_agreement::runtime;
use weir_cache::back::Risk;
use weir_cluster::{DiscardScope, WriteBackEdit};
use weir_jobs::Core;
use weir_types::{ObjectName, reserved};

use crate::cluster::{Cluster, Outcome, story};
use crate::losses::LOST_AFTER;
use crate::promises::SHARED;
use crate::readers::bucket;
use crate::savers::{LATE, name_of, promises};
use crate::world::{NOBODY, Place};
use crate::{Wrong, content, origin};

const POLL: Duration = Duration::from_millis(300);

/// What happens to the savers of one seed, beside the faults that write-back must survive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mishap {
    None,
    /// The origin refuses single changes for ever, and at times all of them.
    Refusals,
    /// The same for single changes, and an operator discards keys.
    Discards,
    /// As many targets lose their disks at once as a change has replicas.
    LostDisks,
}

impl Mishap {
    pub(super) fn of(seed: u64) -> Self {
        [Self::None, Self::Refusals, Self::Discards, Self::LostDisks][(seed % 4) as usize]
    }
}

/// Scenario: both targets of the only pending change return with empty disks.
pub(super) fn run_lost_change(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3), Cluster::lost_change)
}

/// Scenario: the destination of a move is discarded while a flush waits.
pub(super) fn run_discarded_move(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3), Cluster::discarded_move)
}

/// Scenario: a key that no origin takes, a refusal that nobody could foresee, and commits that race with direct ones.
pub(super) fn run_risky_writes(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3), Cluster::risky_writes)
}

/// Waits as `weir flush` does, and has a success judged.
pub(super) async fn flush(core: Arc<Core>) {
    let begun = promises(|_, now| now);
    let Ok((flush, mut sums)) = core.begin_flush(&bucket(), "").await else { return };
    while sums.pending.changes > 0 {
        runtime::sleep(POLL).await;
        match core.poll_flush(&bucket(), "", flush).await {
            Ok(now) => sums = now,
            Err(error) if error.is_temporary() => {}
            Err(_) => return,
        }
    }
    promises(|promises, _| promises.flushed(begun));
}

async fn discard(core: Arc<Core>, name: ObjectName) {
    let scope = DiscardScope { keys: name.to_string(), is_one_key: true, until: u64::MAX };
    let Ok(plan) = core.plan_discard(&bucket(), "", scope).await else { return };
    if plan.dropped.amount.changes > 0 {
        let waiver = promises(|promises, now| promises.waive(Some(name), now));
        if core.discard(&bucket(), &plan).await.is_ok() {
            promises(|promises, now| promises.end_waiver(waiver, now));
        }
    }
}

async fn accept_loss(core: Arc<Core>) {
    if core.view().is_ok_and(|view| view.write_back.iter().any(|(_, rule)| rule.may_have_lost())) {
        let waiver = promises(|promises, now| promises.waive(None, now));
        if core.accept_loss(&bucket(), "").await.is_ok() {
            promises(|promises, now| promises.end_waiver(waiver, now));
        }
    }
}

fn new_key(prefix: &str, suffix: &str) -> ObjectName {
    name_of(&format!("{prefix}{}{suffix}", origin::with(|origin, _| origin.new_write())))
}

impl Cluster {
    pub(super) fn cause(&mut self, mishap: Mishap, replicas: usize) {
        let names = Vec::from_iter(promises(|promises, _| promises.names()));
        match (mishap, names.get(self.any(names.len().max(1))).cloned()) {
            (Mishap::Refusals, _) => origin::with(|origin, _| origin.denies_all = !origin.denies_all),
            (Mishap::Discards, Some(name)) => self.by_any(|core| discard(core, name)),
            (Mishap::LostDisks, _) if self.world.chance(500) => self.by_any(accept_loss),
            (Mishap::LostDisks, _) => {
                let (targets, first) = (self.len() - self.gateways, self.any(self.len()));
                self.empty(Vec::from_iter((first..first + replicas).map(|at| self.gateways + at % targets)));
            }
            _ => {}
        }
    }

    fn empty(&mut self, places: Vec<Place>) {
        for place in places {
            self.kill(place, true);
            self.processes[place].disks = Default::default();
        }
        self.bring_back();
    }

    /// Two writers create one key with a condition: one through the cluster, and one at the origin.
    pub(super) fn commit_beside_origin(&self) {
        let (name, delay) = (new_key(SHARED, ""), Duration::from_millis(self.world.below(200)));
        let ours = self.change_with(&name, true, Risk::NeedsOrigin, false);
        self.world.spawn_at(NOBODY, async move {
            runtime::sleep(delay).await;
            let theirs = origin::with(|origin, now| {
                let write = origin.new_write();
                origin.state(&name).is_none().then(|| origin.set(&name, Some(write), now))
            });
            if theirs.is_some() && ours.await.is_ok() {
                promises(|promises, _| promises.fail(format!("two writers have created {name}")));
            }
        });
    }

    /// Writes with headers that the origin takes, and to a key that it refuses.
    pub(super) fn write_untried(&self) {
        drop(self.change_with(&new_key(SHARED, ""), true, Risk::Headers(self.world.below(3)), false));
        let name = new_key(SHARED, origin::INVALID);
        let told = self.change_with(&name, true, Risk::of(name.as_str(), false, Default::default()), false);
        self.world.spawn_at(NOBODY, async move {
            if told.await.is_ok() {
                promises(|promises, _| {
                    promises.fail(format!("{name} is acknowledged, and the origin refuses it"))
                });
            }
        });
    }

    /// Does what the messages of a blocked rule advise.
    pub(super) fn unblock(&mut self) -> Result<(), Wrong> {
        let rule = self
            .seen
            .newest()
            .and_then(|view| view.write_back.at(&bucket(), "").cloned())
            .ok_or("there is no rule")?;
        if rule.may_have_lost() {
            self.by_any(flush);
            self.watch(POLL)?;
            self.by_any(accept_loss);
        } else if rule.held.is_some() {
            promises(|promises, _| promises.confirm());
            self.edit_write_back(WriteBackEdit::Resume)?;
        }
        let mut refused = Vec::from_iter(
            self.processes.iter().flat_map(|process| process.disks.all()).map(|(_, entry)| entry),
        );
        refused.retain(|entry| promises(|promises, _| promises.is_refused(content::write_of(entry))));
        let note =
            refused.get(self.any(refused.len().max(1))).and_then(|entry| entry.custom.get(reserved::PENDING));
        if let Some(name) = note.and_then(|note| note.rsplit(' ').next()) {
            drop(self.change(&name_of(name), self.world.chance(500)));
        }
        Ok(())
    }

    pub(super) fn expect_flush(&mut self) -> Result<(), Wrong> {
        let before = promises(|promises, _| promises.flushes);
        self.by_any(flush);
        self.watch(POLL)?;
        (promises(|promises, _| promises.flushes) > before)
            .then_some(())
            .ok_or_else(|| "no flush succeeds at the end".into())
    }

    fn lost_change(&mut self) -> Result<(), Wrong> {
        self.begin_write_back(2)?;
        let name = self.name_at(&[1, 2])?;
        self.change_now(&name, true)?;
        self.watch(LATE)?;
        origin::with(|origin, _| origin.refused_name = Some(name.clone()));
        self.change_now(&name, true)?;
        self.empty(vec![1, 2]);
        for _ in 0..10 {
            self.watch(LOST_AFTER / 10)?;
            self.by_any(flush);
            self.read(&name);
        }
        self.drain()
    }

    fn discarded_move(&mut self) -> Result<(), Wrong> {
        self.begin_write_back(2)?;
        let (source, destination) = (self.name_at(&[1, 2])?, self.name_at(&[2, 3])?);
        self.change_now(&source, true)?;
        origin::with(|origin, _| origin.refused_name = Some(destination.clone()));
        self.change_now(&destination, true)?;
        self.by_any(flush);
        self.change_now(&source, false)?;
        self.watch(POLL)?;
        self.by_any(|core| discard(core, destination));
        self.watch(LATE)?;
        self.drain()
    }

    fn risky_writes(&mut self) -> Result<(), Wrong> {
        self.begin_write_back(2)?;
        for _ in 0..4 {
            self.commit_beside_origin();
            self.write_untried();
            self.watch(POLL)?;
        }
        drop(self.change_with(&name_of("denied"), true, Risk::None, true));
        self.watch(POLL)?;
        self.change_now(&name_of("later"), true)?;
        self.drain()
    }
}
