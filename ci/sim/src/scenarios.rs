//! Scenarios with a fixed order of faults, for orders that random runs hardly ever produce.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use parking_lot::Mutex;
use weir_agreement::runtime::Simulation as _;
use weir_agreement::{Command, RaftNode};
use weir_cluster::NodeId;

use crate::checks::Wrong;
use crate::cluster::{Cluster, Outcome, story};
use crate::readers::bucket;
use crate::world::Place;

/// A gateway becomes leader while the map marks it as away.
pub(super) fn run_mute_then_leading(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 1), Cluster::mute_then_leading)
}

/// A target first uses a remote bucket just after the leader has frozen.
pub(super) fn run_first_use_without_leader(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 1), Cluster::first_use_without_leader)
}

/// The leadership moves by command.
pub(super) fn run_pass_on(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 1), Cluster::pass_on)
}

/// A voter loses power right after its vote, and votes again.
pub(super) fn run_forgotten_vote(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 1), Cluster::forgotten_vote)
}

/// A target is heard again while the change that marks it away is being committed.
pub(super) fn run_back_while_marked_away(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 1), Cluster::back_while_marked_away)
}

/// The first gateway is cut off while the others become voters.
pub(super) fn run_cut_while_voters_change(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 1), Cluster::cut_while_voters_change)
}

/// A target that was away is heard again while it is removed as lost.
pub(super) fn run_back_while_removed(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 2), Cluster::back_while_removed)
}

/// A target needs more time for each answer than the leader waits for it.
pub(super) fn run_slow_follower(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 1), Cluster::slow_follower)
}

/// A new target is slow from its start on, while the gateway commits changes.
pub(super) fn run_slow_newcomer(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 1), Cluster::slow_newcomer)
}

/// Many changes are asked for at once, while each commit takes long.
pub(super) fn run_flood_of_changes(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 1), Cluster::flood_of_changes)
}

impl Cluster {
    /// Only a few of the changes may wait in Raft, and each is made.
    fn flood_of_changes(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.rest()?;
        let (_, leader) = self.leader()?;
        self.world.net.slow(Duration::from_millis(30));
        (0..40).for_each(|_| self.ask());
        let until = self.world.elapsed() + Duration::from_secs(3);
        while self.world.elapsed() < until {
            self.step()?;
            let waiting = leader.progress().last_log - leader.progress().applied;
            if waiting > 10 {
                return Err(format!("{waiting} changes wait in the leader's log"));
            }
        }
        self.rest()?;
        let made = self.answered.lock().buckets.len();
        if made < 40 { Err(format!("only {made} changes were made")) } else { Ok(()) }
    }

    /// The leader sends heartbeats to a target of whose log it knows nothing yet. The log stays short, so Raft sends it
    /// from its first entry on.
    fn slow_newcomer(&mut self) -> Result<(), Wrong> {
        self.world.net.lag(self.gateways, Duration::from_millis(260 + self.world.below(200)));
        self.start_all();
        for _ in 0..15 {
            self.ask();
            self.pass(Duration::from_millis(100 + self.world.below(200)))?;
        }
        self.rest()
    }

    /// The target misses some changes, or so many that it needs a snapshot. It must catch up and stay slow.
    fn slow_follower(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.rest()?;
        let target = self.gateways;
        self.kill(target, false);
        for _ in 0..[20, 70][self.any(2)] {
            self.ask();
        }
        self.pass(Duration::from_secs(7))?;
        self.world.net.lag(target, Duration::from_millis(300 + self.world.below(400)));
        self.rest()?;
        for _ in 0..20 {
            self.ask();
        }
        self.pass(Duration::from_secs(1))?;
        self.rest()
    }

    /// The removal may reach the log before the target's return, or after it. The target is off the map in both cases.
    fn back_while_removed(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.rest()?;
        // By then all gateways vote.
        self.pass(Duration::from_secs(3))?;
        let (target, (place, leader)) = (self.gateways, self.leader()?);
        let node = self.target(target).ok_or("no target")?.clone();
        (0..self.len()).for_each(|other| self.world.net.cut(target, other));
        self.pass(Duration::from_secs(7))?;
        self.world.net.slow(Duration::from_millis(120));
        self.world.net.heal();
        // One of the target's first keepalives arrives after 120 ms, and should meet the uncommitted removal.
        let awaited = self.world.net.requests("hello", target, place) + self.world.below(2);
        while self.world.net.requests("hello", target, place) <= awaited {
            self.step()?;
        }
        self.pass(Duration::from_millis(self.world.below(120)))?;
        let removal = Command::RemoveNode { node: node.clone() };
        self.world.spawn_at(place, async move { drop(leader.write(removal).await.expect("it leads")) });
        self.pass(Duration::from_secs(4))?;
        if self.seen.is_mapped(&node) {
            return Err(format!("{node} was removed, and is on the map"));
        }
        self.world.net.slow(Duration::ZERO);
        self.rest()
    }

    /// The leader is cut off between the two steps of a change of the voters, for longer than it waits for that
    /// change. Later it dies, and the other two gateways must elect one of themselves.
    fn cut_while_voters_change(&mut self) -> Result<(), Wrong> {
        self.start_all();
        let leader = loop {
            self.step()?;
            if let Some((place, _)) = self.rafts().into_iter().find(|(_, raft)| raft.is_joint()) {
                break place;
            }
        };
        self.cut_off(leader);
        self.pass(Duration::from_secs(4))?;
        self.world.net.heal();
        self.rest()?;
        self.kill(self.leader()?.0, false);
        self.pass(Duration::from_secs(8))?;
        self.leader().map(drop)
    }

