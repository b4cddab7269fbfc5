//! Changes of the cache's rules, and the contradictions for which they are refused.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_types::Bucket;
use weir_types::limits::{CACHE_RULES_MAX, CACHE_RULES_OF_BUCKET_MAX, OBJECT_NAME_BYTES_MAX};

use super::{BucketRules, CacheRule, CacheRules, PinSizes, place};
use crate::ClusterError;

/// The change of one setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Edit<T> {
    /// The setting stays as it is.
    #[default]
    Keep,
    /// The rule states this value.
    Set(T),
    /// The rule does not state the setting.
    Unset,
}

impl<T: Copy> Edit<T> {
    fn of(self, before: Option<T>) -> Option<T> {
        match self {
            Self::Keep => before,
            Self::Set(value) => Some(value),
            Self::Unset => None,
        }
    }

    fn sets(self) -> bool {
        matches!(self, Self::Set(_))
    }
}

/// A change of the rule for one prefix. A rule that states nothing is removed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CacheChange {
    /// The remote bucket.
    pub bucket: Bucket,
    /// The rule's prefix.
    pub prefix: String,
    /// See [`CacheRule::pin`].
    pub pin: Edit<bool>,
    /// See [`CacheRule::budget`].
    pub budget: Edit<u64>,
    /// See [`CacheRule::no_cache`].
    pub no_cache: Edit<bool>,
    /// See [`CacheRule::max_age`].
    pub max_age: Edit<Duration>,
    /// See [`CacheRules::metadata_ttl`]. Zero removes it.
    pub metadata_ttl: Edit<Duration>,
    /// The result of [`CacheRules::pin_count`], if the change needs one.
    pub sizes: Option<PinSizes>,
}

impl CacheChange {
    /// The change that sets only the TTL of a prefix.
    pub fn of_ttl(bucket: Bucket, prefix: String, ttl: Duration) -> Self {
        let (pin, budget, no_cache, metadata_ttl) = (Edit::Keep, Edit::Keep, Edit::Keep, Edit::Keep);
        Self { bucket, prefix, pin, budget, no_cache, max_age: Edit::Set(ttl), metadata_ttl, sizes: None }
    }

    /// Whether the change states a value, and does not only remove values.
    pub fn sets(&self) -> bool {
        let durations = self.max_age.sets() || self.metadata_ttl.sets();
        self.pin.sets() || self.budget.sets() || self.no_cache.sets() || durations
    }

    fn validate(&self) -> Result<(), ClusterError> {
        let Self { bucket, prefix, .. } = self;
        conflict(if !bucket.is_remote() {
            format!("cache rules are for remote buckets, and {bucket} has no origin")
        } else if prefix.len() > OBJECT_NAME_BYTES_MAX {
            format!("expected a prefix of at most {OBJECT_NAME_BYTES_MAX} bytes, got {}", prefix.len())
        } else if self.metadata_ttl != Edit::Keep && !prefix.is_empty() {
            format!("metadata-ttl holds for a whole bucket: expected {bucket} without {prefix:?}")
        } else if self.budget == Edit::Set(0) {
            "expected a budget above 0; no-cache keeps nothing".into()
        } else {
            return Ok(());
        })
    }
}

impl CacheRules {
    /// Applies a change. If it fails, nothing has changed.
    pub fn apply(&mut self, change: &CacheChange) -> Result<(), ClusterError> {
        let mut after = self.edited(change)?;
        if let Some(sizes) = &change.sizes {
            after.note(sizes);
        }
        after.expect_pins_within_budgets(&change.bucket)?;
        if let Some(sizes) = &change.sizes {
            self.expect_room(change, &after, sizes)?;
        }
        match after == BucketRules::default() {
            true => self.0.remove(&change.bucket),
            false => self.0.insert(change.bucket.clone(), after),
        };
        Ok(())
    }

    /// The rules of the bucket after a change, with the old sizes of its pins.
    pub(super) fn edited(&self, change: &CacheChange) -> Result<BucketRules, ClusterError> {
        change.validate()?;
        let (bucket, before) = (&change.bucket, self.rules(&change.bucket));
        let mut rules = before.to_vec();
        let (at, old) = match rules.binary_search_by(|rule| rule.prefix.cmp(&change.prefix)) {
            Ok(at) => (at, rules.remove(at)),
            Err(at) => (at, CacheRule::default()),
        };
        let rule = CacheRule {
            prefix: change.prefix.clone(),
            pin: change.pin.of(old.pin),
            budget: change.budget.of(old.budget),
            no_cache: change.no_cache.of(old.no_cache),
            max_age: change.max_age.of(old.max_age),
            pinned_bytes: old.pinned_bytes,
        };
        if (rule.pin, rule.budget, rule.no_cache, rule.max_age) != (None, None, None, None) {
            rules.insert(at, rule);
        }
        let ttl = change.metadata_ttl.of(self.metadata_ttl(bucket)).filter(|ttl| !ttl.is_zero());
        if !change.sets() && rules == before && ttl == self.metadata_ttl(bucket) {
            return conflict(format!("{} has no such rule", place(bucket, &change.prefix)));
        }
        let others = self.0.iter().filter(|(other, _)| *other != bucket);
        let elsewhere: usize = others.map(|(_, of_other)| of_other.rules.len().max(1)).sum();
        if rules.len() > CACHE_RULES_OF_BUCKET_MAX || elsewhere + rules.len().max(1) > CACHE_RULES_MAX {
            return conflict(format!(
                "too many cache rules: at most {CACHE_RULES_OF_BUCKET_MAX} for a bucket, and {CACHE_RULES_MAX} in all"
            ));
        }
        let after = BucketRules::from(super::Stated { rules, metadata_ttl: ttl });
        after.expect_pins_cached(bucket)?;
        Ok(after)
    }
}

impl BucketRules {
    /// Fails if some names are pinned and must not be cached.
    fn expect_pins_cached(&self, bucket: &Bucket) -> Result<(), ClusterError> {
        let Some(at) = self.policies.iter().position(|policy| policy.pinned && policy.no_cache) else {
            return Ok(());
        };
        let rule = &self.rules[at];
        let advice = match (rule.pin, rule.no_cache) {
            (None, _) => "it lies within a pin, so it needs no-pin too",
            (_, None) => "it lies within a no-cache rule, so it needs cache too",
            _ => "choose one, and unset the other",
        };
        conflict(format!("{} cannot have both pin and no-cache: {advice}", place(bucket, &rule.prefix)))
    }
}

pub(super) fn conflict<T>(what: String) -> Result<T, ClusterError> {
    Err(ClusterError::Conflict { what })
}
