//! Findings of a round, recorded by all threads: a count for each kind, and descriptions of the first few.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// Findings of one kind that are recorded with a description.
const TOLD_MAX: usize = 5;

/// A kind of finding. Each of them makes a round fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Finding {
    /// An acknowledged object does not exist.
    Lost,
    /// A removed object exists.
    Back,
    /// An object has bytes that no client wrote under its name.
    Wrong,
    /// The answers about one name are not linearizable: no order of the operations explains them.
    Violation,
    /// The checker could not decide whether the answers about one name are linearizable.
    Unknown,
    /// Two gateways led at the same time.
    Double,
    /// A listing lacks an existing object, or contains a removed one.
    Listing,
    /// An answer that is not valid for any request of this tool.
    Odd,
    /// During a gray failure, a call on a protected bucket failed or exceeded its bound.
    Unavailable,
}

impl Finding {
    /// All kinds.
    pub const ALL: [Self; 9] = [
        Self::Lost,
        Self::Back,
        Self::Wrong,
        Self::Violation,
        Self::Unknown,
        Self::Double,
        Self::Listing,
        Self::Odd,
        Self::Unavailable,
    ];

    /// The label after a count in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Lost => "lost",
            Self::Back => "back after their removal",
            Self::Wrong => "with wrong bytes",
            Self::Violation => "violations",
            Self::Unknown => "unknown verdicts",
            Self::Double => "double primaries",
            Self::Listing => "errors of listings",
            Self::Odd => "odd answers",
            Self::Unavailable => "failed or late calls",
        }
    }
}

/// The findings of one round. Any thread may add to them.
#[derive(Debug, Default)]
pub struct Findings {
    counts: [AtomicU64; Finding::ALL.len()],
    told: Mutex<Vec<(Finding, String)>>,
}

impl Findings {
    /// Records a finding.
    pub fn note(&self, finding: Finding, what: impl FnOnce() -> String) {
        self.counts[finding as usize].fetch_add(1, Ordering::Relaxed);
        let mut told = self.told.lock();
        if told.iter().filter(|(of, _)| *of == finding).count() < TOLD_MAX {
            told.push((finding, what()));
        }
    }

    /// Number of findings of one kind.
    pub fn count(&self, finding: Finding) -> u64 {
        self.counts[finding as usize].load(Ordering::Relaxed)
    }

    /// Number of findings of each kind, in the order of [`Finding::ALL`].
    pub fn counts(&self) -> [u64; Finding::ALL.len()] {
        Finding::ALL.map(|finding| self.count(finding))
    }

    /// Whether there are no findings.
    pub fn is_empty(&self) -> bool {
        self.counts().iter().all(|count| *count == 0)
    }

    /// Descriptions of the first findings of each kind.
    pub fn told(&self) -> Vec<String> {
        self.told.lock().iter().map(|(finding, what)| format!("{}: {what}", finding.name())).collect()
    }
}
