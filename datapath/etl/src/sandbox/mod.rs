//! Builds the sandbox of a transformer. The node runs its own program again for this, in two stages, because
//! a process with threads cannot enter a user namespace, and a process cannot enter a PID namespace itself.
//!
//! 1. `outer` ends with the node. It enters new namespaces for mounts, processes, network, IPC and host name, and for
//!    users unless the node is root. Then it starts `inner` and waits for it.
//! 2. `inner` opens the socket, mounts the private root, brings up loopback, sets limits and gives up all rights. Then
//!    it becomes process 1 ([`crate::process1`]).
//!
//! If process 1 ends, the kernel stops all others in the sandbox. Process 1 ends when its standard input is
//! closed, or when the stage before it ends. So nothing survives the node.

mod loopback;
mod rights;
mod root;

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixListener;
use std::process::{Command, Stdio};

use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::unistd::{Uid, close, setsid};

use crate::launch::{Launch, SOCKET};
use crate::{egress, process1};

/// Name of the hidden command that runs a stage.
pub(crate) const COMMAND: &str = "__etl";
/// The first stage.
pub(crate) const OUTER: &str = "outer";
const INNER: &str = "inner";

/// The `nice` increment of transformers. They get less processor time than other processes when both compete for it.
const NICE: i32 = 10;

/// A step that failed. The text names it.
pub(crate) type Step<T> = Result<T, String>;

pub(crate) fn step<T, E: std::fmt::Display>(what: &str, done: Result<T, E>) -> Step<T> {
    done.map_err(|error| format!("{what}: {error}"))
}

/// Runs a stage in this process, which must have no other thread. The descriptions of the sandbox come on
/// standard input, one for each stage. Returns only with an error.
pub fn enter(stage: &str) -> String {
    let done = match stage {
        OUTER => outer(),
        INNER => inner(),
        other => Err(format!("{other:?}: expected a stage")),
    };
    done.err().unwrap_or_else(|| "it ended".into())
}

/// Standard input without a buffer. A buffered read could consume bytes that are meant for the next stage.
fn input() -> Step<File> {
    step("standard input", io::stdin().as_fd().try_clone_to_owned().map(File::from))
}

/// Closes the files that the node has inherited itself, so that no program in the sandbox gets them.
fn close_others() {
    let open = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let open: Vec<i32> = open.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    for file in open.into_iter().filter(|file| *file > 2) {
        // The list includes the descriptor of `/proc/self/fd` itself, which is closed already.
        let _ = close(file);
    }
}

fn outer() -> Step<()> {
    close_others();
    let launch = step("its description", Launch::receive(&mut input()?))?;
    // A new session gets its own scheduling group (autogroup), so set the priority of that group. Inside a control
    // group, such as that of a service, the kernel uses the priority of each process instead.
    let _ = setsid();
    let _ = fs::write("/proc/self/autogroup", NICE.to_string());
    let _ = rustix::process::nice(NICE);
    let spaces = CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWPID
        | CloneFlags::CLONE_NEWNET
        | CloneFlags::CLONE_NEWIPC
        | CloneFlags::CLONE_NEWUTS;
    if launch.user.is_some() {
        step("new namespaces", unshare(spaces))?;
    } else {
        let (user, group) = rights::ids();
        step(
            "new namespaces, which this host must allow its users",
            unshare(spaces | CloneFlags::CLONE_NEWUSER),
        )?;
        rights::map((0, user), (0, group))?;
    }
    end_with_parent()?;
    let mut inner = Command::new("/proc/self/exe");
    inner.args([COMMAND, INNER]).env_clear().stdin(Stdio::inherit());
    // Without this variable the allocator would take 1 GiB of address space at once, which counts
    // against the memory limit.
    inner.env("MIMALLOC_ARENA_EAGER_COMMIT", "0");
    let ended = step("the second stage", inner.status())?;
    std::process::exit(ended.code().unwrap_or(1))
}

/// Makes the kernel kill this process when its parent ends. A change of the user or of namespaces clears this setting.
fn end_with_parent() -> Step<()> {
    step("setting the signal for its parent's death", prctl::set_pdeathsig(Signal::SIGKILL))
}

fn inner() -> Step<()> {
    end_with_parent()?;
    let mut control = input()?;
    let launch = step("its description", Launch::receive(&mut control))?;
    // Bind to a relative path, because the address of a Unix socket has a short length limit.
    step("its directory", std::env::set_current_dir(&launch.state_dir))?;
    let listener = step("its socket", UnixListener::bind(SOCKET))?;
    root::enter(&launch)?;
    loopback::up()?;
    // Old images listen on port 80.
    let _ = fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0");
    let _ = fs::write("/proc/sys/kernel/hostname", "etl");
    if !launch.egress.is_empty() {
        launch.egress.iter().try_for_each(|to| loopback::add(to.inside.ip()))?;
        step("etl.egress", egress::listen(&launch.egress, &listener))?;
    }
    rights::give_up(&launch)?;
    end_with_parent()?;
    debug_assert!(!Uid::effective().is_root(), "a transformer with rights");
    process1::run(launch, listener, control)
}
