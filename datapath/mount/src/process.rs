//! Finds out from `/proc` how a calling process is doing. A process that this mount cannot see counts as alive, and as
//! having no other descriptor.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fs;
use std::sync::Once;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use procfs::FromRead as _;
use procfs::process::Stat;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use weir_files::Request;

/// Descriptors of one process that a `close` looks through.
const DESCRIPTORS_MAX: usize = 8192;
/// How long a killed process waits for the upload of its file, which then goes on in the background.
const KILLED_WAIT_MAX: Duration = Duration::from_secs(10);

/// Interrupted requests that are remembered. The kernel's message may overtake the request, or come after its answer.
const INTERRUPTS_MAX: usize = 4096;
/// The signals with which people and timeouts end a wait. Programs do not expect `EINTR` from a file after others.
const ENDING: [i32; 5] = [libc::SIGINT, libc::SIGTERM, libc::SIGHUP, libc::SIGQUIT, libc::SIGALRM];

static INTERRUPTS: Mutex<VecDeque<u64>> = Mutex::new(VecDeque::new());

thread_local! {
    /// The request that this thread is answering, and since when.
    pub(crate) static CALLER: Cell<Option<(Request, Instant)>> = const { Cell::new(None) };
}

/// Notes that the caller of a request has got a signal.
pub(crate) fn note_interrupt(id: u64) {
    let mut all = INTERRUPTS.lock();
    all.push_front(id);
    all.truncate(INTERRUPTS_MAX);
}

pub(crate) fn has_interrupt(id: u64) -> bool {
    INTERRUPTS.lock().contains(&id)
}

/// See [`weir_files::Host::is_interrupted`].
pub(crate) fn is_interrupted(is_outage: bool) -> bool {
    match CALLER.get() {
        None => false,
        Some((Request { thread: 0, id, .. }, _)) => is_outage && has_interrupt(id),
        Some((Request { thread, .. }, began)) => {
            let status = Status::of(thread);
            if status.is_killed() {
                return is_outage || began.elapsed() > KILLED_WAIT_MAX;
            }
            status.has_pending(libc::SIGKILL)
                || is_outage && ENDING.iter().any(|signal| status.has_pending(*signal))
        }
    }
}

/// Warns of the first writer outside the mount's PID namespace, whose death looks like a `close`.
pub(crate) fn warn_if_invisible(writer: u32) {
    static WARNED: Once = Once::new();
    if writer == 0 {
        WARNED.call_once(|| {
            tracing::warn!(
                "a writer is outside this mount's PID namespace, so half a checkpoint of a killed writer would replace a \
                 whole one: start the mount with hostPID, shareProcessNamespace or --pid=host"
            );
        });
    }
}

/// See [`weir_files::Host::working_dir`]. It sends no file system a request, so none can block it.
pub(crate) fn working_dir() -> Option<u64> {
    let path = format!("/proc/{}/cwd", CALLER.get()?.0.thread);
    statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok().map(|dir| dir.stx_ino)
}

/// The file `status` of a thread. `procfs` would parse all of its fields at each `close`, and refuses a thread whose name
/// is not UTF-8.
pub(crate) struct Status(u32, String);

impl Status {
    pub(crate) fn of(thread: u32) -> Self {
        let text = fs::read(format!("/proc/{thread}/status")).unwrap_or_default();
        Self(thread, String::from_utf8_lossy(&text).into_owned())
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.1.lines().find_map(|line| Some(line.strip_prefix(name)?.trim()))
    }

    /// The ID of its process, or 0.
    pub(crate) fn process(&self) -> u32 {
        self.field("Tgid:").and_then(|id| id.parse().ok()).unwrap_or(0)
    }

    /// Whether it has a supplementary group.
    pub(crate) fn is_member(&self, group: u32) -> bool {
        self.field("Groups:").is_some_and(|all| all.split(' ').any(|id| id.parse() == Ok(group)))
    }

    /// Every fatal signal shows as SIGKILL.
    fn has_pending(&self, signal: i32) -> bool {
        let mask = |name| self.field(name).and_then(|mask| u64::from_str_radix(mask, 16).ok()).unwrap_or(0);
        (mask("SigPnd:") | mask("ShdPnd:")) & !mask("SigBlk:") & 1 << (signal - 1) != 0
    }

    /// Whether a signal is ending its process.
    pub(crate) fn is_killed(&self) -> bool {
        // An ending thread has no memory. Any other may be in an `exec`, which blocks `stat` until its FLUSH is answered.
        if self.field("VmSize:").is_some() {
            return false;
        }
        let stat = Stat::from_file(format!("/proc/{}/stat", self.0));
        stat.is_ok_and(|stat| stat.exit_code.is_some_and(|status| status & 0x7f != 0))
    }
}

/// Whether a thread has a descriptor that can write the file with this `st_ino`.
pub(crate) fn can_write(thread: u32, number: u64) -> bool {
    let is_of_file = |info: String| {
        let field = |name| info.lines().find_map(|line| Some(line.strip_prefix(name)?.trim()));
        let flags = field("flags:").and_then(|flags| i32::from_str_radix(flags, 8).ok());
        field("ino:").and_then(|ino| ino.parse().ok()) == Some(number)
            && flags.is_some_and(|flags| flags & libc::O_ACCMODE != libc::O_RDONLY)
    };
    let descriptors = fs::read_dir(format!("/proc/{thread}/fdinfo")).into_iter().flatten().flatten();
    descriptors
        .take(DESCRIPTORS_MAX)
        .any(|descriptor| fs::read_to_string(descriptor.path()).is_ok_and(is_of_file))
}
