//! Drives the monitor with keepalives, and applies its marks to the replicated state. Host 0 leads.

use weir_cluster::{BucketPropsPatch, ClusterUuid, Fault, NetInfo, Node, Role};
use weir_types::{Bucket, BucketName, Provider};

use super::*;
use crate::{Command, MemberConfig, State};

const STEP: Duration = Duration::from_millis(500);

#[derive(Clone, Default)]
struct Host {
    report: Report,
    is_silent: bool,
    is_behind: bool,
    answers: bool,
}

#[derive(Default)]
struct World {
    state: State,
    index: u64,
    monitor: Monitor,
    now: Awake,
    hosts: Vec<Host>,
    marks: usize,
}

fn node(role: Role, host: usize) -> Node {
    Node::new(
        NodeId::new(format!("{}{host:03}", role.as_str())).unwrap(),
        role,
        NetInfo::new("h", host as u16),
    )
}

fn number(host: usize) -> RaftId {
    node(Role::Gateway, host).id.digest()
}

impl World {
    /// Healthy hosts with a bucket of two replicas.
    fn new(hosts: usize) -> Self {
        let mut world = Self::unprotected(hosts);
        let props = [("ec.enabled", "true"), ("ec.objsize_limit", "-1"), ("ec.parity_slices", "1")];
        let props =
            BucketPropsPatch::new(props.map(|(key, value)| (key.into(), value.into())), false).unwrap();
        let bucket = Bucket::global(Provider::Ais, BucketName::new("data").unwrap());
        world.apply(Command::CreateBucket { bucket, props, now_ns: 1 });
        world
    }

    fn unprotected(hosts: usize) -> Self {
        let mut world = Self { hosts: vec![Host::default(); hosts], ..Self::default() };
        let config = MemberConfig::new("unused", NetInfo::default());
        world.apply(Command::create(
            ClusterUuid::new("Yx3l2Jk9p").unwrap(),
            1,
            node(Role::Gateway, 0),
            &config,
        ));
        for host in 0..hosts {
            world.apply(Command::Admit(Box::new(node(Role::Gateway, host))));
            world.apply(Command::Admit(Box::new(node(Role::Target, host))));
        }
        world.pass(10);
        world
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        self.state.apply(self.index, command).unwrap();
    }

    fn cut(&mut self, links: &[(usize, usize)]) {
        self.hosts.iter_mut().for_each(|host| host.report.symptoms.unreachable.clear());
        for (from, to) in links {
            self.hosts[*from].report.symptoms.unreachable.insert(node(Role::Target, *to).id);
        }
    }

    /// Returns a letter for each target afterwards: `.` online, `s` silent, or the first letter of its fault.
    fn pass(&mut self, seconds: u32) -> String {
        for _ in 0..2 * seconds {
            self.now.0 += STEP;
            let view = self.state.view().unwrap();
            self.monitor.track(view, self.now);
            for (at, host) in self.hosts.iter().enumerate() {
                if host.answers {
                    self.monitor.note_answer(number(at), self.now);
                }
                if !host.is_silent {
                    let applied = if host.is_behind { 1 } else { view.index };
                    self.monitor.hear(number(at), (applied, 1), host.report.clone(), view.index, self.now);
                    self.monitor.note_lease(number(at), self.now);
                }
            }
            let marks = self.monitor.marks(view, number(0), |_| false, self.now);
            self.marks += marks.len();
            marks.into_iter().flat_map(|mark| mark.commands).for_each(|command| self.apply(command));
        }
        let letter = |target: &Node| match target.fault() {
            None if target.is_here() => ".",
            None => "s",
            Some(fault) => {
                assert_eq!(target.is_here(), fault >= Fault::DiskStalled);
                &fault.as_str()[..1]
            }
        };
        self.state.view().unwrap().smap.targets.values().map(letter).collect()
    }
}

#[test]
fn silence_is_noticed_after_the_lease_and_is_no_broken_link() {
    let mut world = World::new(3);
    world.hosts[2].is_silent = true;
    world.cut(&[(0, 2), (1, 2)]);
    assert_eq!(world.pass(4), "...");
    let later = Awake(world.now.0 + 4 * STEP);
    assert!(world.monitor.marks(world.state.view().unwrap(), number(0), |_| true, later).is_empty());
    let before = world.index;
    assert_eq!(world.pass(1), "..s");
    let view = world.state.view().unwrap();
    assert!(!view.bmd.replicas().unwrap().has_all(node(Role::Target, 2).id.as_str()));
    assert!(!view.smap.gateways[&node(Role::Gateway, 2).id].is_here());
    assert_eq!(world.index, before + 1, "the failover takes one log entry");
}

#[test]
fn the_previous_leader_is_marked_as_soon_as_its_lease_is_over() {
    let mut world = World::new(3);
    world.monitor = Monitor { predecessor: Some(number(1)), ..Monitor::default() };
    (world.hosts[1].is_silent, world.hosts[2].is_silent) = (true, true);
    assert_eq!([world.pass(3), world.pass(1), world.pass(2)], ["...", ".s.", ".ss"]);
}

