//! Clients with boto3's default retries, and the bounds within which their calls must succeed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use weir_agreement::{Command, runtime};
use weir_cache::Want;
use weir_cache::back::Risk;
use weir_store::StoreError;

use crate::cached::Call;
use crate::cluster::Cluster;
use crate::relay::Request;
use crate::savers::{name_of, promises};
use crate::shard::{Op, Shard};
use crate::sights::{Kind, Sight, Sights};
use crate::store::Key;
use crate::wire::Reply;
use crate::world::{Place, World};
use crate::{Wrong, losses, origin, readers, trace};

const READ_MAX: Duration = Duration::from_secs(10);
const WRITE_MAX: Duration = Duration::from_secs(30);
/// The pauses before boto3's second and third attempt, in milliseconds.
const BACKOFF_MILLIS: [u64; 2] = [25, 50];
/// The prefix of the remote keys with write-back.
pub(super) const WRITE_BACK: &str = "w/";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Method {
    Get,
    Head,
    Put,
    Delete,
}

/// The calls that must succeed.
#[derive(Clone, Default)]
pub(super) struct Calls(Arc<Mutex<Open>>);

#[derive(Default)]
struct Open {
    /// By deadline and number.
    running: BTreeMap<(Duration, u64), String>,
    count: u64,
    wrong: Option<Wrong>,
}

impl Calls {
    pub(super) fn judge(&self, now: Duration) -> Result<(), Wrong> {
        let open = self.0.lock();
        let late = open.running.first_key_value().filter(|((deadline, _), _)| *deadline < now);
        open.wrong.clone().or(late.map(|(_, what)| format!("{what} takes too long"))).map_or(Ok(()), Err)
    }

