//! The network between simulated processes. It loses, delays and reorders requests and answers.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::BoxFuture;
use weir_agreement::{NOT_KNOWN, Network, PeerAnswer, PeerCall, PeerError, Published, Transport};
use weir_cluster::ClusterUuid;
use weir_jobs::PeerService;

use crate::shard::Shard;
use crate::world::{NOBODY, Place, World};

/// The state of the network, and the processes that listen.
#[derive(Default)]
pub(super) struct Net {
    /// The listening processes by their endpoints.
    listening: RefCell<BTreeMap<String, Listener>>,
    /// Pairs of processes whose messages are lost in this direction.
    cut: RefCell<BTreeSet<(Place, Place)>>,
    /// Callers whose connections to one port of another process carry nothing. Calls in the other direction work.
    blocked: RefCell<BTreeSet<(Place, Place, Port)>>,
    /// How many of 1000 messages are lost.
    loss: RefCell<u64>,
    /// How many of 1000 messages are delayed by up to [`LATE_MAX`].
    late: RefCell<u64>,
    /// Additional delay of every message.
    slow: RefCell<Duration>,
    /// A process whose messages to others have a further delay.
    lagging: RefCell<Option<(Place, Duration)>>,
    /// Number of messages sent so far.
    sent: RefCell<u64>,
    /// Number of control requests by their name, sender and receiver.
    requests: RefCell<BTreeMap<(&'static str, Place, Place), u64>>,
    /// Endpoints of hosts without power, which do not even refuse connections.
    silent: RefCell<BTreeSet<String>>,
}

/// The two ports at which a process listens for its peers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Port {
    Control,
    Data,
}

/// The process that listens at an endpoint.
#[derive(Clone)]
pub(super) struct Listener {
    pub(super) place: Place,
    pub(super) hub: PeerService,
    pub(super) shard: Arc<Shard>,
}

/// Why a request got no answer.
pub(super) enum Lost {
    /// No process listens at the endpoint: the remote kernel refuses the connection.
    Nobody,
    /// The connection broke.
    CutOff,
}

/// The longest delay of a normal message.
const USUAL_MAX: Duration = Duration::from_millis(3);
/// The longest delay of a late message.
const LATE_MAX: Duration = Duration::from_millis(2500);

/// How long a connection without an answer lasts before it breaks.
const BREAKS_AFTER: Duration = Duration::from_secs(10);
/// TCP's first retransmission timeout. Each further one is twice as long.
const RETRANSMIT: Duration = Duration::from_millis(200);
/// Retransmissions before a connection breaks. They take 25 s.
const RETRANSMISSIONS: u32 = 7;

impl Net {
    pub(super) fn listen(&self, endpoint: &str, listener: Listener) {
        self.listening.borrow_mut().insert(endpoint.to_owned(), listener);
    }

    pub(super) fn gone(&self, place: Place) {
        let all = self.listening.take();
        let (gone, stay): (Vec<_>, Vec<_>) = all.into_iter().partition(|(_, at)| at.place == place);
        *self.listening.borrow_mut() = stay.into_iter().collect();
        drop(gone);
    }

    pub(super) fn clear(&self) {
        let all = self.listening.take();
        drop(all);
    }

    pub(super) fn weather(&self, loss: u64, late: u64) {
        (*self.loss.borrow_mut(), *self.late.borrow_mut()) = (loss, late);
    }

    /// Adds a delay to every message.
    pub(super) fn slow(&self, time: Duration) {
        *self.slow.borrow_mut() = time;
    }

    /// Adds a delay to every message that one process sends.
    pub(super) fn lag(&self, from: Place, time: Duration) {
        *self.lagging.borrow_mut() = Some((from, time));
    }

    /// The number of control requests of one name that a process has sent to another.
    pub(super) fn requests(&self, name: &'static str, from: Place, to: Place) -> u64 {
        self.requests.borrow().get(&(name, from, to)).copied().unwrap_or(0)
    }

    /// Loses all messages from one process to another.
    pub(super) fn cut(&self, from: Place, to: Place) {
        self.cut.borrow_mut().insert((from, to));
    }

    /// Loses the requests of one process to a port of another, and the answers to its earlier ones.
    pub(super) fn block(&self, from: Place, to: Place, port: Port) {
        self.blocked.borrow_mut().insert((from, to, port));
    }

