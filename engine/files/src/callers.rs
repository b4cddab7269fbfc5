//! The last calls of each thread. A lookup does not say whether it is for `stat` or `open`, or a part of a scan, so the mount
//! tells that from the requests around it. All this only decides whether an answer is worth a request to the cluster.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use crate::{Page, SECOND_NS};

/// The size of a thread's token bucket in a read-only mount, as the time in which it refills.
const BURST_NS: u64 = 16 * SECOND_NS;
/// The tokens for a HEAD: about 30 in a burst, and then two a second.
pub(crate) const HEAD_NS: u64 = SECOND_NS / 2;
/// The tokens for a probe, which costs the `fstat` after an `open` one request of the kernel.
pub(crate) const PROBE_NS: u64 = SECOND_NS / 20;
/// In a writable mount, a thread is scanning after it has looked up so many names of one page, and opened none.
const SCAN_NAMES: u32 = 8;
/// The most threads. A full table starts again, which costs only requests.
const THREADS_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct Callers(HashMap<u32, Caller>);

#[derive(Default)]
pub(crate) struct Caller {
    seen_ns: u64,
    /// What its last lookup has left for its next request.
    pub(crate) step: Step,
    /// A directory with its first page, which its last lookup or `opendir` has fetched.
    pub(crate) page: Option<(u64, Arc<Page>)>,
    /// When its call was last sent back for a new version. The kernel retries only once.
    pub(crate) sent_back_ns: u64,
    /// Whether its next `stat` is such a retry.
    pub(crate) repeats_stat: bool,
    /// When its token bucket is full again.
    pub(crate) refilled_ns: u64,
    /// The time of its first lookup since that bucket was full.
    since_ns: u64,
    uses_stat: bool,
    pub(crate) scan: Scan,
    /// The digest of the directory that it has read last, unless it has opened a file since.
    pub(crate) listed: Option<u64>,
    /// The digest of the last path that it has found absent and not claimed yet, and when the cluster was asked.
    pub(crate) absent: Option<(u64, u64)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Step {
    #[default]
    Unknown,
    /// The cluster has confirmed this inode, so an OPEN need not ask again.
    Confirmed(u64),
    /// The attributes of this inode have expired at once, so a `stat` sends GETATTR.
    Probed { node: u64, needs_head: bool },
    /// That GETATTR has come. If OPEN follows, it was only the kernel's check of the mode.
    Answered,
}

/// A thread's lookups in one page of a writable mount.
#[derive(Default)]
pub(crate) struct Scan {
    /// The digest of the page's place.
    page: u64,
    /// The last row of that page, and the earlier ones.
    row: Option<usize>,
    rows: HashSet<u16>,
    names: u32,
    /// When its own request for that page began, and when that ended.
    pub(crate) fetched_ns: (u64, u64),
}

impl Callers {
    pub(crate) fn of(&mut self, thread: u32, now_ns: u64) -> &mut Caller {
        if self.0.len() >= THREADS_MAX && !self.0.contains_key(&thread) {
            self.0.clear();
        }
        let caller = self.0.entry(thread).or_default();
        caller.seen_ns = now_ns;
        caller
    }

    pub(crate) fn expire(&mut self, now_ns: u64) {
        self.0.retain(|_, caller| {
            caller.page.take_if(|(_, page)| now_ns >= page.asked_ns + SECOND_NS);
            now_ns < caller.seen_ns.max(caller.refilled_ns) + BURST_NS
        });
    }
}

impl Caller {
    /// Begins the lookup of a file in a read-only mount. Returns whether it has tokens, and if not, since when it is scanning.
    pub(crate) fn begin_lookup(&mut self, now_ns: u64) -> (bool, Option<u64>) {
        if self.refilled_ns < now_ns {
            (self.since_ns, self.refilled_ns) = (now_ns, now_ns);
        }
        self.uses_stat |= std::mem::take(&mut self.step) == Step::Answered;
        let has_tokens = self.refilled_ns < now_ns + BURST_NS;
        (has_tokens, (!has_tokens && self.uses_stat).then_some(self.since_ns))
    }

    /// Notes an OPEN. Returns the step that it follows.
    pub(crate) fn open(&mut self) -> Step {
        (self.scan, self.repeats_stat, self.listed) = Default::default();
        std::mem::take(&mut self.step)
    }

    /// Notes a `mkdir` or an exclusive open. Returns when the cluster was asked for its lookup.
    pub(crate) fn claim(&mut self, path: u64) -> Option<u64> {
        self.absent.take_if(|(last, _)| *last == path).map(|(_, asked_ns)| asked_ns)
    }
}

/// A lookup during a scan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Visit {
    /// Of another name.
    First,
    /// Of the last name, as `ls -l` makes for its ACL.
    Repeated,
    /// Of an earlier name. The program may be waiting for a change, so this begins a new pass.
    Later,
}

impl Scan {
    /// Notes the lookup of a row. Also returns whether the thread is scanning.
    pub(crate) fn note(&mut self, page: u64, row: usize) -> (Visit, bool) {
        if self.page != page {
            *self = Self { page, ..Self::default() };
        }
        let last = self.row.replace(row);
        self.rows.extend(last.map(|last| last as u16));
        let visit = match last == Some(row) {
            true => Visit::Repeated,
            false if self.rows.contains(&(row as u16)) => {
                self.rows.clear();
                Visit::Later
            }
            false => Visit::First,
        };
        self.names = self.names.saturating_add((visit != Visit::Repeated).into());
        (visit, self.names > SCAN_NAMES)
    }
}
