//! Reads or writes one block of a suspect disk, on a thread that may hang. An error counts as a response.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use procfs::FromRead as _;
use procfs::process::Stat;
use weir_store::{Identity, ProbeState};
use weir_threads::Place;
use weir_types::limits::DISK_SUSPECT_TICKS;

use super::{DiskWatch, Wait};
use crate::health;

/// A work file, so the next start removes it after a crash.
const FILE: &str = "%wk/stall-probe";

/// The probes of one kind on one disk. At most one runs at a time.
pub(super) struct Probe {
    wait: Wait,
    device: u64,
    running: Option<(JoinHandle<()>, Arc<Run>)>,
    /// Ticks until the next one may start.
    pause: u32,
    /// The sum of all counters of progress at the last tick.
    progress: u64,
}

#[derive(Default)]
struct Run {
    /// The thread's directory below `/proc`, once it has started.
    task: OnceLock<PathBuf>,
    steps: AtomicU64,
}

impl Probe {
    pub(super) fn new(wait: Wait, device: u64) -> Self {
        Self { wait, device, running: None, pause: 0, progress: 0 }
    }

    /// Starts a probe, unless one runs or has just ended.
    pub(super) fn start(&mut self, root: &Path, watch: &DiskWatch) {
        if self.running.is_some() || self.pause > 0 {
            return;
        }
        let (run, root, wait) = (Arc::<Run>::default(), root.to_owned(), self.wait);
        self.progress = self.completions(watch);
        let own = run.clone();
        let work = move || {
            own.task.get_or_init(|| fs::canonicalize("/proc/thread-self").unwrap_or_default());
            if let Err(error) = if wait == Wait::Read { read(&root) } else { write(&root, &own) } {
                tracing::debug!("a probe of {} failed: {error}", root.display());
            }
        };
        // If the host allows no further thread, the next tick tries again.
        self.running =
            weir_threads::spawn("disk-probe", Place::Service, work).ok().map(|thread| (thread, run));
    }

    /// The probe's state since the last tick.
    pub(super) fn state(&mut self, watch: &DiskWatch) -> ProbeState {
        self.pause = self.pause.saturating_sub(1);
        if self.running.take_if(|(thread, _)| thread.is_finished()).is_some() {
            self.pause = DISK_SUSPECT_TICKS - 1;
        }
        let Some((_, run)) = &self.running else { return ProbeState::Idle };
        let progress = self.completions(watch).wrapping_add(run.steps.load(Relaxed));
        let has_progressed = std::mem::replace(&mut self.progress, progress) != progress;
        match has_progressed || run.task.get().is_none_or(|task| is_runnable(task)) {
            true => ProbeState::Slow,
            false => ProbeState::Blocked,
        }
    }

    fn completions(&self, watch: &DiskWatch) -> u64 {
        watch.slow_completions(self.wait).wrapping_add(self.of_device().unwrap_or(0))
    }

    /// The requests of this kind that the block device has completed, for any process.
    fn of_device(&self) -> Option<u64> {
        let (major, minor) = (libc::major(self.device), libc::minor(self.device));
        let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
        stat.split_ascii_whitespace().nth(if self.wait == Wait::Read { 0 } else { 4 })?.parse().ok()
    }
}

fn is_runnable(task: &Path) -> bool {
    Stat::from_file(task.join("stat")).is_ok_and(|stat| stat.state == 'R')
}

fn read(root: &Path) -> io::Result<()> {
    health::read_begin(health::open(&root.join(Identity::PATH), File::options().read(true))?).map(drop)
}

fn write(root: &Path, run: &Run) -> io::Result<()> {
    let (path, step) = (root.join(FILE), |_: &()| _ = run.steps.fetch_add(1, Relaxed));
    let written = File::create_new(&path).and_then(|mut file| {
        file.write_all(&[0; 4096]).inspect(step)?;
        file.sync_data().inspect(step)
    });
    fs::remove_file(path).and(written)
}
