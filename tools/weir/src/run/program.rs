//! The program's processes: how the first one starts, and how the last ones end.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{self, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::{Pid, getppid};

use super::say;

/// The variable that marks the program's processes, also after their parents have ended.
pub(super) const MARK: &str = "WEIR_RUN_ID";
/// How long a process that the program has left may take to end by itself, and again after SIGTERM.
const GRACE: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// Exits as `env` does if the program cannot be found, before a cache is started for it.
pub(super) fn expect(name: &OsStr) {
    let is_found = match std::env::var_os("PATH") {
        _ if name.as_bytes().contains(&b'/') => Path::new(name).try_exists().unwrap_or(true),
        Some(path) => std::env::split_paths(&path).any(|dir| dir.join(name).exists()),
        None => true,
    };
    if !is_found {
        fail(name, &io::Error::new(ErrorKind::NotFound, "no such program"));
    }
}

/// Replaces this process with the program, which the kernel kills if the supervisor dies.
pub(super) fn become_it(supervisor: i32, program: &[OsString]) -> ! {
    let [name, arguments @ ..] = program else { process::exit(127) };
    if set_pdeathsig(Signal::SIGKILL).is_ok() && getppid().as_raw() != supervisor {
        process::exit(1);
    }
    _ = SigSet::all().thread_unblock();
    fail(name, &Command::new(name).args(arguments).exec())
}

fn fail(name: &OsStr, error: &io::Error) -> ! {
    say(&format!("cannot run {}: {error}", name.display()));
    process::exit(if error.kind() == ErrorKind::NotFound { 127 } else { 126 })
}

/// Ends the processes that the program has left. Their endpoint is about to close, and another user could take its port.
pub(super) fn end_leftovers(id: &str) {
    for signal in [None, Some(Signal::SIGTERM)] {
        let (end, mut left) = (Instant::now() + GRACE, marked(id));
        if signal.is_some() && !left.is_empty() {
            say(&format!("ending the processes that the program has left: {}", left.len()));
        }
        left.iter().for_each(|pid| _ = kill(*pid, signal));
        while !left.is_empty() && Instant::now() < end {
            sleep(POLL);
            left = marked(id);
        }
        if left.is_empty() {
            return;
        }
    }
    kill_all(id);
}

/// A process may fork while the list is read, so this repeats until the list is empty.
pub(super) fn kill_all(id: &str) {
    let end = Instant::now() + GRACE;
    while marked(id).iter().filter(|pid| kill(**pid, Signal::SIGKILL).is_ok()).count() > 0
        && Instant::now() < end
    {
        sleep(POLL);
    }
}

fn marked(id: &str) -> Vec<Pid> {
    let mark = format!("{MARK}={id}");
    let if_marked = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let variables = fs::read(entry.path().join("environ")).ok()?;
        variables.split(|byte| *byte == 0).any(|pair| pair == mark.as_bytes()).then(|| Pid::from_raw(pid))
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(if_marked).collect()
}
