//! Gray failures: one node keeps running, but a disk, a port or the process itself half works. After the repair the node
//! must return to service without a command.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use weir_faultdisk::rng::Rng;

use super::disk::Disk;
use super::{Event, mountpaths};
use crate::cluster::{GATEWAYS, until};
use crate::error::ChaosError;
use crate::liveness;
use crate::network::Blocked;
use crate::node::remove;

/// Length of a fault. A write that waits for the repair exceeds its bound.
const LASTS: Duration = liveness::WRITE_MAX.saturating_add(Duration::from_secs(5));
/// Pause between two new buckets during a fault. Some faults show only when the Raft log grows.
const CHANGE_PAUSE: Duration = Duration::from_secs(5);

pub(super) fn hang(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    // Each operation waits for a further tick, which never comes.
    faulty_device(event, dice, "hangs", "tick")
}

pub(super) fn slow(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    let millis = 100 + dice.below(600);
    faulty_device(event, dice, &format!("flushes in {millis} ms"), &format!("delay {millis} flush"))
}

pub(super) fn full(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    let target = event.take_target(dice)?;
    with_data_disk(event, target, |_, path| {
        endure(event, target, "a disk is full", || {
            let filler = tempfile::tempfile_in(path).map_err(ChaosError::io("create a file in", path))?;
            let begun = Instant::now();
            // Clients free space by deleting objects.
            while begun.elapsed() < LASTS {
                fill(&filler).map_err(ChaosError::io("fill", path))?;
                sleep(Duration::from_secs(1));
            }
            Ok(())
        })
    })
}

pub(super) fn one_way(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    let node = any_node(event, dice)?;
    let others = others(event, node);
    let blocked = match dice.below(3) {
        0 => Blocked::Incoming,
        1 => Blocked::Outgoing,
        _ => Blocked::OutgoingTo(others[dice.below(others.len() as u64) as usize]),
    };
    block(event, node, blocked)
}

pub(super) fn port(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    let node = any_node(event, dice)?;
    let is_data = node >= GATEWAYS && dice.chance(70);
    block(event, node, if is_data { Blocked::DataPort } else { Blocked::ControlPort })
}

pub(super) fn stutter(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    let node = any_node(event, dice)?;
    let [stopped, running] = [500 + dice.below(4500), 200 + dice.below(1300)].map(Duration::from_millis);
    endure(event, node, &format!("stops for {stopped:?} and runs for {running:?}"), || {
        let begun = Instant::now();
        while begun.elapsed() < LASTS {
            for (is_still, time) in [(true, stopped), (false, running)] {
                event.cluster().node(node).stand_still(is_still);
                sleep(time);
            }
        }
        Ok(())
    })
}

/// A target in half of the cases, and otherwise the leader or a follower.
fn any_node(event: &Event<'_, '_>, dice: &mut Rng) -> Result<usize, ChaosError> {
    match dice.below(4) {
        0 => event.leader(),
        1 => Ok((event.leader()? + 1) % GATEWAYS),
        _ => event.take_target(dice),
    }
}

fn others(event: &Event<'_, '_>, node: usize) -> Vec<usize> {
    event.cluster().members().into_iter().filter(|other| *other != node).collect()
}

/// Runs `fault`, which also repairs it, and waits for the node's return. Liveness is checked during both.
fn endure(
    event: &Event<'_, '_>,
    node: usize,
    what: &str,
    fault: impl FnOnce() -> Result<(), ChaosError>,
) -> Result<(), ChaosError> {
    let what = format!("n{node}{}: {what}", if event.leader()? == node { ", the leader" } else { "" });
    let fault_and_return = || {
        event.scene.lose(node, true);
        fault()?;
        event.cluster().in_service(node, &what)?;
        event.scene.lose(node, false);
        Ok(())
    };
    match event.promises_liveness {
        true => liveness::check(event.scene, &others(event, node), &what, fault_and_return),
        false => fault_and_return(),
    }
}

