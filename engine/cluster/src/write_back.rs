//! The rules for write-back, by remote bucket and prefix. They are a part of the replicated state, without I/O.
//!
//! A rule is *active*, or it is *ending*: then new changes write through, and it waits until the origin has the pending ones.
//! The prefixes of a bucket's rules never overlap, so each name has one order of changes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_types::Bucket;
use weir_types::limits::{
    ACCEPTED_HEADERS_MAX, FORMER_WRITE_BACKS_MAX, OBJECT_NAME_BYTES_MAX, PENDING_CHANGES_MAX,
    PENDING_REPLICAS_MAX, WRITE_BACK_RULES_MAX,
};

use crate::{BucketProps, ClusterError};

/// The rules of all buckets.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct WriteBacks(BTreeMap<Bucket, OfBucket>);

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct OfBucket {
    /// In the order of their prefixes.
    rules: Vec<WriteBack>,
    /// The prefixes of rules that have ended.
    former: Vec<String>,
    /// The greatest [`WriteBack::dropped_at`] of those rules.
    #[serde(default, with = "weir_types::tagged::added")]
    dropped_at: u64,
}

/// Write-back for the names with one prefix.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WriteBack {
    /// The beginning of the names; empty for the whole bucket.
    pub prefix: String,
    /// The internal bucket with the pending changes.
    pub entries: Bucket,
    /// Most pending bytes in the cluster, without replicas.
    pub bytes_max: u64,
    /// Most pending changes in the cluster.
    pub changes_max: u64,
    /// The log index at which the rule last changed.
    pub changed: u64,
    /// Whether the rule takes no new changes.
    pub is_ending: bool,
    /// The map version at which changes may have been lost; 0 once an operator has accepted that. An entry from an
    /// earlier map may not be its key's latest change.
    pub trusted_from: u64,
    /// The pending changes with this prefix and at most this stamp must never reach the origin.
    pub discarded: Option<(String, u64)>,
    /// Whether that prefix is a whole key.
    #[serde(default, with = "weir_types::tagged::added")]
    pub discards_one_key: bool,
    /// The deletions that wait for a confirmation, because a write before them was discarded or may be lost.
    #[serde(default, with = "weir_types::tagged::added")]
    pub held: Option<HeldDeletions>,
    /// The log index of the last discard, or of the last accepted loss.
    #[serde(default, with = "weir_types::tagged::added")]
    pub dropped_at: u64,
    /// The digests of the sets of request headers that the origin has accepted, the oldest first.
    #[serde(default, with = "weir_types::tagged::added")]
    pub accepted_headers: Vec<u64>,
    /// Whether a single target has mirrored every entry on two of its disks, if it has two.
    #[serde(default, with = "weir_types::tagged::added")]
    pub is_mirrored: bool,
    /// The [`Self::trusted_from`] of an accepted loss, until an operator confirms the changes that have survived it.
    #[serde(default, with = "weir_types::tagged::added")]
    pub confirmed_from: u64,
}

/// The pending deletions with stamps in a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HeldDeletions {
    /// The stamp before the range.
    pub after: u64,
    /// Its last stamp.
    pub until: u64,
}

/// The pending changes that a discard drops.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DiscardScope {
    /// The prefix of their keys.
    pub keys: String,
    /// Whether that prefix is a whole key.
    pub is_one_key: bool,
    /// Their greatest stamp.
    pub until: u64,
}

impl DiscardScope {
    /// Whether it has the change with this key and stamp.
    pub fn has(&self, name: &str, stamp: u64) -> bool {
        stamp <= self.until && matches(name, &self.keys, self.is_one_key)
    }
}

fn matches(name: &str, keys: &str, is_one_key: bool) -> bool {
    if is_one_key { name == keys } else { name.starts_with(keys) }
}

/// A change of the rule for one prefix.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WriteBackChange {
    /// The remote bucket.
    pub bucket: Bucket,
    /// The rule's prefix.
    pub prefix: String,
    /// The change.
    pub edit: WriteBackEdit,
}

