//! Starts the cache's process, and another one whenever it ends before the program.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdin, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::cache::{self, End, Mode, Plan};
use super::{own_process, say};

/// How long a cache may take to start, beyond its wait for other hosts.
const START_MAX: Duration = Duration::from_secs(20);
/// The pause before a restart grows by a second with each cache that has lived shorter than this, up to this.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How many restarts are worth a warning.
const WARNINGS_MAX: usize = 5;

/// The supervisor's link to the present cache.
#[derive(Default)]
pub(super) struct Link {
    state: Mutex<State>,
    has_ended: Condvar,
}

#[derive(Default)]
struct State {
    orders: Option<ChildStdin>,
    end: Option<End>,
}

impl Link {
    /// Lets the cache print its summary and stop.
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

    /// Returns when the last cache has ended.
    pub(super) fn keep(&self, first: Child, mut plan: Plan, started: &dyn Fn()) {
        let (mut cache, mut pause) = (Some(first), Duration::ZERO);
        for restarts in 0.. {
            let began = Instant::now();
            let status = cache.and_then(|mut cache| {
                started();
                let mut state = self.state.lock();
                state.orders = cache.stdin.take();
                state.tell();
                drop(state);
                cache.wait().ok()
            });
            pause = if began.elapsed() < PAUSE_MAX { pause } else { Duration::ZERO };
            let mut state = self.state.lock();
            self.has_ended.wait_while_for(&mut state, |state| state.end.is_none(), pause);
            if state.end.is_some() {
                return;
            }
            drop(state);
            pause = PAUSE_MAX.min(pause + Duration::from_secs(1));
            let warn = |text: &str| {
                if restarts < WARNINGS_MAX {
                    say(text);
                }
            };
            match status {
                Some(status) if status.code() == Some(cache::DELETED) => {
                    warn("warning: the cache's directory was deleted")
                }
                Some(status) => warn(&format!("warning: the cache has ended ({status})")),
                None => {}
            }
            plan.mode = Mode::Alone;
            cache = start(&mut plan, &warn);
        }
    }
}

impl State {
    fn tell(&mut self) {
        if let (Some(to), Some(end)) = (&mut self.orders, &self.end) {
            drop(writeln!(to, "{}", serde_json::json!(end)));
        }
    }
}

/// Tries the plan's mode and the simpler ones, and warns once if that mode has failed. `None` if all have.
pub(super) fn start(plan: &mut Plan, warn: &dyn Fn(&str)) -> Option<Child> {
    let modes = [Mode::Pooled, Mode::Alone, Mode::Uncached].into_iter();
    let (first, is_pooled, mut why) = (plan.mode, plan.group.is_some(), None);
    for mode in modes.filter(|mode| *mode >= first && (is_pooled || *mode != Mode::Pooled)) {
        plan.mode = mode;
        match spawn(plan) {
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

fn spawn(plan: &Plan) -> Result<Child, String> {
    let failed = |error: io::Error| format!("the cache does not start: {error}");
    let mut command = own_process("cache").map_err(failed)?;
    command.arg(serde_json::to_string(plan).map_err(|error| failed(error.into()))?);
    command.envs(plan.ca_bundle.iter().map(|file| ("AWS_CA_BUNDLE", file)));
    // In a group of its own, it outlasts the signals that make the program save a checkpoint.
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut cache = command.spawn().map_err(failed)?;
    let (output, (tell, told)) = (cache.stdout.take(), mpsc::channel());
    let reader =
        thread::spawn(move || tell.send(output.and_then(|from| BufReader::new(from).lines().next())));
    let time_max = START_MAX + if plan.mode == Mode::Pooled { plan.settings.wait } else { Duration::ZERO };
    let why = match told.recv_timeout(time_max) {
        Ok(Some(Ok(line))) if line == cache::READY => {
            // No thread may remain that does not block the signals.
            drop(reader.join());
            return Ok(cache);
        }
        Ok(Some(Ok(line))) => line,
        Ok(_) => "the cache has crashed while it started".into(),
        Err(_) => format!("the cache has not started within {} s", time_max.as_secs()),
    };
    drop((cache.kill(), cache.wait(), reader.join()));
    Err(why)
}
