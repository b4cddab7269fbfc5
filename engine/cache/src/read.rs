//! A read of a remote object at its owner.
//!
//! **Every answer is one that the origin gave within the name's greatest age, and no answer goes back.** All knowledge
//! about a name has a time: when the request that brought it began. The origin had that version then, or later.
//!
//! | step | the read ends here |
//! |---|---|
//! | 1. find the copy, the header of its blocks, or the download that is under way | without any, it goes to the origin ([`Question`]) |
//! | 2. work out how young the knowledge must be: by the rule, the request, the term and the last sign of a change | |
//! | 3. take the latest of the copy's stamp, a page that lists its version, and its last check ([`judge`]) | with the copy, if that is young enough |
//! | 4. ask the origin, once for all who wait ([`check`]) | with the copy, if the origin has it; or is down, and the copy has not expired |
//! | 5. remove the copy, before any reader learns of the new version | it goes to the origin |
//!
//! When the owner learns of another version, it makes older knowledge useless before a client sees that version:
//!
//! | the owner learns by | a copy | a request in progress | a remembered answer | a stored listing |
//! |---|---|---|---|---|
//! | an answer of the origin | is removed | gets a sign, if it sees another version | is replaced | reads the write log |
//! | a client's listing | gets a sign, and is removed by the lister | gets a sign | is forgotten | is replaced |
//! | an event | gets a sign, and is checked | gets a sign | is forgotten | reads the write log |
//! | a write through Weir | is removed | leaves no copy | is forgotten | reads the write log |
//! | a stand-in's report | gets a sign, and is checked | gets a sign | gets a sign | is kept |
//! | a bypass | is checked | is checked | is checked | reads the stand-in's write log |
//! | a new term | is checked | is checked | is forgotten | is read again |

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use weir_store::{FlightError, Record};
use weir_types::limits::{CHECK_PATIENCE_SECONDS, PROBE_INTERVAL_MILLIS, RECORDED_AGE_SECONDS_MIN};
use weir_types::{Absent, CacheCounts, Class, Classified, WriteOutcome};

use crate::answers::Subject;
use crate::cache::{Cache, Moment, Name, SECOND};
use crate::checks::once;
use crate::guard::{GuardedDownload, KeepPermit};
use crate::injected::{Bug, injected};
use crate::rule::{Age, Demand, Need, Rule, Want};
use crate::version::{self, is_same};
use crate::{migrate, spans};

/// The reports of stand-ins reach a returning owner within this many nanoseconds: three intervals of their probes.
const REPORTS_WITHIN: u64 = 3 * PROBE_INTERVAL_MILLIS * (SECOND / 1000);

/// An object's metadata, or why the origin gave none.
pub type Said = Result<Arc<Record>, FlightError>;

/// A request for a name at its owner.
pub trait Owner {
    /// The error of a call.
    type Error: From<FlightError>;

    /// The knowledge of this process, the name, and the request.
    fn place(&self) -> (&Cache, Name<'_>, Demand);

    /// The record of the copy on this target. It may be the header of a partial object.
    async fn here(&self) -> Option<Arc<Record>>;

    /// Asks the origin for the object's metadata. With `copy`, it may ask for the bytes of any other version instead.
    async fn ask(&self, copy: Option<&Record>) -> Said;

    /// Removes the copy on this target, if that is still of the version `old`.
    async fn remove(&self, old: &Record) -> Result<(), Self::Error>;

    /// Gives the copy the metadata that the origin states for the same version, and this stamp. A failure does no harm.
    async fn amend(&self, copy: &Record, there: &Record, stamp: Option<Moment>);

    /// Whether a new stamp is likely to spare more than it costs, under a TTL of `age`.
    fn is_worth_a_stamp(&self, _copy: &Record, _age: Moment) -> bool {
        true
    }

    /// Waits for this time.
    async fn sleep(&self, time: Duration);

    /// Runs `work` for at most this time.
    async fn within<T>(&self, time: Duration, work: impl Future<Output = T>) -> Option<T>;
}

/// Says that a copy has passed [`judge`]. While it [holds](Proof::holds), further plain reads need no judgement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Proof {
    view: u64,
    lease_resumed: u64,
    signs: u64,
    /// The [class](crate::Run::class) of the run whose rules it has passed.
    class: u64,
    until: Moment,
    /// When the knowledge about the copy is too old. From `until` on, reads look for newer knowledge.
    ends: Moment,
}

