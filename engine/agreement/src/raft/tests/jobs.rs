//! Tests of the targets that a job gets, and of the queue.

use weir_cluster::{
    ArchiveOrder, BucketPropsPatch, ClusterUuid, ClusterView, Done, Format, Job, JobId, JobOrder, NetInfo,
    Node, NodeId, Role, Selection,
};
use weir_types::limits::{JOB_QUEUE_SLOT_BYTES, JOBS_QUEUED_MAX, JOBS_RUNNING_MAX};
use weir_types::{Bucket, BucketName, ObjectName, Provider};

use crate::raft::state::State;
use crate::{Command, PartEnd, Refused};

const TARGETS: usize = 5;

struct World(State);

fn bucket(name: &str) -> Bucket {
    Bucket::global(Provider::Ais, BucketName::new(name).unwrap())
}

fn removal(of: &str, selection: Selection) -> JobOrder {
    JobOrder::RemoveObjects { bucket: bucket(of), bid: 1, selection }
}

fn one_key(of: &str) -> JobOrder {
    removal(of, Selection::Names(vec!["key1".into()]))
}

impl World {
    fn new(format: Format) -> Self {
        let node = |id: &str, role| Box::new(Node::new(NodeId::new(id).unwrap(), role, NetInfo::new(id, 1)));
        let mut world = Self(State::default());
        let (uuid, primary) = (ClusterUuid::new("cluster01").unwrap(), node("gateway0", Role::Gateway));
        let (now_ns, config, max_age) = Default::default();
        world.apply(Command::Create { uuid, now_ns, primary, config, max_age, format }).unwrap();
        (0..TARGETS)
            .for_each(|n| world.apply(Command::Admit(node(&format!("target0{n}"), Role::Target))).unwrap());
        for (name, is_protected) in [("plain", "false"), ("protected", "true")] {
            let props = [("ec.enabled", is_protected), ("ec.objsize_limit", "-1"), ("ec.parity_slices", "1")];
            let props =
                BucketPropsPatch::new(props.map(|(key, value)| (key.into(), value.into())), false).unwrap();
            world.apply(Command::CreateBucket { bucket: bucket(name), props, now_ns }).unwrap();
        }
        world
    }

    fn apply(&mut self, command: Command) -> Result<(), Refused> {
        self.0.apply(self.0.view().map_or(1, |view| view.index + 1), command).map(drop)
    }

    fn view(&self) -> &ClusterView {
        self.0.view().unwrap()
    }

    fn job(&self, id: &str) -> &Job {
        self.view().jobs.get(id).unwrap()
    }

    fn parts(&self, id: &str) -> Vec<NodeId> {
        self.job(id).parts.keys().cloned().collect()
    }

    fn owner(&self, of: &str) -> NodeId {
        self.view().owner(&bucket(of), "key1").unwrap().id.clone()
    }

    fn start(&mut self, id: &str, order: JobOrder) -> Result<(), Refused> {
        self.apply(Command::StartJob {
            id: JobId::new(id).unwrap(),
            order: Box::new(order),
            now_ns: 1,
            caller: None,
        })
    }

    /// Submits jobs until one is refused, and returns their number.
    fn flood(&mut self, suffix: &str, order: &JobOrder) -> usize {
        (0..1000).take_while(|n| self.start(&format!("job{n:06}{suffix}"), order.clone()).is_ok()).count()
    }

    fn end(&mut self, id: &str) {
        let end = |target| PartEnd {
            owners: None,
            job: JobId::new(id).unwrap(),
            target,
            done: Done::default(),
            now_ns: 9,
        };
        self.apply(Command::EndParts(self.parts(id).into_iter().map(end).collect())).unwrap();
        assert!(!self.job(id).runs());
    }
}

#[test]
fn a_job_of_one_key_has_one_part_which_follows_a_failover() {
    let mut world = World::new(Format::TAGGED);
    world.start("template1", removal("plain", Selection::Template("key{1..1}".into()))).unwrap();
    world.start("template2", removal("plain", Selection::Template("key{1..9999999}".into()))).unwrap();
    assert_eq!(
        (world.parts("template1"), world.parts("template2").len()),
        (vec![world.owner("plain")], TARGETS)
    );
    world.start("job000001", one_key("protected")).unwrap();
    let first = world.owner("protected");
    assert_eq!(world.parts("job000001"), [world.owner("protected")]);
    world.apply(Command::FailOver { nodes: vec![first.clone()] }).unwrap();
    world.start("job000002", one_key("protected")).unwrap();
    assert_ne!(world.owner("protected"), first);
    for id in ["job000001", "job000002"] {
        assert_eq!(world.parts(id), [world.owner("protected")]);
    }
}

