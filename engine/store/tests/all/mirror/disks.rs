//! The mountpaths of a node in memory, with faults and injected bugs, and the script that runs on them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use crate::common::{F, Got, Node, bucket, bytes, journaled, name, pairs};
use weir_store::sim::{Crash, Fault, Faulty, SimDisk, block_on};
use weir_store::{
    Attrs, Change, CombinedChange, Copies, CopyHolder, CustomChange, Durability, Holder, MountpathOptions,
    Outcome, Put, Record, Repaired, StoreError, Terms, Volume,
};

/// A bug that a test injects into a holder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Bug {
    /// The holder answers a PUT before the object is durable.
    NotDurable,
    /// The holder answers first, and carries out the change only after the first holder is done.
    FirstHolderFirst,
    /// The holder answers a removal, but keeps its copy.
    KeepsRemoved,
}

/// A mountpath that may have copies.
pub(crate) struct End {
    pub(crate) node: RefCell<Node>,
    pub(crate) volume: Volume<Faulty>,
    pub(crate) bug: Option<Bug>,
    pub(crate) late: RefCell<Vec<(Change<F>, CombinedChange)>>,
    /// Whether the holder delays arriving copies, so that their sender gives up.
    pub(crate) keeps_back: Cell<bool>,
    pub(crate) kept_back: RefCell<Vec<Change<F>>>,
}

impl End {
    pub(crate) fn new(node: Node) -> Self {
        let volume = node.volume();
        Self {
            node: RefCell::new(node),
            volume,
            bug: None,
            late: RefCell::default(),
            keeps_back: Cell::new(false),
            kept_back: RefCell::default(),
        }
    }

    /// Carries out the delayed changes before any others, as the committer's queue does.
    pub(crate) fn catch_up(&self) {
        for change in self.kept_back.borrow_mut().drain(..) {
            self.node.borrow_mut().one(change).unwrap();
        }
    }

    pub(crate) fn part(&self, change: Change<F>, combined: CombinedChange) -> Got<Outcome<F>> {
        self.catch_up();
        self.node.borrow_mut().execute_part(vec![change], Some(combined)).remove(0)
    }

    pub(crate) fn record(&self, n: &str) -> Option<Record> {
        self.node.borrow().get("b", n).ok().map(|(_, record)| record)
    }
}

impl Holder<Faulty> for End {
    type Error = StoreError;

    fn volume(&self) -> &Volume<Faulty> {
        &self.volume
    }

    async fn change(&self, change: Change<F>) -> Got<Outcome<F>> {
        if self.keeps_back.get() && matches!(change, Change::Adopt { .. }) {
            self.kept_back.borrow_mut().push(change);
            return Err(StoreError::GivenUp("the sender of a copy gave up"));
        }
        self.catch_up();
        self.node.borrow_mut().one(change)
    }

    fn refusal(error: &StoreError) -> Option<&StoreError> {
        Some(error)
    }
}

impl CopyHolder<Faulty> for End {
    async fn change_together(
        &self,
        change: Change<F>,
        combined: CombinedChange,
        now_ns: u64,
    ) -> Got<Outcome<F>> {
        self.node.borrow_mut().now_ns = now_ns.max(1) - 1;
        match (self.bug, change) {
            (Some(Bug::NotDurable), Change::Put(mut put)) => {
                put.prepared.durability = Durability::Relaxed;
                self.part(Change::Put(put), combined)
            }
            (Some(Bug::KeepsRemoved), Change::Delete { .. }) => Ok(Outcome::Deleted(None)),
            (Some(Bug::FirstHolderFirst), change) => {
                self.late.borrow_mut().push((change, combined));
                Ok(Outcome::Settled)
            }
            (_, change) => self.part(change, combined),
        }
    }

    fn is_refusal(error: &StoreError) -> bool {
        !error.is_io()
    }
}

/// The mountpaths of a node, in the same order for all names.
pub(crate) struct Disks(pub(crate) Vec<End>);

/// The allowed contents of each name. During a change, both the old and the new one are allowed.
pub(crate) type Names = BTreeMap<&'static str, Vec<Option<Vec<u8>>>>;