impl Proof {
    /// Whether the copy may still be served. This takes no lock, and writes nothing.
    #[inline]
    pub fn holds(&self, cache: &Cache, name: Name<'_>) -> bool {
        self.reaches(self.until, cache, name)
    }

    /// Whether the copy will pass [`judge`] again, unless something changes meanwhile.
    pub fn is_renewable(&self, cache: &Cache, name: Name<'_>) -> bool {
        self.until != 0 && self.reaches(self.ends, cache, name)
    }

    #[inline]
    fn reaches(&self, end: Moment, cache: &Cache, name: Name<'_>) -> bool {
        let now = (name.view.index, name.lease.resumed(), cache.guard.signs().count(name.digest));
        (self.view, self.lease_resumed, self.signs) == now
            && self.class == class_of(name)
            && (end == Moment::MAX || cache.now() < end)
    }
}

#[inline]
fn class_of(name: Name<'_>) -> u64 {
    name.run.map_or(0, |run| run.class)
}

/// Why a copy cannot be served as it is.
#[derive(Clone, Copy, Debug)]
pub struct Due {
    rule: Rule,
    need: Need,
    /// The time of the owner's knowledge about the copy.
    known: Moment,
    /// Whether a page of a listing could have spared the check.
    is_listable: bool,
    /// If the copy only has to wait for the reports of stand-ins: until when.
    held_until: Option<Moment>,
}

impl Due {
    /// Whether the read fails while the origin is down.
    pub fn needs_origin(&self) -> bool {
        self.known < self.need.in_outage
    }
}

/// Steps 2 and 3.
pub fn judge(cache: &Cache, name: Name<'_>, demand: Demand, copy: &Record) -> Result<Proof, Due> {
    let (rule, signs, came) = (Rule::of_read(name, demand.want), cache.guard.signs(), demand.came);
    let (view, lease_resumed) = (name.view.index, name.lease.resumed());
    let proof = Proof {
        view,
        lease_resumed,
        signs: signs.count(name.digest),
        class: class_of(name),
        ..Proof::default()
    };
    let mut need = rule.need(demand, copy);
    let lacks_lease = cache.lacks_lease(name, came);
    if lacks_lease {
        need.in_outage = came;
    }
    let is_bypassed =
        lacks_lease || rule.outdated_until > came || rule.age != Age::Immutable && is_bypassed(name);
    if is_bypassed {
        need.unasked = came;
    }
    let age = if let Age::Max(age) = rule.age { Some(age) } else { None };
    let began = || cache.term_began(name).max(name.run.map_or(0, |run| run.began)).min(came);
    let term = if age.is_some() || rule.has_other_owners { began() } else { 0 };
    if rule.has_other_owners {
        need.in_outage = need.in_outage.max(term);
    }
    // An earlier process may have made the stamp before the clock was set back.
    let mut known = Some(version::stamp_of(copy)).filter(|at| *at <= came || *at <= cache.now()).unwrap_or(0);
    let watch = age.and_then(|age| spans::Wish::new(name, age, term, came));
    let is_listable = watch.is_some() && need.unasked < came && !rule.no_cache;
    if let Some(wish) = watch.as_ref().filter(|wish| is_listable && !wish.is_young(known)) {
        let suffices =
            |listed| listed >= need.unasked.max(term) && signs.after(name.digest, listed).is_none();
        let mut listed = wish.mark_of(copy).map_or(0, |mark| cache.answers.listed.last(name.digest, mark));
        if !(wish.is_young(listed) && suffices(listed)) {
            listed = listed.max(cache.spans.confirm(wish, copy, suffices));
        }
        if listed > known && demand.want.for_size(copy.size) == Want::Opening {
            // The next page may have another version. The ranges that follow must still find this time.
            cache.answers.confirmed.confirm(name.digest, version::id(Some(copy)), listed);
        }
        known = known.max(listed);
    }
    let sign = signs.after(name.digest, known).filter(|_| may_change(cache, name, rule));
    need.unasked = need.unasked.max(term).max(sign.unwrap_or(0).min(came));
    if known < need.unasked {
        known = known.max(cache.answers.confirmed.last(name.digest, version::id(Some(copy))));
    }
    assert!(need.in_outage <= need.unasked && need.unasked <= came, "a check that begins now must be enough");
    if known < need.unasked || rule.no_cache {
        return Err(Due { rule, need, known, is_listable, held_until: None });
    }
    if rule.age == Age::Pinned && !injected(Bug::PinShared) {
        // Other readers cannot use this judgement.
        return Ok(Proof::default());
    }
    // A copy without a TTL outlasts its term, so only a report shows that a stand-in has served a newer version.
    let returned = if rule.age == Age::Unlimited { cache.lease_began(name) } else { 0 };
    if known < returned && cache.now() < returned + REPORTS_WITHIN {
        return Err(Due { rule, need, known, is_listable, held_until: Some(returned + REPORTS_WITHIN) });
    }
    let ends = age.map_or(Moment::MAX, |age| known.saturating_add(age));
    let until = watch.map_or(ends, |wish| wish.next_look(known).min(ends));
    // A sign after this request concerns the next one.
    Ok(Proof {
        until: if is_bypassed || sign.is_some_and(|sign| sign > known) { 0 } else { until },
        ends,
        ..proof
    })
}