/// The kinds of changes. New variants may only be added at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WriteBackEdit {
    /// Creates the rule, or changes its limits. An ending rule becomes active again.
    Set {
        /// See [`WriteBack::bytes_max`].
        bytes_max: u64,
        /// See [`WriteBack::changes_max`].
        changes_max: u64,
        /// The number of targets that have each pending change of the bucket.
        replicas: u8,
    },
    /// Lets the rule take no new changes.
    Close,
    /// Removes an ending rule, because no target has an entry of it.
    End {
        /// The rule's [`WriteBack::changed`] when the targets said so.
        changed: u64,
    },
    /// See [`WriteBack::discarded`].
    Discard(String, u64),
    /// Accepts a possible loss, and confirms the held changes.
    Resume,
    /// Discards changes, and holds the deletions that may depend on them.
    DiscardHolding {
        /// The changes.
        scope: DiscardScope,
        /// See [`WriteBack::held`].
        held: Option<HeldDeletions>,
        /// The [`WriteBack::changed`] on which this decision rests.
        changed: u64,
    },
    /// Accepts a possible loss, and holds the deletions that may depend on a lost write.
    AcceptLoss {
        /// See [`WriteBack::held`].
        held: Option<HeldDeletions>,
        /// The [`WriteBack::changed`] on which this decision rests.
        changed: u64,
    },
    /// Adds to [`WriteBack::accepted_headers`].
    AcceptHeaders(Vec<u64>),
    /// An entry has no readable copy. The state machine then calls [`WriteBacks::distrust`].
    ReportLoss,
}

impl WriteBack {
    /// Whether a change with this name and stamp must never reach the origin.
    pub fn discards(&self, name: &str, stamp: u64) -> bool {
        self.discarded
            .as_ref()
            .is_some_and(|(prefix, last)| stamp <= *last && matches(name, prefix, self.discards_one_key))
    }

    /// Whether a deletion with this stamp waits for a confirmation.
    pub fn holds_deletion(&self, stamp: u64) -> bool {
        self.held.is_some_and(|held| held.after < stamp && stamp <= held.until)
    }

    /// Whether a write from this map version needs a confirmation to replace an object. A target that was offline
    /// during a loss can bring back a write that the origin has long had, and has since replaced.
    pub fn holds_overwrite(&self, map_version: u64) -> bool {
        map_version < self.confirmed_from
    }

    /// The greatest stamp that an operator's decision covers. A new change needs a greater one.
    pub fn decided_until(&self) -> u64 {
        self.discarded.as_ref().map_or(0, |(_, last)| *last).max(self.held.map_or(0, |held| held.until))
    }

    /// Whether acknowledged changes may be lost, and no operator has accepted that.
    pub fn may_have_lost(&self) -> bool {
        self.trusted_from > 0
    }

    /// Whether some names have both this prefix and that of the rule.
    pub fn overlaps(&self, prefix: &str) -> bool {
        prefix.starts_with(self.prefix.as_str()) || self.prefix.starts_with(prefix)
    }

    /// The properties of an internal bucket with this many replicas.
    pub fn props(replicas: u8) -> BucketProps {
        let mut props = BucketProps::default();
        (props.ec.enabled, props.ec.data_slices, props.ec.objsize_limit) = (true, 1, -1);
        (props.ec.parity_slices, props.lru.enabled) = (i64::from(replicas) - 1, false);
        props
    }
}

impl WriteBacks {
    /// Whether no bucket has a rule, or had one.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All rules, with their buckets.
    pub fn iter(&self) -> impl Iterator<Item = (&Bucket, &WriteBack)> {
        self.0.iter().flat_map(|(bucket, of)| of.rules.iter().map(move |rule| (bucket, rule)))
    }

    /// The rules of a bucket, in the order of their prefixes.
    pub fn rules(&self, bucket: &Bucket) -> &[WriteBack] {
        self.0.get(bucket).map_or(&[], |of| &of.rules)
    }

    /// The rule for a name.
    #[inline]
    pub fn of(&self, bucket: &Bucket, name: &str) -> Option<&WriteBack> {
        let rules = &self.0.get(bucket)?.rules;
        let last = rules.partition_point(|rule| rule.prefix.as_str() <= name).checked_sub(1)?;
        rules.get(last).filter(|rule| name.starts_with(rule.prefix.as_str()))
    }

    /// The rule with exactly this prefix.
    pub fn at(&self, bucket: &Bucket, prefix: &str) -> Option<&WriteBack> {
        self.of(bucket, prefix).filter(|rule| rule.prefix == prefix)
    }

