//! Processes that are killed or paused.

use std::time::Duration;

use weir_faultdisk::rng::Rng;

use super::Event;
use crate::error::ChaosError;

/// How long a process is paused, in milliseconds. The range goes from less than a lease to longer than it
/// takes to mark a node away.
const STILL_MILLIS: std::ops::Range<u64> = 300..8000;

pub(super) fn leader(event: &Event<'_, '_>) -> Result<(), ChaosError> {
    let leader = event.leader()?;
    let since = kill(event, leader);
    event.another_leads(since, Some(leader))?;
    event.scene.more(event.operations)?;
    restart(event, leader)
}

pub(super) fn follower(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    let followers = event.followers(event.leader()?);
    let follower = followers[dice.below(followers.len() as u64) as usize];
    kill(event, follower);
    event.scene.more(event.operations)?;
    restart(event, follower)
}

pub(super) fn target(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    let target = event.take_target(dice)?;
    kill(event, target);
    event.scene.more(event.operations)?;
    restart(event, target)
}

pub(super) fn all(event: &Event<'_, '_>) -> Result<(), ChaosError> {
    let members = event.cluster().members();
    members.iter().for_each(|node| event.scene.lose(*node, true));
    // Kill the nodes in quick succession, as close to simultaneously as one thread can.
    for node in &members {
        kill(event, *node);
    }
    let since = event.scene.now();
    members.iter().try_for_each(|node| event.cluster().start_node(*node))?;
    event.another_leads(since, None)?;
    members.iter().try_for_each(|node| restart(event, *node))
}

pub(super) fn stop(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    let leader = event.leader()?;
    let followers = event.followers(leader);
    // The leader is paused in half of the cases, because it has the most state that can become outdated.
    let node = match dice.below(4) {
        0 | 1 => leader,
        2 => followers[dice.below(followers.len() as u64) as usize],
        _ => event.take_target(dice)?,
    };
    let millis = STILL_MILLIS.start + dice.below(STILL_MILLIS.end - STILL_MILLIS.start);
    event.scene.lose(node, true);
    let since = event.scene.now();
    event.cluster().node(node).stand_still(true);
    std::thread::sleep(Duration::from_millis(millis));
    if node == leader && event.watch.led(since, Some(leader)).is_some() {
        event.another_leads(since, Some(leader))?;
    }
    event.cluster().node(node).stand_still(false);
    restart(event, node)
}

/// Kills a node's process. Returns the time of that, in nanoseconds since the start of the round.
fn kill(event: &Event<'_, '_>, node: usize) -> u64 {
    event.scene.lose(node, true);
    let since = event.scene.now();
    event.cluster().node(node).kill();
    since
}

/// Starts the node if it does not run, and waits until it is ready.
fn restart(event: &Event<'_, '_>, node: usize) -> Result<(), ChaosError> {
    if !event.cluster().node(node).runs() {
        event.cluster().start_node(node)?;
    }
    event.cluster().ready(node)?;
    event.scene.lose(node, false);
    Ok(())
}