/// Whether this target would know of every write-through of the name within the last `time`, and knows of none.
pub fn is_unwritten(cache: &Cache, name: Name<'_>, time: Duration) -> bool {
    let (rule, since) = (Rule::of(name), cache.now().saturating_sub(crate::cache::nanos(time)));
    let has_rivals =
        name.stands_in || rule.has_other_owners || is_bypassed(name) || cache.lacks_lease(name, since);
    !has_rivals
        && rule.outdated_until.max(cache.term_began(name)).max(cache.guard.last_write(name.digest)) < since
}

/// Whether every read of this kind asks the origin.
pub fn is_always_revalidated(name: Name<'_>, want: Want) -> bool {
    Rule::of_read(name, want).age == Age::Max(0)
}

/// Whether this target is marked offline. Stand-ins then answer for it without waiting for their reports.
fn is_bypassed(Name { view, .. }: Name<'_>) -> bool {
    let own = view.me.target.as_ref().and_then(|id| view.smap.targets.get(id));
    own.is_some_and(|node| !node.is_here())
}

/// Even an immutable name changes by writes through the cluster, and a download may be older than one of them.
fn may_change(cache: &Cache, name: Name<'_>, rule: Rule) -> bool {
    let is_inherited =
        || cache.guard.is_inherited(name.bucket, name.name) && !injected(Bug::InheritedWriteIgnored);
    rule.age != Age::Immutable
        || rule.outdated_until > 0
        || cache.guard.writes_of(name.digest) > 0
        || is_inherited()
}

/// The result of a check.
#[derive(Debug)]
pub enum Checked {
    /// The copy may be served. Its record may have changed.
    Current,
    /// The copy is gone. The origin has this object instead, if it was asked.
    Outdated(Option<Arc<Record>>),
}

