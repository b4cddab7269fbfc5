//! The notes in a target's report of a sort: its warnings, the input that it left out, and its attempt.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Gaps, NodeId};

/// The notes of a report.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SortNotes {
    /// The first warnings about input that the sort keeps.
    pub warnings: Vec<String>,
    /// The input that the target left out.
    pub gaps: BTreeMap<SortGap, Gaps>,
    /// The attempt to which the report belongs.
    pub attempt: SortAttempt,
}

/// One run of a sort through its phases. The greatest attempt in any report replaces all others.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct SortAttempt {
    /// 0 for the first attempt.
    pub number: u32,
    /// The targets that have a part in the job, and no share in this attempt.
    pub absent: BTreeSet<NodeId>,
}

/// A kind of input that a sort leaves out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum SortGap {
    /// A selected shard does not exist.
    MissingShard,
    /// The name of a selected object shows no format of shards, or another than the user stated.
    OtherFormat,
    /// A member cannot be read, such as a symbolic link.
    Unreadable,
    /// Another member has the same name, in an input shard or in a new one.
    Duplicate,
    /// A line of the key map is malformed.
    MalformedLine,
    /// The key map has no template for a sample.
    MissingKey,
}

impl SortGap {
    /// The name in a status and in the log. If AIS has a setting for the kind, it is the name of that setting.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::MissingShard => "missing_shards",
            Self::OtherFormat => "other_formats",
            Self::Unreadable => "unreadable_members",
            Self::Duplicate => "duplicated_records",
            Self::MalformedLine => "ekm_malformed_line",
            Self::MissingKey => "ekm_missing_key",
        }
    }
}

impl SortNotes {
    /// Adds gaps of one kind.
    pub fn leave_out(&mut self, kind: SortGap, gaps: &Gaps) {
        self.gaps.entry(kind).or_default().merge(gaps);
    }
}
