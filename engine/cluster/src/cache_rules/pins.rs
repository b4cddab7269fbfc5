//! The sizes of pins. A pin is counted at the origin when it is set, and must fit its budgets and the disks.
//!
//! An *outer* pin is a pinned rule whose parent is not pinned. No object belongs to two outer pins, so their sizes add
//! up to the pinned bytes.

use serde::{Deserialize, Serialize};
use weir_types::Bucket;

use super::change::conflict;
use super::{BucketRules, CacheChange, CacheRules, Edit, place};
use crate::ClusterError;

/// The result of a count at the origin.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PinSizes {
    /// New values of [`super::CacheRule::pinned_bytes`], by prefix.
    counted: Vec<(String, u64)>,
    /// The bytes that all pins together may have.
    capacity: u64,
}

/// Adds up the objects of a pinned prefix, while the caller lists it at the origin.
#[derive(Debug)]
pub struct PinCount {
    /// The rules after the change.
    after: BucketRules,
    /// The index of the rule that is counted.
    root: usize,
    /// For each rule: the bytes so far, or `None` if the count does not cover it.
    bytes: Vec<Option<u64>>,
}

impl CacheRules {
    /// The count that a change needs first. `None` if it pins nothing, and sets no budget for pinned names. Fails if the
    /// change is refused whatever the sizes are.
    pub fn pin_count(&self, change: &CacheChange) -> Result<Option<PinCount>, ClusterError> {
        let after = self.edited(change)?;
        let was_pinned = self.of(&change.bucket, &change.prefix).pinned;
        let covering = after.outwards(after.longest(&change.prefix));
        let pinned = Vec::from_iter(covering.take_while(|at| after.policies[*at].pinned));
        let root = match was_pinned {
            // The pins that the prefix becomes a part of grow with it.
            false => pinned.last(),
            true if change.pin == Edit::Set(true) || matches!(change.budget, Edit::Set(_)) => pinned.first(),
            true => None,
        };
        let Some(&root) = root else { return Ok(None) };
        let mut bytes = vec![None; after.rules.len()];
        for at in root..bytes.len() {
            let is_within = at == root || after.parents[at].is_some_and(|parent| bytes[parent].is_some());
            bytes[at] = (is_within && after.policies[at].pinned).then_some(0);
        }
        Ok(Some(PinCount { after, root, bytes }))
    }

    /// The bytes of all pins, as of their last counts.
    pub fn pinned_bytes(&self) -> u64 {
        self.0.values().fold(0, |sum, rules| sum.saturating_add(rules.outer_pins_below("")))
    }

    /// The pinned prefixes that lie within no other pin, with their buckets.
    pub fn outer_pins(&self) -> impl Iterator<Item = (&Bucket, &str)> {
        self.0.iter().flat_map(|(bucket, all)| {
            let outer = all.rules.iter().enumerate().filter(|(at, _)| all.is_outer_pin(*at));
            outer.map(move |(_, rule)| (bucket, rule.prefix.as_str()))
        })
    }

    /// Fails if the pins do not fit the disks after a change. Pins that do not grow always fit.
    pub(super) fn expect_room(
        &self,
        change: &CacheChange,
        after: &BucketRules,
        sizes: &PinSizes,
    ) -> Result<(), ClusterError> {
        let before = self.pinned_bytes();
        let of_bucket = self.0.get(&change.bucket).map_or(0, |rules| rules.outer_pins_below(""));
        let all = before.saturating_sub(of_bucket).saturating_add(after.outer_pins_below(""));
        let Some((prefix, bytes)) = sizes.counted.first().filter(|_| all > sizes.capacity.max(before)) else {
            return Ok(());
        };
        conflict(format!(
            "cannot pin {}: it has {} or more, other pins have {}, and the targets have space for {}: \
             pin less, or add disks",
            place(&change.bucket, prefix),
            rounded(*bytes),
            rounded(all.saturating_sub(*bytes)),
            rounded(sizes.capacity),
        ))
    }
}

