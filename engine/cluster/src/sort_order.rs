//! The description of a job that sorts the samples of shards into new shards (AIS: dSort), and how far each target
//! is.
//!
//! The job has three phases. A target begins a phase when all targets have reported the end of the one before. The
//! reports are a part of the replicated state, so a target that restarts repeats only its current phase.

mod notes;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_types::{Bucket, ObjectName, Template};

use crate::{Gaps, NodeId, Reach, Selection};

pub use notes::{SortAttempt, SortGap, SortNotes};

/// Describes which shards to sort, and how.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SortOrder {
    /// The bucket of the shards.
    pub from: Bucket,
    /// ID of that bucket. It is set when the job begins.
    pub from_bid: u64,
    /// The bucket of the new shards.
    pub to: Bucket,
    /// ID of that bucket. It is set when the job begins; 0 for a dry run, which needs no such bucket.
    pub to_bid: u64,
    /// The bucket of the job's own files. It exists as long as the job runs.
    pub work: Bucket,
    /// The shards.
    pub input: Selection,
    /// The extension of the input shards, with its dot. It is appended to names that lack it. Empty if the
    /// names are used as given.
    pub input_extension: String,
    /// The template for the names of the new shards, with ranges. Empty if a key map supplies the names.
    pub output: String,
    /// The extension of the new shards, with its dot.
    pub output_extension: String,
    /// The user's list of samples and their shards.
    pub key_map: Option<KeyMapAt>,
    /// Size of a new shard in bytes. With 0, the samples are divided evenly among the names that `output` yields.
    pub shard_bytes: u64,
    /// The order of the samples.
    pub algorithm: SortAlgorithm,
    /// The reactions to faults of the input.
    pub reactions: SortReactions,
    /// Number of shards that each target reads or creates concurrently. 0 stands for the default.
    pub workers: u16,
    /// The user's description.
    pub description: String,
    /// Whether to end before any shard is created.
    pub dry_run: bool,
    /// How far each target is.
    pub reports: BTreeMap<NodeId, SortReport>,
}

/// Where the key map is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyMapAt {
    /// The object or file.
    pub source: KeyMapSource,
    /// The text that separates key and template in each line of the key map. Empty stands for a tab.
    pub separator: String,
}

/// The source of a key map.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum KeyMapSource {
    /// An object of this cluster.
    Object(Bucket, ObjectName),
    /// A URL, and the addresses that may be contacted for it.
    Link(String, Reach),
}

/// The order of samples.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SortAlgorithm {
    /// The key that is compared.
    pub key: SortKey,
    /// Whether the greatest key comes first.
    pub decreasing: bool,
}

/// The key of a sample.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SortKey {
    /// None: samples keep the order of the shards.
    Place,
    /// The name of the first member.
    #[default]
    Name,
    /// MD5 of that name.
    Md5,
    /// A random number.
    Random {
        /// One seed gives one order.
        seed: u64,
    },
    /// The content of a member.
    Content {
        /// The member's extension, with its dot.
        extension: String,
        /// How to compare.
        of: KeyType,
    },
}

/// How to interpret a sort key that is read from the content of an archive member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum KeyType {
    /// An integer of 64 bits.
    Integer,
    /// A floating-point number.
    Float,
    /// Bytes.
    Text,
}

/// The reaction to a fault of the input.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SortReaction {
    /// Go on.
    #[default]
    Ignore,
    /// Go on, and show a warning.
    Warn,
    /// End the job with an error.
    Abort,
}

/// The reactions to all faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SortReactions {
    /// Two members or samples of a shard have one name.
    pub duplicates: SortReaction,
    /// A listed shard does not exist.
    pub missing_shards: SortReaction,
    /// A line of the key map is malformed.
    pub malformed_lines: SortReaction,
    /// The key map has no template for a sample. The sample is left out.
    pub missing_keys: SortReaction,
}

impl SortReactions {
    /// The reaction to a kind of gap.
    pub fn to(self, kind: SortGap) -> SortReaction {
        match kind {
            SortGap::MissingShard => self.missing_shards,
            SortGap::Duplicate => self.duplicates,
            SortGap::MalformedLine => self.malformed_lines,
            SortGap::MissingKey => self.missing_keys,
            SortGap::OtherFormat | SortGap::Unreadable => SortReaction::Warn,
        }
    }
}

