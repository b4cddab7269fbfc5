//! Facts and limits of the process and the machine: CPUs, resource limits and the boot ID.

use std::io;

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;

/// The kernel's boot ID. It changes with every restart of the machine.
pub fn boot_id() -> io::Result<[u8; 16]> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    parse_uuid(text.trim()).ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the kernel's boot id: a UUID expected, got {text:?}"),
        )
    })
}

/// Reads 32 hexadecimal digits with dashes anywhere between them.
fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    let digits: Vec<u32> =
        text.chars().filter(|c| *c != '-').map(|c| c.to_digit(16)).collect::<Option<_>>()?;
    let pairs: Vec<u8> = digits.chunks(2).map(|pair| pair.iter().fold(0, |n, d| n * 16 + d) as u8).collect();
    if digits.len() == 32 { pairs.try_into().ok() } else { None }
}

/// Size of a page in bytes: 4 KiB on x86-64, and up to 64 KiB on aarch64.
pub fn page_bytes() -> u64 {
    // SAFETY: the call takes no pointer, and cannot fail for this name.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as u64 }
}

/// The CPUs on which this thread may run, ascending.
pub fn cpus_allowed() -> io::Result<Vec<usize>> {
    let set = sched_getaffinity(Pid::from_raw(0))?;
    Ok((0..CpuSet::count()).filter(|cpu| set.is_set(*cpu).unwrap_or(false)).collect())
}

/// Pins this thread to one CPU.
pub fn pin_to_cpu(cpu: usize) -> io::Result<()> {
    let mut set = CpuSet::new();
    set.set(cpu)?;
    Ok(sched_setaffinity(Pid::from_raw(0), &set)?)
}

/// Sets the scheduler's time slice for this thread and for the threads that it starts afterwards. Any thread with a
/// shorter slice preempts these threads as soon as it wakes. Kernels before 6.12 ignore the slice.
pub fn set_time_slice(slice: std::time::Duration) -> io::Result<()> {
    // SAFETY: the call takes no pointer. It cannot fail for the calling thread.
    let nice = unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) };
    let wanted = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_OTHER as u32,
        sched_flags: 0,
        sched_nice: nice,
        sched_priority: 0,
        sched_runtime: slice.as_nanos() as u64,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel reads `wanted`, which states its own size and outlives the call.
    super::call::retry(|| unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const wanted, 0) })
        .map(drop)
}

/// How often this thread went to sleep by itself, and how often it did so because a page of its memory had to
/// be read from a disk. 0 if the kernel does not say.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sleeps {
    pub(crate) all: u64,
    pub(crate) for_pages: u64,
}

pub(crate) fn sleeps() -> Sleeps {
    use nix::sys::resource::{UsageWho, getrusage};
    getrusage(UsageWho::RUSAGE_THREAD).map_or(Sleeps::default(), |usage| Sleeps {
        all: usage.voluntary_context_switches() as u64,
        for_pages: usage.major_page_faults() as u64,
    })
}

/// The limits of the process after [`raise_limits`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Open files.
    pub open_files: u64,
}

/// Raises the limits of open files and locked memory to the hard limit. Locked memory goes beyond it if the
/// process has the privilege. A limit that cannot be raised stays as it is.
pub fn raise_limits() -> io::Result<Limits> {
    raise(Resource::RLIMIT_NOFILE, false)?;
    raise(Resource::RLIMIT_MEMLOCK, true)?;
    Ok(Limits { open_files: getrlimit(Resource::RLIMIT_NOFILE)?.0 })
}

/// The present limit of open files.
pub fn open_files_max() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft)
}

fn raise(resource: Resource, beyond: bool) -> io::Result<()> {
    if beyond && setrlimit(resource, u64::MAX, u64::MAX).is_ok() {
        return Ok(());
    }
    let (soft, hard) = getrlimit(resource)?;
    if soft < hard { Ok(setrlimit(resource, hard, hard)?) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_has_one_identity() {
        let id = boot_id().unwrap();
        assert_eq!(id, boot_id().unwrap());
        assert_ne!(id, [0; 16]);
    }

    #[test]
    fn uuids_are_parsed_strictly() {
        let check = |text: &str, expected: Option<u8>| {
            assert_eq!(parse_uuid(text).map(|id| id[15]), expected, "{text}")
        };
        check("00000000-0000-0000-0000-0000000000ff", Some(255));
        check("000000000000000000000000000000fF", Some(255));
        check("", None);
        check("0000000000000000000000000000000", None);
        check("000000000000000000000000000000000", None);
        check("0000000000000000000000000000000g", None);
    }

    #[test]
    fn a_thread_pins_itself_to_an_allowed_cpu() {
        let outcome = std::thread::spawn(|| {
            let last = *cpus_allowed()?.last().ok_or(io::ErrorKind::NotFound)?;
            pin_to_cpu(last)?;
            assert_eq!(cpus_allowed()?, [last]);
            assert!(pin_to_cpu(100_000).is_err());
            io::Result::Ok(())
        });
        outcome.join().unwrap().unwrap();
    }

    #[test]
    fn limits_are_raised_to_the_hard_ones() {
        let limits = raise_limits().unwrap();
        assert_eq!(limits.open_files, getrlimit(Resource::RLIMIT_NOFILE).unwrap().1);
        assert_eq!(raise_limits().unwrap(), limits);
    }
}
