//! The settings of the audit log.

use serde::{Deserialize, Serialize};

use crate::NodeError;

/// The audit log of a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditConfig {
    /// The requests that are logged: `off`, `changes` or `all`.
    pub log: AuditLog,
    /// Size at which a file is full, in MiB.
    pub file_mib: u64,
    /// Number of files to keep. When a new file begins, the oldest one is deleted.
    pub files: u32,
}

/// The requests that are logged.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditLog {
    /// None.
    #[default]
    Off,
    /// Changes, and refusals for lack of a right.
    Changes,
    /// All requests.
    All,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self { log: AuditLog::Off, file_mib: 64, files: 8 }
    }
}

impl AuditConfig {
    pub(super) fn check(&self) -> Result<(), NodeError> {
        if (1..=1 << 20).contains(&self.file_mib) && (1..=1000).contains(&self.files) {
            return Ok(());
        }
        let got = format!(
            "{} files of {} MiB; expected 1 to 1000 files of 1 MiB to 1 TiB",
            self.files, self.file_mib
        );
        Err(NodeError::Config { place: "audit".into(), got })
    }
}