    fn is_open(&self, from: Place, to: Place, port: Port) -> bool {
        !self.blocked.borrow().contains(&(from, to, port))
    }

    /// The process whose data port at this endpoint accepts a new connection.
    pub(super) fn connect(&self, from: Place, endpoint: &str) -> Option<Place> {
        let to = self.listening.borrow().get(endpoint).filter(|there| there.shard.is_open())?.place;
        let is_cut = [(from, to), (to, from)].iter().any(|way| self.cut.borrow().contains(way));
        (!is_cut && self.is_open(from, to, Port::Data)).then_some(to)
    }

    pub(super) fn silence(&self, endpoint: String) {
        self.silent.borrow_mut().insert(endpoint);
    }

    /// The control requests since the last call, by name: all, and those from or to one process.
    pub(super) fn take_requests(&self, of: Place) -> BTreeMap<&'static str, [u64; 2]> {
        let mut sums = BTreeMap::<_, [u64; 2]>::new();
        for ((name, from, to), count) in self.requests.take() {
            let [all, own] = sums.entry(name).or_default();
            *all += count;
            *own += if from == of || to == of { count } else { 0 };
        }
        sums
    }

    pub(super) fn heal(&self) {
        self.silent.borrow_mut().clear();
        self.blocked.borrow_mut().clear();
        self.cut.borrow_mut().clear();
    }

    pub(super) fn sent(&self) -> u64 {
        *self.sent.borrow()
    }

    /// The run of the process that listens at an endpoint.
    pub(super) fn run_at(&self, endpoint: &str) -> Option<u64> {
        self.listener(endpoint).map(|there| there.shard.store.life)
    }

    fn listener(&self, endpoint: &str) -> Option<Listener> {
        self.listening.borrow().get(endpoint).cloned()
    }
}

impl World {
    /// Whether a connection breaks right after its request has left. The request may still arrive, even after a retry.
    pub(super) fn breaks_early(&self) -> bool {
        self.chance(*self.net.late.borrow() * 4)
    }

    /// The delay of a message; `None` if it is lost.
    fn fate(&self, from: Place, to: Place) -> Option<Duration> {
        *self.net.sent.borrow_mut() += 1;
        let late = self.chance(*self.net.late.borrow());
        let max = if late { LATE_MAX } else { USUAL_MAX };
        let takes = Duration::from_nanos(50_000 + self.below(u64::try_from(max.as_nanos()).unwrap_or(1)));
        let lost = self.chance(*self.net.loss.borrow()) || self.net.cut.borrow().contains(&(from, to));
        self.note(if lost { 1 } else { 2 } ^ (from as u64) << 8 ^ (to as u64) << 16);
        let lag = self.net.lagging.borrow().filter(|(lagging, _)| *lagging == from).unwrap_or_default().1;
        (!lost).then_some(takes + lag + *self.net.slow.borrow())
    }
}

/// The network as one process sees it.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) seeds: Vec<String>,
}

impl Network for Link {
    fn listens_at(&self) -> String {
        String::new()
    }

    fn seeds(&self) -> &[String] {
        &self.seeds
    }

    fn transport(&self, _: Option<(&ClusterUuid, &Published)>) -> Box<dyn Transport> {
        Box::new(self.clone())
    }
}

impl Transport for Link {
    fn exchange<'a>(
        &'a self,
        at: &'a str,
        to: &'a str,
        call: &'a PeerCall,
    ) -> BoxFuture<'a, Result<PeerAnswer, PeerError>> {
        Box::pin(async move {
            let (name, to) = (call.name(), to.to_owned());
            if let Some(world) = World::here() {
                let receiver = world.net.listening.borrow().get(at).map_or(NOBODY, |there| there.place);
                *world.net.requests.borrow_mut().entry((name, world.place(), receiver)).or_default() += 1;
            }
            let body = call.encode().expect("a call can be written");
            let answered = carry(at, Port::Control, move |there: Listener| async move {
                // The call is meant for the node that had this address before.
                if to != NOT_KNOWN && !there.hub.raft.published().me().has(&to) {
                    return None;
                }
                let call = PeerCall::decode(&body).expect("a call is read as it was written");
                let answer = there.hub.answer(call).await;
                Some(answer.encode().expect("an answer can be written"))
            });
            match answered.expect("a simulation runs on this thread").await {
                Ok(Some(body)) => PeerAnswer::decode(&body).map_err(|e| PeerError::Failed(e.to_string())),
                Ok(None) => Err(PeerError::Refused(format!("{name}: another node is at {at}"))),
                Err(Lost::Nobody) => Err(PeerError::Unreachable(format!("nobody listens at {at}"))),
                Err(Lost::CutOff) => Err(PeerError::Failed(format!("{name}: it was cut off"))),
            }
        })
    }
}

