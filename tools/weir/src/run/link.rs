//! Attaches a run to the cache's process, and starts that if there is none. It attaches again whenever the process ends before the program,
//! as when Slurm kills the job that has started it.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use weir_origin::AwsSettings;

use super::disk::{Disk, Found, Slots, at, cache_home};
use super::fingerprint::{self, Identities};
use super::plan::{self, End, Mode, Plan, Told};
use super::slot::{Record, Slot, now_ns};
use super::{own_process, say};

/// How long a cache may take to start, beyond its wait for other hosts. A run waits as long for a slot that is about to become free.
const START_MAX: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(10);
/// The pause before a restart grows by a second with each cache that has lived shorter than this, up to this.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How many restarts are worth a warning.
const WARNINGS_MAX: usize = 5;
/// Most caches of one user and origin on one disk at the same time.
const SLOTS_MAX: usize = 256;

/// The supervisor's link to the present cache.
pub(super) struct Link {
    /// The run's port. Its connections wait here while no cache accepts them.
    port: TcpListener,
    aws: AwsSettings,
    state: Mutex<State>,
    has_ended: Condvar,
}

#[derive(Default)]
struct State {
    orders: Option<UnixStream>,
    end: Option<End>,
    /// The caches that this run has started. They may outlive it.
    children: Vec<Child>,
}

/// A connection to a cache that serves the run.
pub(super) struct Attached {
    stream: UnixStream,
    slot: PathBuf,
    pub(super) leads: bool,
}

impl Link {
    pub(super) fn new(port: TcpListener, aws: AwsSettings) -> Self {
        Self { port, aws, state: Mutex::default(), has_ended: Condvar::new() }
    }

    /// Lets the cache send the run's summary, and stop if it has no other run.
    pub(super) fn end(&self, end: End) {
        let mut state = self.state.lock();
        state.end = Some(end);
        state.tell();
        self.has_ended.notify_all();
    }

    /// Cuts the cache's wait for the other hosts short, if that has begun.
    pub(super) fn hurry(&self) {
        self.state.lock().tell();
    }

    /// Returns when the run has left its last cache. `serves` learns whether there is one.
    pub(super) fn keep(&self, first: Attached, mut plan: Plan, serves: &dyn Fn(bool)) {
        let (mut cache, mut pause) = (Some(first), Duration::ZERO);
        for restarts in 0.. {
            let began = Instant::now();
            let left = cache.map(|cache| {
                serves(true);
                self.follow(&cache.stream);
                serves(false);
                cache.slot
            });
            pause = if began.elapsed() < PAUSE_MAX { pause } else { Duration::ZERO };
            let mut state = self.state.lock();
            self.has_ended.wait_while_for(&mut state, |state| state.end.is_none(), pause);
            if state.end.is_some() {
                return;
            }
            state.children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
            drop(state);
            pause = PAUSE_MAX.min(pause + Duration::from_secs(1));
            let warn = |text: &str| {
                if restarts < WARNINGS_MAX {
                    say(text);
                }
            };
            match left {
                Some(slot) if Slot::has_objects(&slot) => {
                    warn("warning: the cache has ended, and starts again")
                }
                Some(_) => warn("warning: the cache's directory was deleted"),
                None => {}
            }
            plan.mode = Mode::Alone;
            cache = self.start(&mut plan, &warn);
        }
    }

    /// Prints the cache's lines until it closes the connection.
    fn follow(&self, stream: &UnixStream) {
        let mut state = self.state.lock();
        state.orders = stream.try_clone().ok();
        state.tell();
        drop(state);
        while let Ok(Told::Say(line)) = plan::receive(stream) {
            say(&line);
        }
        self.state.lock().orders = None;
    }

