//! Times for stalled and full disks (docs/decisions/0102-stalled-and-full-disks.md).

/// Interval between two checks of the disks, in milliseconds. A late check counts as one tick, so time in which the process
/// does not run is not held against a disk.
pub const DISK_TICK_MILLIS: u64 = 250;
/// A disk is probed once a request has waited this many ticks for it. It is also the pause between two probes.
pub const DISK_SUSPECT_TICKS: u32 = 4;
/// A disk is stalled once a probe has waited this many ticks without any progress. Failover must fit into a read's 10 s.
pub const DISK_STALL_TICKS: u32 = 12;
/// Ticks for which a stalled disk must respond before it returns: after its first stall, and after many. Each relapse
/// quadruples the time.
pub const DISK_HOLD_DOWN_TICKS: [u32; 2] = [4, 240];
/// A stall within this many ticks of the last return is a relapse.
pub const DISK_RELAPSE_TICKS: u32 = 2400;
/// Requests wait for the leader's mark only during the first ticks of a fault. After them, no mark is to be expected.
pub const DISK_MARK_TICKS: u32 = 16;
/// The longest wait of a request for the failover of a marked target, in seconds.
pub const DISK_FAILOVER_SECONDS_MAX: u64 = 10;
