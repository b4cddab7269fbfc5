//! The quotas that statfs(2) does not show: those of users, of groups, and of subvolumes of btrfs.

use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::path::Path;

use nix::sys::ioctl::ioctl_num_type;
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, fstatfs};

use super::call::retry;

/// The number of quotactl_fd(2), the same on every architecture.
const QUOTACTL_FD: libc::c_long = 443;
/// The unit of the limits in `struct if_dqblk`, in bytes.
const QUOTA_BLOCK_BYTES: u64 = 1024;
/// `BTRFS_IOC_INO_LOOKUP` and `BTRFS_IOC_FS_INFO`.
const INO_LOOKUP: ioctl_num_type = nix::request_code_readwrite!(0x94, 18, 4096);
const FS_INFO: ioctl_num_type = nix::request_code_read!(0x94, 31, 1024);
/// The inode of a subvolume's root.
const SUBVOLUME_ROOT: u64 = 256;

/// The bytes that this user's quotas still allow in a directory. `None` without a quota. A soft limit counts as a limit.
pub fn quota_left(dir: &impl AsFd) -> Option<u64> {
    let dir = dir.as_fd();
    let owner = nix::sys::stat::fstat(dir).ok()?;
    let of_owners = [(0, owner.st_uid), (1, owner.st_gid)].map(|(kind, id)| of_owner(dir, kind, id));
    of_owners.into_iter().chain([of_subvolume(dir)]).flatten().min()
}

fn of_owner(dir: BorrowedFd<'_>, kind: u32, id: u32) -> Option<u64> {
    let (command, mut quota) = (libc::Q_GETQUOTA.cast_unsigned() << 8 | kind, [0u64; 9]);
    // SAFETY: the call writes one `struct if_dqblk` of 72 bytes to `quota`, which outlives it.
    retry(|| unsafe { libc::syscall(QUOTACTL_FD, dir.as_raw_fd(), command, id, quota.as_mut_ptr()) }).ok()?;
    let [hard, soft, used, ..] = quota;
    let limit = [hard, soft].into_iter().filter(|blocks| *blocks > 0).min()?;
    Some(limit.saturating_mul(QUOTA_BLOCK_BYTES).saturating_sub(used))
}

fn of_subvolume(dir: BorrowedFd<'_>) -> Option<u64> {
    fstatfs(dir).ok().filter(|found| found.filesystem_type() == BTRFS_SUPER_MAGIC)?;
    let subvolume = ask_btrfs(dir, INO_LOOKUP, SUBVOLUME_ROOT).ok()?[0];
    let info = ask_btrfs(dir, FS_INFO, 0).ok()?;
    let id = u128::from_be_bytes([info[2], info[3]].map(u64::to_ne_bytes).as_flattened().try_into().ok()?);
    let id = format!("{id:032x}");
    let uuid = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-");
    let group = format!("/sys/fs/btrfs/{uuid}/qgroups/0_{subvolume}");
    let number =
        |name: &str| std::fs::read_to_string(Path::new(&group).join(name)).ok()?.trim().parse::<u64>().ok();
    let reserved: u64 =
        ["rsv_data", "rsv_meta_pertrans", "rsv_meta_prealloc"].into_iter().filter_map(number).sum();
    let left = |(limit, used)| {
        Some(number(limit).filter(|bytes| *bytes > 0)?.saturating_sub(number(used)? + reserved))
    };
    [("max_referenced", "referenced"), ("max_exclusive", "exclusive")].into_iter().filter_map(left).min()
}

/// Sends one of the two requests. `second` is the second field of its argument.
fn ask_btrfs(dir: BorrowedFd<'_>, request: ioctl_num_type, second: u64) -> io::Result<[u64; 512]> {
    let mut argument = [0; 512];
    argument[1] = second;
    // SAFETY: both requests read and write at most the 4096 bytes of `argument`, which outlives the call.
    retry(|| unsafe { libc::ioctl(dir.as_raw_fd(), request, argument.as_mut_ptr()) })?;
    Ok(argument)
}