/// Steps 4 and 5. Fails if the origin lacks the object.
pub async fn check<O: Owner>(owner: &O, copy: &Record, mut due: Due) -> Result<Checked, O::Error> {
    let (cache, name, demand) = owner.place();
    while let Some(until) = due.held_until {
        let left = Duration::from_nanos(until.saturating_sub(cache.now()));
        owner.within(left, std::future::pending::<()>()).await;
        let Err(next) = judge(cache, name, demand, copy) else { return Ok(Checked::Current) };
        due = next;
    }
    let Due { rule, need, is_listable, .. } = due;
    if rule.no_cache || due.needs_origin() && !version::has_validator(copy) {
        return owner.remove(copy).await.map(|()| Checked::Outdated(None));
    }
    let is_confirmed = || cache.answers.confirmed.last(name.digest, version::id(Some(copy))) >= need.unasked;
    let asked = shared(owner, need.unasked, || is_confirmed().then(|| Ok(Arc::new(copy.clone()))), async {
        if is_listable {
            cache.spans.note_check(name, cache.now());
        }
        let said = ask(owner, Some(copy)).await;
        count_check(cache, name, copy, &said);
        said
    });
    match unless_down(owner, !due.needs_origin(), pin!(asked)).await {
        None => Ok(Checked::Current),
        Some(Ok(there)) if is_same(copy, &there) => Ok(Checked::Current),
        // The caller that has asked may have failed to remove the copy.
        Some(Ok(there)) => owner.remove(copy).await.map(|()| Checked::Outdated(Some(there))),
        Some(Err(error)) => Err(error.into()),
    }
}

/// Runs a request to the origin [`once`] for all readers of the owner's name.
fn shared<O: Owner>(
    owner: &O,
    earliest: Moment,
    known: impl Fn() -> Option<Said>,
    work: impl Future<Output = Said>,
) -> impl Future<Output = Said> {
    let (cache, name, _) = owner.place();
    once((cache, name), earliest, move |time| owner.sleep(time), known, work)
}

/// Counts a check that has shown the state of the object.
fn count_check(cache: &Cache, name: Name<'_>, copy: &Record, said: &Said) {
    let Some(there) = version_in(said) else { return };
    let revalidation_changes = there.is_none_or(|there| !is_same(copy, there)).into();
    let counts = CacheCounts { revalidation_reads: 1, revalidation_changes, ..CacheCounts::default() };
    cache.revalidations().add(name.bucket, counts);
}

/// Whether a reader may join a download that began before it came. `head` is the origin's answer to that download.
///
/// If not, the caller must keep other readers from it, and begin again.
pub async fn may_follow<O: Owner>(owner: &O, head: Said) -> Result<bool, O::Error> {
    let (cache, name, demand) = owner.place();
    match head {
        head if injected(Bug::DownloadTrusted) => Ok(head.map(|_| true)?),
        Ok(head) => match judge(cache, name, demand, &head) {
            Ok(_) => Ok(true),
            Err(due) => Ok(matches!(Box::pin(check(owner, &head, due)).await?, Checked::Current)),
        },
        // The object may have appeared since that request, and a listing may have shown it.
        Err(error)
            if is_absent(&error)
                && (may_change(cache, name, Rule::of(name)) || demand.want >= Want::Latest) =>
        {
            refuse_absent(cache, name, demand)?;
            Ok(shared(owner, demand.came, || None, ask(owner, None)).await.map(|_| false)?)
        }
        Err(error) => Err(error.into()),
    }
}

/// The metadata of an object that the owner has no copy of, or of a named version.
pub async fn metadata<O: Owner>(owner: &O) -> Result<Arc<Record>, O::Error> {
    let (cache, name, demand) = owner.place();
    let rule = Rule::of(name);
    if rule.answers_last.is_none() {
        return Ok(ask(owner, None).await?);
    }
    let young = || Some(remembered(cache, name, demand).filter(|(_, asked, need)| *asked >= need.unasked)?.0);
    let said = match remembered(cache, name, demand) {
        Some((said, asked, need)) if asked >= need.unasked => said,
        Some((said, asked, need)) => {
            let new = shared(owner, need.unasked, young, ask(owner, None));
            unless_down(owner, asked >= need.in_outage, pin!(new)).await.unwrap_or(said)
        }
        None => {
            let earliest = earliest_answer(cache, name, demand, rule.need_of_answer(demand, None), 0).unasked;
            shared(owner, earliest.max(cache.term_began(name).min(demand.came)), young, ask(owner, None))
                .await
        }
    }?;
    if name.version.is_none() && rule.age != Age::Immutable {
        cache.sizes.note(name.digest, said.size);
    }
    Ok(said)
}

