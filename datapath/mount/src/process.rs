//! Finds out from `/proc` how a calling process is doing. A process that this mount cannot see counts as alive, and as
//! having no other descriptor.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fs;
use std::sync::Once;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use weir_files::Request;

/// Descriptors of one process that a `close` looks through.
const DESCRIPTORS_MAX: usize = 8192;
/// Positions among the fields of `stat` that follow the program's name.
const PARENT_FIELD: usize = 1;
const FLAGS_FIELD: usize = 6;
const START_FIELD: usize = 19;
const EXIT_STATUS_FIELD: usize = 49;
/// The unit of the times in `stat` and `uptime`.
const TICK_MS: u64 = 10;

/// Interrupted requests that are remembered. The kernel's message may overtake the request, or come after its answer.
const INTERRUPTS_MAX: usize = 4096;
/// The signals with which people and timeouts end a wait. Programs do not expect `EINTR` from a file after others.
const ENDING: [i32; 5] = [libc::SIGINT, libc::SIGTERM, libc::SIGHUP, libc::SIGQUIT, libc::SIGALRM];

static INTERRUPTS: Mutex<VecDeque<u64>> = Mutex::new(VecDeque::new());

thread_local! {
    /// The request that this thread is answering.
    pub(crate) static CALLER: Cell<Option<Request>> = const { Cell::new(None) };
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
        Some(Request { thread: 0, id, .. }) => is_outage && has_interrupt(id),
        Some(Request { thread, .. }) => {
            let status = Status::of(thread);
            status.has_pending(libc::SIGKILL)
                || status.is_killed()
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
                "a writer is outside this mount's PID namespace, so a kill would leave its file partly written, as on a local \
                 disk: start the mount with hostPID, shareProcessNamespace or --pid=host"
            );
        });
    }
}

pub(crate) fn all() -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// [`weir_files::Host::works_in_mount`] for the device `MAJOR:MINOR`. It sends no file system a request, so none can block it.
pub(crate) fn works_on(thread: u32, device: &str) -> Option<bool> {
    match statx(CWD, format!("/proc/{thread}/cwd"), AtFlags::STATX_DONT_SYNC, StatxFlags::empty()) {
        Ok(dir) => Some(format!("{}:{}", dir.stx_dev_major, dir.stx_dev_minor) == device),
        Err(rustix::io::Errno::ACCESS | rustix::io::Errno::PERM) => None,
        Err(_) => (thread != 0).then_some(false),
    }
}

fn stat_fields<const N: usize>(thread: u32, positions: [usize; N]) -> [Option<u64>; N] {
    let stat = fs::read(format!("/proc/{thread}/stat")).unwrap_or_default();
    let stat = String::from_utf8_lossy(&stat);
    positions.map(|position| stat.rsplit(')').next()?.split_whitespace().nth(position)?.parse().ok())
}

/// See [`weir_files::Host::program_of`].
pub(crate) fn program_of(mut process: u32) -> Option<(u32, Duration)> {
    let now: u64 =
        fs::read_to_string("/proc/uptime").ok()?.split(' ').next()?.replace('.', "").parse().ok()?;
    loop {
        let [parent, flags, start] = stat_fields(process, [PARENT_FIELD, FLAGS_FIELD, START_FIELD]);
        // A daemon's parent has exited, and process 1 has adopted it.
        if flags? & libc::PF_FORKNOEXEC as u64 == 0 || parent? <= 1 {
            return Some((process, Duration::from_millis(now.saturating_sub(start? + 1) * TICK_MS)));
        }
        process = parent? as u32;
    }
}

/// The file `status` of a thread.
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

    /// The ID of that process's parent, or 0.
    pub(crate) fn parent(&self) -> u32 {
        self.field("PPid:").and_then(|id| id.parse().ok()).unwrap_or(0)
    }

    /// The ID of its session, or 0.
    pub(crate) fn session(&self) -> u32 {
        self.field("NSsid:").and_then(|ids| ids.split_whitespace().next()?.parse().ok()).unwrap_or(0)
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
        let [status] = stat_fields(self.0, [EXIT_STATUS_FIELD]);
        status.is_some_and(|status| status & 0x7f != 0)
    }
}

/// Whether a thread has a descriptor that can write the file with this `st_ino`.
pub(crate) fn can_write(thread: u32, number: u64, descriptor: Option<u32>) -> bool {
    let is_of_file = |info: String| {
        let field = |name| info.lines().find_map(|line| Some(line.strip_prefix(name)?.trim()));
        let flags = field("flags:").and_then(|flags| i32::from_str_radix(flags, 8).ok());
        field("ino:").and_then(|ino| ino.parse().ok()) == Some(number)
            && flags.is_some_and(|flags| flags & libc::O_ACCMODE != libc::O_RDONLY)
    };
    if let Some(descriptor) = descriptor {
        return fs::read_to_string(format!("/proc/{thread}/fdinfo/{descriptor}")).is_ok_and(is_of_file);
    }
    let descriptors = fs::read_dir(format!("/proc/{thread}/fdinfo")).into_iter().flatten().flatten();
    descriptors
        .take(DESCRIPTORS_MAX)
        .any(|descriptor| fs::read_to_string(descriptor.path()).is_ok_and(is_of_file))
}
