//! Records the changes of objects and the answers that clients got, and checks that they agree.
//!
//! Every change happens at one moment, which the simulation knows. So the allowed results of a read are known
//! too: the state at its begin, and every state until its end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use weir_cluster::JobId;
use weir_store::CommitId;
use weir_types::Bucket;

use crate::checks::Wrong;
use crate::clients::OBJECTS;
use crate::shard::Told;
use crate::store::Key;

/// The history, shared by all processes and clients of one simulation.
#[derive(Clone, Default)]
pub(super) struct History(Arc<Mutex<Happened>>);

#[derive(Default)]
struct Happened {
    /// Number of events so far. It serves as the time.
    moment: u64,
    writes: u64,
    names: BTreeMap<Key, Vec<State>>,
    reads: Vec<Read>,
    /// Names with a copy that was added or removed since the last check.
    moved: BTreeSet<Key>,
    jobs: BTreeMap<JobId, Job>,
    /// For writes that copy another object: the copy's write number, and the original's.
    copies: BTreeMap<u64, u64>,
    asked: u64,
    answered: u64,
    wrong: Option<Wrong>,
}

/// The state of a name from one moment on.
#[derive(Clone, Copy, Debug)]
struct State {
    from: u64,
    /// The write that made the object, and its commit; `None` if there is no object.
    write: Option<(u64, CommitId)>,
    /// The object that was lost when its target was removed from the map. It may still be on its way from
    /// there to another target.
    lost: Option<(u64, CommitId)>,
}

/// An answer that shows the state of a name.
struct Read {
    key: Key,
    begun: u64,
    ended: u64,
    write: Option<u64>,
    stale: bool,
}

/// A job that works on the objects with a prefix.
struct Job {
    prefix: String,
    /// The destination of the copies; `None` if the job removes the objects.
    to: Option<Bucket>,
    asked: u64,
    is_over: bool,
    /// Whether the cluster acknowledged the job's start.
    is_accepted: bool,
}

impl Happened {
    fn tick(&mut self) -> u64 {
        self.moment += 1;
        self.moment
    }

    fn states(&self, key: &Key) -> &[State] {
        self.names.get(key).map(Vec::as_slice).unwrap_or_default()
    }

    /// Fails if the name never had the returned state while the read ran.
    fn judge(&self, read: &Read) -> Result<(), Wrong> {
        let states = self.states(&read.key);
        let before = states.iter().rposition(|state| state.from < read.begun);
        let is = |of: Option<(u64, CommitId)>| of.map(|(write, _)| write) == read.write;
        let was = |state: &State| is(state.write) || state.lost.is_some() && is(state.lost);
        let since = states.get(before.unwrap_or(0)..).unwrap_or_default();
        let mut meanwhile = since.iter().take_while(|state| state.from < read.ended);
        let is_right = match read.stale {
            true => read.write.is_none() || states.iter().any(was),
            false => meanwhile.any(was) || before.is_none() && read.write.is_none(),
        };
        let name = &read.key.1;
        let last: Vec<_> = states.iter().rev().take(4).collect();
        is_right.then_some(()).ok_or_else(|| {
            let Read { begun, ended, write, .. } = read;
            format!(
                "{name} was {write:?} for who asked from {begun} to {ended}: it was, last first, {last:?}"
            )
        })
    }
}

impl History {
    /// Notes that a client sends a request, and returns the moment.
    pub(super) fn asks(&self) -> u64 {
        let happened = &mut *self.0.lock();
        happened.asked += 1;
        happened.tick()
    }

    /// Returns the number of a new write.
    pub(super) fn write(&self) -> u64 {
        let happened = &mut *self.0.lock();
        happened.writes += 1;
        happened.writes
    }

    /// Notes an answer to a client. A read returns the state of the name, and a change returns the previous
    /// one.
    pub(super) fn told(&self, key: &Key, begun: u64, is_read: bool, told: &Told) {
        let happened = &mut *self.0.lock();
        let ended = happened.tick();
        let Ok(write) = told.found else { return };
        happened.answered += 1;
        if is_read || write.is_none() {
            let stale = told.stale;
            happened.reads.push(Read { key: key.clone(), begun, ended, write, stale });
        }
    }

    /// Notes a wrong answer.
    pub(super) fn note_wrong(&self, text: Wrong) {
        self.0.lock().wrong.get_or_insert(text);
    }

    /// Notes a change of a name.
    pub(super) fn committed(&self, key: &Key, write: Option<(u64, CommitId)>) {
        let happened = &mut *self.0.lock();
        let from = happened.tick();
        let states = happened.names.entry(key.clone()).or_default();
        let last = states.iter().rev().find_map(|state| state.write);
        if let (Some((_, commit)), Some((_, last))) = (write, last)
            && commit <= last
        {
            let text = format!("{}: commit {commit} came after {last}", key.1);
            happened.wrong.get_or_insert(text);
        }
        states.push(State { from, write, lost: None });
        happened.moved.insert(key.clone());
    }

