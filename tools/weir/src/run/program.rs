//! The program's processes: how the first one starts, and how the last ones end.

use std::collections::HashSet;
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
const EXEC_POLL: Duration = Duration::from_millis(1);
/// A process may fork and exit between a listing of all processes and the read of its variables. A daemon does so twice.
const LISTINGS: usize = 3;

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
    let (mark, end, mut seen) = (format!("{MARK}={id}"), Instant::now() + GRACE, HashSet::new());
    let is_marked = |pid: &i32| {
        environment(*pid, end)
            .is_some_and(|all| all.split(|byte| *byte == 0).any(|pair| pair == mark.as_bytes()))
    };
    let entries = (0..LISTINGS).flat_map(|_| fs::read_dir("/proc").into_iter().flatten().flatten());
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| seen.insert(*pid)).filter(is_marked).map(Pid::from_raw).collect()
}

/// The variables of a process. The kernel shows none or only some during an `exec`, so this retries until `end`.
fn environment(pid: i32, end: Instant) -> Option<Vec<u8>> {
    loop {
        let before = addresses(pid)?;
        let variables = fs::read(format!("/proc/{pid}/environ")).ok()?;
        let is_loaded = before[0] != 0 || !variables.is_empty();
        if is_loaded && addresses(pid)? == before || Instant::now() >= end {
            return Some(variables);
        }
        sleep(EXEC_POLL);
    }
}

/// The addresses of a process's code and of its stack. Each `exec` changes them, and the first is 0 until it is complete.
/// `None` for a process without memory: a zombie or a kernel thread.
fn addresses(pid: i32) -> Option<[u64; 2]> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    // The second field is the program's name, which may have any bytes.
    let fields = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?;
    let field = |number: usize| fields.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
    let (memory, code, stack) = (field(23)?, field(26)?, field(28)?);
    (memory > 0).then_some([code, stack])
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::Stdio;

    use super::*;

    #[test]
    fn a_process_is_found_in_the_middle_of_an_exec() {
        let id = format!("test-{}", process::id());
        let script = r#"[ "$1" = 0 ] || exec sh -c "$0" "$0" $(($1 - 1)); echo; read -r line"#;
        let mut command = Command::new("sh");
        command
            .args(["-c", script, script, "300"])
            .env(MARK, &id)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut output = child.stdout.take().unwrap();
        let last_exec = std::thread::spawn(move || output.read_exact(&mut [0]).unwrap());
        while !last_exec.is_finished() {
            assert_eq!(marked(&id), [Pid::from_raw(child.id().cast_signed())]);
        }
        last_exec.join().unwrap();
        child.wait().unwrap();
        assert_eq!(marked(&id), []);
    }
}
