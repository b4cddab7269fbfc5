//! Everything that the processes of a mount must know. A newer program reads the plan of an older one, so a new field
//! needs a default.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_client::{Profile, Sources};
use weir_mount::{Attached, Settings};

use crate::error::ToolError;
use crate::uri::Uri;

/// A mount. All paths are absolute.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The bucket and the prefix.
    pub(super) source: String,
    pub(super) dir: PathBuf,
    /// The number of the mount's device.
    pub(super) device: String,
    /// Where `weir` is installed.
    pub(super) program: PathBuf,
    pub(super) endpoint: Option<String>,
    pub(super) token: Option<String>,
    pub(super) credentials: Option<PathBuf>,
    pub(super) socket: Option<PathBuf>,
    /// The mount's own directory for staging files.
    pub(super) staging: Option<PathBuf>,
    pub(super) lifetime: Option<Duration>,
    pub(super) memory_bytes: u64,
    pub(super) owner: (u32, u32),
    pub(super) file_mode: u32,
    #[serde(default)]
    pub(super) checks_modes: bool,
}

impl Plan {
    pub(super) fn attached(&self) -> Attached {
        Attached { dir: self.dir.clone(), device: self.device.clone() }
    }

    pub(super) fn sources(&self) -> Sources {
        let Self { endpoint, token, credentials, .. } = self.clone();
        Sources { endpoint, token, file: credentials, ..Sources::default() }
    }

    /// Reads the credential and the certificates.
    pub(super) fn settings(&self) -> Result<Settings, ToolError> {
        let Uri { bucket, name } = self.source.parse().map_err(ToolError::Usage)?;
        Ok(Settings {
            bucket,
            prefix: if name.is_empty() { name } else { name + "/" },
            profile: Profile::find(self.sources())?,
            socket: self.socket.clone(),
            staging: self.staging.clone(),
            lifetime: self.lifetime,
            memory_bytes: self.memory_bytes,
            owner: self.owner,
            file_mode: self.file_mode,
            checks_modes: self.checks_modes,
            dir: self.dir.clone(),
        })
    }

    pub(super) fn claim_staging(&self) -> Result<(), ToolError> {
        self.staging.iter().try_for_each(|dir| weir_mount::claim_staging(dir).map_err(ToolError::file(dir)))
    }

    pub(super) fn remove_staging(&self) {
        self.staging.iter().for_each(|dir| weir_mount::release_staging(dir));
    }
}