    /// Whether a name has write-back, or had it. Other targets may then have changed it while its owner was away.
    #[inline]
    pub fn has_had(&self, bucket: &Bucket, name: &str) -> bool {
        self.0.get(bucket).is_some_and(|of| {
            self.of(bucket, name).is_some()
                || of.former.iter().any(|prefix| name.starts_with(prefix.as_str()))
        })
    }

    /// Whether an operator may have given up changes under a prefix after this log index.
    pub fn has_dropped(&self, bucket: &Bucket, prefix: &str, since: u64) -> bool {
        self.0.get(bucket).is_some_and(|of| {
            of.dropped_at > since
                || of.rules.iter().any(|rule| rule.overlaps(prefix) && rule.dropped_at > since)
        })
    }

    /// Applies the change with this log index. If it fails, nothing has changed. `is_tagged` is false only in the replay of
    /// a log of release 0.4.0.
    pub fn apply(
        &mut self,
        change: &WriteBackChange,
        index: u64,
        is_tagged: bool,
    ) -> Result<(), ClusterError> {
        let WriteBackChange { bucket, prefix, edit } = change;
        let mut rule = match (self.at(bucket, prefix), edit) {
            (Some(rule), _) => rule.clone(),
            (None, WriteBackEdit::Set { .. })
                if is_tagged && self.rules(bucket).iter().any(WriteBack::may_have_lost) =>
            {
                return conflict(format!(
                    "{bucket} may have lost pending changes: see `weir flush {bucket}` first"
                ));
            }
            (None, WriteBackEdit::Set { .. }) => self.new_rule(bucket, prefix)?,
            (None, _) => return conflict(format!("{bucket}/{prefix} has no write-back of its own")),
        };
        let dropped_at = if is_tagged { index } else { 0 };
        match edit {
            WriteBackEdit::Set { bytes_max, changes_max, replicas } => {
                expect_limits(*bytes_max, *changes_max, *replicas)?;
                (rule.bytes_max, rule.changes_max, rule.is_ending) = (*bytes_max, *changes_max, false);
            }
            WriteBackEdit::Close => rule.is_ending = true,
            WriteBackEdit::ReportLoss => {}
            WriteBackEdit::End { changed } if rule.is_ending && rule.changed == *changed => {
                self.remove(bucket, prefix);
                return Ok(());
            }
            WriteBackEdit::DiscardHolding { scope, held, changed } if rule.changed == *changed => {
                (rule.discarded, rule.discards_one_key) =
                    (Some((scope.keys.clone(), scope.until)), scope.is_one_key);
                (rule.held, rule.dropped_at) = (*held, dropped_at);
            }
            WriteBackEdit::AcceptLoss { held, changed } if rule.changed == *changed => {
                rule.confirmed_from = rule.trusted_from;
                (rule.trusted_from, rule.held, rule.dropped_at) = (0, *held, dropped_at);
            }
            WriteBackEdit::End { .. }
            | WriteBackEdit::DiscardHolding { .. }
            | WriteBackEdit::AcceptLoss { .. } => {
                return conflict(format!("the write-back of {bucket}/{prefix} has changed"));
            }
            WriteBackEdit::Discard(names, last) => {
                (rule.discarded, rule.discards_one_key, rule.dropped_at) =
                    (Some((names.clone(), *last)), false, dropped_at);
            }
            WriteBackEdit::Resume => {
                if rule.may_have_lost() {
                    rule.dropped_at = dropped_at;
                }
                (rule.trusted_from, rule.held, rule.confirmed_from) = (0, None, 0);
            }
            WriteBackEdit::AcceptHeaders(digests) => {
                let all = &mut rule.accepted_headers;
                all.retain(|digest| !digests.contains(digest));
                all.extend(digests);
                all.drain(..all.len().saturating_sub(ACCEPTED_HEADERS_MAX));
                // No round depends on this, so those in progress stay valid.
                self.put(bucket, rule);
                return Ok(());
            }
        }
        self.put(bucket, WriteBack { changed: index, ..rule });
        Ok(())
    }

    /// The rules of a bucket, for the state machine. Their prefixes must stay as they are.
    pub fn rules_mut(&mut self, bucket: &Bucket) -> &mut [WriteBack] {
        self.0.get_mut(bucket).map_or(&mut [], |of| &mut of.rules)
    }

