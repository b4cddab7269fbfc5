//! Starts the program, and ends as it has ended.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{self, Command, ExitStatus};

use nix::sys::prctl::set_pdeathsig;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::getppid;

use super::say;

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

/// Has the kernel send this process a signal when the keeper dies. Exits if that has happened already.
pub(super) fn follow(keeper: i32, signal: Signal) {
    if set_pdeathsig(signal).is_ok() && getppid().as_raw() != keeper {
        process::exit(1);
    }
}

/// Replaces this process with the program, which the kernel kills if the keeper dies.
pub(super) fn become_it(keeper: i32, program: &[OsString]) -> ! {
    follow(keeper, Signal::SIGKILL);
    _ = SigSet::all().thread_unblock();
    exec(program)
}

pub(super) fn exec(program: &[OsString]) -> ! {
    let [name, arguments @ ..] = program else { process::exit(127) };
    fail(name, &Command::new(name).args(arguments).exec())
}

fn fail(name: &OsStr, error: &io::Error) -> ! {
    say(&format!("cannot run {}: {error}", name.display()));
    process::exit(if error.kind() == ErrorKind::NotFound { 127 } else { 126 })
}

pub(super) fn exit_like(status: ExitStatus) -> ! {
    let Some(number) = status.signal() else { process::exit(status.code().unwrap_or(1)) };
    // A shell ends its loop only if a child has died of the signal. The program has left its own core dump.
    _ = setrlimit(Resource::RLIMIT_CORE, 0, 0);
    // The first process of a container cannot kill itself.
    if process::id() != 1 {
        drop(signal_hook::low_level::emulate_default_handler(number));
    }
    process::exit(128 + number)
}