/// An operation on a name.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Op {
    Put(u64, usize),
    Custom,
    Delete,
    /// Changes the number of copies.
    Count(usize),
}

pub(crate) const SCRIPT: [(&str, Op); 12] = [
    ("a", Op::Put(1, 100)),
    ("d/e", Op::Put(2, 30_000)),
    ("large", Op::Put(3, 300_000)),
    ("a", Op::Put(4, 200)),
    ("gone", Op::Put(5, 300)),
    ("d/e", Op::Custom),
    ("gone", Op::Delete),
    ("large", Op::Put(6, 20_000)),
    ("a", Op::Custom),
    ("a", Op::Count(1)),
    ("d/e", Op::Delete),
    ("a", Op::Count(2)),
];

impl Disks {
    pub(crate) fn fresh(faults: &[(u64, Fault)]) -> Self {
        let base = journaled(1);
        let end = |(at, fault): &(u64, Fault)| {
            let options = MountpathOptions { clock: base.clock.clone(), ..base.clone() };
            End::new(Node::start_with(Faulty::new(SimDisk::new(), *at, *fault), options).unwrap())
        };
        Self(faults.iter().map(end).collect())
    }

    pub(crate) fn healthy(count: usize) -> Self {
        Self::fresh(&vec![(0, Fault::NoSpace); count])
    }