#[test]
fn an_archive_has_parts_at_its_owner_and_at_online_successors() {
    let archive = |of| {
        JobOrder::Archive(Box::new(ArchiveOrder {
            from: bucket(of),
            from_bid: 1,
            to: bucket(of),
            to_bid: 1,
            name: ObjectName::new("key1").unwrap(),
            selection: Selection::Prefix(String::new()),
            flat: false,
            base_names: false,
            bucket_names: false,
            append: false,
        }))
    };
    for of in ["plain", "protected"] {
        let mut world = World::new(Format::TAGGED);
        world.start("job000001", archive(of)).unwrap();
        let parts = world.parts("job000001");
        assert!(parts.len() < TARGETS && parts.contains(&world.owner(of)));
        world.apply(Command::FailOver { nodes: vec![world.owner(of)] }).unwrap();
        assert!(parts.contains(&world.owner(of)));
        world.apply(Command::FailOver { nodes: parts.clone() }).unwrap();
        world.start("job000002", archive(of)).unwrap();
        assert!(world.parts("job000002").iter().any(|id| !parts.contains(id)));
    }
}

#[test]
fn jobs_start_as_in_earlier_releases_until_the_cluster_is_finalized() {
    for of in ["plain", "protected"] {
        let mut world = World::new(Format::POSITIONAL);
        assert_eq!(world.flood("_user01", &one_key(of)), JOBS_RUNNING_MAX);
        assert!(world.view().jobs.iter().all(|job| job.is_active() && job.parts.len() == TARGETS));
    }
}

#[test]
fn queued_jobs_start_in_order_at_the_owners_of_that_time() {
    let mut world = World::new(Format::TAGGED);
    (0..JOBS_RUNNING_MAX).for_each(|n| world.start(&format!("job{n:06}"), JobOrder::CleanUp).unwrap());
    let ids = ["waiting03", "waiting02", "waiting01"];
    ids.iter().for_each(|id| world.start(id, one_key("plain")).unwrap());
    world.start("job000000", JobOrder::CleanUp).unwrap();
    world.start("resilver1", JobOrder::Resilver { target: world.owner("plain") }).unwrap();
    assert!(world.job("job000000").is_active() && world.job("resilver1").is_active());
    world.apply(Command::RemoveNode { node: world.owner("plain") }).unwrap();
    assert_eq!(State::decode(&world.0.encode().unwrap()).unwrap(), world.0);
    assert_eq!(ids.map(|id| world.job(id).is_active()), [false; 3]);
    world.end("job000000");
    world.apply(Command::StopJob { id: JobId::new(ids[2]).unwrap(), why: "user abort".into() }).unwrap();
    assert_eq!(ids.map(|id| world.job(id).is_active()), [true, false, true]);
    assert_eq!(world.parts(ids[0]), [world.owner("plain")]);
    assert_eq!((world.job(ids[0]).error(), world.job(ids[0]).started_ns), (None, 9));
}

#[test]
fn the_queue_is_bounded_in_jobs_and_bytes_and_no_user_fills_it() {
    let mut world = World::new(Format::TAGGED);
    let small = JobOrder::CleanUp;
    let large = removal("plain", Selection::Prefix("x".repeat(6 * JOB_QUEUE_SLOT_BYTES)));
    assert_eq!(world.flood("_user01", &small), 28 + 196);
    assert_eq!(world.flood("_user02", &large), 14 + 98 / 7);
    assert_eq!(world.flood("", &small), (JOBS_RUNNING_MAX - 28 - 14) + (JOBS_QUEUED_MAX - 196 - 98));
}

#[test]
fn a_promotion_starts_at_once_or_is_refused() {
    let mut world = World::new(Format::TAGGED);
    let (source, object, recursive, overwrite, delete_source, target) = Default::default();
    let order = weir_cluster::PromoteOrder {
        bucket: bucket("plain"),
        bid: 1,
        source,
        object,
        recursive,
        overwrite,
        delete_source,
        target,
    };
    for number in 0..=JOBS_RUNNING_MAX {
        let started = world.start(&format!("job{number:06}"), JobOrder::Promote(Box::new(order.clone())));
        assert_eq!(matches!(started, Err(Refused::TooManyJobs(_))), number == JOBS_RUNNING_MAX);
    }
}
