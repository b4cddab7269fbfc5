//! Programs that rewrite keys of a remote bucket with timeouts and retries, while the origin is slow or a host is down.
//!
//! | promise | checked |
//! |---|---|
//! | no node sends a write after a later write of its key was acknowledged | whenever a request leaves for the origin |
//! | no read shows an object that an acknowledged write has replaced, whatever the TTL | after each write, and at every host in the end |
//! | a write is acknowledged within [`WRITE_MAX`] | while the origin is healthy and one host is not |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use weir_agreement::runtime;
use weir_cache::{Answer, Attempt, Client, SendPermit, Want};
use weir_store::StoreError;
use weir_types::ObjectName;
use weir_types::limits::ORIGIN_DOUBT_SECONDS;

use crate::cached::{Call, RemoteKey};
use crate::cluster::{Cluster, Outcome, story};
use crate::origin::{self, State};
use crate::readers::{self, Rule};
use crate::relay::Request;
use crate::wire::Reply;
use crate::world::{World, by_chance};
use crate::{Wrong, trace};

const KEYS: [&str; 6] = ["a/0", "a/1", "a/4", "a/5", "b/0", "b/1"];
/// pyarrow's timeout.
const TIMEOUT: Duration = Duration::from_secs(3);
const WRITE_MAX: Duration = Duration::from_secs(30);
const LASTS: Duration = Duration::from_secs(24);
/// How long a node waits for a request that hangs, and for how long it retries.
const HANG: Duration = Duration::from_secs(6);
const RETRIES_LAST: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Trouble {
    /// The origin throttles and hangs, and clients that give up leave their connections open.
    Origin,
    /// The same, while targets join and leave.
    Owners,
    /// The origin throttles and hangs, and hosts die, freeze and are cut off.
    OriginAndHosts,
    /// One host dies, freezes or is cut off, and returns.
    OneHost,
}

/// One attempt of a program to change its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Save {
    state: State,
    /// Counts the program's writes. The retries of a write have its step.
    step: u64,
    connection: u64,
    /// Whether the relaying node has given up on the owner.
    pub(super) is_for_stand_in: bool,
}

/// The programs' connections, and the facts by which their keys are judged.
#[derive(Default)]
pub(super) struct Writers {
    connections: u64,
    closed: BTreeSet<u64>,
    /// The last acknowledged step of each key, and when the acknowledged attempt began.
    acknowledged: BTreeMap<ObjectName, (u64, Duration)>,
    is_throttling: bool,
    /// How many of 1000 requests hang without an effect, and how many get their answer late.
    slow_requests: u64,
    wrong: Option<Wrong>,
}

fn writers<T>(work: impl FnOnce(&mut Writers, Duration) -> T) -> T {
    origin::with(|origin, now| work(&mut origin.writers, now))
}

fn fail(wrong: Wrong) {
    writers(|all, _| _ = all.wrong.get_or_insert(wrong));
}

impl Save {
    pub(super) fn client(self) -> Client {
        Client::Connected(Arc::new(move || writers(|all, _| all.closed.contains(&self.connection))))
    }
}

impl RemoteKey<'_> {
    /// Writes through, and retries as the client of a real origin does.
    pub(super) async fn save(&self, save: Save) -> Result<State, StoreError> {
        let send = async |permit: &SendPermit| {
            let (began, mut attempt, mut failure) = (runtime::now(), Attempt::First, Answer::Refused);
            while runtime::since(began) < RETRIES_LAST
                && permit.check(&self.place.shard.current(), attempt).is_ok()
            {
                match request(self.name(), save).await {
                    Answer::Done => return Ok(Answer::Done),
                    Answer::Lost => failure = Answer::Lost,
                    Answer::Refused | Answer::Differs => {}
                }
                runtime::sleep(by_chance(Duration::from_secs(4))).await;
                attempt = Attempt::Retry;
            }
            Ok(failure)
        };
        self.change(save.state, send).await.map(|()| save.state)
    }
}