/// Fails if the origin said a short time ago that it has no such object.
pub fn refuse_absent(cache: &Cache, name: Name<'_>, demand: Demand) -> Result<(), FlightError> {
    let Some((Err(absent), asked, need)) = remembered(cache, name, demand) else { return Ok(()) };
    let counts = asked >= need.unasked || asked >= need.in_outage && cache.outages.is_down(name, cache.now());
    if counts { Err(absent) } else { Ok(()) }
}

/// The metadata that the origin gave last, however old it is.
pub fn last_answer(cache: &Cache, name: Name<'_>) -> Option<Arc<Record>> {
    remembered(cache, name, Demand::default())?.0.ok()
}

/// Notes that a client gets a named version of an object whose copy is this one. A later version is a sign of a change.
pub fn note_version(cache: &Cache, name: Name<'_>, copy: &Record, version: &Record) {
    let modified = |record: &Record| record.remote.as_ref()?.modified_ns;
    if !is_same(copy, version) && modified(version) > modified(copy) {
        cache.guard.signs().note(name.digest, cache.now());
    }
}

/// Drops the answer about a name, because it has turned out to be wrong.
pub fn forget(cache: &Cache, name: Name<'_>) {
    cache.answers.forget(name);
}

/// Whether a range that ends before byte `end` relies on an old size from a stored listing or a remembered answer.
pub fn is_misled(cache: &Cache, name: Name<'_>, end: u64, object: &Record) -> bool {
    end != object.size
        && name.version.is_none()
        && name.view.cache.metadata_ttl(name.bucket).is_some()
        && cache.sizes.misleads(name.digest, end, object.size, cache.now())
}

/// Acts on an event that says that the name has changed. If it is wrong, it costs one request to the origin.
pub async fn note_event<O: Owner>(owner: &O) -> Result<(), O::Error> {
    let (cache, name, demand) = owner.place();
    assert_eq!(demand.want, Want::Suspicious);
    name.view.ledger.writes.note(name.bucket, name.name, WriteOutcome::Unknown);
    migrate::note_seen(cache, name, None);
    cache.guard.note_change(name.digest);
    let writes = cache.guard.writes_of(name.digest);
    // A download is registered until its copy is there. So one of these two steps finds it.
    cache.guard.doubt_requests(name.bucket, name.name.as_str(), |other| {
        (other == name.name.as_str()).then_some(true)
    });
    let copy = owner.here().await;
    // A write that has begun meanwhile may have taken the copy, and stores it again if the origin refuses.
    if copy.is_some() || cache.guard.writes_of(name.digest) != writes {
        cache.guard.signs().note(name.digest, demand.came);
    }
    let Some(copy) = copy else { return Ok(()) };
    match judge(cache, name, demand, &copy) {
        Ok(_) => Ok(()),
        Err(due) => check(owner, &copy, due).await.map(drop),
    }
}

/// The remembered answer, the time of its request, and the time that this request needs.
fn remembered(cache: &Cache, name: Name<'_>, demand: Demand) -> Option<(Said, Moment, Need)> {
    let rule = Some(Rule::of(name)).filter(|rule| rule.answers_last.is_some())?;
    let (said, asked) = cache.answers.find(name, &Subject::new(name, cache.guard.writes_of(name.digest)))?;
    // The bytes of a named version cannot change while a program reads them.
    let need = rule.need_of_answer(demand, said.as_deref().ok().filter(|_| name.version.is_none()));
    let need = earliest_answer(cache, name, demand, need, asked);
    (asked >= cache.term_began(name)).then_some((said, asked, need))
}

