//! Finds out from `/proc` how a calling process is doing. A process that this mount cannot see counts as alive, and as
//! having no other descriptor.

use std::cell::Cell;
use std::fs;

/// Descriptors of one process that a `close` looks through.
const DESCRIPTORS_MAX: usize = 8192;
/// The position of the exit status among the fields of `stat` that follow the program's name.
const EXIT_STATUS_FIELD: usize = 49;

thread_local! {
    /// The thread whose request this thread is answering, or 0.
    pub(crate) static CALLER: Cell<u32> = const { Cell::new(0) };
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

    /// Whether it ends as soon as its request is answered.
    pub(crate) fn is_doomed(&self) -> bool {
        let pending = self.field("SigPnd:").and_then(|mask| u64::from_str_radix(mask, 16).ok());
        pending.is_some_and(|mask| mask & 1 << (libc::SIGKILL - 1) != 0)
    }

    /// Whether a signal is ending its process.
    pub(crate) fn is_killed(&self) -> bool {
        // An ending thread has no memory. Any other may be in an `exec`, which blocks `stat` until its FLUSH is answered.
        if self.field("VmSize:").is_some() {
            return false;
        }
        let stat = fs::read(format!("/proc/{}/stat", self.0)).unwrap_or_default();
        let stat = String::from_utf8_lossy(&stat);
        let status =
            stat.rsplit(')').next().and_then(|fields| fields.split_whitespace().nth(EXIT_STATUS_FIELD));
        status.and_then(|status| status.parse::<i32>().ok()).is_some_and(|status| status & 0x7f != 0)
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
