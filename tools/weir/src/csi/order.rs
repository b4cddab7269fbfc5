//! The requests of the driver to the mounter. The mounter's pod is replaced only by hand, so the two may be of different
//! releases: a new field must be optional, and an older mounter ignores it.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::grpc::Status;

/// The largest order, in bytes.
const ORDER_BYTES_MAX: u64 = 8 << 20;
/// How long a healthy mounter may take to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Precedes the status code at the end of an error.
const CODE_LABEL: &str = "; gRPC code ";

/// Each order may be repeated.
#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// For a mount that runs with the same arguments, this only replaces its secrets.
    Mount(Volume),
    Unmount {
        target: PathBuf,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) struct Volume {
    pub(super) target: PathBuf,
    pub(super) source: String,
    pub(super) flags: Vec<String>,
    pub(super) secrets: BTreeMap<String, String>,
    /// The kubelet's arguments that must not change while the volume is published. Unlike `flags`, this text must be the
    /// same in every release, because the kubelet republishes running volumes through an upgraded driver.
    pub(super) arguments: Option<String>,
    /// The Kubernetes namespace of the pod: a DNS label.
    pub(super) namespace: Option<String>,
}

impl Order {
    /// Has the mounter at `socket` carry it out. The inner error is the mounter's.
    pub(super) fn send(&self, socket: &Path) -> io::Result<Result<(), Status>> {
        let mut stream = UnixStream::connect(socket)?;
        stream.write_all(&serde_json::to_vec(self)?)?;
        stream.shutdown(Shutdown::Write)?;
        let outcome: Result<(), String> = serde_json::from_reader(io::BufReader::new(stream))?;
        Ok(outcome.map_err(|text| {
            let coded = text
                .rsplit_once(CODE_LABEL)
                .and_then(|(why, code)| Some(Status(code.parse().ok()?, why.into())));
            coded.filter(|status| status.0 != 0).unwrap_or(Status(Status::INTERNAL, text))
        }))
    }
}

/// Checks that the mounter serves its socket: it closes a connection that brings no order.
pub(super) fn probe(socket: &Path) -> io::Result<()> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
    stream.shutdown(Shutdown::Write)?;
    stream.read_to_end(&mut Vec::new()).map(drop)
}

/// Answers one connection of the driver.
pub(super) fn answer(
    stream: &UnixStream,
    carry_out: impl FnOnce(&Order) -> Result<(), Status>,
) -> io::Result<()> {
    let mut order = Vec::new();
    if stream.take(ORDER_BYTES_MAX).read_to_end(&mut order)? == 0 {
        return Ok(());
    }
    let outcome = carry_out(&serde_json::from_slice(&order)?);
    Ok(serde_json::to_writer(
        stream,
        &outcome.map_err(|Status(code, why)| format!("{why}{CODE_LABEL}{code}")),
    )?)
}