    /// A gateway receives all messages, but its own are lost, so it is marked away. Then the leader dies, and
    /// that gateway may succeed it.
    fn mute_then_leading(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.rest()?;
        let (leader, _) = self.leader()?;
        let mute = (leader + 1) % self.gateways;
        (0..self.len()).for_each(|other| self.world.net.cut(mute, other));
        self.pass(Duration::from_secs(8))?;
        self.world.net.heal();
        self.kill(leader, false);
        self.pass(Duration::from_secs(4))?;
        self.rest()
    }

    fn first_use_without_leader(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.rest()?;
        // The other gateways become voters.
        self.pass(Duration::from_secs(10))?;
        self.world.stand(self.leader()?.0, true);
        let (place, raft) = self.rafts()[self.gateways].clone();
        let (tell, mut told) = futures_channel::oneshot::channel();
        self.world.spawn_at(place, async move {
            let added = raft.propose(Command::AddRemoteBucket { bucket: bucket(), now_ns: 1 }).await;
            drop(tell.send(added.map(drop).map_err(|error| error.to_string())));
        });
        loop {
            match told.try_recv().expect("the target lives") {
                Some(added) => return added,
                None => self.step()?,
            }
        }
    }

    /// The leadership moves by command several times over a slow network.
    fn pass_on(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.rest()?;
        self.world.net.slow(Duration::from_millis(120));
        for turn in 0..6 {
            let next = NodeId::new(format!("gateway{}", turn % self.gateways)).unwrap();
            let (place, raft) = self.rafts()[self.any(self.len())].clone();
            let passed: Arc<Mutex<Option<Result<(), String>>>> = Arc::default();
            let told = passed.clone();
            let to = next.clone();
            self.world.spawn_at(place, async move {
                let answer = raft.set_primary(&to).await;
                *told.lock() = Some(answer.map_err(|e| e.to_string()));
            });
            while passed.lock().is_none() {
                self.step()?;
            }
            passed.lock().take().unwrap_or(Ok(())).map_err(|e| format!("turn {turn}: {e}"))?;
            self.rest()?;
            let primary = self.rafts()[0].1.view().map_err(|e| e.to_string())?.smap.primary.clone();
            if primary != next {
                return Err(format!("turn {turn}: {primary} leads, not {next}"));
            }
        }
        Ok(())
    }

    /// A gateway stands for election. Another one votes for it and loses power before it receives anything
    /// else. The winner leads, but its messages are lost. If the voter forgot its vote, the others elect a
    /// second leader in the same term and change something. Then the network recovers.
    fn forgotten_vote(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.rest()?;
        // By then all gateways vote.
        self.pass(Duration::from_secs(3))?;
        let (leader, _) = self.leader()?;
        self.kill(leader, false);
        self.world.net.slow(Duration::from_millis(20));
        let (winner, voter) = loop {
            self.step()?;
            if let Some(found) = self.vote_given() {
                break found;
            }
        };
        (0..self.len()).for_each(|other| self.world.net.cut(winner, other));
        self.kill(voter, true);
        (0..self.len()).for_each(|other| self.world.net.cut(other, winner));
        self.bring_back();
        self.pass(Duration::from_secs(6))?;
        for _ in 0..5 {
            self.ask();
            self.pass(Duration::from_secs(1))?;
        }
        self.world.net.heal();
        self.pass(Duration::from_secs(6))?;
        self.rest()
    }

    /// A target is cut off until the leader begins to mark it away. At this moment the target is heard again,
    /// may get a lease, and is cut off once more. Then something changes.
    fn back_while_marked_away(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.rest()?;
        // By then all gateways vote.
        self.pass(Duration::from_secs(3))?;
        let (target, all) = (self.gateways, self.len());
        let (_, leader) = self.leader()?;
        let own = self.rafts().swap_remove(target).1;
        self.world.net.slow(Duration::from_millis(120));
        let agreed = leader.progress().last_log;
        (0..all).for_each(|other| self.world.net.cut(target, other));
        // A paused target does not back off, so its next keepalive meets the uncommitted mark.
        self.world.stand(target, true);
        while leader.progress().last_log == agreed {
            self.step()?;
        }
        self.world.net.heal();
        self.world.stand(target, false);
        let (marked, until) = (leader.progress().last_log, self.world.elapsed() + Duration::from_secs(1));
        while !own.lease().holds(self.world.now()) && self.world.elapsed() < until {
            self.step()?;
        }
        (0..all).for_each(|other| self.world.net.cut(target, other));
        (0..all).for_each(|other| self.world.net.cut(other, target));
        while leader.progress().applied < marked {
            self.step()?;
        }
        for _ in 0..5 {
            self.ask();
        }
        self.pass(Duration::from_secs(4))?;
        self.world.net.heal();
        self.world.net.slow(Duration::ZERO);
        self.rest()
    }

    /// The current leader.
    pub(super) fn leader(&self) -> Result<(Place, Arc<RaftNode>), Wrong> {
        let now = self.world.now();
        let found = self.rafts().into_iter().find(|(_, raft)| raft.would_lead(now));
        found.ok_or_else(|| "nobody leads".into())
    }

    /// A gateway that stands for election, and another one that has just voted for it.
    fn vote_given(&self) -> Option<(Place, Place)> {
        let rafts = self.rafts();
        let gateways = || rafts.iter().filter(|(place, _)| *place < self.gateways);
        let votes = |raft: &RaftNode| raft.raft().metrics().borrow().vote;
        let stands = |raft: &RaftNode| raft.raft().metrics().borrow().state == ServerState::Candidate;
        let (winner, standing) = gateways().find(|(_, raft)| stands(raft))?;
        let voted =
            |(place, raft): &&(Place, Arc<RaftNode>)| place != winner && votes(raft) == votes(standing);
        gateways().find(voted).map(|(voter, _)| (*winner, *voter))
    }
}
