//! Commands of the `weir` program, and its processes. Tests start, signal and kill them only through this file.

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

use super::{ask, until};

/// The program of this build.
pub(crate) const WEIR: &str = env!("CARGO_BIN_EXE_weir");
/// The request that a node answers with 200 once it is ready.
pub(crate) const READY: &str = "GET /v1/health?prr=true";
/// Flags of a node that shares its host with many others.
pub(super) const LEAN: [&str; 3] = ["--no-pin", "--buffers", "128"];
/// Variables that would give a node the cloud accounts of this host.
const ACCOUNTS: [&str; 4] =
    ["AWS_ACCESS_KEY_ID", "AZURE_STORAGE_ACCOUNT", "GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_CLOUD_PROJECT"];

/// `cargo xtask night aarch64` sets this variable to a script that runs another build under emulation.
const EMULATED: &str = "WEIR_TEST_PROGRAM";

pub(crate) fn is_emulated() -> bool {
    std::env::var_os(EMULATED).is_some()
}

/// A command without input and without [`ACCOUNTS`]. It does not ask the metadata service of AWS.
pub(crate) fn command_of(program: impl AsRef<OsStr>) -> Command {
    let substitute = std::env::var_os(EMULATED).filter(|_| program.as_ref() == WEIR);
    let mut command = Command::new(substitute.as_deref().unwrap_or(program.as_ref()));
    for name in ACCOUNTS {
        command.env_remove(name);
    }
    command.env("AWS_EC2_METADATA_DISABLED", "true").stdin(Stdio::null());
    command
}

/// A command of this build.
pub(crate) fn weir_command() -> Command {
    command_of(WEIR)
}

/// A command of this build for the node at a port.
pub(crate) fn weir_at(port: u16) -> Command {
    let mut command = weir_command();
    command.env("WEIR_ENDPOINT", format!("http://127.0.0.1:{port}"));
    command
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Issues a token with these flags of `weir token`, and returns it as a header line.
pub(crate) fn issue_bearer(key_file: &Path, flags: &[&str]) -> String {
    let token = output_of(weir_command().args(["token", "--key-file"]).arg(key_file).args(flags));
    format!("Authorization: Bearer {}", token.trim())
}

/// The settings of a node that runs alone. Its state and its mountpaths are below `dir`.
pub(crate) struct Single<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) port: u16,
    pub(crate) shards: usize,
    pub(crate) mountpaths: &'a [&'a str],
    pub(crate) log: &'a str,
    /// With `false` the node pins its threads and has all its buffers, as in production.
    pub(crate) is_lean: bool,
}

impl<'a> Single<'a> {
    /// A lean node with one shard and the mountpath `mp1`. It logs only errors.
    pub(crate) fn new(dir: &'a Path, port: u16) -> Self {
        Self { dir, port, shards: 1, mountpaths: &["mp1"], log: "error", is_lean: true }
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = weir_command();
        command.args(["serve", "--log", self.log, "--shards", &self.shards.to_string()]);
        command.args(["--listen", &format!("127.0.0.1:{}", self.port), "--dir"]).arg(self.dir.join("node"));
        for mountpath in self.mountpaths {
            command.arg("--mountpath").arg(self.dir.join(mountpath));
        }
        if self.is_lean {
            command.args(LEAN);
        }
        command
    }
}

/// A process. It is killed when dropped.
pub(crate) struct Process {
    /// Tests take the pipes from here.
    pub(crate) child: Child,
    log: Option<PathBuf>,
}

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        Self { child: command.spawn().unwrap(), log: None }
    }

    /// Starts a process whose standard error goes to a new file. A failing test shows the file.
    pub(crate) fn logged(command: &mut Command, log: &Path) -> Self {
        let mut process = Self::spawn(command.stderr(fs::File::create(log).unwrap()));
        process.log = Some(log.to_owned());
        process
    }

    /// Starts `weir playground` and waits until it is ready. Returns its output until then, too.
    pub(crate) fn playground(command: &mut Command) -> (Self, String) {
        let mut process = Self::spawn(command.stdout(Stdio::piped()));
        let mut out = BufReader::new(process.child.stdout.take().unwrap());
        let mut banner = String::new();
        while !banner.contains("Ctrl-C") {
            assert_ne!(out.read_line(&mut banner).unwrap(), 0, "it ended after:\n{banner}");
        }
        (process, banner)
    }

    /// Waits until the process is a ready node at this port.
    pub(crate) fn ready(mut self, port: u16) -> Self {
        until("the node is ready", || {
            assert_eq!(self.child.try_wait().unwrap(), None, "the node ended during its startup");
            ask(port, READY, &[], b"").filter(|answer| answer.status == 200)
        });
        self
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.id().cast_signed())
    }

    /// Sends a signal, such as `TERM`. With `STOP` it returns when all threads have stopped.
    pub(crate) fn signal(&self, name: &str) {
        kill(self.pid(), format!("SIG{name}").parse::<Signal>().unwrap()).unwrap();
        if name == "STOP" {
            // One thread receives the signal and stops the others, so they keep running until that thread is scheduled.
            until("it stands still", || self.thread_states().all(|state| state == 'T').then_some(()));
        }
    }

    /// Sends SIGINT to the group that the process leads, as a terminal does at Ctrl-C.
    pub(crate) fn interrupt_group(&self) {
        killpg(self.pid(), Signal::SIGINT).unwrap();
    }

    /// Waits until the process ends.
    pub(crate) fn ended(&mut self) -> ExitStatus {
        until("the process ends", || self.child.try_wait().unwrap())
    }

    /// Sends a signal, at which the process must end with success.
    pub(crate) fn stop(mut self, signal: &str) {
        self.signal(signal);
        let status = self.ended();
        assert!(status.success(), "{status}");
    }

    /// Kills the process if it still runs, and waits for its end.
    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Reads the piped standard error to its end.
    pub(crate) fn errors(&mut self) -> String {
        let mut text = String::new();
        self.child.stderr.take().unwrap().read_to_string(&mut text).unwrap();
        text
    }

    /// The CPU time in nanoseconds of the running threads whose names `counts` accepts.
    pub(crate) fn cpu_ns(&self, counts: impl Fn(&str) -> bool) -> u64 {
        let times = self.threads().filter_map(|thread| {
            let read = |file: &str| fs::read_to_string(thread.join(file)).ok();
            read("comm").filter(|name| counts(name.trim_end()))?;
            read("schedstat")?.split(' ').next()?.parse::<u64>().ok()
        });
        times.sum()
    }

    /// The states of all threads, as in proc(5).
    fn thread_states(&self) -> impl Iterator<Item = char> {
        let stats = self.threads().filter_map(|thread| fs::read_to_string(thread.join("stat")).ok());
        // The state follows the name, which is in parentheses and may contain anything.
        stats.filter_map(|stat| stat.rsplit_once(") ")?.1.chars().next())
    }

    fn threads(&self) -> impl Iterator<Item = PathBuf> {
        fs::read_dir(format!("/proc/{}/task", self.id())).unwrap().flatten().map(|thread| thread.path())
    }
}

impl Drop for Process {
    #[expect(clippy::print_stdout, reason = "the log belongs to the output of the test that fails")]
    fn drop(&mut self) {
        if let Some(log) = self.log.as_ref().filter(|_| std::thread::panicking()) {
            println!("{}", fs::read_to_string(log).unwrap_or_default());
        }
        self.kill();
    }
}