#[test]
fn a_late_keepalive_of_a_deaf_previous_leader_does_not_postpone_its_mark() {
    for (is_uncalled, expected) in [(true, ".l."), (false, "...")] {
        let mut world = World::new(3);
        world.monitor = Monitor { predecessor: Some(number(1)), ..Monitor::default() };
        world.hosts[1].is_silent = true;
        assert_eq!(world.pass(3), "...");
        (world.hosts[1].is_silent, world.hosts[1].report.is_uncalled) = (false, is_uncalled);
        assert_eq!(world.pass(1), expected);
    }
}

#[test]
fn a_deaf_process_is_marked_although_its_keepalives_have_gaps() {
    let mut world = World::new(3);
    world.hosts[1].report.is_uncalled = true;
    for (is_silent, seconds, expected) in [(false, 1, "..."), (true, 2, "..."), (false, 1, ".l.")] {
        world.hosts[1].is_silent = is_silent;
        assert_eq!(world.pass(seconds), expected);
    }
}

#[test]
fn the_process_with_the_most_broken_links_is_marked_once_and_returns() {
    let check = |links: &[(usize, usize)], expected: &str| {
        let mut world = World::new(expected.len());
        world.cut(links);
        assert_eq!([world.pass(2), world.pass(60)], [expected; 2], "{links:?}");
        world.cut(&[]);
        assert_eq!([world.pass(4), world.pass(2)], [expected, &".".repeat(expected.len())], "{links:?}");
        assert_eq!(world.marks, 2, "{links:?}");
    };
    check(&[(0, 2), (1, 2)], "..u");
    check(&[(1, 0), (2, 0)], "u..");
    check(&[(1, 0), (1, 2), (1, 3)], ".u..");
    check(&[(1, 2)], "..u");
}

#[test]
fn marks_stay_within_the_protection_and_half_of_the_targets() {
    let all: Vec<_> =
        (0..5).flat_map(|from| (0..5).map(move |to| (from, to))).filter(|(a, b)| a != b).collect();
    let plain = || World::unprotected(5);
    for (mut world, links, marked) in [
        (World::new(5), &all[..], 1),
        (World::new(5), &[(1, 2), (2, 1)], 1),
        (plain(), &all[..], 2),
        (plain(), &[(1, 2)], 0),
    ] {
        world.cut(links);
        assert_eq!((world.pass(120).matches('u').count(), world.marks), (marked, marked), "{links:?}");
    }
}

#[test]
fn the_hold_down_doubles_with_each_relapse() {
    let mut world = World::new(3);
    for seconds in [5, 10, 20, 40, 60, 60] {
        world.cut(&[(0, 2), (1, 2)]);
        world.pass(3);
        world.cut(&[]);
        assert_eq!([world.pass(seconds - 1), world.pass(1)], ["..u", "..."], "{seconds}");
    }
    world.cut(&[(0, 2), (1, 2)]);
    world.pass(3);
    world.cut(&[]);
    world.hosts[1].is_silent = true;
    assert_eq!(world.pass(6), ".s.", "the cluster needs it");
}

#[test]
fn a_lease_needs_progress() {
    for (is_stalled, is_uncalled, seconds) in [(true, false, 0), (false, true, 2), (false, false, 10)] {
        let mut world = World::new(3);
        let report = Report { is_stalled, is_uncalled, ..Report::default() };
        world.hosts[1] = Host { report, is_behind: true, ..Host::default() };
        world.hosts[2] = world.hosts[1].clone();
        assert_eq!(world.pass(seconds), "...");
        assert!(!world.monitor.is_stuck(number(1)));
        assert_eq!(world.pass(2).replace('.', ""), "l", "protection bears one");
        assert!(
            [1, 2].map(number).iter().all(|id| world.monitor.is_stuck(*id) && !world.monitor.may_return(*id))
        );
        world.hosts.fill(Host::default());
        assert_eq!(world.pass(6), "...");
    }
}

#[test]
fn a_stuttering_process_is_marked_once() {
    let mut world = World::new(3);
    for round in 1..20 {
        world.hosts[1].is_silent = true;
        let expected = if round < LAPSES { "..." } else { ".l." };
        assert_eq!(world.pass(if round < 10 { 4 } else { 7 }), expected);
        world.hosts[1].is_silent = false;
        assert_eq!(world.pass(1), expected);
    }
    assert_eq!((world.pass(8).as_str(), world.marks), ("...", 2));
}

#[test]
fn a_deaf_leader_suspects_itself() {
    for (unheard, answers, is_deaf, expected) in
        [(2, true, true, "..."), (1, true, false, ".s."), (2, false, false, ".ss")]
    {
        let mut world = World::new(3);
        world.hosts[1..=unheard].fill(Host { is_silent: true, answers, ..Host::default() });
        world.pass(3);
        assert_eq!((world.monitor.is_leader_deaf(world.now), world.pass(20).as_str()), (is_deaf, expected));
    }
}

#[test]
fn a_stalled_data_disk_is_marked_at_once_and_held_down() {
    let mut world = World::new(3);
    world.hosts[0].report.symptoms.stalled_disks.insert("/disk".into());
    assert_eq!(world.pass(1), "d..");
    world.hosts[0] = Host::default();
    assert_eq!([world.pass(4), world.pass(1)], ["d..", "..."]);
}
