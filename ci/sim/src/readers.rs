//! A remote bucket that programs read through the cluster while others write to its origin.
//!
//! The seed chooses one of the cache's rules, and one kind of faults. [`crate::sights`] judges the answers.

use std::sync::Arc;
use std::time::Duration;

use weir_agreement::{Command, runtime};
use weir_cache::Want;
use weir_cluster::{CacheChange, Edit, IMMUTABLE};
use weir_jobs::{Caller, Core};
use weir_store::{ListQuery, StoreError};
use weir_types::{Bucket, BucketName, ObjectName, Provider};

use crate::cached::Call;
use crate::checks::Wrong;
use crate::cluster::{Cluster, Outcome, story};
use crate::origin::{self, State};
use crate::shard::Shard;
use crate::sights::{Kind, Sight, Sights};
use crate::store::owner;
use crate::wire::{Reply, What};
use crate::world::World;

/// The greatest age of copies, answers and stored listings.
pub(super) const AGE: Duration = Duration::from_secs(3);
const LASTS: Duration = Duration::from_secs(20);
/// How long an origin hangs. That is longer than a read with a usable copy would wait.
const HANG: Duration = Duration::from_secs(weir_types::limits::CHECK_PATIENCE_SECONDS + 2);
pub(super) const NAMES: [&str; 12] =
    ["a/0", "a/1", "a/2.parquet", "a/3.tar", "a/4", "a/5", "a/6", "a/7", "a/8", "b/0", "b/1", "b/2.parquet"];
