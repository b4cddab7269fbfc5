//! The description of one transformer's sandbox, which the node sends to the processes that build it.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_cluster::EtlCommunication;
use weir_types::limits::ETL_MESSAGE_BYTES_MAX;

use crate::egress::Destination;

/// Everything that a sandbox gets. It has no other path, variable or secret of its host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Launch {
    /// Directory on the host that contains the socket and the mount point of the private root.
    pub(crate) state_dir: PathBuf,
    pub(crate) program: Program,
    /// The image whose files the sandbox shows instead of the host's.
    pub(crate) container: Option<crate::container::Container>,
    /// Variables of the program.
    pub(crate) env: Vec<(String, String)>,
    /// Working directory of the program.
    pub(crate) dir: PathBuf,
    /// Files and directories of the host to show, read-only.
    pub(crate) paths: Vec<PathBuf>,
    /// Programs in the sandbox's own directory of programs: name and path.
    pub(crate) links: Vec<(String, PathBuf)>,
    /// Files in the sandbox's own directory: name and content.
    pub(crate) files: Vec<(String, Vec<u8>)>,
    /// User and group, if the node runs as root.
    pub(crate) user: Option<(u32, u32)>,
    pub(crate) workers: usize,
    pub(crate) memory_bytes: u64,
    /// The parent of the sandbox's own control group. Only the node needs this field.
    #[serde(skip)]
    pub(crate) cgroup: Option<PathBuf>,
    pub(crate) tmp_bytes: u64,
    pub(crate) result_bytes_max: u64,
    /// Time limits of the program: for its startup, and for one object.
    pub(crate) start_max: Duration,
    pub(crate) object_max: Duration,
    /// Servers outside the sandbox that the program may connect to.
    pub(crate) egress: Vec<Destination>,
}

/// The program that transforms objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Program {
    /// Starts its own workers, which take the node's connections.
    Workers(Vec<String>),
    /// Is run for each object, which it reads from standard input.
    Stdio(Vec<String>),
    /// A WebAssembly program, which is run in the same way.
    Wasm {
        /// Turns the program into machine code, once.
        compile: Vec<String>,
        /// The runtime with its options.
        run: Vec<String>,
        /// The compiled program and its arguments.
        args: Vec<String>,
    },
    /// An HTTP server.
    Server {
        command: Vec<String>,
        port: u16,
        /// Path that answers 200 when the server is ready.
        health: String,
        communication: EtlCommunication,
        /// Whether the server gets the path of a file instead of the object's bytes.
        files: bool,
    },
}

/// Directory of the sandbox with its own files.
pub(crate) const OWN_DIR: &str = "/weir";
/// Directory of the sandbox that its programs may write to.
pub(crate) const TMP_DIR: &str = "/tmp";
/// Directory of the sandbox with the links to programs.
pub(crate) const BIN_DIR: &str = "/weir/bin";
/// File with the program that a transformer's definition contains.
pub(crate) const CODE_FILE: &str = "/weir/code";
/// File with the machine code that was compiled from [`CODE_FILE`].
pub(crate) const COMPILED_FILE: &str = "/tmp/compiled";
/// Name of the socket in the state directory.
pub(crate) const SOCKET: &str = "socket";

impl Launch {
    /// Sends the description, with its length before it.
    pub(crate) fn send(&self, to: &mut impl Write) -> io::Result<()> {
        let bytes = postcard::to_stdvec(self).map_err(io::Error::other)?;
        to.write_all(&(bytes.len() as u64).to_le_bytes())?;
        to.write_all(&bytes)
    }

    /// Receives a description. Reads no byte after it.
    pub(crate) fn receive(from: &mut impl Read) -> io::Result<Self> {
        let mut len = [0; 8];
        from.read_exact(&mut len)?;
        let len = usize::try_from(u64::from_le_bytes(len)).unwrap_or(usize::MAX);
        if len > 4 * ETL_MESSAGE_BYTES_MAX {
            return Err(io::Error::other(format!("a description of {len} bytes")));
        }
        let mut bytes = vec![0; len];
        from.read_exact(&mut bytes)?;
        postcard::from_bytes(&bytes).map_err(io::Error::other)
    }
}
