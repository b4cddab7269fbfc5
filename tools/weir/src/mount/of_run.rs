//! The read-only mounts of `weir run`. Their processes are children of the run's keeper, and heed no signal but its death.

use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;

use nix::sys::prctl::{set_name, set_pdeathsig};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::{Pid, getgid, getppid, getuid};
use weir_mount::Attached;
use weir_types::OriginKind;

use super::plan::Plan;
use super::processes::{self, Role};
use super::{MEMORY, TTL, duration, memory, revision};
use crate::error::ToolError;
use crate::uri::Uri;

/// The signal for the keeper's death. No launcher sends it.
const ORPHANED: Signal = Signal::SIGPWR;

/// A mount whose source can be read.
pub(crate) struct Checked(Plan);

impl Checked {
    pub(crate) fn new(source: &str, endpoint: &str, is_immutable: bool) -> Result<Self, ToolError> {
        let source: Uri = source.parse().map_err(ToolError::Usage)?;
        let mut plan = Plan {
            source: source.to_string().trim_end_matches('/').into(),
            dir: PathBuf::new(),
            device: String::new(),
            program: std::env::current_exe().map_err(ToolError::file("/proc/self/exe"))?,
            endpoint: Some(endpoint.into()),
            token: None,
            credentials: None,
            socket: None,
            staging: None,
            lifetime: (!is_immutable).then(|| duration(TTL).expect("the default is valid")),
            memory_bytes: memory(MEMORY).expect("the default is valid"),
            owner: (getuid().as_raw(), getgid().as_raw()),
            // A mount has one mode. This one lets scripts run, and makes no copy of a private file public.
            file_mode: if source.bucket.origin_kind() == Some(OriginKind::Directory) { 0o700 } else { 0o644 },
            checks_modes: false,
        };
        revision::pin(&mut plan)?;
        weir_mount::check(&plan.settings()?)?
            .iter()
            .for_each(|note| crate::run::say(&format!("warning: {source}: {note}")));
        Ok(Self(plan))
    }

    /// Returns when the mount answers. The keeper reaps its processes. In a namespace of its own, a run hides the mount of an
    /// enclosing one.
    pub(crate) fn attach(self, dir: PathBuf, is_private: bool) -> Result<Attached, ToolError> {
        let attach = if is_private { weir_mount::attach_over } else { weir_mount::attach };
        let (state, (device, attached)) =
            (weir_mount::new_state()?, attach(&self.0.source, &dir, false, &[])?);
        let plan = Plan { dir, device: attached.device.clone(), ..self.0 };
        let mut command = plan.command(Role::OfRun);
        command.env("WEIR_LOG", std::env::var_os("WEIR_LOG").unwrap_or("warn".into())).process_group(0);
        let started = command.stdin(device).stdout(state).spawn().map_err(ToolError::file(&plan.program));
        // Without this process's copy of the device, the wait fails if the supervisor gives up.
        drop(command);
        started.and_then(|_| Ok(attached.wait()?)).inspect_err(|_| drop(attached.detach()))?;
        Ok(attached)
    }
}

/// Slurm signals every process of a job, and the program may still read afterwards. So the workers inherit a mask that blocks all signals.
pub(super) fn supervise(plan: &Plan, device: File, state: File) -> Result<(), ToolError> {
    let (mut blocked, keeper, attached) = (SigSet::all(), getppid(), plan.attached());
    blocked.remove(Signal::SIGCHLD);
    _ = (blocked.thread_set_mask(), set_name(crate::run::HELPER_NAME), set_pdeathsig(ORPHANED));
    std::thread::spawn(move || {
        while getppid() == keeper {
            _ = SigSet::from(ORPHANED).wait();
        }
        drop(attached.detach());
        _ = kill(Pid::from_raw(0), Signal::SIGKILL);
    });
    processes::supervise(plan, device, state)
}