    /// Notes that a copy of an object was added or removed.
    pub(super) fn moved(&self, key: &Key, came: Option<(u64, CommitId)>) {
        let happened = &mut *self.0.lock();
        happened.moved.insert(key.clone());
        let from = happened.tick();
        if let Some(states) = happened.names.get_mut(key)
            && came.is_some()
            && states.last().is_some_and(|last| last.lost == came)
        {
            states.push(State { from, write: came, lost: None });
        }
    }

    /// Call this after a target was removed as lost. `left` says whether any target on the map still has a
    /// write. Names without a remaining copy count as lost.
    pub(super) fn lost(&self, left: impl Fn(&Key, u64) -> bool) {
        let happened = &mut *self.0.lock();
        let from = happened.tick();
        for (key, states) in &mut happened.names {
            let lost = states.last().and_then(|last| last.write).filter(|(write, _)| !left(key, *write));
            if lost.is_some() {
                states.push(State { from, write: None, lost });
            }
        }
    }

    /// All names with their current write.
    pub(super) fn names(&self) -> Vec<(Key, Option<u64>)> {
        let last = |states: &Vec<State>| states.last().and_then(|state| state.write).map(|(write, _)| write);
        self.0.lock().names.iter().map(|(key, states)| (key.clone(), last(states))).collect()
    }

    /// The latest states of a name, newest first.
    pub(super) fn last(&self, key: &Key) -> String {
        let happened = self.0.lock();
        let last: Vec<_> = happened.states(key).iter().rev().take(6).collect();
        format!("it was, last first, {last:?}")
    }

    /// The names with a copy that was added or removed since the last call.
    pub(super) fn take_moved(&self) -> BTreeSet<Key> {
        std::mem::take(&mut self.0.lock().moved)
    }

    /// Checks the answers since the last call.
    pub(super) fn judge(&self) -> Result<(), Wrong> {
        let happened = &mut *self.0.lock();
        if let Some(wrong) = &happened.wrong {
            return Err(wrong.clone());
        }
        let reads = std::mem::take(&mut happened.reads);
        reads.iter().try_for_each(|read| happened.judge(read))
    }

    /// Returns the number of a new write that copies the write `write`.
    pub(super) fn copy_of(&self, write: u64) -> u64 {
        let copy = self.write();
        self.0.lock().copies.insert(copy, write);
        copy
    }

    /// Notes the request for a job that copies or removes the objects with a prefix.
    pub(super) fn job(&self, job: JobId, prefix: &str, to: Option<Bucket>) {
        let happened = &mut *self.0.lock();
        let asked = happened.tick();
        let job_is = Job { prefix: prefix.into(), to, asked, is_over: false, is_accepted: false };
        happened.jobs.insert(job, job_is);
    }

    /// Notes that the cluster acknowledged the job's start.
    pub(super) fn accepted(&self, job: &JobId) {
        if let Some(job) = self.0.lock().jobs.get_mut(job) {
            job.is_accepted = true;
        }
    }

    /// A job whose start was acknowledged and whose end has not been seen.
    pub(super) fn unended(&self) -> Option<JobId> {
        let happened = self.0.lock();
        let mut jobs = happened.jobs.iter();
        jobs.find(|(_, job)| job.is_accepted && !job.is_over).map(|(id, _)| id.clone())
    }

    /// Notes that a job has ended. If it succeeded (`well`), it must have copied or removed all objects that
    /// existed at its request and have not changed since.
    pub(super) fn job_ended(&self, id: &JobId, well: bool) -> Result<(), Wrong> {
        let happened = &mut *self.0.lock();
        let Some(job) = happened.jobs.get_mut(id).filter(|job| !job.is_over) else { return Ok(()) };
        job.is_over = true;
        let job = &happened.jobs[id];
        for ((bucket, name), states) in happened.names.iter().filter(|_| well) {
            let Some(State { from, write: Some((write, _)), .. }) = states.last() else { continue };
            if *from > job.asked || bucket.name.as_str() != OBJECTS || !name.as_str().starts_with(&job.prefix)
            {
                continue;
            }
            let is_copy = |state: &&State| {
                let copied = state.write.and_then(|(copy, _)| happened.copies.get(&copy));
                state.from > job.asked && copied == Some(write)
            };
            let copies = job.to.as_ref().map(|to| happened.states(&(to.clone(), name.clone())));
            if !copies.is_some_and(|states| states.iter().any(|state| is_copy(&state))) {
                let what = if job.to.is_some() { "is not copied" } else { "is there" };
                return Err(format!(
                    "{id} of {} has ended well, and {name} ({write} from {from}) {what}",
                    job.asked
                ));
            }
        }
        Ok(())
    }

    /// Number of requests, and number of answers other than 503.
    pub(super) fn count(&self) -> (u64, u64) {
        let happened = self.0.lock();
        (happened.asked, happened.answered)
    }
}