async fn request(name: &ObjectName, save: Save) -> Answer {
    let world = World::here().expect("a simulation runs");
    let (later, is_throttling, slow) = writers(|all, _| {
        let later = all.acknowledged.get(name).map(|(step, _)| *step).filter(|step| *step > save.step);
        (later, all.is_throttling, all.slow_requests)
    });
    if let Some(later) = later {
        fail(format!("{name}: {save:?} is sent after step {later} was acknowledged"));
    }
    let (hangs, is_late) = (world.chance(slow), world.chance(slow));
    drop(world);
    if is_throttling {
        return Answer::Refused;
    }
    let answer = if hangs { Answer::Lost } else { origin::change(name, save.state, None).await };
    runtime::sleep(if hangs || is_late { HANG } else { Duration::ZERO }).await;
    answer
}

/// A program with one key. It has at most one request open.
struct Program {
    name: ObjectName,
    step: u64,
    /// The present write, and when its first attempt began. `None` while the program reads.
    write: Option<(State, Duration)>,
    open: Option<Open>,
    next_at: Duration,
}

struct Open {
    connection: u64,
    began: Duration,
    result: futures_channel::oneshot::Receiver<Option<State>>,
}

pub(super) fn run_writers(seed: u64) -> Result<Outcome, Wrong> {
    use Trouble::{OneHost, Origin, OriginAndHosts, Owners};
    let trouble = [OneHost, Origin, OriginAndHosts, OneHost, Owners][(seed % 5) as usize];
    let rule = [Rule::Immutable, Rule::Default][(seed % 2) as usize];
    let make =
        |world| if trouble == Owners { Cluster::of(world, 1, 3) } else { Cluster::of_hosts(world, 3, 3) };
    story(seed, make, |cluster| cluster.writers(rule, trouble))
        .map_err(|wrong| format!("{rule:?}, {trouble:?}: {wrong}"))
}

impl Cluster {
    fn writers(&mut self, rule: Rule, trouble: Trouble) -> Result<(), Wrong> {
        self.world.is_calm.set(true);
        self.begin_remote(rule, readers::Faults::Processes)?;
        origin::with(|origin, _| (origin.refused_writes, origin.lost_writes) = (0, 0));
        let program = |key| {
            let name = ObjectName::new(key).unwrap();
            Program { name, step: 0, write: None, open: None, next_at: Duration::ZERO }
        };
        let (mut programs, begun) = (KEYS.map(program), self.world.elapsed());
        let (mut next_fault, mut faulty) = (begun + Duration::from_secs(2), None);
        while self.world.elapsed() < begun + LASTS || programs.iter().any(|program| program.write.is_some()) {
            let now = self.world.elapsed();
            if now > begun + LASTS + 3 * WRITE_MAX {
                return Err("a write is never acknowledged".into());
            }
            if now > next_fault {
                let is_over = now > begun + LASTS;
                faulty = self.change_trouble(trouble, faulty, is_over);
                next_fault = now + Duration::from_millis(1000 + self.world.below(12_000));
            }
            for program in &mut programs {
                self.advance(program, trouble, faulty, now < begun + LASTS);
            }
            self.pass(Duration::from_millis(20))?;
            writers(|all, _| all.wrong.take()).map_or(Ok(()), Err)?;
        }
        self.make_peace();
        self.rest()?;
        // Every bypass has been closed for so long that the owners trust their copies again.
        let wait = if self.world.chance(500) { 2 * ORIGIN_DOUBT_SECONDS } else { 0 };
        self.pass(Duration::from_secs(wait))?;
        for _ in 0..100 {
            programs.iter_mut().for_each(|program| self.advance(program, trouble, None, false));
            self.pass(Duration::from_millis(20))?;
        }
        writers(|all, _| all.wrong.take()).map_or(Ok(()), Err)
    }