/// Sends a request to the process that listens at an endpoint, and returns its answer. Returns `None` if
/// there is no simulation. A message in transit arrives even if its sender dies.
pub(super) fn carry<A, F, Q>(
    endpoint: &str,
    port: Port,
    question: Q,
) -> Option<impl Future<Output = Result<A, Lost>> + Send + use<A, F, Q>>
where
    A: Send + 'static,
    F: Future<Output = A> + 'static,
    Q: FnOnce(Listener) -> F + Send + 'static,
{
    let world = World::here()?;
    let (reply, answer) = oneshot::channel();
    let (from, endpoint) = (world.place(), endpoint.to_owned());
    let to = world.net.listener(&endpoint).map_or(NOBODY, |there| there.place);
    let is_tcp = port == Port::Data && world.has_failover.get();
    let asker = Asker { reply: Some(reply), is_tcp };
    let fate = move |world: &World| world.fate(from, to).filter(|_| world.net.is_open(from, to, port));
    transmit(is_tcp, fate, move || arrive(from, &endpoint, port, question, asker));
    Some(async move { answer.await.unwrap_or(Err(Lost::CutOff)) })
}

/// The side that waits for an answer. If none comes, because a message is lost or the other process dies, the
/// connection breaks after [`BREAKS_AFTER`].
struct Asker<A: Send + 'static> {
    reply: Option<oneshot::Sender<Result<A, Lost>>>,
    /// Whether lost messages are sent again, and the death of the other process breaks the connection at once.
    is_tcp: bool,
}

impl<A: Send + 'static> Asker<A> {
    fn tell(mut self, answer: Result<A, Lost>) {
        if let Some(reply) = self.reply.take() {
            // The requester may have stopped waiting.
            let _ = reply.send(answer);
        }
    }
}

impl<A: Send + 'static> Drop for Asker<A> {
    fn drop(&mut self) {
        if let (Some(reply), Some(world)) = (self.reply.take(), World::here()) {
            let lasts = if self.is_tcp { USUAL_MAX } else { BREAKS_AFTER };
            world.spawn_at(NOBODY, async move {
                sleep(lasts).await;
                let _ = reply.send(Err(Lost::CutOff));
            });
        }
    }
}

async fn sleep(time: Duration) {
    let sleep = World::here().map(|world| world.sleep(time));
    if let Some(sleep) = sleep {
        sleep.await;
    }
}

fn arrive<A, F, Q>(from: Place, endpoint: &str, port: Port, question: Q, asker: Asker<A>)
where
    A: Send + 'static,
    F: Future<Output = A> + 'static,
    Q: FnOnce(Listener) -> F + Send + 'static,
{
    let Some(world) = World::here().filter(|world| !world.net.silent.borrow().contains(endpoint)) else {
        return;
    };
    let Some(there) = world.net.listener(endpoint) else { return asker.tell(Err(Lost::Nobody)) };
    let to = there.place;
    // A task of its own: it continues even if the requester stops waiting.
    world.spawn_at(to, async move {
        let answer = question(there).await;
        let fate = move |world: &World| world.fate(to, from).filter(|_| world.net.is_open(from, to, port));
        transmit(asker.is_tcp, fate, move || asker.tell(Ok(answer)));
    });
}

/// Delivers a message after its delay. With `is_tcp`, a lost one is sent again, even if nobody waits for it any more.
fn transmit(
    is_tcp: bool,
    fate: impl Fn(&World) -> Option<Duration> + 'static,
    deliver: impl FnOnce() + 'static,
) {
    let Some(world) = World::here() else { return };
    let mut takes = fate(&world);
    if takes.is_none() && !is_tcp {
        return;
    }
    world.spawn_at(NOBODY, async move {
        for attempt in 0..RETRANSMISSIONS {
            if takes.is_none() {
                sleep(RETRANSMIT * (1 << attempt)).await;
                takes = World::here().and_then(|world| fate(&world));
            }
        }
        if let Some(takes) = takes {
            sleep(takes).await;
            deliver();
        }
    });
}
