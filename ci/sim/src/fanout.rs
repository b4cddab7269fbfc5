//! Counts the control requests between nodes that each kind of client request causes. docs/internals/cluster-size.md has the results.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use weir_agreement::{Command, runtime};
use weir_cache::Want;
use weir_cache::back::Risk;
use weir_cluster::{ClusterView, Edit, JobId, JobOrder, Selection, WriteBackChange, WriteBackEdit};
use weir_jobs::{Caller, Core};
use weir_store::ListQuery;

use crate::cached::Call;
use crate::cluster::{Cluster, story};
use crate::savers::{name_of, promises};
use crate::shard::Shard;
use crate::world::World;
use crate::{Wrong, clients, origin, readers};

/// The requests that keep the cluster together. They also flow while no client asks.
const BACKGROUND: [&str; 5] = ["hello", "append", "confirm", "applied", "who"];
/// The clients that send their requests at once.
const CLIENTS: u64 = 100;
/// The simulated time after which a run has failed.
const RUN_MAX: Duration = Duration::from_secs(300);

/// Clients of a gateway that is no target itself.
#[derive(Clone)]
struct Clients {
    world: Rc<World>,
    core: Arc<Core>,
    shard: Arc<Shard>,
    targets: u64,
}

impl Clients {
    async fn listings(self) {
        let (core, plain, query) = (&self.core, clients::bucket("plain"), one_key());
        self.until(|view| view.moving.is_none()).await;
        core.raft.propose(clients::create("plain")).await.unwrap();
        core.add_remote(&readers::bucket()).await.unwrap();
        origin::with(|origin, now| {
            let write = origin.new_write();
            origin.set(&name_of("key"), Some(write), now)
        });
        self.shard.request_remote(&name_of("key"), Call::Get(Want::Usual)).await.unwrap();
        let list = async || drop(core.list_page(&plain, &query).await.unwrap());
        self.expect("plain listing", self.targets, 0, list()).await;
        self.expect("plain listings", 2 * self.targets, 0, join_all((0..CLIENTS).map(|_| list()))).await;
        // Each round makes two more calls to the owner of the cached key, which revalidate it.
        self.expect("remote listing", self.targets + 1 + 2, 0, self.list_remote()).await;
        let all = join_all((0..CLIENTS).map(|_| self.list_remote()));
        self.expect("remote listings", 2 * (self.targets + 1) + 4, 0, all).await;
    }

    async fn cached_listings(self) {
        self.list_remote().await;
        self.expect("cached listing", self.targets, 0, self.list_remote()).await;
        let all = join_all((0..CLIENTS).map(|_| self.list_remote()));
        self.expect("cached listings", CLIENTS + 2 * self.targets, 0, all).await;
    }

    async fn list_remote(&self) {
        let (page, copies) = self.core.client_page(&readers::bucket(), &one_key(), false).await.unwrap();
        assert!(page.entries.len() == 1 && copies.is_none_or(|copies| copies.held.contains_key("key")));
    }

    async fn jobs(self) {
        self.expect("job of one object", 1, 2, self.remove(Selection::Names(vec!["key".into()]))).await;
        self.expect("job of a bucket", self.targets, 3, self.remove(Selection::Prefix(String::new()))).await;
    }

    async fn remove(&self, selection: Selection) {
        let (id, bucket) = (JobId::generate(runtime::random()), clients::bucket("plain"));
        let bid = self.view().bucket(&bucket).unwrap().bid;
        let order = Box::new(JobOrder::RemoveObjects { bucket, bid, selection });
        let start = Command::StartJob { id: id.clone(), order, now_ns: runtime::now_ns(), caller: None };
        self.core.raft.propose(start).await.unwrap();
        self.until(|view| !view.jobs.get(id.as_str()).unwrap().runs()).await;
        assert_eq!(self.view().jobs.get(id.as_str()).unwrap().error(), None);
    }

    async fn writes(self) {
        let edit = WriteBackEdit::Set { bytes_max: u64::MAX, changes_max: 10 * CLIENTS, replicas: 2 };
        let change = WriteBackChange { bucket: readers::bucket(), prefix: String::new(), edit };
        self.core.raft.propose(Command::WriteBack(Box::new(change))).await.unwrap();
        // This waits until every target has loaded its entries.
        self.core.pending(&readers::bucket(), "", None).await.unwrap();
        self.expect("first write-back PUT", self.targets, 0, self.put()).await;
        for _ in 0..3 {
            self.expect("write-back PUT", 3, 0, self.put()).await;
        }
        // Rounds follow each other until the origin has all changes. Each takes up to two calls for a busy owner.
        let most = 50 * CLIENTS.min(self.targets);
        self.expect("write-back PUTs", most, 0, join_all((0..CLIENTS).map(|_| self.put()))).await;
    }

