//! The requests of clients and operators. Each goes to one process, and gets no answer if that process dies.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_agreement::{Command, runtime};
use weir_cluster::{
    BucketPropsPatch, CopyKind, CopyOrder, JobId, JobOrder, NodeAction, NodeActionKind, NodeId, Selection,
};
use weir_jobs::Core;
use weir_jobs::node_actions::act;
use weir_types::{Bucket, BucketName, ObjectName, Provider};

use crate::cluster::Cluster;
use crate::shard::{Op, Shard};
use crate::world::Place;

/// The bucket for all objects that clients write.
pub(super) const OBJECTS: &str = "objects";
/// The bucket for copies of them.
const COPIES: &str = "copies";
/// Names of the objects that clients use.
const NAMES: [&str; 8] = ["a/1", "a/2", "a/3", "a/4", "b/1", "b/2", "b/3", "b/4"];

pub(super) fn bucket(name: &str) -> Bucket {
    Bucket::global(Provider::Ais, BucketName::new(name).unwrap())
}

pub(super) fn create(name: &str) -> Command {
    let props = BucketPropsPatch::new([], false).unwrap();
    Command::CreateBucket { bucket: bucket(name), props, now_ns: runtime::now_ns() }
}

/// The objects with a prefix. A single one is selected by its name, so that only its owner gets a part.
fn selection(prefix: &str) -> Selection {
    if NAMES.contains(&prefix) {
        Selection::Names(vec![prefix.into()])
    } else {
        Selection::Prefix(prefix.into())
    }
}

fn copy(from_bid: u64, to: Bucket, prefix: &str) -> CopyOrder {
    CopyOrder {
        as_what: CopyKind::Bucket,
        from: bucket(OBJECTS),
        from_bid,
        to,
        to_bid: 0,
        selection: selection(prefix),
        prepend: String::new(),
        extensions: BTreeMap::new(),
        flat: false,
        dry_run: false,
        outside: false,
        workers: 0,
    }
}

impl Cluster {
    pub(super) fn cores(&self) -> Vec<(Place, Arc<Core>)> {
        let core = |place: Place| Some((place, self.processes[place].life.as_ref()?.lock().core.clone()?));
        (0..self.len()).filter_map(core).collect()
    }

    /// The processes that accept requests.
    pub(super) fn shards(&self) -> Vec<(Place, Arc<Shard>)> {
        let shard = |place: Place| Some((place, self.processes[place].life.as_ref()?.lock().shard.clone()?));
        (0..self.len()).filter_map(shard).collect()
    }