fn earliest_answer(cache: &Cache, name: Name<'_>, demand: Demand, need: Need, known: Moment) -> Need {
    if cache.lacks_lease(name, demand.came) {
        return Need { unasked: demand.came, in_outage: demand.came };
    }
    let sign = cache.guard.signs().after(name.digest, known).unwrap_or(0);
    let earliest = if is_bypassed(name) { demand.came } else { sign.min(demand.came) };
    Need { unasked: need.unasked.max(earliest), ..need }
}

/// Awaits an answer. If the caller `can_do_without`, the result is `None` when the origin is down or slow.
async fn unless_down<O: Owner>(
    owner: &O,
    can_do_without: bool,
    asked: impl Future<Output = Said> + Unpin,
) -> Option<Said> {
    if !can_do_without {
        return Some(asked.await);
    }
    with_timeout(owner, asked).await.filter(|said| !said.as_ref().is_err_and(is_inconclusive))
}

/// Awaits a request to the origin. `None` if the origin is slow, or has failed a moment ago.
///
/// The caller pins the request, because each function that it passes through would hold another copy of its state.
pub async fn with_timeout<O: Owner, T>(owner: &O, asked: impl Future<Output = T> + Unpin) -> Option<T> {
    let (cache, name, _) = owner.place();
    if cache.outages.spares(name, cache.now()) {
        return None;
    }
    let said = owner.within(Duration::from_secs(CHECK_PATIENCE_SECONDS), asked).await;
    if said.is_none() {
        cache.outages.note_failure(name, cache.now());
    }
    said
}

/// Asks the origin for the metadata, and brings the copy on this target in line with the answer.
pub async fn ask<O: Owner>(owner: &O, copy: Option<&Record>) -> Said {
    let (cache, name, _) = owner.place();
    let question = Question::begin(cache, name, Arc::default());
    // Boxed: reads that need no request would hold the state of these futures too.
    let said = Box::pin(owner.ask(copy)).await;
    question.remember(cache, name, copy, &said);
    Box::pin(question.settle(owner, &said)).await;
    said
}

/// A request to the origin about an object. Hold it until its bytes are committed, if they are.
pub struct Question {
    guarded: GuardedDownload,
    subject: Option<Subject>,
}

impl Question {
    /// Call this before the request. `outdated` is set when new readers must not share the request any more.
    pub fn begin(cache: &Cache, name: Name<'_>, outdated: Arc<AtomicBool>) -> Self {
        // The term must not seem to begin after this request.
        cache.term_began(name);
        let subject =
            Rule::of(name).answers_last.map(|_| Subject::new(name, cache.guard.writes_of(name.digest)));
        Self { subject, guarded: cache.guard.download(name.bucket, name.name, outdated) }
    }

    /// When the request began. A copy must have this [stamp](version::stamp).
    pub fn asked(&self) -> Moment {
        self.guarded.asked()
    }

    /// The permission to commit the object as the copy. `None` if a write of the name has overlapped with the request.
    pub fn keep(&self) -> Option<KeepPermit> {
        self.guarded.keep()
    }

    /// Notes the version of a copy that stands for the origin's answer.
    pub(crate) fn saw(&self, copy: &Record) {
        self.guarded.saw(version::id(Some(copy)));
    }

    /// Notes the answer to a request for bytes. Call this before any reader gets it. `known` is the version that the
    /// owner had before, if any.
    pub fn answered(&self, cache: &Cache, name: Name<'_>, known: Option<&Record>, said: &Said) {
        if said.is_ok() && known.is_none() && matches!(Rule::of(name).age, Age::Max(1..)) {
            cache.spans.note_download(name, self.asked());
        }
        match said {
            Err(_) => self.remember(cache, name, known, said),
            // The metadata of a named version stays true.
            Ok(_) if name.version.is_some() || self.subject.is_none() => self.note(cache, name, known, said),
            Ok(_) => {
                self.note(cache, name, known, said);
                cache.answers.forget(name);
            }
        }
    }

