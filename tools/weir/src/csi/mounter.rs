//! Runs the mounts of one host, on the orders of the driver. This pod is replaced only by hand, so a newer driver must keep
//! to these orders.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind, Read as _};
use std::net::Shutdown;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use clap::Args;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use weir_mount::Attached;

use crate::commands::env;
use crate::error::ToolError;
use crate::output::shell_word;

/// The largest order, in bytes.
const ORDER_BYTES_MAX: u64 = 8 << 20;

/// Each order may be repeated.
#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// For a mount that runs, this only replaces its secrets.
    Mount {
        target: PathBuf,
        source: String,
        flags: Vec<String>,
        secrets: BTreeMap<String, String>,
    },
    Unmount {
        target: PathBuf,
    },
}

impl Order {
    /// Has the mounter at `socket` carry it out. The inner error is the mounter's.
    pub(super) fn send(&self, socket: &Path) -> io::Result<Result<(), String>> {
        let stream = UnixStream::connect(socket)?;
        io::Write::write_all(&mut &stream, &serde_json::to_vec(self)?)?;
        stream.shutdown(Shutdown::Write)?;
        Ok(serde_json::from_reader(io::BufReader::new(stream))?)
    }
}

#[derive(Args, Debug)]
pub(crate) struct Mounter {
    /// The socket for the driver
    #[arg(long)]
    listen: PathBuf,
    /// A directory in memory for the credentials of the mounts
    #[arg(long)]
    keys: PathBuf,
    /// Flags of each `weir mount`
    #[arg(last = true)]
    flags: Vec<String>,
}

impl Mounter {
    pub(super) fn run(&self) -> Result<(), ToolError> {
        let (listener, busy) = (super::listen(&self.listen)?, Mutex::new(BTreeSet::new()));
        let lock = || busy.lock().unwrap_or_else(PoisonError::into_inner);
        let answer = |stream: UnixStream| -> io::Result<()> {
            let order: Order = serde_json::from_reader(io::BufReader::new((&stream).take(ORDER_BYTES_MAX)))?;
            let (Order::Mount { target, .. } | Order::Unmount { target }) = &order;
            let mut outcome = Err("an earlier call for this volume is still running".to_owned());
            if lock().insert(target.clone()) {
                outcome = self.carry_out(&order).map_err(|error| error.to_string());
                lock().remove(target);
            }
            Ok(serde_json::to_writer(stream, &outcome)?)
        };
        std::thread::scope(|scope| {
            for stream in listener.incoming() {
                scope.spawn(|| {
                    stream
                        .and_then(answer)
                        .unwrap_or_else(|error| tracing::warn!("an order of the driver: {error}"))
                });
            }
        });
        Ok(())
    }

    fn key_file(&self, target: &Path) -> PathBuf {
        self.keys.join(hex::encode(Sha256::digest(target.as_os_str().as_bytes())))
    }

    fn carry_out(&self, order: &Order) -> Result<(), ToolError> {
        match order {
            Order::Mount { target, source, flags, secrets } => self.mount(target, source, flags, secrets),
            Order::Unmount { target } => {
                attached(target).map_or(Ok(()), |attached| attached.detach())?;
                // Neither exists if the order is repeated.
                drop(fs::remove_file(self.key_file(target)));
                match fs::remove_dir(target) {
                    Err(error) if error.kind() != ErrorKind::NotFound => Err(ToolError::file(target)(error)),
                    _ => Ok(()),
                }
            }
        }
    }

    fn mount(
        &self,
        target: &Path,
        source: &str,
        flags: &[String],
        secrets: &BTreeMap<String, String>,
    ) -> Result<(), ToolError> {
        let own = [
            ("WEIR_ENDPOINT", "WEIR_ENDPOINT"),
            ("AWS_ENDPOINT_URL", "WEIR_ENDPOINT"),
            ("AIS_CLIENT_CA", "AIS_CLIENT_CA"),
        ];
        let own = own.into_iter().filter_map(|(name, of)| Some((name, env(&[of])?)));
        let variables =
            secrets.iter().map(|(name, value)| (name.as_str(), value.trim().to_owned())).chain(own);
        let lines: String =
            variables.map(|(name, value)| format!("{name}={}\n", shell_word(&value))).collect();
        let (key_file, next) = (self.key_file(target), self.key_file(target).with_extension("next"));
        fs::write(&next, lines)
            .and_then(|()| fs::rename(&next, &key_file))
            .map_err(ToolError::file(&key_file))?;
        match attached(target) {
            Some(attached) if attached.wait().is_ok() => return Ok(()),
            Some(dead) => dead.detach()?,
            None => fs::create_dir_all(target).map_err(ToolError::file(target))?,
        }
        let mut command = Command::new(std::env::current_exe().map_err(ToolError::Source)?);
        command.args(["mount", "--allow-other", &format!("--log-file=/proc/{}/fd/2", std::process::id())]);
        command
            .arg("--credentials")
            .arg(&key_file)
            .args(&self.flags)
            .args(flags)
            .args(["--", source])
            .arg(target);
        let output = command.output().map_err(ToolError::Source)?;
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        if !output.status.success() {
            drop(fs::remove_file(&key_file));
            return Err(ToolError::Usage(said));
        }
        said.lines().for_each(|line| tracing::warn!("{source}: {line}"));
        Ok(())
    }
}

/// The kubelet's directory may be a symbolic link.
fn attached(target: &Path) -> Option<Attached> {
    Attached::on(&target.parent()?.canonicalize().ok()?.join(target.file_name()?))
}