    /// Runs an action on a random process whose control core runs.
    pub(super) fn by_any<F: Future<Output = ()> + Send + 'static>(&self, what: impl FnOnce(Arc<Core>) -> F) {
        let cores = self.cores();
        if !cores.is_empty() {
            let (place, core) = cores[self.any(cores.len())].clone();
            self.world.spawn_at(place, what(core));
        }
    }

    /// Asks a random process to create a bucket.
    pub(super) fn ask(&self) {
        let all = self.rafts();
        if all.is_empty() {
            return;
        }
        let (place, raft) = all[self.any(all.len())].clone();
        let answered = self.answered.clone();
        answered.lock().asked += 1;
        let name = format!("b{}", answered.lock().asked);
        self.world.spawn_at(place, async move {
            if let Ok(applied) = raft.propose(create(&name)).await {
                let mut answered = answered.lock();
                answered.index = answered.index.max(applied.index);
                answered.buckets.insert(name);
            }
        });
    }

    /// Asks a random process to remove an existing bucket.
    pub(super) fn remove_bucket(&self) {
        let mut answered = self.answered.lock();
        let Some(name) = answered.buckets.pop_first() else { return };
        answered.asked += 1;
        drop(answered);
        let answered = self.answered.clone();
        self.by_any(|core| async move {
            if core.destroy_bucket(bucket(&name), None).await.is_ok() {
                answered.lock().removed.insert(name);
            }
        });
    }

    /// Asks a random process to make another gateway the leader.
    pub(super) fn move_leadership(&self) {
        let all = self.rafts();
        if all.is_empty() {
            return;
        }
        let (place, raft) = all[self.any(all.len())].clone();
        let gateway = NodeId::new(format!("gateway{}", self.any(self.gateways))).unwrap();
        self.world.spawn_at(place, async move {
            // This may fail: the gateway may be unable to lead.
            let _ = raft.set_primary(&gateway).await;
        });
    }

    /// Reads, writes or deletes a random object through a random process.
    pub(super) fn request(&self) {
        let shards = self.shards();
        if shards.is_empty() {
            return;
        }
        let (place, shard) = shards[self.any(shards.len())].clone();
        let key = (bucket(OBJECTS), ObjectName::new(NAMES[self.any(NAMES.len())]).unwrap());
        let op = match self.world.below(10) {
            0..5 => Op::Get,
            5..9 => Op::Put(self.history.write()),
            _ => Op::Delete,
        };
        if shard.view().is_ok_and(|view| view.bmd.get(&key.0).is_none()) {
            let made = self.rafts().into_iter().find(|(at, _)| *at == place);
            let Some((_, raft)) = made else { return };
            // Each request repeats this until the bucket exists.
            return self.world.spawn_at(place, async move { drop(raft.propose(create(OBJECTS)).await) });
        }
        let history = self.history.clone();
        let begun = history.asks();
        self.world.spawn_at(place, async move {
            let told = shard.request(&key, op).await;
            history.told(&key, begun, op == Op::Get, &told);
        });
    }

    /// Begins a job that copies or removes objects.
    pub(super) fn begin_job(&self) {
        let history = self.history.clone();
        let prefix = ["a/", "a/1", "b/"][self.any(3)];
        let to = self.world.chance(500).then(|| bucket(COPIES));
        self.by_any(|core| async move {
            let Ok(view) = core.view() else { return };
            let Some(bid) = view.bmd.get(&bucket(OBJECTS)).map(|info| info.bid) else { return };
            let order = match to.clone() {
                Some(to) => JobOrder::CopyObjects(Box::new(copy(bid, to, prefix))),
                None => {
                    let selection = selection(prefix);
                    JobOrder::RemoveObjects { bucket: bucket(OBJECTS), bid, selection }
                }
            };
            let id = JobId::generate(runtime::random());
            history.job(id.clone(), prefix, to);
            let (order, now_ns) = (Box::new(order), runtime::now_ns());
            if core
                .raft
                .propose(Command::StartJob { id: id.clone(), order, now_ns, caller: None })
                .await
                .is_ok()
            {
                history.accepted(&id);
            }
        });
    }

    /// Changes the membership of a random target: it joins, begins or ends maintenance, leaves, or is removed
    /// as lost.
    pub(super) fn change_members(&mut self) {
        let any = self.gateways + self.any(self.len() - self.gateways);
        let process = &mut self.processes[any];
        if std::mem::take(&mut process.waits) {
            return self.start(any);
        }
        let Some(id) = process.config.target.clone() else { return };
        let kind = match self.world.below(10) {
            0..3 => NodeActionKind::StartMaintenance,
            3..7 => NodeActionKind::StopMaintenance,
            7..9 => NodeActionKind::Decommission,
            _ if process.life.is_some() => return,
            _ => NodeActionKind::RemoveUnsafe,
        };
        if kind == NodeActionKind::RemoveUnsafe {
            self.forced.insert(id.clone());
        }
        let nodes = vec![id.to_string()];
        let (skip_rebalance, rm_user_data, no_shutdown) = (false, false, self.world.chance(500));
        self.by_any(|core| async move {
            let action = NodeAction { kind, nodes, skip_rebalance, rm_user_data, no_shutdown };
            // The cluster may refuse this.
            let _ = act(&core, &action).await;
        });
    }
}
