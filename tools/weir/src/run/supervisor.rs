//! Starts the cache, the proxy and the program, and stands in for the program as `env` or `time` would.

use std::ffi::OsStr;
use std::io::{self, PipeWriter, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::prctl::set_name;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::Signal;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use weir_origin::AwsSettings;

use super::bundles::Bundles;
use super::group::{self, Group};
use super::keeper::Setup;
use super::link::Link;
use super::plan::{End, Mode, Plan};
use super::proxy::Proxy;
use super::variables::{self, Variables};
use super::{RunArgs, keeper, mounts, own_process, ports, program, say, source};
use crate::error::ToolError;

pub(super) fn run(
    RunArgs { rules, mount, prefetch, settings, direct, program: words }: RunArgs,
    is_quiet: bool,
) -> Result<(), ToolError> {
    let failed = |error: io::Error| ToolError::Node(format!("cannot supervise the program: {error}"));
    variables::leave_outer_run().map_err(failed)?;
    if direct {
        program::exec(&words);
    }
    _ = set_name(keeper::SUPERVISOR_NAME);
    mounts::expect_sources(&mount, rules.immutable.iter().chain(&prefetch))?;
    let directories =
        source::directories(mount.iter().map(|flag| &flag.source), rules.immutable.iter().chain(&prefetch));
    let rules = rules.rules(&directories)?;
    let mounts = mounts::wanted(&mount, &rules)?;
    let prefetches = Vec::from_iter(
        prefetch.iter().flat_map(|source| source.uris(&directories)).map(|uri| uri.to_string()),
    );
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let group = Group::find(&settings, &variable, group::is_slurm_task())?;
    // The program may be in a mount.
    words.first().filter(|_| mounts.is_empty()).into_iter().for_each(|name| program::expect(name));
    if group.is_none() && settings.hosts.is_none() {
        group::advice(&words).into_iter().for_each(say);
    }
    let (aws, (listener, _reserved)) = (AwsSettings::load(), ports::listen_on_loopback().map_err(failed)?);
    let (port, origin, identity) =
        (listener.local_addr().map_err(failed)?.port(), aws.endpoint.clone(), identity(&aws, &variable));
    let mut plan =
        Plan { mode: Mode::Pooled, settings, rules, directories, group, origin, identity, is_quiet };
    let link = Arc::new(Link::new(listener, aws.clone()));
    let cache = link.start(&mut plan, &say);
    let setup = Setup {
        endpoint: cache.as_ref().map(|_| format!("http://{}:{port}", Ipv4Addr::LOCALHOST)),
        is_caching: plan.mode != Mode::Uncached,
        mounts,
        prefetches: if cache.as_ref().is_some_and(|cache| cache.leads) { prefetches } else { Vec::new() },
    };

    let caught = keeper::caught();
    let signals = caught.thread_block().and_then(|()| SignalFd::with_flags(&caught, SfdFlags::SFD_CLOEXEC));
    let signals = signals.map_err(|error| failed(error.into()))?;
    let (mut changes, mut bundles) = (Variables::default(), Bundles::default());
    let proxy = setup.endpoint.as_ref().and_then(|endpoint| {
        changes.name_cache(endpoint);
        let started = Proxy::start(&aws, plan.rules.clone(), port);
        started
            .inspect_err(|error| say(&format!("warning: {error}. The program uses the origin directly")))
            .ok()
    });
    if let Some((proxy, _)) = proxy.as_ref().filter(|_| plan.mode != Mode::Uncached)
        && let Err(why) = changes.name_proxy(proxy, &aws, &mut bundles)
    {
        say(&format!("warning: {why}. The program uses the origin directly"));
    }

    let (reported, report) = io::pipe().map_err(failed)?;
    fcntl(&reported, FcntlArg::F_SETFD(FdFlag::empty())).map_err(|error| failed(error.into()))?;
    let mut command = own_process("keeper").map_err(failed)?;
    command.arg0(OsStr::from_bytes(keeper::NAME.to_bytes()));
    command
        .arg(reported.as_raw_fd().to_string())
        .arg(serde_json::json!(setup).to_string())
        .arg("--")
        .args(words);
    changes.apply(&mut command, plan.group.as_ref());
    let mut child = command.spawn().map_err(failed)?;
    drop(reported);
    // The proxy has two descriptors for each connection of all the program's processes, which keep their own limit.
    _ = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, most)| setrlimit(Resource::RLIMIT_NOFILE, most, most));

    let was_signalled = Arc::new(AtomicBool::new(false));
    let (hurried, noted) = (link.clone(), was_signalled.clone());
    thread::spawn(move || report_signals(&signals, report, &hurried, &noted));
    let proxy = proxy.as_ref().map(|(proxy, _)| proxy);
    let wait = || {
        let status = child.wait();
        // The launcher must learn of a failure at once, so that it can end the other hosts' programs.
        let is_well =
            status.as_ref().is_ok_and(|status| status.success()) && !was_signalled.load(Ordering::Relaxed);
        link.end(End {
            waits_for_others: is_well,
            written: proxy.map(|proxy| proxy.finish()).unwrap_or_default(),
        });
        status
    };
    let status = thread::scope(|scope| {
        let waiting = scope.spawn(wait);
        if let Some(cache) = cache {
            link.keep(cache, plan, &|serves| proxy.iter().for_each(|proxy| proxy.note_cache(serves)));
        }
        waiting.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    drop(bundles);
    program::exit_like(status.map_err(failed)?)
}

/// A text that differs between runs whose caches sign as different identities. Each host may have its own temporary key.
fn identity(aws: &AwsSettings, variable: &dyn Fn(&str) -> Option<String>) -> String {
    let key = variable("AWS_ACCESS_KEY_ID").filter(|_| variable("AWS_SESSION_TOKEN").is_none());
    let profile = variable("AWS_DEFAULT_PROFILE").or_else(|| variable("AWS_PROFILE"));
    format!("{} {key:?} {profile:?} {:?} {:?}", aws.endpoint, aws.role, variable("HF_ENDPOINT"))
}

/// Tells the keeper of each signal. After the program's end, a signal stops the cache at once.
fn report_signals(signals: &SignalFd, mut keeper: PipeWriter, cache: &Link, was_signalled: &AtomicBool) {
    loop {
        let Ok(Some(info)) = signals.read_signal() else { continue };
        let Ok(signal) = Signal::try_from(info.ssi_signo.cast_signed()) else { continue };
        if matches!(signal, Signal::SIGINT | Signal::SIGTERM | Signal::SIGHUP | Signal::SIGQUIT) {
            was_signalled.store(true, Ordering::Relaxed);
            cache.hurry();
        }
        if signal != Signal::SIGCHLD && info.ssi_pid != process::id() {
            drop(keeper.write_all(&[signal as u8]));
        }
    }
}