impl PinCount {
    /// The prefix of the rule that is counted. It may be that of one key.
    pub fn prefix(&self) -> &str {
        &self.after.rules[self.root].prefix
    }

    /// Counts an object of the listing.
    pub fn add(&mut self, name: &str, size: u64) {
        for at in self.after.outwards(self.after.innermost(name)) {
            let Some(bytes) = &mut self.bytes[at] else { break };
            *bytes = bytes.saturating_add(size);
        }
    }

    /// The sizes so far, for disks with room for `capacity` bytes of pins.
    pub fn sizes(&self, capacity: u64) -> PinSizes {
        let all = self.after.rules.iter().zip(&self.bytes);
        let counted = all.filter_map(|(rule, bytes)| Some((rule.prefix.clone(), (*bytes)?))).collect();
        PinSizes { counted, capacity }
    }

    /// The result for a user who states the size of the prefix. The rules within it keep their sizes.
    pub fn stated(&self, bytes: u64, capacity: u64) -> PinSizes {
        PinSizes { counted: vec![(self.prefix().to_owned(), bytes)], capacity }
    }
}

impl BucketRules {
    /// Stores the result of a count. A pinned rule is at least as large as each pinned rule directly within it.
    pub(super) fn note(&mut self, sizes: &PinSizes) {
        for (prefix, bytes) in &sizes.counted {
            if let Ok(at) = self.rules.binary_search_by(|rule| rule.prefix.cmp(prefix)) {
                self.rules[at].pinned_bytes = *bytes;
            }
        }
        for at in (0..self.rules.len()).rev().filter(|at| self.policies[*at].pinned) {
            if let Some(parent) = self.parents[at].filter(|parent| self.policies[*parent].pinned) {
                self.rules[parent].pinned_bytes =
                    self.rules[parent].pinned_bytes.max(self.rules[at].pinned_bytes);
            }
        }
    }

    fn is_outer_pin(&self, at: usize) -> bool {
        self.policies[at].pinned && !self.policy(self.parents[at]).pinned
    }

    /// The bytes of the outer pins whose prefixes begin with `prefix`.
    fn outer_pins_below(&self, prefix: &str) -> u64 {
        let below = self.rules.iter().enumerate().filter(|(_, rule)| rule.prefix.starts_with(prefix));
        below
            .filter(|(at, _)| self.is_outer_pin(*at))
            .fold(0, |sum, (_, rule)| sum.saturating_add(rule.pinned_bytes))
    }

    /// Fails if more bytes are pinned below a prefix than its budget allows.
    pub(super) fn expect_pins_within_budgets(&self, bucket: &Bucket) -> Result<(), ClusterError> {
        for (at, rule) in self.rules.iter().enumerate() {
            let Some(budget) = rule.budget else { continue };
            let is_inner_pin = self.policies[at].pinned && !self.is_outer_pin(at);
            let inner = if is_inner_pin { rule.pinned_bytes } else { 0 };
            let pinned = self.outer_pins_below(&rule.prefix).saturating_add(inner);
            if pinned > budget {
                return conflict(format!(
                    "the pins of {} have {} or more, which exceeds its budget of {}: raise the budget, or pin less",
                    place(bucket, &rule.prefix),
                    rounded(pinned),
                    rounded(budget),
                ));
            }
        }
        Ok(())
    }
}

/// A size for a message, as in `1.25 GiB`.
fn rounded(bytes: u64) -> String {
    let power = bytes.max(1).ilog(1024).min(5);
    match ["KiB", "MiB", "GiB", "TiB", "PiB"].get((power as usize).wrapping_sub(1)) {
        Some(unit) => format!("{:.2} {unit}", bytes as f64 / 1024_u64.pow(power) as f64),
        None => format!("{bytes} B"),
    }
}
