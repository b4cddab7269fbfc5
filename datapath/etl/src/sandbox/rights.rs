//! The user of a sandbox, and the limits of its processes.

use std::fs;

use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl;
use nix::sys::resource::{Resource, setrlimit};
use nix::unistd::{Gid, Uid, setgroups, setresgid, setresuid};
use procfs::FromRead as _;
use procfs::process::Status;
use weir_types::limits::ETL_PROCESSES_MAX;

use super::{Step, step};
use crate::launch::Launch;

/// The user that a transformer sees if the node is not root.
const OWN_USER: u32 = 1000;
/// The memory limit applies to each process, including this one. So the limit is raised by these amounts: one for this
/// process itself, and one for the threads of each worker.
const OWN_BYTES: u64 = 32 << 20;
const WORKER_BYTES: u64 = 8 << 20;

/// User and group of this process.
pub(super) fn ids() -> (u32, u32) {
    (Uid::effective().as_raw(), Gid::effective().as_raw())
}

/// Maps one user and one group of the parent namespace into this process's new namespace. Each pair is (ID inside, ID
/// outside).
pub(super) fn map(user: (u32, u32), group: (u32, u32)) -> Step<()> {
    let write = |file: &str, text: String| step(file, fs::write(format!("/proc/self/{file}"), text));
    write("setgroups", "deny".into())?;
    write("uid_map", format!("{} {} 1", user.0, user.1))?;
    write("gid_map", format!("{} {} 1", group.0, group.1))
}

/// The memory of this process that counts for its limit.
fn used_bytes() -> Result<u64, String> {
    let status = Status::from_file("/proc/self/status").map_err(|error| error.to_string())?;
    status.vmdata.map(|kib| kib << 10).ok_or_else(|| "/proc/self/status has no VmData".into())
}

/// Limits this process and its children, and gives up all rights for good.
pub(super) fn give_up(launch: &Launch) -> Step<()> {
    let limit = |what, resource, most| step(what, setrlimit(resource, most, most));
    let own_bytes = step("its memory", used_bytes())? + OWN_BYTES + launch.workers as u64 * WORKER_BYTES;
    limit("limit of memory", Resource::RLIMIT_DATA, launch.memory_bytes + own_bytes)?;
    limit("limit of core files", Resource::RLIMIT_CORE, 0)?;
    if let Some((user, group)) = launch.user {
        step("its groups", setgroups(&[]))?;
        let group = Gid::from_raw(group);
        step("its group", setresgid(group, group, group))?;
        let user = Uid::from_raw(user);
        step("its user", setresuid(user, user, user))?;
        // Otherwise the files in `/proc/self` still belong to root.
        step("its files in /proc", prctl::set_dumpable(true))?;
    }
    let (user, group) = ids();
    // Enter one more user namespace. There this process owns nothing, not even the mounts that it has made. Programs
    // that it starts lose all capabilities, because their user is not root.
    let own = if launch.user.is_some() { (user, group) } else { (OWN_USER, OWN_USER) };
    match step("an unprivileged namespace", unshare(CloneFlags::CLONE_NEWUSER)) {
        Ok(()) => {
            map((own.0, user), (own.1, group))?;
            // Forbid nested user namespaces, in which a process would have all capabilities again.
            step("limit of user namespaces", fs::write("/proc/sys/user/max_user_namespaces", "0"))?;
        }
        // Some hosts let only root create user namespaces. That is no reason to fail if this process switched to an
        // unprivileged user above.
        Err(error) if launch.user.is_some() => eprintln!("{error}"),
        Err(error) => return Err(error),
    }
    // Set this limit after entering the new namespace, so that the processes of other transformers do not count.
    limit("limit of processes", Resource::RLIMIT_NPROC, ETL_PROCESSES_MAX)?;
    step("setting no_new_privs", prctl::set_no_new_privs())
}
