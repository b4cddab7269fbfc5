//! Runs the mounts of one host, on the orders of the driver.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use clap::Args;
use nix::errno::Errno;
use sha2::{Digest as _, Sha256};
use weir_mount::Attached;

use super::grpc::Status;
use super::order::{self, Order, Volume};
use crate::commands::env;
use crate::error::{STATUS_OF_WRONG_CALL, ToolError};
use crate::output::shell_word;

/// The parent of the staging directories, unless the flags name one.
const STAGING_DEFAULT: &str = "/var/lib/weir-csi";

#[derive(Args, Debug)]
pub(crate) struct Mounter {
    /// The socket for the driver
    #[arg(long)]
    listen: PathBuf,
    /// A directory in memory for the credentials of the mounts
    #[arg(long)]
    keys: PathBuf,
    /// Flags of each `weir mount`. Each Kubernetes namespace gets its own directory below --staging
    #[arg(last = true)]
    flags: Vec<String>,
}

impl From<ToolError> for Status {
    fn from(error: ToolError) -> Self {
        Self(Self::INTERNAL, error.to_string())
    }
}

impl Mounter {
    pub(super) fn run(&self) -> Result<(), ToolError> {
        let (listener, busy) = (super::listen(&self.listen)?, Mutex::new(BTreeSet::new()));
        let lock = || busy.lock().unwrap_or_else(PoisonError::into_inner);
        let carry_out = |order: &Order| {
            let (Order::Mount(Volume { target, .. }) | Order::Unmount { target }) = order;
            if !lock().insert(target.clone()) {
                return Err(Status(
                    Status::ABORTED,
                    "an earlier call for this volume is still running".into(),
                ));
            }
            let outcome = match order {
                Order::Mount(volume) => self.publish(volume),
                Order::Unmount { .. } => self.unpublish(target).map_err(Status::from),
            };
            lock().remove(target);
            outcome
        };
        std::thread::scope(|scope| {
            for stream in listener.incoming() {
                scope.spawn(|| {
                    stream
                        .and_then(|stream| order::answer(&stream, carry_out))
                        .unwrap_or_else(|error| tracing::warn!("an order of the driver: {error}"))
                });
            }
        });
        Ok(())
    }

    fn key_file(&self, target: &Path) -> PathBuf {
        self.keys.join(digest(target))
    }

    /// The file with the [`Volume::arguments`] of a running mount.
    fn arguments_file(&self, target: &Path) -> PathBuf {
        self.key_file(target).with_extension("arguments")
    }

    fn forget(&self, target: &Path) {
        // Neither exists if the order is repeated.
        drop(fs::remove_file(self.key_file(target)));
        drop(fs::remove_file(self.arguments_file(target)));
    }

