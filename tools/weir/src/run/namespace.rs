//! Gives a run mounts that only its own processes see. The kernel removes them with the last of those, however they end.

use std::{fs, io};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid};

use super::own_process;

/// Returns whether this process has entered a mount namespace of its own. It must have one thread.
pub(super) fn enter() -> bool {
    if unshare(CloneFlags::CLONE_NEWNS).is_ok() {
        return keep_mounts_inside().is_ok();
    }
    // In a user namespace, root would lose its rights on other users' files. And there is no way back from one in which AppArmor
    // forbids mounts, so another process tries first.
    let is_allowed =
        || own_process("probe").and_then(|mut probe| probe.output()).is_ok_and(|done| done.status.success());
    !geteuid().is_root() && is_allowed() && enter_as_user().is_ok()
}

/// Enters a user namespace in which the user and the group keep their IDs.
pub(super) fn enter_as_user() -> io::Result<()> {
    let (user, group) = (geteuid(), getegid());
    unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNS)?;
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
    fs::write("/proc/self/gid_map", format!("{group} {group} 1"))?;
    keep_mounts_inside()
}

/// The host's later mounts, such as those of autofs, still arrive.
fn keep_mounts_inside() -> io::Result<()> {
    Ok(mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)?)
}