/// The first names get half of the requests and most of the changes.
const HOT: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rule {
    /// The settings of a new cluster.
    Untouched,
    /// A default TTL that an operator has chosen.
    Default,
    /// A rule with the same age.
    MaxAge,
    /// A greatest age of 0.
    Always,
    /// The default, and later `no_cache`.
    NoCache,
    /// The default, with stored listings and remembered answers.
    Stored,
    /// All writers go through the cluster.
    Immutable,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Faults {
    /// The origin fails for a while, and loses answers.
    Origin,
    /// The same, and processes die, pause, and are cut off.
    Processes,
    /// Targets join, leave and return.
    Owners,
}

pub(super) fn bucket() -> Bucket {
    Bucket::global(Provider::Aws, BucketName::new("remote").unwrap())
}

pub(super) fn run_readers(seed: u64) -> Result<Outcome, Wrong> {
    use Rule::{Always, Default, Immutable, MaxAge, NoCache, Stored};
    let rule = [Default, Stored, Immutable, Always, MaxAge, Stored, NoCache][(seed % 7) as usize];
    let faults = [Faults::Origin, Faults::Processes, Faults::Origin, Faults::Owners][(seed % 4) as usize];
    story(seed, |world| Cluster::of(world, 1, 3), |cluster| cluster.readers(rule, faults))
        .map_err(|wrong| format!("{rule:?}, {faults:?}: {wrong}"))
}

/// The same with the settings of a new cluster, before an origin that also hangs. No answer may be stale.
pub(super) fn run_exact_readers(seed: u64) -> Result<Outcome, Wrong> {
    let faults = [Faults::Origin, Faults::Processes, Faults::Owners][(seed % 3) as usize];
    story(seed, |world| Cluster::of(world, 1, 3), |cluster| cluster.readers(Rule::Untouched, faults))
        .map_err(|wrong| format!("{faults:?}: {wrong}"))
}

/// The same with owners that change in every run, so that copies and blocks migrate.
pub(super) fn run_migrations(seed: u64) -> Result<Outcome, Wrong> {
    let rule = [Rule::Default, Rule::Immutable, Rule::MaxAge, Rule::Stored][(seed % 4) as usize];
    story(seed, |world| Cluster::of(world, 1, 3), |cluster| cluster.readers(rule, Faults::Owners))
        .map_err(|wrong| format!("{rule:?}: {wrong}"))
}

impl Cluster {
    /// Starts the cluster, and gives it the bucket with its objects.
    pub(super) fn begin_remote(&mut self, rule: Rule, faults: Faults) -> Result<Sights, Wrong> {
        self.start_all();
        self.rest()?;
        self.agree(Command::AddRemoteBucket { bucket: bucket(), now_ns: runtime::now_ns() })?;
        if rule != Rule::Untouched {
            self.agree(Command::SetMaxAge(weir_cluster::DefaultTtl::chosen(Some(AGE))))?;
        }
        match rule {
            Rule::MaxAge => self.set_rule(|rule| rule.max_age = Edit::Set(AGE))?,
            Rule::Always => self.set_rule(|rule| rule.max_age = Edit::Set(Duration::ZERO))?,
            Rule::Immutable => self.set_rule(|rule| rule.max_age = Edit::Set(IMMUTABLE))?,
            Rule::Stored => self.set_rule(|rule| rule.metadata_ttl = Edit::Set(AGE))?,
            Rule::Untouched | Rule::Default | Rule::NoCache => {}
        }
        origin::with(|origin, now| {
            origin.refused_writes = 100;
            // The doubts of a target do not pass to a new owner.
            origin.lost_writes = if faults == Faults::Owners { 0 } else { 40 };
            for name in NAMES {
                let write = origin.new_write();
                origin.set(&ObjectName::new(name).unwrap(), Some(write), now);
            }
        });
        self.pass(Duration::from_millis(10))?;
        Ok(Sights::new(rule, faults))
    }

    fn readers(&mut self, rule: Rule, faults: Faults) -> Result<(), Wrong> {
        let sights = self.begin_remote(rule, faults)?;
        let (begun, has_outage, pause) =
            (self.world.elapsed(), self.world.chance(300), [20, 60][self.any(2)]);
        let (mut next_fault, mut will_hang) =
            (Duration::ZERO, rule == Rule::Untouched && self.world.chance(500));
        while let Some(left) = (begun + LASTS).checked_sub(self.world.elapsed()) {
            self.world.origin.borrow_mut().is_down = has_outage && (12..14).contains(&left.as_secs());
            if left < LASTS / 2 && std::mem::take(&mut will_hang) {
                origin::with(|origin, now| origin.hangs_until = now + HANG);
            }
            if rule == Rule::NoCache && left < LASTS / 2 && !sights.keeps_nothing() {
                self.make_peace();
                self.rest()?;
                self.set_rule(|rule| rule.no_cache = Edit::Set(true))?;
                sights.keep_nothing();
            }
            if self.world.elapsed() > next_fault {
                self.fault(faults);
                next_fault = self.world.elapsed() + Duration::from_millis(self.world.below(1500));
            }
            self.act(&sights, rule);
            let until = self.world.elapsed() + Duration::from_millis(self.world.below(pause));
            while self.world.elapsed() < until {
                self.step()?;
                self.seen.newest().inspect(|view| sights.note_map(view.smap.version));
            }
            sights.judge()?;
        }
        self.make_peace();
        self.rest()?;
        if rule == Rule::Immutable && faults != Faults::Owners {
            self.pass(LASTS / 2)?;
            sights.note_rest();
            for name in NAMES {
                self.begin_program(sights.clone(), ObjectName::new(name).unwrap(), Call::Get(Want::Usual));
            }
            self.pass(AGE)?;
        }
        self.sights = Some(sights.clone());
        sights.judge()
    }

    /// Has the cluster carry out a command.
    pub(super) fn agree(&mut self, command: Command) -> Result<(), Wrong> {
        let ((place, raft), (tell, mut told)) =
            (self.rafts().swap_remove(0), futures_channel::oneshot::channel());
        self.world.spawn_at(place, async move { drop(tell.send(raft.propose(command).await.map(drop))) });
        loop {
            self.step()?;
            if let Some(done) = told.try_recv().map_err(|error| error.to_string())? {
                return done.map_err(|error| error.to_string());
            }
        }
    }

    pub(super) fn set_rule(&mut self, edit: impl FnOnce(&mut CacheChange)) -> Result<(), Wrong> {
        let mut change = CacheChange {
            bucket: bucket(),
            prefix: String::new(),
            pin: Edit::Keep,
            budget: Edit::Keep,
            no_cache: Edit::Keep,
            max_age: Edit::Keep,
            metadata_ttl: Edit::Keep,
            sizes: None,
        };
        edit(&mut change);
        self.agree(Command::Cache(Box::new(change)))
    }

    fn fault(&mut self, faults: Faults) {
        let any = self.any(self.len());
        match (faults, self.world.below(8)) {
            (Faults::Origin, _) => {}
            (Faults::Owners, _) => {
                self.bring_back();
                self.change_members();
            }
            (Faults::Processes, 0 | 1) => {
                self.kill(any, self.world.chance(500));
                self.bring_back();
            }
            (Faults::Processes, 2) => self.world.stand(any, true),
            (Faults::Processes, 3) => self.cut_off(any),
            (Faults::Processes, _) => self.make_peace(),
        }
    }

    /// Begins a random request of a program, or a write at the origin.
    fn act(&self, sights: &Sights, rule: Rule) {
        let among = if self.world.chance(500) { HOT } else { NAMES.len() };
        let (name, sights) = (ObjectName::new(NAMES[self.any(among)]).unwrap(), sights.clone());
        let state = self.world.chance(800).then(|| origin::with(|origin, _| origin.new_write()));
        let call = match self.world.below(100) {
            0..12 if rule != Rule::Immutable => {
                let number = origin::with(|origin, now| origin.set(&name, state, now));
                if self.world.chance(250) {
                    self.by_any(|core| tell_of(core, sights, name, Some(number)));
                }
                return;
            }
            12 => return self.by_any(|core| tell_of(core, sights, name, None)),
            13..17 => return self.by_any(|core| list(core, sights, name)),
            17..22 => Call::Change(state),
            22..25 => Call::Get(Want::NoCache),
            25..27 => Call::Head(Want::Suspicious),
            27 => Call::Get(Want::Latest),
            28..45 => Call::Head(Want::Opening),
            // An eviction makes the next read fetch the newest version, as another program's read can.
            45..49 => return self.begin_unjudged(sights, name, Call::Evict),
            // Its caller would compare the version. It must not make the reads of others stale.
            49..58 if rule == Rule::Untouched => {
                return self.begin_unjudged(sights, name, Call::Get(Want::Pinned));
            }
            _ => Call::Get(Want::Usual),
        };
        self.begin_program(sights, name, call);
    }

    /// Begins a request that may have any answer.
    fn begin_unjudged(&self, sights: Sights, name: ObjectName, call: Call) {
        let Some((place, shard)) = self.any_shard() else { return };
        self.world.spawn_at(place, async move {
            let query = sights.begin_query(&name);
            drop(shard.request_remote(&name, call).await);
            sights.end_query(query);
        });
    }

    /// Has the owner of a key evict some of its object.
    pub(super) fn evict(&self, name: ObjectName) {
        if let Some((place, shard)) = self.any_shard() {
            self.world.spawn_at(place, async move { drop(shard.request_remote(&name, Call::Evict).await) });
        }
    }

    pub(super) fn begin_program(&self, sights: Sights, name: ObjectName, call: Call) {
        let shards = self.shards();
        if let Some((place, shard)) = shards.get(self.any(shards.len().max(1))).cloned() {
            self.world.spawn_at(place, program(shard, sights, name, call));
        }
    }
}

/// Sends one request. A program that opens an object then reads two ranges of it.
async fn program(shard: Arc<Shard>, sights: Sights, name: ObjectName, call: Call) {
    let mut query = sights.begin_query(&name);
    let ranges = [Call::Get(Want::Usual); 2].into_iter().filter(|_| call == Call::Head(Want::Opening));
    for call in [call].into_iter().chain(ranges) {
        let begun = origin::with(|_, now| now);
        let Ok((state, map, is_stale)) = shard.request_remote(&name, call).await else {
            sights.note_failure();
            break;
        };
        let kind = match call {
            Call::Head(want) | Call::Get(want) => Kind::Read(want),
            _ => Kind::Write,
        };
        sights.note(&name, Sight { kind, state, begun, map, is_stale });
        query.push(state, map);
        runtime::sleep(Duration::from_millis(World::here().map_or(0, |world| world.below(150)))).await;
    }
    sights.end_query(query);
}

/// Lists the page that begins with a name.
pub(super) async fn list(core: Arc<Core>, sights: Sights, first: ObjectName) {
    let prefix = &first.as_str()[..2];
    let names =
        NAMES.iter().filter(|name| name.starts_with(prefix)).map(|name| ObjectName::new(*name).unwrap());
    let names = Vec::from_iter(names);
    let queries = Vec::from_iter(names.iter().map(|name| sights.begin_query(name)));
    let (begun, map) = (origin::with(|_, now| now), core.view().map_or(0, |view| view.smap.version));
    let query = ListQuery { prefix: prefix.into(), limit: 100, ..ListQuery::default() };
    if let Ok((page, _)) = Caller::named("user").scope(core.client_page(&bucket(), &query, false)).await {
        for name in names.iter().filter(|name| !page.more || Some(name.as_str()) <= page.last()) {
            let entry = page.entries.iter().find(|entry| entry.name == *name);
            let state: State = entry.and_then(|entry| entry.etag.as_ref()?.parse().ok());
            sights.note(name, Sight { kind: Kind::Listing, state, begun, map, is_stale: false });
        }
    }
    queries.into_iter().for_each(|query| sights.end_query(query));
}

/// Passes an event on. `state` is the number of the state that it tells of, unless it is forged.
async fn tell_of(core: Arc<Core>, sights: Sights, name: ObjectName, state: Option<usize>) {
    let query = sights.begin_query(&name);
    if core.note_events([(bucket(), vec![name.clone()])].into()).await.is_ok()
        && let (Some(state), Ok(view)) = (state, core.view())
    {
        sights.note_event(&name, state, view.smap.version);
    }
    sights.end_query(query);
}

/// An answer, the version of the owner's map, and whether the owner lacked a lease.
pub(super) type Served = (State, u64, bool);

impl Shard {
    /// Carries out a client's request, or relays it to the owner.
    pub(super) async fn request_remote(&self, name: &ObjectName, call: Call) -> Result<Served, StoreError> {
        let key = (bucket(), name.clone());
        let place = self.place(&key)?;
        let owner = owner(&place.view, &key).ok_or(StoreError::Unavailable("no target is in service"))?;
        if place.view.me.is(owner) {
            return self.serve_remote(&key, call).await;
        }
        match place.ask(&owner.id, What::Remote(call)).await? {
            Reply::Served(served) => Ok(served),
            _ => unreachable!("the answer to another question"),
        }
    }

    pub(super) async fn serve_remote(
        &self,
        key: &crate::store::Key,
        call: Call,
    ) -> Result<Served, StoreError> {
        let (began, place) = (runtime::now(), self.own_place(key)?);
        let state = Box::pin(place.serve_remote(call)).await?;
        Ok((state, place.view.smap.version, self.raft.lease().stale_since(began, runtime::now()).is_some()))
    }
}
