//! `weir mount`: the command that mounts a bucket, and the entry of the processes that serve it.
//!
//! Each of these processes gets its [`Plan`] in a variable, the FUSE device as its input, and the state as its output.

pub(crate) mod fstab;
pub(crate) mod of_run;
mod plan;
mod processes;
mod revision;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use nix::unistd::{getgid, getuid};
use weir_cluster::units::{Size, parse_duration};

use crate::cli::Common;
use crate::error::ToolError;
use crate::output::Output;
use crate::uri::Uri;
use plan::Plan;
pub(crate) use processes::{Role, run_role};
pub(crate) use revision::look_up;

/// Where the unit of the package has its node listen for mounts.
const SOCKET_DEFAULT: &str = "/run/weir/mount.sock";
/// The bit of `CAP_SYS_ADMIN`.
const SYS_ADMIN: u64 = 1 << 21;

#[derive(Args, Debug)]
pub(crate) struct MountArgs {
    /// The bucket, or a directory of it: ais://data, s3://data/train or hf://models/OWNER/NAME@REVISION
    #[arg(value_name = "BUCKET[/PREFIX]")]
    source: Uri,
    /// The mount point. Unmount it with `umount DIR`
    dir: PathBuf,
    /// Mount read-write, with close-to-open consistency across hosts
    #[arg(long)]
    write: bool,
    /// TTL of cached metadata: how long changes by other clients may stay invisible in a read-only mount
    #[arg(long, value_name = "TIME", default_value = TTL, value_parser = duration)]
    ttl: Duration,
    /// Assume that objects never change, and cache their metadata for as long as it fits in memory
    #[arg(long, conflicts_with_all = ["write", "ttl"])]
    immutable: bool,
    /// A file with the endpoint and a key or a token, such as the client.env of `weir init`. It is read again when it changes
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    /// Memory budget for read-ahead, listings and open files
    #[arg(long, value_name = "SIZE", default_value = MEMORY, value_parser = memory)]
    memory: u64,
    /// Staging directory for files until they are uploaded. It needs space for all files that are open for writing
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    staging: PathBuf,
    /// The `mount_socket` of a target or a cache node on this host. Default: /run/weir/mount.sock, if it exists
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Disable FUSE passthrough, so that every byte is verified against its checksum
    #[arg(long, conflicts_with = "socket")]
    no_passthrough: bool,
    /// Allow access by all users of this host, with the permissions of the mount's key. With --uid or --file-mode, modes are enforced
    #[arg(long)]
    allow_other: bool,
    /// The user that owns all files. Default: the caller
    #[arg(long, value_name = "ID")]
    uid: Option<u32>,
    /// The group of all files. Default: the caller's
    #[arg(long, value_name = "ID")]
    gid: Option<u32>,
    /// The permissions of all files, in octal. Default: 644
    #[arg(long, value_name = "MODE", value_parser = mode)]
    file_mode: Option<u32>,
    /// Do not allow the execution of files
    #[arg(long)]
    noexec: bool,
    /// Stay in the foreground, and log to standard error. SIGTERM unmounts
    #[arg(long, short)]
    foreground: bool,
    /// The log file. Default: the system log
    #[arg(long, value_name = "FILE", conflicts_with = "foreground")]
    log_file: Option<PathBuf>,
}

impl MountArgs {
    fn enforces_modes(&self) -> bool {
        self.file_mode.is_some() || self.allow_other && self.uid.is_some()
    }
}

/// The defaults, which the mounts of `weir run` have too.
const TTL: &str = "60s";
const MEMORY: &str = "1GiB";

fn duration(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).ok_or("expected a time such as 0, 30s or 1h")
}

fn memory(text: &str) -> Result<u64, String> {
    let least = Size(weir_mount::MEMORY_BYTES_MIN);
    Size::parse(text)
        .filter(|size| *size >= least)
        .map(|size| size.0)
        .ok_or(format!("expected a size of at least {least}"))
}

fn mode(text: &str) -> Result<u32, &'static str> {
    u32::from_str_radix(text, 8)
        .ok()
        .filter(|mode| *mode <= 0o777)
        .ok_or("expected permissions such as 644 or 755")
}

impl From<weir_mount::MountError> for ToolError {
    fn from(error: weir_mount::MountError) -> Self {
        Self::Usage(error.to_string())
    }
}

