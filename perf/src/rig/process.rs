//! Servers under test: starts them on their CPUs and in their cgroups, watches them, and stops them.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use procfs::process::Process;

use super::{cgroup::Cgroup, command, stop};
use crate::error::{PerfError, Result};

/// Time that a server has to end after SIGTERM, before it is killed.
const GRACE: Duration = Duration::from_secs(20);

/// A running server. Dropping this value stops it with SIGTERM, and then kills its whole process group with
/// SIGKILL.
#[derive(Debug)]
pub(crate) struct Server {
    name: String,
    child: Child,
    log: PathBuf,
    /// A file that tells a later `clean` that this tool started the process.
    note: PathBuf,
}

/// The settings of a server.
pub(crate) struct Start<'a> {
    /// Name in errors and of the log file.
    pub(crate) name: &'a str,
    /// CPUs in the form of taskset (`0`, `0-3`). Empty means any.
    pub(crate) cpus: &'a str,
    /// The cgroup of the server. It enters the group before its program starts.
    pub(crate) cgroup: Option<&'a Cgroup>,
    /// Directory for the log, and for the file by which `clean` finds the process.
    pub(crate) dir: &'a Path,
}

impl Start<'_> {
    /// Starts `program`, which must stay in the foreground.
    pub(crate) fn run(&self, program: &Command) -> Result<Server> {
        let mut command = self.wrap(program);
        let log = self.dir.join(format!("{}.log", self.name));
        let file = File::create(&log).map_err(PerfError::io(log.display().to_string()))?;
        let err = file.try_clone().map_err(PerfError::io("log"))?;
        command.stdin(Stdio::null()).stdout(file).stderr(err).process_group(0);
        command::record(&command);
        let child = command.spawn().map_err(PerfError::io(command::line(&command)))?;
        let note = self.dir.join(child.id().to_string());
        let born = started(child.id()).unwrap_or_default();
        std::fs::write(&note, born.to_string()).map_err(PerfError::io(note.display().to_string()))?;
        Ok(Server { name: self.name.into(), child, log, note })
    }

    /// Wraps the program: `sh` enters the cgroup, `taskset` sets the CPUs, and each replaces itself with the
    /// next program.
    pub(crate) fn wrap(&self, program: &Command) -> Command {
        let mut wrapped = Command::new("sh");
        let enter = self.cgroup.map_or(String::new(), |c| format!("echo $$ > '{}'; ", c.procs().display()));
        let pin = if self.cpus.is_empty() { String::new() } else { format!("taskset -c {} ", self.cpus) };
        wrapped.arg("-c").arg(format!("{enter}exec {pin}\"$@\"")).arg(self.name);
        wrapped.arg(program.get_program()).args(program.get_args());
        for (key, value) in program.get_envs() {
            wrapped.env(key, value.unwrap_or_default());
        }
        wrapped
    }
}

impl Server {
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Process IDs of the server and all its descendants.
    pub(crate) fn pids(&self) -> Vec<u32> {
        family(self.child.id())
    }

    /// Waits until `ready` returns true. Fails if the server ends before that, or after `limit`.
    pub(crate) fn wait_ready(&mut self, limit: Duration, mut ready: impl FnMut() -> bool) -> Result<()> {
        let name = self.name.clone();
        let found = stop::until(limit, || match self.child.try_wait() {
            Ok(Some(status)) => Err(self.failed(&format!("ended ({status}) before it was ready"))),
            _ => Ok(ready().then_some(())),
        })?;
        found.ok_or_else(|| PerfError::Server { name, got: format!("not ready after {} s", limit.as_secs()) })
    }

    /// Fails if the server has ended.
    pub(crate) fn alive(&mut self) -> Result<()> {
        match self.child.try_wait() {
            Ok(Some(status)) => Err(self.failed(&format!("ended ({status})"))),
            _ => Ok(()),
        }
    }

    fn failed(&self, what: &str) -> PerfError {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        PerfError::Server { name: self.name.clone(), got: format!("{what}: {}", command::tail(&log)) }
    }