    /// Tries the plan's mode and the simpler ones, and warns once if that mode has failed. `None` if all have.
    pub(super) fn start(&self, plan: &mut Plan, warn: &dyn Fn(&str)) -> Option<Attached> {
        let modes = [Mode::Pooled, Mode::Alone, Mode::Uncached].into_iter();
        let (first, is_pooled, mut why) = (plan.mode, plan.group.is_some(), None);
        for mode in modes.filter(|mode| *mode >= first && (is_pooled || *mode != Mode::Pooled)) {
            plan.mode = mode;
            match self.attach(plan) {
                Ok(cache) => {
                    let instead = match mode {
                        Mode::Uncached => "The program runs without a cache",
                        _ => "This host caches alone",
                    };
                    why.into_iter().for_each(|why| warn(&format!("warning: {why}. {instead}")));
                    return Some(cache);
                }
                Err(_) if mode == Mode::Uncached && why.is_some() => {}
                Err(error) => why = Some(error),
            }
        }
        warn(&format!("warning: {}. The program uses the origin directly", why.unwrap_or_default()));
        None
    }

    fn attach(&self, plan: &Plan) -> Result<Attached, String> {
        let disk = match plan.mode {
            Mode::Uncached => Disk::temporary(),
            _ => Disk::open(&plan.settings.disk.clone().map_or_else(cache_home, Ok)?),
        }?;
        let (identities, origin) = (Identities::of_process(), Slot::hash(&plan.origin));
        let admits = fingerprint::of_process(plan, &self.aws, &identities);
        let (patience, mut unfit) = (Instant::now() + START_MAX, Vec::new());
        loop {
            let mut slots = disk.slots()?;
            slots.all.retain(|found| Slot::origin_of(&found.dir) == Some(&origin));
            let is_patient = Instant::now() < patience;
            let mut busy =
                slots.all.iter().filter(|found| found.idle.is_none() && !unfit.contains(&found.dir));
            if let Some(found) = busy.clone().find(|found| found.record.admits == admits && is_patient) {
                let (slot, pid) = (found.dir.clone(), found.record.pid);
                drop(slots);
                if !plan.directories.iter().all(|directory| is_same_for(pid, directory))
                    && Slot::connect(&slot).is_ok()
                {
                    unfit.push(slot);
                    continue;
                }
                match Slot::connect(&slot).and_then(|stream| self.greet(stream, &slot, plan)) {
                    Ok(Some(cache)) => return cache,
                    Ok(None) => unfit.push(slot),
                    // The process is about to end.
                    Err(_) => {}
                }
            } else if is_patient && busy.any(is_ending) {
                drop(slots);
            } else {
                let (slot, before) = choose(&disk, &mut slots, plan, &identities)?;
                let (stream, pid) = self.spawn(&slot, next_record(before, plan, identities, admits))?;
                let dir = slot.dir.clone();
                drop((slot, slots));
                let greeted = self.greet(stream, &dir, plan).ok().flatten();
                return greeted
                    .unwrap_or(Err("the cache has crashed while it started".into()))
                    .inspect_err(|_| self.kill(pid));
            }
            std::thread::sleep(POLL);
        }
    }

    /// Starts a cache, whose first connection is the returned one. It inherits the slot's lock and socket.
    fn spawn(&self, slot: &Slot, record: Record) -> Result<(UnixStream, u32), String> {
        slot.write(&record)?;
        let (listener, log) = (slot.listen()?, File::create(slot.log()).map_err(at(&slot.log()))?);
        let start = || {
            let (stream, mut command) = (Slot::connect(&slot.dir)?, own_process("cache")?);
            command.arg(&slot.dir).envs(self.aws.ca_bundle.iter().map(|file| ("AWS_CA_BUNDLE", file)));
            Ok((
                stream,
                command.stdin(OwnedFd::from(listener)).stdout(slot.lock.try_clone()?).stderr(log).spawn()?,
            ))
        };
        let (stream, child) =
            start().map_err(|error: io::Error| format!("the cache does not start: {error}"))?;
        let pid = child.id();
        self.state.lock().children.push(child);
        slot.write(&Record { pid, ..record }).map(|()| (stream, pid))
    }