    /// The staging directory stays, because it may have files whose upload has failed.
    fn unpublish(&self, target: &Path) -> Result<(), ToolError> {
        attached(target).map_or(Ok(()), |attached| attached.detach())?;
        self.forget(target);
        match fs::remove_dir(target) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(ToolError::file(target)(error)),
            _ => Ok(()),
        }
    }

    fn publish(&self, volume: &Volume) -> Result<(), Status> {
        let target = &volume.target;
        let published = fs::read_to_string(self.arguments_file(target)).ok();
        let conflict = published.filter(|old| volume.arguments.as_ref().is_some_and(|new| new != old));
        if conflict.is_none() {
            // This comes first, because the mount may need the new key to answer.
            self.write_key(target, &volume.secrets)?;
        }
        match (attached(target), conflict) {
            (Some(dead), _) if is_dead(&dead) => dead.detach().map_err(ToolError::from)?,
            (Some(_), None) => return Ok(()),
            (Some(_), Some(old)) => {
                let why = format!(
                    "{} is already published with other arguments, {old}: unpublish it first",
                    target.display()
                );
                return Err(Status(Status::ALREADY_EXISTS, why));
            }
            (None, _) => {}
        }
        self.forget(target);
        self.mount(volume).inspect_err(|_| self.forget(target))
    }

    fn write_key(&self, target: &Path, secrets: &BTreeMap<String, String>) -> Result<(), ToolError> {
        let own = [
            ("WEIR_ENDPOINT", "WEIR_ENDPOINT"),
            ("AWS_ENDPOINT_URL", "WEIR_ENDPOINT"),
            ("AWS_CA_BUNDLE", "AWS_CA_BUNDLE"),
        ];
        let own = own.into_iter().filter_map(|(name, of)| Some((name, env(&[of])?)));
        let own = own.chain(crate::kubernetes::authority().map(|file| ("AIS_CLIENT_CA", file)));
        let variables =
            secrets.iter().map(|(name, value)| (name.as_str(), value.trim().to_owned())).chain(own);
        let lines: String =
            variables.map(|(name, value)| format!("{name}={}\n", shell_word(&value))).collect();
        let (key_file, next) = (self.key_file(target), self.key_file(target).with_extension("next"));
        fs::write(&next, lines)
            .and_then(|()| fs::rename(&next, &key_file))
            .map_err(ToolError::file(&key_file))
    }

    fn mount(&self, volume: &Volume) -> Result<(), Status> {
        let Volume { target, source, flags, .. } = volume;
        fs::create_dir_all(target).map_err(ToolError::file(target))?;
        self.write_key(target, &volume.secrets)?;
        if let Some(arguments) = &volume.arguments {
            fs::write(self.arguments_file(target), arguments).map_err(ToolError::file(&self.keys))?;
        }
        let (key_file, (staging, common)) = (self.key_file(target), self.split_flags());
        let mut command = Command::new(std::env::current_exe().map_err(ToolError::Source)?);
        command.args(["mount", "--allow-other", &format!("--log-file=/proc/{}/fd/2", std::process::id())]);
        if flags.iter().any(|flag| flag == "--write") {
            command.arg("--staging").arg(make_staging(staging, volume)?);
        }
        command.arg("--credentials").arg(&key_file).args(common).args(flags).args(["--", source]).arg(target);
        let output = command.output().map_err(ToolError::Source)?;
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        if !output.status.success() {
            let is_invalid = output.status.code() == Some(STATUS_OF_WRONG_CALL.into());
            let code = if is_invalid { Status::INVALID_ARGUMENT } else { code_of_failure(source, &key_file) };
            return Err(Status(
                code,
                if said.is_empty() { format!("weir mount: {}", output.status) } else { said },
            ));
        }
        said.lines().for_each(|line| tracing::warn!("{source}: {line}"));
        Ok(())
    }

    /// The value of `--staging`, and the other flags.
    fn split_flags(&self) -> (&Path, Vec<&str>) {
        let (mut staging, mut others) = (STAGING_DEFAULT, Vec::new());
        let mut flags = self.flags.iter().map(String::as_str);
        while let Some(flag) = flags.next() {
            match if flag == "--staging" { flags.next() } else { flag.strip_prefix("--staging=") } {
                Some(dir) => staging = dir,
                None => others.push(flag),
            }
        }
        (Path::new(staging), others)
    }
}

fn digest(target: &Path) -> String {
    hex::encode(Sha256::digest(target.as_os_str().as_bytes()))
}

/// A mount shows and uploads, with its own key, what earlier mounts have left in its staging directory. So only pods of one
/// namespace share a directory, and a volume of an unknown namespace shares none.
fn make_staging(parent: &Path, volume: &Volume) -> Result<PathBuf, ToolError> {
    let dir = match &volume.namespace {
        Some(namespace) => parent.join("namespaces").join(namespace),
        None => parent.join("volumes").join(digest(&volume.target)),
    };
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(ToolError::file(&dir))?;
    Ok(dir)
}

/// The code that CSI prescribes for a mount that did not start. `weir mount` reports only a text, so this asks the cluster.
fn code_of_failure(source: &str, key_file: &Path) -> u8 {
    match crate::mount::look_up(source, key_file) {
        Err(ToolError::Refused { status: 401, .. }) => Status::UNAUTHENTICATED,
        Err(ToolError::Refused { status: 403, .. }) => Status::PERMISSION_DENIED,
        Err(error) if error.is_absence() => Status::NOT_FOUND,
        Err(error) if error.may_pass() => Status::UNAVAILABLE,
        _ => Status::INTERNAL,
    }
}

/// Whether the mount's processes are gone. Any other error comes from a mount that pods are still using.
fn is_dead(mount: &Attached) -> bool {
    matches!(nix::sys::statvfs::statvfs(&mount.dir), Err(Errno::ENOTCONN | Errno::ECONNABORTED))
}

/// The kubelet's directory may be a symbolic link.
fn attached(target: &Path) -> Option<Attached> {
    Attached::on(&target.parent()?.canonicalize().ok()?.join(target.file_name()?))
}