    /// Notes that pending changes of a bucket may have been lost at this version of the cluster map.
    pub fn distrust(&mut self, bucket: &Bucket, map_version: u64, index: u64) {
        for rule in self.rules_mut(bucket) {
            (rule.trusted_from, rule.changed) = (map_version, index);
        }
    }

    /// Replaces the rules of a bucket by one for all its names, which ends once its pending changes are gone. This is for
    /// a restore that cannot know the rules.
    pub fn cover(&mut self, bucket: &Bucket, index: u64) -> Result<(), ClusterError> {
        let rule = Self::default().new_rule(bucket, "")?;
        self.0.remove(bucket);
        self.put(bucket, WriteBack { is_ending: true, changed: index, ..rule });
        Ok(())
    }

    /// Forgets the buckets that `is_there` rejects. Their copies are gone with them.
    pub fn keep_only(&mut self, is_there: impl Fn(&Bucket) -> bool) {
        self.0.retain(|bucket, _| is_there(bucket));
    }

    /// A rule without limits, if the prefix can have one.
    fn new_rule(&self, bucket: &Bucket, prefix: &str) -> Result<WriteBack, ClusterError> {
        let Some(entries) = bucket.entries() else {
            return conflict(format!(
                "write-back is for buckets of S3, Google, Azure and Oracle, and {bucket} is none"
            ));
        };
        if prefix.len() > OBJECT_NAME_BYTES_MAX {
            return conflict(format!(
                "expected a prefix of at most {OBJECT_NAME_BYTES_MAX} bytes, got {}",
                prefix.len()
            ));
        }
        if let Some(other) = self.rules(bucket).iter().find(|other| other.overlaps(prefix)) {
            return conflict(format!(
                "{bucket}/{} has write-back already, and an object can have only one such rule: unset that one first",
                other.prefix
            ));
        }
        if self.iter().count() >= WRITE_BACK_RULES_MAX {
            return conflict(format!("too many rules with write-back: at most {WRITE_BACK_RULES_MAX}"));
        }
        let (bytes_max, changes_max, changed, is_ending, trusted_from, discarded) = Default::default();
        let (discards_one_key, held, dropped_at, accepted_headers, is_mirrored) = Default::default();
        let prefix = prefix.to_owned();
        Ok(WriteBack {
            prefix,
            entries,
            bytes_max,
            changes_max,
            changed,
            is_ending,
            trusted_from,
            discarded,
            discards_one_key,
            held,
            dropped_at,
            accepted_headers,
            is_mirrored,
            confirmed_from: 0,
        })
    }

    fn put(&mut self, bucket: &Bucket, rule: WriteBack) {
        let rules = &mut self.0.entry(bucket.clone()).or_default().rules;
        rules.retain(|other| other.prefix != rule.prefix);
        rules.insert(rules.partition_point(|other| other.prefix < rule.prefix), rule);
    }

    fn remove(&mut self, bucket: &Bucket, prefix: &str) {
        let Some(OfBucket { rules, former, dropped_at }) = self.0.get_mut(bucket) else { return };
        *dropped_at = rules
            .extract_if(.., |rule| rule.prefix == prefix)
            .fold(*dropped_at, |last, rule| last.max(rule.dropped_at));
        former.retain(|other| !other.starts_with(prefix));
        former.push(prefix.to_owned());
        if former.len() > FORMER_WRITE_BACKS_MAX {
            *former = vec![String::new()];
        }
    }
}

fn expect_limits(bytes_max: u64, changes_max: u64, replicas: u8) -> Result<(), ClusterError> {
    if bytes_max == 0 {
        conflict("expected a max-pending above 0".into())
    } else if !(1..=PENDING_CHANGES_MAX).contains(&changes_max) {
        conflict(format!("expected a max-pending-changes from 1 to {PENDING_CHANGES_MAX}, got {changes_max}"))
    } else if !(2..=PENDING_REPLICAS_MAX).contains(&replicas) {
        conflict(format!("expected 2 to {PENDING_REPLICAS_MAX} pending-replicas, got {replicas}"))
    } else {
        Ok(())
    }
}

fn conflict<T>(what: String) -> Result<T, ClusterError> {
    Err(ClusterError::Conflict { what })
}

#[cfg(test)]
mod tests;