    /// Writes a new key, and waits until the origin has it.
    async fn put(&self) {
        let number = origin::with(|origin, _| origin.new_write());
        let (name, state) = (name_of(&format!("new{number}")), Some(number));
        promises(|promises, now| promises.begin(number, &name, state, now));
        self.shard.request_remote(&name, Call::Later(number, state, Risk::None)).await.unwrap();
        promises(|promises, now| promises.settle(number, now));
        self.until(|_| origin::with(|origin, _| origin.state(&name)) == state).await;
    }

    /// Asserts the most calls and log entries of some requests, including those that follow their responses.
    #[expect(clippy::print_stdout, reason = "the counts are for cluster-size.md")]
    async fn expect(&self, what: &str, calls_max: u64, entries_max: u64, requests: impl Future) {
        let index = self.view().index;
        self.world.net.take_requests(0);
        Caller::named("user").scope(requests).await;
        runtime::sleep(Duration::from_millis(300)).await;
        let counts = self.world.net.take_requests(0).into_iter();
        let mut by_name = std::collections::BTreeMap::from_iter(counts.map(|(name, [all, _])| (name, all)));
        by_name.retain(|name, _| !BACKGROUND.contains(name));
        let (calls, entries) = (by_name.values().sum::<u64>(), self.view().index - index);
        println!("{} targets, {what}: {calls} calls, {entries} log entries", self.targets);
        assert!(calls <= calls_max && entries <= entries_max, "{what}: {by_name:?}, {entries} log entries");
    }

    fn view(&self) -> Arc<ClusterView> {
        self.core.view().unwrap()
    }

    async fn until(&self, holds: impl Fn(&ClusterView) -> bool) {
        while !holds(&self.view()) {
            runtime::sleep(Duration::from_millis(20)).await;
        }
    }
}

fn one_key() -> ListQuery {
    ListQuery { prefix: "key".into(), limit: 1, ..ListQuery::default() }
}

/// Runs without the checks after each step, whose cost grows with the cluster.
fn run_until(world: &World, is_done: impl Fn() -> bool) -> Result<(), Wrong> {
    while !is_done() {
        if !(0..100).all(|_| world.step()) || world.elapsed() > RUN_MAX {
            return Err("the requests do not end".into());
        }
        world.panicked().map_or(Ok(()), Err)?;
    }
    Ok(())
}

fn at_gateway(world: &World, work: impl Future<Output = ()> + 'static) -> Result<(), Wrong> {
    let is_done = Rc::new(Cell::new(false));
    let tell = is_done.clone();
    world.spawn_at(0, async move {
        work.await;
        tell.set(true);
    });
    run_until(world, || is_done.get())
}

fn count(targets: usize) {
    let live = |cluster: &mut Cluster| {
        let world = cluster.world.clone();
        world.is_calm.set(true);
        cluster.processes.iter_mut().for_each(|process| process.config.snapshot_entries = 5000);
        cluster.start_all();
        run_until(&world, || cluster.cores().len() == cluster.len())?;
        let (core, shard) = (cluster.cores().remove(0).1, cluster.shards().remove(0).1);
        let clients = Clients { world: world.clone(), core, shard, targets: targets as u64 };
        at_gateway(&world, clients.clone().listings())?;
        cluster.set_rule(|rule| rule.metadata_ttl = Edit::Set(RUN_MAX))?;
        at_gateway(&world, clients.clone().cached_listings())?;
        at_gateway(&world, clients.clone().jobs())?;
        at_gateway(&world, clients.writes())?;
        promises(|promises, _| promises.judge())
    };
    story(1, |world| Cluster::of(world, 1, targets), live).unwrap();
}

#[test]
fn calls_of_each_request_at_4_hosts() {
    count(4);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn calls_of_each_request_at_40_hosts() {
    count(40);
}

#[test]
#[ignore = "slow: cargo xtask night"]
fn calls_of_each_request_at_200_hosts() {
    count(200);
}