    /// Ends a fault or begins one. Returns the faulty host.
    fn change_trouble(&mut self, trouble: Trouble, faulty: Option<usize>, is_over: bool) -> Option<usize> {
        let has_bad_origin = trouble != Trouble::OneHost && !is_over;
        writers(|all, _| {
            all.is_throttling = has_bad_origin && !all.is_throttling;
            all.slow_requests = if has_bad_origin { 100 } else { 0 };
        });
        if trouble == Trouble::Owners && !is_over {
            self.bring_back();
            self.change_members();
        }
        if faulty.is_some() || is_over || matches!(trouble, Trouble::Origin | Trouble::Owners) {
            self.make_peace();
            return None;
        }
        let host = self.any(self.len());
        match self.world.below(3) {
            0 => self.kill(host, self.world.chance(500)),
            1 => self.world.stand(host, true),
            _ => self.cut_off(host),
        }
        trace(format_args!("host {host} is faulty"));
        Some(host)
    }

    /// Takes a program's result or gives its request up, and sends the next request when that is due.
    fn advance(&self, program: &mut Program, trouble: Trouble, faulty: Option<usize>, may_write: bool) {
        let (now, name) = (self.world.elapsed(), program.name.clone());
        if let Some(mut open) = program.open.take() {
            let result = open.result.try_recv().unwrap_or(Some(None));
            if result.is_none() && now < open.began + TIMEOUT {
                return program.open = Some(open);
            }
            if matches!(trouble, Trouble::OriginAndHosts | Trouble::OneHost) {
                writers(|all, _| all.closed.insert(open.connection));
            }
            match (result.flatten(), program.write) {
                (Some(_), Some(_)) => {
                    writers(|all, _| all.acknowledged.insert(name.clone(), (program.step, open.began)));
                    program.write = None;
                }
                (Some(state), None) => judge_read(&name, state),
                (None, Some((_, since))) if trouble == Trouble::OneHost && now > since + WRITE_MAX => {
                    fail(format!("{name}: step {} from {since:?} on takes too long", program.step));
                }
                (None, _) => {}
            }
            program.next_at = now + Duration::from_millis(self.world.below(400));
        }
        // Some clients go on using a faulty host, unless their writes have a time limit.
        let is_usable =
            |place: &usize| Some(*place) != faulty || trouble != Trouble::OneHost || program.write.is_none();
        let shards = Vec::from_iter(self.shards().into_iter().filter(|(place, _)| is_usable(place)));
        if now < program.next_at || shards.is_empty() {
            return;
        }
        if program.write.is_none() && may_write && self.world.chance(300) {
            let state = self.world.chance(800).then(|| origin::with(|origin, _| origin.new_write()));
            (program.write, program.step) = (Some((state, now)), program.step + 1);
        }
        let connection = writers(|all, _| {
            all.connections += 1;
            all.connections
        });
        let call = program.write.map_or(Call::Get(Want::Usual), |(state, _)| {
            Call::Save(Save { state, step: program.step, connection, is_for_stand_in: false })
        });
        let ((place, shard), (tell, result)) =
            (shards[self.any(shards.len())].clone(), futures_channel::oneshot::channel());
        program.open = Some(Open { connection, began: now, result });
        self.world.spawn_at(place, async move {
            let _ = tell.send(match shard.route(&(readers::bucket(), name), Request::Remote(call)).await {
                Ok(Reply::Served((state, ..)) | Reply::Read(state)) => Some(state),
                _ => None,
            });
        });
    }
}

/// A read must show the last acknowledged write, or a request that the origin has carried out after it.
fn judge_read(name: &ObjectName, state: State) {
    let Some((step, began)) = writers(|all, _| all.acknowledged.get(name).copied()) else { return };
    let since = origin::with(|origin, now| origin.during(name, began..=now));
    // The first state is the one from before the acknowledged attempt.
    if !since[1..].iter().any(|(_, had)| *had == state) {
        fail(format!("{name}: a read shows {state:?} after step {step}, but the origin had {since:?}"));
    }
}
