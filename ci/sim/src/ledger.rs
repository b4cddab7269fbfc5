//! The changes of protected objects, and the answers that clients got about them.
//!
//! Owners number the changes of a name with commit IDs that only grow, also from one owner to the next. So an answer
//! shows a position in this order, and no later answer may show an earlier one. A change that was not acknowledged may
//! happen later, or never.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_store::CommitId;

use crate::checks::Wrong;
use crate::shard::{Op, Told};
use crate::store::Key;
use crate::trace;

/// The record of one simulation.
#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<Book>>);

#[derive(Default)]
struct Book {
    /// Number of events so far. It serves as the time.
    moment: u64,
    writes: u64,
    names: BTreeMap<Key, Name>,
    asked: u64,
    answered: u64,
    wrong: Option<Wrong>,
}

#[derive(Default)]
struct Name {
    /// The commit ID of each write.
    writes: BTreeMap<u64, CommitId>,
    /// The commit IDs of deletions, each with the moment at which its owner chose it.
    deletions: Vec<(CommitId, u64)>,
    /// For each moment, the greatest commit ID that any answer had shown up to then.
    shown: Vec<(u64, CommitId)>,
}

impl Name {
    /// The greatest commit ID that was shown before a moment.
    fn shown_before(&self, moment: u64) -> Option<CommitId> {
        self.shown.iter().rev().find(|(at, _)| *at < moment).map(|(_, commit)| *commit)
    }

    fn show(&mut self, moment: u64, commit: CommitId) {
        let last = self.shown.last().map(|(_, last)| *last);
        self.shown.push((moment, last.map_or(commit, |last| last.max(commit))));
    }

    /// The commit ID that an answer shows; `None` if the name never had an object. Fails if an earlier answer
    /// showed a greater commit ID.
    fn judge(&self, op: Op, begun: u64, found: Option<u64>) -> Result<Option<CommitId>, Wrong> {
        let least = self.shown_before(begun);
        let write = match (op, found) {
            (Op::Put(write), _) | (Op::Get | Op::Tag, Some(write)) => Some(write),
            _ => None,
        };
        if let Some(write) = write {
            let commit = self.writes.get(&write).ok_or_else(|| format!("nobody wrote {write}"))?;
            return match least {
                Some(least) if *commit < least => Err(format!(
                    "{op:?} shows write {write} with commit {commit}, after commit {least} was shown"
                )),
                _ => Ok(Some(*commit)),
            };
        }
        // The answer shows that there is no object. If several deletions can explain that, take the earliest.
        let since = if op == Op::Delete && found.is_some() { begun } else { 0 };
        let fits =
            |(commit, at): &&(CommitId, u64)| *at >= since && least.is_none_or(|least| *commit >= least);
        let deletion = self.deletions.iter().filter(fits).map(|(commit, _)| *commit).min();
        match (deletion, least) {
            (None, Some(least)) => Err(format!("{op:?} finds nothing, after commit {least} was shown")),
            // The object may never have existed.
            (Some(_), None) if found.is_none() => Ok(None),
            (deletion, _) => Ok(deletion),
        }
    }
}

impl Ledger {
    /// Notes that a client sends a request. Returns the moment, and the number of a new write.
    pub(super) fn asks(&self) -> (u64, u64) {
        let book = &mut *self.0.lock();
        (book.moment, book.writes, book.asked) = (book.moment + 1, book.writes + 1, book.asked + 1);
        (book.moment, book.writes)
    }

    /// Notes that an owner has chosen the commit ID of a change. `None` stands for a deletion.
    pub(super) fn begins(&self, key: &Key, commit: CommitId, write: Option<u64>) {
        let book = &mut *self.0.lock();
        book.moment += 1;
        let name = book.names.entry(key.clone()).or_default();
        match write {
            Some(write) => drop(name.writes.insert(write, commit)),
            None => name.deletions.push((commit, book.moment)),
        }
    }

    /// Notes an answer to a client, and judges it.
    pub(super) fn told(&self, key: &Key, begun: u64, op: Op, told: &Told) {
        let book = &mut *self.0.lock();
        book.moment += 1;
        trace(format_args!("answers {op:?} of {}: {told:?}", key.1));
        let (Ok(found), false) = (&told.found, told.stale) else { return };
        book.answered += 1;
        let name = book.names.entry(key.clone()).or_default();
        match name.judge(op, begun, *found) {
            Ok(Some(commit)) => name.show(book.moment, commit),
            Ok(None) => {}
            Err(wrong) => drop(book.wrong.get_or_insert(format!("{}: {wrong}", key.1))),
        }
    }

    /// Fails if any answer was wrong.
    pub(super) fn judge(&self) -> Result<(), Wrong> {
        self.0.lock().wrong.clone().map_or(Ok(()), Err)
    }

    /// All names that anybody changed.
    pub(super) fn names(&self) -> Vec<Key> {
        self.0.lock().names.keys().cloned().collect()
    }

    /// Number of requests, and number of answers other than 503.
    pub(super) fn count(&self) -> (u64, u64) {
        let book = self.0.lock();
        (book.asked, book.answered)
    }
}