/// Lets the time of a fault pass, while an administrator creates buckets through a healthy gateway.
fn create_buckets(event: &Event<'_, '_>, faulty: usize) {
    let begun = Instant::now();
    while begun.elapsed() < LASTS {
        let target = format!("/v1/buckets/new-{}?provider=ais", event.scene.next());
        // The promise of liveness covers only calls on objects.
        let _ = event.cluster().ask((faulty + 1) % GATEWAYS, "POST", &target, br#"{"action": "create-bck"}"#);
        sleep(CHANGE_PAUSE);
    }
}

fn block(event: &Event<'_, '_>, node: usize, blocked: Blocked) -> Result<(), ChaosError> {
    let network = event.cluster().network();
    let network = network
        .ok_or_else(|| ChaosError::Usage("a packet filter needs nodes with network namespaces".into()))?;
    let ports = event.cluster().node(node).ports();
    endure(event, node, &format!("{blocked:?} is blocked"), || {
        network.block(node, ports, blocked)?;
        create_buckets(event, node);
        network.unblock(node)
    })
}

/// Gives a fault of faultdisk to the device under a target's mountpath, or under any node's `dir`.
fn faulty_device(event: &Event<'_, '_>, dice: &mut Rng, what: &str, line: &str) -> Result<(), ChaosError> {
    let fault = |node, part: &str, disk: &Disk| {
        endure(event, node, &format!("{part} {what}"), || {
            disk.tell(line)?;
            create_buckets(event, node);
            disk.tell("clear")
        })
    };
    if dice.chance(50) {
        let target = event.take_target(dice)?;
        return with_data_disk(event, target, |disk, _| fault(target, "a disk", disk));
    }
    let node = any_node(event, dice)?;
    with_state_disk(event, node, |disk| fault(node, "its `dir`", disk))
}

/// Runs `work` while the target has a further mountpath, on a disk that takes faults.
fn with_data_disk(
    event: &Event<'_, '_>,
    target: usize,
    work: impl FnOnce(&Disk, &Path) -> Result<(), ChaosError>,
) -> Result<(), ChaosError> {
    let cluster = event.cluster();
    let path = cluster.node(target).fresh_mountpath()?;
    let files = cluster.node(target).dir().join("failing");
    let mut disk = Disk::make(&files, &path)?;
    mountpaths::attach(cluster, target, &path)?;
    cluster.settled(target)?;
    work(&disk, &path)?;
    mountpaths::detach(cluster, target, &path)?;
    cluster.settled(target)?;
    disk.unmount()?;
    drop(disk);
    remove(&files)
}

/// Runs `work` while the node's `dir` is on a disk that takes faults. The node restarts before and after.
fn with_state_disk(
    event: &Event<'_, '_>,
    node: usize,
    work: impl FnOnce(&Disk) -> Result<(), ChaosError>,
) -> Result<(), ChaosError> {
    let (cluster, led) = (event.cluster(), event.leader()? == node);
    let [state, files] = ["node", "failing"].map(|name| cluster.node(node).dir().join(name));
    let mut disk = replace_file_system(event, node, &state, || Disk::make(&files, &state))?;
    if led {
        let target = format!("/v1/cluster/proxy/{}", cluster.node(node).id());
        until("the former leader leads again", || {
            cluster.ask_any("PUT", &target, b"")?;
            cluster.leader().filter(|leader| *leader == node)
        })?;
    }
    // The restart must not count as a second fault.
    cluster.at_rest()?;
    work(&disk)?;
    replace_file_system(event, node, &state, || disk.unmount())?;
    drop(disk);
    remove(&files)
}

/// Restarts the node, and meanwhile carries its files over to the file system that `replace` leaves at `state`.
fn replace_file_system<T>(
    event: &Event<'_, '_>,
    node: usize,
    state: &Path,
    replace: impl FnOnce() -> Result<T, ChaosError>,
) -> Result<T, ChaosError> {
    let (cluster, saved) = (event.cluster(), state.with_extension("saved"));
    event.scene.lose(node, true);
    cluster.node(node).kill();
    move_files(state, &saved)?;
    let replaced = replace()?;
    move_files(&saved, state)?;
    cluster.start_node(node)?;
    cluster.in_service(node, "a restart")?;
    event.scene.lose(node, false);
    Ok(replaced)
}

fn move_files(from: &Path, to: &Path) -> Result<(), ChaosError> {
    fs::create_dir_all(to).map_err(ChaosError::io("create", to))?;
    let entries = fs::read_dir(from).map_err(ChaosError::io("list", from))?.flatten();
    let paths = entries.filter(|entry| entry.file_name() != "lost+found").map(|entry| entry.path());
    weir_faultdisk::rig::run(Command::new("mv").args(paths).arg(to))?;
    Ok(())
}

/// Extends a file until its file system has no space.
fn fill(file: &File) -> std::io::Result<()> {
    for step in [16 << 20, 256 << 10, 4096] {
        loop {
            match nix::fcntl::posix_fallocate(file, file.metadata()?.len().cast_signed(), step) {
                Err(Errno::ENOSPC) => break,
                other => other?,
            }
        }
    }
    Ok(())
}