pub(crate) fn run(common: &Common, args: &MountArgs) -> Result<(), ToolError> {
    let output = Output { json: common.json };
    let mut plan = plan(common, args, output)?;
    revision::pin(&mut plan)?;
    serde_json::to_string(&plan)
        .map_err(|_| ToolError::Usage("the paths of a mount must be UTF-8".into()))?;
    weir_mount::check(&plan.settings()?)?.iter().for_each(|note| output.note(note));
    let log = (!args.foreground).then(|| processes::log(args.log_file.as_deref())).transpose()?;
    plan.claim_staging()?;
    let options = [
        (args.allow_other, "allow_other"),
        (!args.write && args.enforces_modes(), "default_permissions"),
        (args.noexec, "noexec"),
    ];
    let options = Vec::from_iter(options.into_iter().filter_map(|(is_set, option)| is_set.then_some(option)));
    let attach = || {
        Ok::<(File, _), ToolError>((
            weir_mount::new_state()?,
            weir_mount::attach(&plan.source, &plan.dir, args.write, &options)?,
        ))
    };
    let (state, (device, attached)) = attach().inspect_err(|_| plan.remove_staging())?;
    plan.device.clone_from(&attached.device);
    match log {
        None => processes::supervise(&plan, device, state),
        Some(log) => processes::start_in_background(&plan, device, state, log),
    }
}

fn plan(common: &Common, args: &MountArgs, output: Output) -> Result<Plan, ToolError> {
    let absolute = |path: &Path| std::path::absolute(path).map_err(ToolError::file(path));
    let Uri { bucket, name } = &args.source;
    let name = name.trim_end_matches('/');
    // A mount whose processes are gone has no attributes, but its parent still tells where it is.
    let beside =
        || Some(absolute(&args.dir).ok()?.parent()?.canonicalize().ok()?.join(args.dir.file_name()?));
    let dir = beside().filter(|dir| weir_mount::Attached::on(dir).is_some());
    let dir = dir.map_or_else(|| args.dir.canonicalize(), Ok).map_err(ToolError::file(&args.dir))?;
    let staging = args.write.then(|| absolute(&args.staging)).transpose()?;
    let credentials = args.credentials.as_deref().map(absolute).transpose()?;
    let program = std::env::current_exe().map_err(ToolError::file("/proc/self/exe"))?;
    let hidden = |path: &&PathBuf| path.canonicalize().is_ok_and(|path| path.starts_with(&dir));
    if let Some(path) = staging.iter().chain(&credentials).chain([&program]).find(hidden) {
        return Err(ToolError::Usage(format!(
            "the mount needs {}, and would hide it: choose another directory",
            path.display()
        )));
    }
    Ok(Plan {
        source: if name.is_empty() { bucket.to_string() } else { format!("{bucket}/{name}") },
        program,
        endpoint: common.endpoint.clone(),
        token: common.token.clone(),
        credentials,
        socket: socket(args, output).map(|socket| absolute(&socket)).transpose()?,
        staging: staging.map(|dir| dir.join(format!("weir-mount-{:016x}", rand::random::<u64>()))),
        lifetime: (!args.immutable).then_some(args.ttl),
        memory_bytes: args.memory,
        owner: (args.uid.unwrap_or(getuid().as_raw()), args.gid.unwrap_or(getgid().as_raw())),
        file_mode: args.file_mode.unwrap_or(0o644),
        checks_modes: args.write && args.enforces_modes(),
        device: String::new(),
        dir,
    })
}

/// The socket of the node on this host, if this process can pass its files through. Otherwise it says why not.
fn socket(args: &MountArgs, output: Output) -> Option<PathBuf> {
    let usual = || Some(PathBuf::from(SOCKET_DEFAULT)).filter(|path| path.parent().is_some_and(Path::exists));
    let socket = args.socket.clone().or_else(usual).filter(|_| !args.no_passthrough)?;
    let abilities =
        procfs::process::Process::myself().and_then(|own| own.status()).ok().map(|status| status.capeff);
    let lack = match () {
        () if abilities.is_some_and(|bits| bits & SYS_ADMIN == 0) => "root (CAP_SYS_ADMIN)",
        () if !crate::kernel::is_at_least([6, 9]) => "Linux 6.9",
        () => return Some(socket),
    };
    output.note(&format!(
        "reads go over the network: FUSE passthrough from the node on this host needs {lack}"
    ));
    None
}
