//! State that all threads of a round share.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::cluster::{Cluster, until};
use crate::error::ChaosError;
use crate::findings::Findings;
use crate::http::Client;

/// Time limit for an answer to a client.
const PATIENCE: Duration = Duration::from_secs(8);

/// A running round.
pub struct Scene<'a> {
    /// The cluster under test.
    pub cluster: &'a Cluster,
    /// The seed for all random choices.
    pub seed: u64,
    /// The seed for the content of objects. It is the same in all rounds of a run, because objects outlive a round.
    pub content: u64,
    /// Number of this round on its cluster. It is part of the object names, so each round has its own.
    pub round: u64,
    /// Start of the round.
    pub begin: Instant,
    /// The counter that gives each write of the run a unique number. It holds the last number used.
    pub number: &'a AtomicU64,
    /// The findings so far.
    pub findings: Findings,
    /// Operations on contended names whose outcome is known.
    pub done: AtomicU64,
    /// Operations with an unknown outcome, or that did not happen.
    pub failed: AtomicU64,
    /// Nodes that are stopped or cut off on purpose at the moment. Failures of requests to them are expected.
    pub lost: Mutex<BTreeSet<usize>>,
    over: AtomicBool,
}

impl<'a> Scene<'a> {
    /// A round that starts now.
    pub fn new(cluster: &'a Cluster, number: &'a AtomicU64, content: u64, seed: u64, round: u64) -> Self {
        Self {
            cluster,
            seed,
            content,
            round,
            begin: Instant::now(),
            number,
            findings: Findings::default(),
            done: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            lost: Mutex::default(),
            over: AtomicBool::new(false),
        }
    }

    /// Nanoseconds since the start of the round.
    pub fn now(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// The next number for a write. It is unique in the run.
    pub fn next(&self) -> u64 {
        self.number.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A client with the usual time limit and credentials.
    pub fn client(&self) -> Client {
        Client::new(PATIENCE, self.cluster.bearer())
    }

    /// Whether the clients should end.
    pub fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    /// Tells the clients to end.
    pub fn end(&self) {
        self.over.store(true, Ordering::Relaxed);
    }

    /// Waits until clients know the outcome of `operations` more operations.
    pub fn more(&self, operations: u64) -> Result<(), ChaosError> {
        let from = self.done.load(Ordering::Relaxed);
        until("clients make progress", || {
            (self.done.load(Ordering::Relaxed) >= from + operations).then_some(())
        })
    }

    /// Marks a node as lost on purpose, or as healthy again.
    pub fn lose(&self, node: usize, lost: bool) {
        let mut all = self.lost.lock();
        if lost {
            all.insert(node);
        } else {
            all.remove(&node);
        }
    }
}