    fn remember(&self, cache: &Cache, name: Name<'_>, known: Option<&Record>, said: &Said) {
        self.note(cache, name, known, said);
        let Some(subject) = &self.subject else { return };
        let is_lasting = name.version.is_some_and(|version| version != weir_types::NULL_VERSION);
        match said {
            Err(error) if is_inconclusive(error) => {}
            Err(error) if !is_absent(error) || is_lasting => cache.answers.forget(name),
            _ if self.keep().is_some() => {
                cache.answers.keep(name, subject.clone(), self.asked(), said.clone())
            }
            _ => cache.answers.forget(name),
        }
    }

    fn note(&self, cache: &Cache, name: Name<'_>, known: Option<&Record>, said: &Said) {
        match said {
            Err(error) if error.is_local() => return,
            Err(error) if error.class().is_outage() => return cache.outages.note_failure(name, cache.now()),
            _ => cache.outages.note_answer(name, cache.now()),
        }
        if let Some(there) = version_in(said) {
            migrate::note_seen(cache, name, Some(version::id(there)));
        }
        let Some(there) = version_in(said).filter(|_| name.version.is_none()) else { return };
        self.guarded.saw(version::id(there));
        let is_known = known.zip(there).is_some_and(|(known, there)| is_same(known, there));
        if is_known {
            cache.answers.confirmed.confirm(name.digest, version::id(there), self.asked());
        } else if Rule::of(name).stores_listings && !injected(Bug::ReadUnlogged) {
            let etag = |there: &Record| there.remote.as_ref().and_then(|remote| remote.etag.clone());
            let seen = WriteOutcome::Seen(there.map(|there| (there.size, etag(there))));
            name.view.ledger.writes.note(name.bucket, name.name, seen);
        }
    }

    /// Brings the copy on this target in line with the answer. The leader of a download needs no such call, because no other
    /// copy can appear beside it.
    pub async fn settle<O: Owner>(&self, owner: &O, said: &Said) {
        let (cache, name, demand) = owner.place();
        let Some(there) = version_in(said).filter(|_| name.version.is_none()) else { return };
        let (Some(copy), rule) = (owner.here().await, Rule::of(name)) else { return };
        if let Some(there) = there.filter(|there| is_same(&copy, there)) {
            let is_long = matches!(rule.age, Age::Max(age) if age >= RECORDED_AGE_SECONDS_MIN * SECOND && owner.is_worth_a_stamp(&copy, age));
            let is_recent =
                self.asked() < version::stamp_of(&copy).saturating_add(RECORDED_AGE_SECONDS_MIN * SECOND / 2);
            let outdated_until = Rule::of_read(name, demand.want).outdated_until;
            let was_outdated = version::stamp_of(&copy) < outdated_until && outdated_until <= self.asked();
            let stamp = (is_long && !is_recent || was_outdated).then_some(self.asked());
            return owner.amend(&copy, there, stamp).await;
        }
        // As in AIS, such a request leaves a copy whose object is gone. With a greatest age, the next read removes it.
        let stays =
            there.is_none() && !rule.synchronizes && (rule.follows_origin || demand.want >= Want::Latest);
        if stays && rule.age == Age::Unlimited && rule.outdated_until == 0 {
            return;
        }
        // Only the origin knows which of two overlapping requests saw the later version.
        let is_later = version::stamp_of(&copy) > self.asked() && version::stamp_of(&copy) <= cache.now();
        if stays || is_later || owner.remove(&copy).await.is_err() {
            cache.guard.signs().note(name.digest, cache.now());
        }
    }
}

/// The object that an answer shows, or `Some(None)` if it shows that there is none.
fn version_in(said: &Said) -> Option<Option<&Record>> {
    match said {
        Ok(there) => Some(Some(there)),
        Err(error) => matches!(error.class(), Class::Absent(_)).then_some(None),
    }
}

pub(crate) fn is_absent(error: &FlightError) -> bool {
    matches!(error.class(), Class::Absent(Absent::Object(_)))
}

/// Whether an error says nothing about the object. A refusal does: S3 hides from some keys that an object is gone.
fn is_inconclusive(error: &FlightError) -> bool {
    error.is_local() || error.class().is_outage()
}

#[cfg(test)]
mod tests;
