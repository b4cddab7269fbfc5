//! The cache's process. It serves every run that attaches to its slot, and ends with the last one.
//!
//! | file | job |
//! |---|---|
//! | `node.rs` | starts and stops the node |
//! | `pool.rs` | finds the other hosts of a job |
//! | `guest.rs` | serves one run |
//! | `space.rs`, `shares.rs` | keep all slots of the disk within one size |
//! | `report.rs` | has the lines for the user |

mod guest;
pub(super) mod node;
mod pool;
mod report;
mod shares;
mod space;

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::fs::{self, File};
use std::io;
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd, RawFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::prctl::set_name;
use nix::sys::signal::SigSet;
use nix::unistd::{close, dup2_stdin, dup2_stdout, setsid};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use weir_types::usage::Totals;

use super::plan::{Mode, Told};
use super::slot::Slot;
use crate::error::ToolError;
use crate::logging;
use guest::Guest;
use node::Nodes;
use space::Space;

/// The name of the process. It is no leftover of the run that has started it.
pub(super) const NAME: &CStr = c"weir-cache";
/// How often the cache looks at the disk's space.
const TICK: Duration = Duration::from_millis(100);

/// The state that the threads of all runs share.
struct Cache {
    nodes: Nodes,
    space: Mutex<Space>,
    runs: Mutex<Runs>,
    started: Instant,
    /// The last run writes here, to wake the main thread.
    bell: UnixStream,
}

#[derive(Default)]
struct Runs {
    /// The `--size` of each attached run, by its number.
    sizes: BTreeMap<u64, Option<u64>>,
    /// The number of runs that have attached, and of those whose programs still run.
    arrived: u64,
    working: u32,
    /// The names under which ended runs were counted, with their totals. A node counts only so many names.
    free_users: Vec<(String, Totals)>,
    /// Whether further runs must wait for the next process.
    is_closed: bool,
}

pub(super) fn run(slot: PathBuf) -> Result<(), ToolError> {
    // Slurm signals every process of a job, and the program may then save a checkpoint through the cache.
    _ = (SigSet::all().thread_block(), setsid(), set_name(NAME));
    let failed = |error: io::Error| ToolError::Node(format!("the cache does not start: {error}"));
    let (listener, lock) = take_descriptors().map_err(failed)?;
    logging::start("warn,tuning=off");
    let first = Guest::read(listener.accept().map_err(failed)?.0).map_err(failed)?;
    let (bell, ringing) = UnixStream::pair().map_err(failed)?;
    let (started, early) = first.while_starting(&listener, || {
        let mut space = Space::open(Slot { dir: slot, lock }, &first.plan)?;
        let nodes = Nodes::start(&first.plan, &mut space, &|line| first.say(line))?;
        Ok(Cache { nodes, space: space.into(), runs: Mutex::default(), started: Instant::now(), bell })
    });
    let cache = started
        .inspect_err(|why: &String| first.tell(&Told::Failed(why.clone())))
        .map_err(ToolError::Node)?;
    let is_temporary = first.plan.mode == Mode::Uncached;
    thread::scope(|scope| {
        [first].into_iter().chain(early).for_each(|guest| drop(scope.spawn(|| guest.serve(&cache))));
        loop {
            let [has_guest, is_over] = readable([listener.as_fd(), ringing.as_fd()], TICK);
            if is_over {
                break;
            }
            if has_guest && let Ok((stream, _)) = listener.accept() {
                scope.spawn(|| Guest::read(stream).map(|guest| guest.serve(&cache)));
            }
            cache.look_at_disk();
        }
        drop(listener);
    });
    let (space, used) = (cache.space.into_inner(), cache.nodes.node.used_bytes());
    cache.nodes.stop();
    space.finish(used, is_temporary);
    Ok(())
}

impl Cache {
    fn look_at_disk(&self) {
        let size_flag = self.runs.lock().sizes.values().flatten().copied().min();
        let mut space = self.space.lock();
        if !Slot::has_objects(&space.slot.dir) {
            // The runs start a new cache.
            std::process::exit(1);
        }
        space.adjust(&self.nodes.node, size_flag);
    }

    /// Lets the process end. The caller has closed [`Runs`].
    fn end(&self) {
        self.space.lock().admit_nobody();
        drop(self.bell.shutdown(Shutdown::Write));
    }
}

/// The slot's socket and lock, which are the standard input and output. Closes all else that the first run has inherited, because its
/// caller may wait for the end of a pipe.
fn take_descriptors() -> io::Result<(UnixListener, File)> {
    let numbers = fs::read_dir("/proc/self/fd")?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<RawFd>().ok());
    Vec::from_iter(numbers).into_iter().filter(|number| *number > 2).for_each(|number| _ = close(number));
    let taken =
        (io::stdin().as_fd().try_clone_to_owned()?.into(), io::stdout().as_fd().try_clone_to_owned()?.into());
    let null = File::options().read(true).write(true).open("/dev/null")?;
    dup2_stdin(&null).and_then(|()| dup2_stdout(&null))?;
    Ok(taken)
}

/// Waits until a read of one of the sockets would not block.
fn readable<const N: usize>(sockets: [BorrowedFd<'_>; N], time_max: Duration) -> [bool; N] {
    let mut polled = sockets.map(|socket| PollFd::from_borrowed_fd(socket, PollFlags::IN));
    _ = poll(&mut polled, Timespec::try_from(time_max).ok().as_ref());
    polled.map(|socket| !socket.revents().is_empty())
}
