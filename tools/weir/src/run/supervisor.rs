//! Starts the cache and the program, and stands in for the program as `env` or `time` would.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{self, Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::Pid;
use weir_node::{OriginConfig, ca_bundle_of_aws_tools};

use super::cache::{self, Mode, Plan};
use super::group::Group;
use super::{RunArgs, ports, program, say, variables};
use crate::error::ToolError;

/// How long a cache may take to start, beyond its wait for other hosts.
const START_MAX: Duration = Duration::from_secs(20);
/// How often a cache that has crashed is started again.
const RESTARTS_MAX: usize = 5;
/// The terminal stops and continues the whole process group, so these keep their default actions.
const JOB_CONTROL: [Signal; 4] = [Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU, Signal::SIGCONT];

pub(super) fn run(RunArgs { settings, program: words }: RunArgs, is_quiet: bool) -> Result<(), ToolError> {
    settings.rules.validate()?;
    let group = Group::find(&settings, &|name| std::env::var(name).ok().filter(|value| !value.is_empty()))?;
    words.first().into_iter().for_each(|name| program::expect(name));
    let (reserved, id) = (ports::reserve_loopback(), format!("{:032x}", rand::random::<u128>()));
    let port = reserved.as_ref().map_or(0, |reserved| reserved.address.port());
    // Within another run, the origin is that run's port, which differs each time.
    let origin = std::env::var_os(program::MARK)
        .map_or_else(|| OriginConfig::of_aws_tools().endpoint, |_| String::new());
    let mut plan = Plan { mode: Mode::Pooled, settings, group, origin, port, id, is_quiet };
    let mut cache = reserved
        .as_ref()
        .inspect_err(|error| say(&format!("warning: no port for the cache: {error}")))
        .ok()
        .and_then(|_| start_cache(&mut plan));

    let failed = |error: io::Error| ToolError::Node(format!("cannot supervise the program: {error}"));
    let mut caught = SigSet::all();
    JOB_CONTROL.into_iter().for_each(|signal| caught.remove(signal));
    let signals = caught.thread_block().and_then(|()| SignalFd::with_flags(&caught, SfdFlags::SFD_CLOEXEC));
    let signals = signals.map_err(|error| failed(error.into()))?;
    let mut command = own_process("program").map_err(failed)?;
    command.arg(process::id().to_string()).arg("--").args(words).env(program::MARK, &plan.id);
    if cache.is_some() {
        variables::set(&mut command, port);
    }
    let mut child = command.spawn().map_err(failed)?;

    let (mut restarts, mut was_signalled) = (0..RESTARTS_MAX, false);
    let status = loop {
        if let Some(status) = child.try_wait().map_err(failed)? {
            break status;
        }
        if let Some(status) = cache.as_mut().and_then(|cache| cache.try_wait().ok()?) {
            match status.code() {
                Some(cache::DELETED) => say("warning: the cache's directory was deleted"),
                _ => say(&format!("warning: the cache has ended ({status})")),
            }
            plan.mode = plan.mode.max(Mode::Alone);
            cache = restarts.next().and_then(|_| start_cache(&mut plan));
        }
        let Some((signal, is_sent)) = next_signal(&signals) else { continue };
        was_signalled |= ends_a_job(signal);
        if is_sent {
            _ = kill(pid_of(&child), signal);
        }
    };
    program::end_leftovers(&plan.id);
    if let Some(cache) = cache {
        // The launcher must learn of a failure at once, so that it can end the other hosts' programs.
        end_cache(cache, status.success() && !was_signalled, &signals);
    }
    exit_like(status)
}

/// The next signal, and whether only this process has got it. The terminal signals the program too.
fn next_signal(signals: &SignalFd) -> Option<(Signal, bool)> {
    let info = signals.read_signal().ok()??;
    let signal = Signal::try_from(info.ssi_signo.cast_signed()).ok()?;
    // The kernel tells only the leader of a session that its terminal is gone.
    let is_hangup = signal == Signal::SIGHUP && nix::unistd::getsid(None) == Ok(Pid::this());
    Some((signal, info.ssi_code <= 0 && info.ssi_pid != process::id() || is_hangup))
}

fn ends_a_job(signal: Signal) -> bool {
    matches!(signal, Signal::SIGINT | Signal::SIGTERM | Signal::SIGHUP | Signal::SIGQUIT)
}

/// Tries the plan's mode and the simpler ones, and warns once if that mode has failed. `None` if all have.
fn start_cache(plan: &mut Plan) -> Option<Child> {
    let modes = [Mode::Pooled, Mode::Alone, Mode::Uncached].into_iter();
    let (first, is_pooled, mut why) = (plan.mode, plan.group.is_some(), None);
    for mode in modes.filter(|mode| *mode >= first && (is_pooled || *mode != Mode::Pooled)) {
        plan.mode = mode;
        match spawn_cache(plan) {
            Ok(cache) => {
                let instead = match mode {
                    Mode::Uncached => "The program runs without a cache",
                    _ => "This host caches alone",
                };
                why.into_iter().for_each(|why| say(&format!("warning: {why}. {instead}")));
                return Some(cache);
            }
            Err(_) if mode == Mode::Uncached && why.is_some() => {}
            Err(error) => why = Some(error),
        }
    }
    say(&format!("warning: {}. The program uses the origin directly", why.unwrap_or_default()));
    None
}

fn spawn_cache(plan: &Plan) -> Result<Child, String> {
    let failed = |error: io::Error| format!("the cache does not start: {error}");
    let mut command = own_process("cache").map_err(failed)?;
    command.arg(serde_json::to_string(plan).map_err(|error| failed(error.into()))?);
    command.envs(ca_bundle_of_aws_tools().map(|file| ("AWS_CA_BUNDLE", file)));
    // In a group of its own, it outlasts the signals that make the program save a checkpoint.
    command.process_group(0).env_remove(program::MARK).stdin(Stdio::piped()).stdout(Stdio::piped());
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

/// Lets the cache print its summary and stop. A signal cuts its wait for the other hosts short.
fn end_cache(mut cache: Child, waits_for_others: bool, signals: &SignalFd) {
    let order = |word: &str, cache: &mut Child| cache.stdin.as_mut().map(|to| writeln!(to, "{word}"));
    order(if waits_for_others { cache::END_WITH_OTHERS } else { cache::END }, &mut cache);
    while let Ok(None) = cache.try_wait() {
        if next_signal(signals).is_some_and(|(signal, _)| ends_a_job(signal)) {
            order(cache::END, &mut cache);
        }
    }
}

fn exit_like(status: ExitStatus) -> ! {
    let Some(number) = status.signal() else { process::exit(status.code().unwrap_or(1)) };
    // A shell ends its loop only if a child has died of the signal. The program has left its own core dump.
    _ = setrlimit(Resource::RLIMIT_CORE, 0, 0);
    // The first process of a container cannot kill itself.
    if process::id() != 1 {
        drop(signal_hook::low_level::emulate_default_handler(number));
    }
    process::exit(128 + number)
}

fn own_process(kind: &str) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["run-process", kind]);
    Ok(command)
}

fn pid_of(child: &Child) -> Pid {
    Pid::from_raw(child.id().cast_signed())
}