    /// Stops the server and waits for its end.
    pub(crate) fn stop(mut self) -> Result<()> {
        self.end();
        Ok(())
    }

    /// Kills the server with SIGKILL and waits for its end.
    pub(crate) fn kill(mut self) {
        kill_group(self.child.id());
        let _ = self.child.wait();
    }

    fn end(&mut self) {
        if !matches!(self.child.try_wait(), Ok(None)) {
            return;
        }
        let pid = Pid::from_raw(self.child.id().cast_signed());
        let _ = kill(pid, Signal::SIGTERM);
        let begin = std::time::Instant::now();
        while begin.elapsed() < GRACE {
            if !matches!(self.child.try_wait(), Ok(None)) {
                // Kills any processes that the server started and did not end.
                kill_group(self.child.id());
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        kill_group(self.child.id());
        let _ = self.child.wait();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.end();
        let _ = std::fs::remove_file(&self.note);
    }
}

/// The process with this ID, if there is one.
pub(crate) fn process(pid: u32) -> Option<Process> {
    Process::new(pid.cast_signed()).ok()
}

/// Start time of a process in ticks since boot. `None` if there is no process with this ID.
fn started(pid: u32) -> Option<u64> {
    Some(process(pid)?.stat().ok()?.starttime)
}

/// Kills the servers that are recorded in `dir`. Skips an ID that belongs to a newer process.
pub(crate) fn kill_recorded(dir: &Path) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let pid = entry.file_name().to_string_lossy().parse::<u32>().ok();
        let born = std::fs::read_to_string(entry.path()).ok().and_then(|t| t.parse::<u64>().ok());
        if let Some(pid) = pid
            && born.is_some()
            && born == started(pid)
        {
            kill_group(pid);
        }
    }
}

/// Kills the remaining processes of a process group.
pub(crate) fn kill_group(leader: u32) {
    let _ = killpg(Pid::from_raw(leader.cast_signed()), Signal::SIGKILL);
}

/// IDs of a process and all its descendants.
pub(crate) fn family(pid: u32) -> Vec<u32> {
    let mut all = vec![pid];
    let mut at = 0;
    while let Some(pid) = all.get(at).copied() {
        at += 1;
        let tasks = process(pid).and_then(|process| process.tasks().ok()).into_iter().flatten().flatten();
        all.extend(tasks.flat_map(|task| task.children().unwrap_or_default()));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a process has ended. A zombie, which its parent has not waited for, has ended too.
    fn is_gone(pid: u32) -> bool {
        process(pid).is_none_or(|process| !process.is_alive())
    }

    #[test]
    fn the_error_of_a_server_contains_its_log() {
        let dir = tempfile::tempdir().unwrap();
        let start = Start { name: "fails", cpus: "", cgroup: None, dir: dir.path() };
        let mut program = Command::new("sh");
        program.args(["-c", "echo no disk >&2; exit 4"]);
        let mut server = start.run(&program).unwrap();
        let error = server.wait_ready(Duration::from_secs(10), || false).unwrap_err().to_string();
        assert!(error.contains("no disk") && error.contains('4'), "{error}");
    }

    #[test]
    fn a_server_is_stopped_with_its_children() {
        let dir = tempfile::tempdir().unwrap();
        let start = Start { name: "shell", cpus: "", cgroup: None, dir: dir.path() };
        let mut program = Command::new("sh");
        program.args(["-c", "sleep 100 & wait"]);
        let server = start.run(&program).unwrap();
        let ready = stop::until(Duration::from_secs(10), || Ok((server.pids().len() == 2).then_some(())));
        assert!(ready.unwrap().is_some());
        let pids = server.pids();
        server.stop().unwrap();
        let gone =
            stop::until(Duration::from_secs(10), || Ok(pids.iter().all(|p| is_gone(*p)).then_some(())));
        assert!(gone.unwrap().is_some(), "{pids:?}");
    }
}
