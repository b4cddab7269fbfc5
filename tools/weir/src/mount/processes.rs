//! Starts the processes of a mount, and runs them.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use clap::ValueEnum;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use weir_mount::{Ended, Programs};

use super::plan::Plan;
use crate::error::ToolError;
use crate::logging;
use crate::systemd::Systemd;

/// The variable that has the plan. Unlike an argument, it is hidden from other users.
const PLAN: &str = "WEIR_MOUNT_PLAN";

/// A process of a mount.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Role {
    /// Leaves the caller's session, and becomes the supervisor.
    Daemon,
    Supervisor,
    /// The supervisor of a mount of `weir run`.
    OfRun,
    Worker,
    Notifier,
    /// Only shows that this program can read the plan.
    Check,
}

impl Plan {
    pub(super) fn command(&self, role: Role) -> Command {
        // The package may have been removed.
        let program = if self.program.exists() || role == Role::Check {
            &self.program
        } else {
            Path::new("/proc/self/exe")
        };
        let (mut command, role) =
            (Command::new(program), role.to_possible_value().expect("no role is hidden"));
        command.arg0("weir").args(["__mount", role.get_name()]).arg(&self.dir);
        command.env(PLAN, serde_json::to_string(self).expect("`weir mount` has checked that"));
        command
    }

    /// Turns this process into a supervisor. It returns only after a failure.
    fn become_supervisor(&self, device: File, state: File) -> ToolError {
        ToolError::file(&self.program)(self.command(Role::Supervisor).stdin(device).stdout(state).exec())
    }
}

impl Programs for Plan {
    fn worker(&self) -> Command {
        self.command(Role::Worker)
    }

    fn notifier(&self) -> Command {
        self.command(Role::Notifier)
    }

    fn can_upgrade(&self) -> bool {
        self.command(Role::Check)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .status()
            .is_ok_and(|status| status.success())
    }
}

/// The log of a mount in the background.
pub(super) fn log(file: Option<&Path>) -> Result<Stdio, ToolError> {
    let system = || {
        UnixDatagram::unbound().and_then(|socket| socket.connect("/dev/log").map(|()| OwnedFd::from(socket)))
    };
    match file {
        Some(path) => File::options()
            .append(true)
            .create(true)
            .open(path)
            .map(Stdio::from)
            .map_err(ToolError::file(path)),
        None => Ok(system().map_or_else(|_| Stdio::null(), Stdio::from)),
    }
}

/// Starts the supervisor, and returns when the mount answers.
pub(super) fn start_in_background(
    plan: &Plan,
    device: File,
    state: File,
    log: Stdio,
) -> Result<(), ToolError> {
    // The command ends here, and its copy of the device with it. So the wait fails if the supervisor gives up.
    let started = plan.command(Role::Daemon).stdin(device).stdout(state).stderr(log).spawn();
    let answers = started.map_err(ToolError::file(&plan.program)).and_then(|_| Ok(plan.attached().wait()?));
    answers.inspect_err(|_| drop(plan.attached().detach()))
}

/// Runs workers until the mount ends.
pub(super) fn supervise(plan: &Plan, device: File, state: File) -> Result<(), ToolError> {
    logging::start("info");
    let (attached, source) = (plan.attached(), plan.source.clone());
    std::thread::spawn(move || {
        if weir_mount::Attached::on(&attached.dir).as_ref() == Some(&attached) && attached.wait().is_ok() {
            tracing::info!("{source} is mounted on {}", attached.dir.display());
            Systemd::of_environment().inspect(|systemd| systemd.report_ready());
        }
    });
    let ended = weir_mount::supervise(&plan.attached(), &device, &state, plan);
    if matches!(ended, Ok(Ended::Replaced)) {
        return Err(plan.become_supervisor(device, state));
    }
    // After a failure, the directory may have the only copy of files that were still open.
    ended?;
    plan.remove_staging();
    Ok(())
}

pub(crate) fn run_role(role: Role) -> Result<(), ToolError> {
    let plan = std::env::var(PLAN).ok().and_then(|text| serde_json::from_str::<Plan>(&text).ok());
    let plan = plan
        .ok_or_else(|| ToolError::Usage(format!("{PLAN}: expected the plan of a mount; use `weir mount`")))?;
    let own =
        |stream: &dyn AsFd| stream.as_fd().try_clone_to_owned().map(File::from).map_err(ToolError::Source);
    let (input, output) = (own(&io::stdin())?, own(&io::stdout())?);
    if role == Role::Daemon {
        nix::unistd::setsid().map_err(|error| ToolError::Usage(format!("setsid: {error}")))?;
    }
    if matches!(role, Role::Worker | Role::Notifier) {
        // A terminal and systemd send these to all processes. Only the supervisor acts on them.
        for signal in [SIGHUP, SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::default()).map_err(ToolError::Source)?;
        }
    }
    match role {
        Role::Daemon | Role::Supervisor => return supervise(&plan, input, output),
        Role::OfRun => return super::of_run::supervise(&plan, input, output),
        Role::Notifier => weir_mount::forward_notices(input, output),
        Role::Check => drop(plan.settings()?),
        Role::Worker => {
            logging::start("info");
            if weir_mount::serve(plan.settings()?, input, output, &plan)? == Ended::Replaced {
                tracing::warn!("the supervisor is gone: this worker takes its place");
                return Err(plan.become_supervisor(own(&io::stdin())?, own(&io::stdout())?));
            }
        }
    }
    Ok(())
}