    pub(crate) fn with<T>(
        &self,
        n: &str,
        wanted: usize,
        work: impl AsyncFnOnce(Copies<'_, End>) -> Got<T>,
    ) -> Got<T> {
        let (bucket, name) = (bucket("b"), name(n));
        let (holders, targets) = (&self.0, None);
        let copies =
            Copies { bucket: &bucket, name: &name, holders, wanted, anywhere: false, set: 1, targets };
        block_on(work(copies))
    }

    pub(crate) fn put(&self, n: &str, content: &[u8], terms: Terms, wanted: usize) -> Got<Outcome<F>> {
        let prepared = self.0[0].node.borrow().prepare(content, Durability::Durable)?;
        let (attrs, flight, upload) = (Attrs::default(), None, None);
        let put = Put { bucket: bucket("b"), name: name(n), prepared, terms, attrs, flight, upload };
        let done = self.with(n, wanted, async |copies| copies.put(put, 50_000).await);
        self.come_late();
        done
    }

    pub(crate) fn set_custom(&self, n: &str, wanted: usize) -> Got<Outcome<F>> {
        let change = CustomChange::Merge(pairs(&[("k", "v")]));
        let (terms, durable) = (Terms::default(), Durability::Durable);
        self.with(n, wanted, async |copies| copies.set_custom(change, terms, durable, 60_000).await)
    }

    pub(crate) fn delete(&self, n: &str, wanted: usize) -> Got<Outcome<F>> {
        let (terms, durable) = (Terms::default(), Durability::Durable);
        self.with(n, wanted, async |copies| copies.delete(terms, durable, 70_000).await)
    }

    pub(crate) fn even(&self, n: &str, wanted: usize) -> Got<Repaired> {
        self.with(n, wanted, async |copies| copies.even().await)
    }

    pub(crate) fn come_late(&self) {
        for end in &self.0 {
            for (change, combined) in end.late.borrow_mut().drain(..) {
                let _ = end.part(change, combined);
            }
        }
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.0.iter().any(|end| end.node.borrow().disk.is_dead())
    }

    /// Whether a sync failed, so that the outcome of its change is unknown.
    pub(crate) fn is_poisoned(&self) -> bool {
        self.0.iter().any(|end| end.node.borrow().mountpath.poisoned().is_some())
    }

    pub(crate) fn calls(&self) -> Vec<u64> {
        self.0.iter().map(|end| end.node.borrow().disk.calls()).collect()
    }

    /// Runs the script until it ends or a disk dies. Returns the allowed contents of the names.
    pub(crate) fn run(&self, wanted: usize) -> Names {
        let mut names = Names::new();
        for (i, (n, op)) in SCRIPT.into_iter().enumerate() {
            let allowed = names.entry(n).or_insert_with(|| vec![None]);
            let (done, now) = match op {
                Op::Put(seed, size) => {
                    let content = bytes(seed, size);
                    allowed.push(Some(content.clone()));
                    (self.put(n, &content, Terms::default(), wanted).map(drop), Some(content))
                }
                Op::Custom => (self.set_custom(n, wanted).map(drop), allowed.last().unwrap().clone()),
                Op::Count(count) => {
                    let now = allowed.last().unwrap().clone();
                    // An object with one copy may be lost with its disk.
                    allowed.push(None);
                    (self.even(n, count).map(drop), now)
                }
                Op::Delete => {
                    allowed.push(None);
                    (self.delete(n, wanted).map(drop), None)
                }
            };
            if let Err(error) = done {
                assert!(self.is_dead(), "{n} {op:?}: {error}");
                return names;
            }
            *allowed = vec![now];
            self.0.iter().for_each(|end| end.node.borrow_mut().pass_time(i));
        }
        names
    }

    /// Restarts all mountpaths after a crash of the host.
    pub(crate) fn crash(&self, crash: Crash, seed: u64) -> Self {
        let base = journaled(if crash.is_power_loss() { 2 } else { 1 });
        let next = |end: &End| {
            let disk = Faulty::new(end.node.borrow().disk.inner().crash(crash, seed), 0, Fault::NoSpace);
            let options = MountpathOptions { clock: base.clock.clone(), epoch_min: 3, ..base.clone() };
            End::new(Node::start_with(disk, options).unwrap())
        };
        Self(self.0.iter().map(next).collect())
    }

    /// The object that a reader gets: the first holder's copy, or the greatest commit of the others if the
    /// first holder lost its copy.
    pub(crate) fn read(&self, n: &str, lost: Option<usize>) -> Option<(Vec<u8>, Record)> {
        let here = self.0.iter().enumerate().filter(|(at, _)| Some(*at) != lost);
        let mut found = here.filter_map(|(_, end)| end.node.borrow().get("b", n).ok());
        let first = found.next()?;
        match self.0[0].record(n).filter(|_| lost != Some(0)) {
            Some(_) => Some(first),
            None => [first].into_iter().chain(found).max_by_key(|(_, record)| record.commit),
        }
    }

    /// Checks that every name has an allowed content, also without any one holder. No holder's loss may bring
    /// back a version older than readers have seen. Then repairs the copies and checks them again.
    pub(crate) fn check(&self, names: &Names, wanted: usize) -> Result<(), String> {
        for (n, allowed) in names {
            let seen = self.0[0].record(n).map(|record| record.commit);
            for lost in [None].into_iter().chain((0..self.0.len()).map(Some)) {
                let found = self.read(n, lost);
                let commit = found.as_ref().map(|(_, record)| record.commit);
                // An interrupted removal may have removed all copies but the first holder's.
                let removed = commit.is_none() && allowed.contains(&None);
                let copied = self.0[0].record(n).is_none_or(|record| usize::from(record.copies) >= wanted);
                if (copied || lost != Some(0)) && lost.is_some() && commit < seen && !removed {
                    return Err(format!("{n} is older without holder {lost:?}: {commit:?}, seen {seen:?}"));
                }
                let content = found.map(|(content, _)| content);
                if (copied || lost != Some(0)) && !allowed.contains(&content) {
                    return Err(format!("{n} without {lost:?} has {:?} bytes", content.map(|c| c.len())));
                }
            }
            self.even(n, wanted).map_err(|error| format!("{n}: {error}"))?;
            let first = self.0[0].node.borrow().content("b", n);
            for (at, end) in self.0.iter().enumerate() {
                let content = end.node.borrow().content("b", n);
                let want = if at < wanted { &first } else { &None };
                if content != *want || !allowed.contains(&first) {
                    return Err(format!("{n} is not even at {at}"));
                }
                if end.record(n).is_some_and(|r| usize::from(r.copies) != wanted) {
                    return Err(format!("{n} does not count its copies at {at}"));
                }
            }
        }
        Ok(())
    }
}