    /// Whether no call runs, not even one without a bound. The task of each has a clone of this value.
    pub(super) fn are_idle(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    /// Whether the calls with a bound have ended.
    pub(super) fn have_ended(&self) -> bool {
        self.0.lock().running.is_empty()
    }

    /// Begins a random call through a host. Only a healthy host promises a bound, and never for a write-through.
    pub(super) fn begin(&self, cluster: &Cluster, (place, shard): (Place, Arc<Shard>), is_healthy: bool) {
        use Method::{Delete, Get, Head, Put};
        let method = [Get, Get, Get, Head, Put, Put, Put, Delete][cluster.any(8)];
        let (key, has_replicas) = match cluster.any(4) {
            0 => ((readers::bucket(), name_of(readers::NAMES[cluster.any(readers::NAMES.len())])), false),
            1 if shard.current().write_back.iter().next().is_some() => {
                ((readers::bucket(), name_of(&format!("{WRITE_BACK}{}", cluster.any(6)))), true)
            }
            _ => (losses::key(cluster.any(losses::NAMES)), true),
        };
        if !has_replicas && cluster.world.chance(200) {
            let write = origin::with(|origin, _| origin.new_write());
            origin::with(|origin, now| origin.set(&key.1, Some(write), now));
        }
        let bound =
            if matches!(method, Get | Head) { Some(READ_MAX) } else { has_replicas.then_some(WRITE_MAX) };
        let (what, sights) =
            (format!("{method:?} of {}", key.1), cluster.sights.clone().expect("the bucket exists"));
        self.spawn(&cluster.world, place, what, bound.filter(|_| is_healthy), async move {
            let mut pauses = BACKOFF_MILLIS.into_iter();
            loop {
                let attempt = match (key.0.is_remote(), has_replicas) {
                    (false, _) => protected(&shard, &key, method).await,
                    (true, true) => written_back(&shard, &key, method).await,
                    (true, false) => cached(&shard, &key, method, &sights).await,
                };
                let Err(error) = attempt else { return Ok(()) };
                trace(format_args!("an attempt to {method:?} {} fails: {error}", key.1));
                let pause = pauses.next().filter(|_| !matches!(error, StoreError::NoSpace(_)));
                runtime::sleep(Duration::from_millis(pause.ok_or(error)?)).await;
            }
        });
    }

    /// Begins a change of the cluster's state. Through a healthy host, the operator repeats it until it succeeds.
    pub(super) fn change(&self, cluster: &Cluster, (place, shard): (Place, Arc<Shard>), is_healthy: bool) {
        let answered = cluster.answered.clone();
        self.spawn(&cluster.world, place, "a change".into(), is_healthy.then_some(WRITE_MAX), async move {
            loop {
                match shard
                    .raft
                    .propose(Command::SetMaxAge(weir_cluster::DefaultTtl::chosen(Some(readers::AGE))))
                    .await
                {
                    Ok(applied) => {
                        let mut answered = answered.lock();
                        answered.index = answered.index.max(applied.index);
                        return Ok(());
                    }
                    Err(_) if is_healthy => runtime::sleep(Duration::from_secs(1)).await,
                    Err(_) => return Ok(()),
                }
            }
        });
    }

    fn spawn(
        &self,
        world: &World,
        place: Place,
        what: String,
        bound: Option<Duration>,
        call: impl Future<Output = Result<(), StoreError>> + 'static,
    ) {
        let (calls, now, mut open) = (self.clone(), world.elapsed(), self.0.lock());
        open.count += 1;
        let id = bound.map(|bound| (now + bound, open.count));
        open.running.extend(id.map(|id| (id, format!("{what} through {place} from {now:?} on"))));
        world.spawn_at(place, async move {
            let result = call.await;
            let mut open = calls.0.lock();
            if let (Some(what), Err(error)) = (id.and_then(|id| open.running.remove(&id)), result) {
                open.wrong.get_or_insert(format!("{what} fails: {error}"));
            }
        });
    }
}

/// Each attempt is a write of its own, because a failed one may still take effect.
async fn protected(shard: &Shard, key: &Key, method: Method) -> Result<(), StoreError> {
    let (begun, write) = shard.ledger.asks();
    let op = match method {
        Method::Get | Method::Head => Op::Get,
        Method::Put => Op::Put(write),
        Method::Delete => Op::Delete,
    };
    let Reply::Told(told) = shard.route(key, Request::Protected(op)).await? else {
        unreachable!("the answer to another question")
    };
    shard.ledger.told(key, begun, op, &told);
    Ok(())
}

async fn cached(shard: &Shard, key: &Key, method: Method, sights: &Sights) -> Result<(), StoreError> {
    let (write, begun) = origin::with(|origin, now| (origin.new_write(), now));
    let (call, kind) = match method {
        Method::Get => (Call::Get(Want::Usual), Kind::Read(Want::Usual)),
        Method::Head => (Call::Head(Want::Usual), Kind::Read(Want::Usual)),
        Method::Put | Method::Delete => (Call::Change((method == Method::Put).then_some(write)), Kind::Write),
    };
    // A stand-in passes the origin's answer on. The owner does not hear of it, and may serve its copy until the TTL ends.
    if let Reply::Served((state, map, is_stale)) = shard.route(key, Request::Remote(call)).await? {
        sights.note(&key.1, Sight { kind, state, begun, map, is_stale });
    }
    Ok(())
}

async fn written_back(shard: &Shard, key: &Key, method: Method) -> Result<(), StoreError> {
    let (number, begun) = origin::with(|origin, now| (origin.new_write(), now));
    if matches!(method, Method::Put | Method::Delete) {
        let state = (method == Method::Put).then_some(number);
        promises(|promises, now| promises.begin(number, &key.1, state, now));
        shard.route(key, Request::Remote(Call::Later(number, state, Risk::None))).await?;
        promises(|promises, now| promises.settle(number, now));
    } else if let Reply::Served((state, _, false)) | Reply::Read(state) =
        shard.route(key, Request::Remote(Call::Get(Want::Usual))).await?
    {
        promises(|promises, now| promises.see("a read", &key.1, state, begun, now));
    }
    Ok(())
}
