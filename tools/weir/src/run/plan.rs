//! The messages between a run and its cache: lines of JSON on a Unix socket.
//!
//! The run sends its listening socket and a [`Plan`], and later an [`End`]. A run that closes the connection without one was killed.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Settings;
use super::group::Group;
use super::rules::Rules;

/// From the most useful to the most modest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) enum Mode {
    Pooled,
    Alone,
    /// A node in a temporary directory that only passes requests on. Users of Weir's own API need one.
    Uncached,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) mode: Mode,
    pub(super) settings: Settings,
    pub(super) rules: Rules,
    pub(super) directories: Vec<PathBuf>,
    pub(super) group: Option<Group>,
    /// The S3 endpoint, which selects the slot.
    pub(super) origin: String,
    /// The same for all hosts that may share a pool.
    pub(super) identity: String,
    pub(super) is_quiet: bool,
}

impl Plan {
    pub(super) fn pool(&self) -> Option<&Group> {
        self.group.as_ref().filter(|_| self.mode == Mode::Pooled)
    }
}

/// The run's order after the program's end. A second one cuts the wait for the other hosts short.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct End {
    pub(super) waits_for_others: bool,
    /// The directories in which the program has written past the cache.
    pub(super) written: BTreeSet<String>,
}

/// A message of the cache.
#[derive(Serialize, Deserialize)]
pub(super) enum Told {
    /// It serves the run's port. In a pool, only one run `leads`.
    Ready {
        leads: bool,
    },
    /// It has all the runs of its job that belong on this host.
    Full,
    Failed(String),
    /// A line for the user.
    Say(String),
}

pub(super) fn send(mut to: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    to.write_all(&[serde_json::to_vec(message)?, vec![b'\n']].concat())
}

/// Reads no byte beyond the message, so that a `poll` shows whether another one has come.
#[expect(clippy::unbuffered_bytes, reason = "a connection has few and short messages")]
pub(super) fn receive<T: DeserializeOwned>(from: &UnixStream) -> io::Result<T> {
    let line = from.bytes().take_while(|byte| !matches!(byte, Ok(b'\n'))).collect::<io::Result<Vec<u8>>>()?;
    Ok(serde_json::from_slice(&line)?)
}