/// How far a target is.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SortReport {
    /// Reading the members of the target's shards.
    pub extraction: SortPhase,
    /// Sorting the samples of all targets. One target sorts; for the others, this phase is the time that they wait.
    pub sorting: SortPhase,
    /// Creating the new shards that the target owns.
    pub creation: SortPhase,
    /// Number of shards that were selected, at all targets.
    pub selected: u64,
    /// Number of shards that were read.
    pub shards: u64,
    /// Bytes of their members.
    pub bytes: u64,
    /// Number of samples in the target's sorted runs.
    pub samples: u64,
    /// Number of shards that had to be unpacked.
    pub unpacked: u64,
    /// Size of those shards after unpacking, in bytes.
    pub unpacked_bytes: u64,
    /// The name prefix of the files in the `work` bucket that hold this target's sorted runs of samples.
    pub runs: String,
    /// The plan, if this target has made it.
    pub plan: Option<SortPlan>,
    /// Number of new shards that the target owns.
    pub to_create: u64,
    /// Number of those that exist.
    pub created: u64,
    /// The map version under which the target has created all new shards that it owns.
    pub created_at: Option<u64>,
    /// Warnings, gaps and the attempt.
    #[serde(rename = "warnings")]
    pub notes: SortNotes,
}

/// When a target began and ended a phase, in nanoseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SortPhase {
    /// The beginning.
    pub started_ns: Option<u64>,
    /// The end.
    pub ended_ns: Option<u64>,
}

/// A plan of new shards.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SortPlan {
    /// The object with the samples of all new shards.
    pub samples: String,
    /// The object that lists the new shards: the name of each, and its range in the object `samples`.
    pub directory: String,
    /// Number of new shards.
    pub shards: u64,
    /// Bytes of their members.
    pub bytes: u64,
    /// The first new shards: name, number of samples, and bytes.
    pub first: Vec<(String, u64, u64)>,
}

impl SortReport {
    /// Adds the work of another target.
    pub fn add(&mut self, other: &Self) {
        for (all, one) in [
            (&mut self.extraction, other.extraction),
            (&mut self.sorting, other.sorting),
            (&mut self.creation, other.creation),
        ] {
            all.started_ns = [all.started_ns, one.started_ns].into_iter().flatten().min();
            // The phase ends with the last target.
            all.ended_ns = all.ended_ns.zip(one.ended_ns).map(|(all, one)| all.max(one));
        }
        self.selected = self.selected.max(other.selected);
        for (all, one) in [
            (&mut self.shards, other.shards),
            (&mut self.bytes, other.bytes),
            (&mut self.samples, other.samples),
            (&mut self.unpacked, other.unpacked),
            (&mut self.unpacked_bytes, other.unpacked_bytes),
            (&mut self.to_create, other.to_create),
            (&mut self.created, other.created),
        ] {
            *all += one;
        }
        if self.plan.is_none() {
            self.plan.clone_from(&other.plan);
        }
        self.notes.warnings.extend(other.notes.warnings.iter().cloned());
        other.notes.gaps.iter().for_each(|(kind, gaps)| self.notes.leave_out(*kind, gaps));
    }
}

impl SortOrder {
    /// Whether the user selected a shard of this name.
    pub fn selects(&self, name: &str) -> bool {
        let bare = name.strip_suffix(&self.input_extension).unwrap_or(name);
        match &self.input {
            Selection::Names(names) => names.iter().any(|known| known == name || known == bare),
            Selection::Template(text) => {
                Template::parse(text).is_some_and(|template| template.has(name) || template.has(bare))
            }
            Selection::Prefix(prefix) => name.starts_with(prefix.as_str()),
            Selection::Entries(_) => false,
        }
    }

    /// The latest attempt.
    pub fn attempt(&self) -> SortAttempt {
        self.reports.values().map(|report| &report.notes.attempt).max().cloned().unwrap_or_default()
    }

    /// A target's report of an attempt.
    pub fn report(&self, target: &NodeId, attempt: &SortAttempt) -> Option<&SortReport> {
        self.reports.get(target).filter(|report| report.notes.attempt == *attempt)
    }

    /// All reports of an attempt.
    pub fn reports_of<'o>(&'o self, attempt: &SortAttempt) -> impl Iterator<Item = &'o SortReport> {
        self.reports.values().filter(move |report| report.notes.attempt == *attempt)
    }

    /// The plan of an attempt, once it exists.
    pub fn plan(&self, attempt: &SortAttempt) -> Option<&SortPlan> {
        self.reports_of(attempt).find_map(|report| report.plan.as_ref())
    }

    /// Whether an attempt has created all new shards. No target ends the last phase before that.
    pub fn is_complete(&self, attempt: &SortAttempt) -> bool {
        self.reports_of(attempt).any(|report| report.creation.ended_ns.is_some())
    }

    /// The input that the latest attempt has left out.
    pub fn gaps(&self) -> Gaps {
        let (mut all, attempt) = (Gaps::default(), self.attempt());
        self.reports_of(&attempt)
            .flat_map(|report| report.notes.gaps.values())
            .for_each(|gaps| all.merge(gaps));
        all
    }

    /// Drops the parts that only a running job needs.
    pub(crate) fn forget(&mut self) {
        self.input = Selection::Names(Vec::new());
    }
}