    fn kill(&self, pid: u32) {
        let mut state = self.state.lock();
        state
            .children
            .extract_if(.., |child| child.id() == pid)
            .for_each(|mut child| drop((child.kill(), child.wait())));
    }

    /// Sends the port and the plan, and waits for the answer. `None` if the cache is full.
    fn greet(
        &self,
        stream: UnixStream,
        slot: &Path,
        plan: &Plan,
    ) -> io::Result<Option<Result<Attached, String>>> {
        let time_max = START_MAX + plan.pool().map_or(Duration::ZERO, |_| plan.settings.wait);
        weir_node::send_with_file(&stream, b" ", &self.port)?;
        plan::send(&stream, plan)?;
        stream.set_read_timeout(Some(time_max))?;
        loop {
            let answer = match plan::receive(&stream) {
                Ok(Told::Say(line)) => {
                    say(&line);
                    continue;
                }
                Ok(Told::Ready { leads }) => stream
                    .set_read_timeout(None)
                    .map(|()| Ok(Attached { stream, slot: slot.into(), leads }))?,
                Ok(Told::Full) => return Ok(None),
                Ok(Told::Failed(why)) => Err(why),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    Err(format!("the cache has not responded within {} s", time_max.as_secs()))
                }
                Err(error) => return Err(error),
            };
            return Ok(Some(answer));
        }
    }
}

impl State {
    fn tell(&self) {
        if let (Some(to), Some(end)) = (&self.orders, &self.end) {
            drop(plan::send(to, end));
        }
    }
}

/// Whether a busy slot will soon be free, with its objects. A run of 0.6.0 writes no record.
fn is_ending(found: &Found) -> bool {
    found.record.admits.is_empty() && !found.record.origin.is_empty() && Slot::has_objects(&found.dir)
}

/// Whether a path leads another process to the same directory. Each container and some jobs of Slurm have their own mounts.
fn is_same_for(pid: u32, directory: &Path) -> bool {
    let mounts = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
    let id = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    mounts(&pid.to_string()) == mounts("self")
        || id(Path::new(&format!("/proc/{pid}/root{}", directory.display()))) == id(directory)
}

/// Takes the idle slot that most likely has the run's objects, or else a new one. `slots` has only those of its origin.
fn choose(
    disk: &Disk,
    slots: &mut Slots,
    plan: &Plan,
    identities: &Identities,
) -> Result<(Slot, Record), String> {
    let fit = |Found { record, .. }: &Found| {
        (record.identities == *identities, record.is_pooled == plan.pool().is_some(), record.used)
    };
    let best = slots.all.iter_mut().filter(|found| found.idle.is_some()).max_by_key(|found| fit(found));
    if let Some((slot, record)) = best.and_then(|found| Some((found.idle.take()?, found.record.clone()))) {
        let has_objects = Slot::has_objects(&slot.dir);
        return Ok((slot, if has_objects { record } else { Record::default() }));
    }
    let mut dirs =
        (0..SLOTS_MAX).map(|number| disk.dir.join(format!("{}-{number}", Slot::hash(&plan.origin))));
    let full = || format!("{SLOTS_MAX} other caches are using {}", disk.dir.display());
    let dir = dirs.find(|dir| slots.all.iter().all(|found| found.dir != *dir)).ok_or_else(full)?;
    fs::create_dir(&dir).map_err(at(&dir))?;
    Ok((Slot::take(&dir).ok_or_else(full)?, Record::default()))
}

/// The record for a new process. No object of a new slot is older than its trust.
fn next_record(before: Record, plan: &Plan, identities: Identities, admits: String) -> Record {
    let now = now_ns();
    let keeps_trust = |kind: usize| before.identities.0[kind] == identities.0[kind];
    Record {
        trusted_since: std::array::from_fn(
            |kind| if keeps_trust(kind) { before.trusted_since[kind] } else { now },
        ),
        origin: plan.origin.clone(),
        identities,
        is_pooled: plan.pool().is_some(),
        last_use: now,
        admits,
        size_flag: None,
        claim: before.used,
        port: 0,
        ..before
    }
}
