//! The rules of the cache, by remote bucket and prefix. They are a part of the replicated state, and do not depend on
//! the list of buckets: a bucket that is evicted and found again has its rules.

mod change;
mod default_ttl;
mod pins;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_types::limits::HUB_AGE_SECONDS;
use weir_types::{Bucket, KEY_END, Keys, hub};

pub use change::{CacheChange, Edit};
pub use default_ttl::DefaultTtl;
pub use pins::{PinCount, PinSizes};

/// The `max_age` of names that no other program changes. For earlier releases, too, such a copy never gets old.
pub const IMMUTABLE: Duration = Duration::MAX;

/// The file names with which Zarr, Delta Lake and Iceberg find the current state of an array or a table. Writers replace these
/// files in place, and build on their content. So each read revalidates them, unless a rule states a `max_age`.
pub const POINTER_FILES: [&str; 7] =
    ["zarr.json", ".zarray", ".zattrs", ".zgroup", ".zmetadata", "_last_checkpoint", "version-hint.text"];

/// Whether the last component of an object key is one of [`POINTER_FILES`].
pub fn is_pointer_file(key: &str) -> bool {
    let is_directory = |above: &str| above.is_empty() || above.ends_with('/');
    POINTER_FILES.iter().any(|file| key.strip_suffix(file).is_some_and(is_directory))
}

/// How the cache treats one object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Policy {
    /// Eviction leaves the object's copy alone.
    pub pinned: bool,
    /// No copy of the object is kept.
    pub no_cache: bool,
    /// The time after which a read asks the origin whether the copy is still current, or [`IMMUTABLE`].
    pub max_age: Option<Duration>,
}

/// The settings for the names with one prefix. `None` leaves a setting to the rules of shorter prefixes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CacheRule {
    /// The beginning of the names; empty for the whole bucket. With [`KEY_END`] at its end, it covers one key.
    pub prefix: String,
    /// See [`Policy::pinned`].
    pub pin: Option<bool>,
    /// Most bytes that the cluster caches of all names with the prefix, those of longer rules included.
    pub budget: Option<u64>,
    /// See [`Policy::no_cache`].
    pub no_cache: Option<bool>,
    /// See [`Policy::max_age`].
    pub max_age: Option<Duration>,
    /// For a pinned prefix, its bytes at the origin when they were last counted. Prefixes within it that are not
    /// pinned do not count, nor do pins within those.
    pub pinned_bytes: u64,
}

/// The TTL of the hub's documents, unless a rule states another. A shorter default TTL applies to those of branches.
const HUB_AGE: Duration = Duration::from_secs(HUB_AGE_SECONDS);

/// The rules of all buckets.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CacheRules(
    BTreeMap<Bucket, BucketRules>,
    /// See [`CacheRules::default_max_age`]. A snapshot has it in a part of its own.
    #[serde(skip)]
    DefaultTtl,
);

impl CacheRules {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The greatest age of copies for which no rule states one. `None` if they never expire.
    pub fn default_max_age(&self) -> Option<Duration> {
        self.1.get()
    }

    /// The same in its stored form.
    pub fn default_ttl(&self) -> DefaultTtl {
        self.1
    }

    /// Changes [`CacheRules::default_max_age`].
    pub fn set_default_ttl(&mut self, ttl: DefaultTtl) {
        self.1 = ttl;
    }

    /// The buckets that have rules, or a time for their metadata.
    pub fn buckets(&self) -> impl Iterator<Item = &Bucket> {
        self.0.keys()
    }

    /// The policy for an object. Each setting comes from the longest prefix that states it.
    pub fn of(&self, bucket: &Bucket, name: &str) -> Policy {
        let of_key = |rules: &BucketRules| rules.policy(rules.innermost(name));
        let mut policy = self.0.get(bucket).map_or_else(Policy::default, of_key);
        if bucket.is_of_hub(hub::API) {
            let document = hub::Document::parse(name);
            let follows_branch = document.as_ref().is_some_and(hub::Document::follows_branch);
            let usual =
                self.default_max_age().filter(|_| follows_branch).map_or(HUB_AGE, |ttl| ttl.min(HUB_AGE));
            let may_change = document.is_none_or(|document| document.may_change());
            policy.max_age = may_change.then(|| policy.max_age.unwrap_or(usual));
        }
        policy
    }

    /// The rules of a bucket, in the order of their prefixes.
    pub fn rules(&self, bucket: &Bucket) -> &[CacheRule] {
        self.0.get(bucket).map_or(&[], |of_bucket| &of_bucket.rules)
    }

    /// How long listings, HEADs and absent names of a bucket are cached. It is never zero.
    pub fn metadata_ttl(&self, bucket: &Bucket) -> Option<Duration> {
        let stated = self.0.get(bucket).and_then(|rules| rules.metadata_ttl);
        stated.or_else(|| bucket.is_of_hub(hub::API).then_some(HUB_AGE))
    }
}

/// The stored form of a bucket's rules.
#[derive(Serialize, Deserialize)]
struct Stated {
    rules: Vec<CacheRule>,
    metadata_ttl: Option<Duration>,
}

/// The rules of one bucket, prepared for lookups.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Stated", into = "Stated")]
struct BucketRules {
    /// In the order of their prefixes. So a rule directly precedes the rules within it.
    rules: Vec<CacheRule>,
    metadata_ttl: Option<Duration>,
    /// For each rule, the index of the next shorter rule that covers it.
    parents: Vec<Option<usize>>,
    /// For each rule, its settings together with the inherited ones.
    policies: Vec<Policy>,
}

impl From<Stated> for BucketRules {
    fn from(Stated { rules: stated, metadata_ttl }: Stated) -> Self {
        let mut all = Self { metadata_ttl, ..Self::default() };
        for rule in stated {
            let parent = all.longest(&rule.prefix);
            let inherited = all.policy(parent);
            all.parents.push(parent);
            all.policies.push(Policy {
                pinned: rule.pin.unwrap_or(inherited.pinned),
                no_cache: rule.no_cache.unwrap_or(inherited.no_cache),
                max_age: rule.max_age.or(inherited.max_age),
            });
            all.rules.push(rule);
        }
        all
    }
}

impl From<BucketRules> for Stated {
    fn from(all: BucketRules) -> Self {
        Self { rules: all.rules, metadata_ttl: all.metadata_ttl }
    }
}

impl BucketRules {
    /// The index of the innermost rule that covers a key.
    fn innermost(&self, name: &str) -> Option<usize> {
        self.exact(name).or_else(|| self.longest(name))
    }

    /// The index of the rule for only this key.
    fn exact(&self, name: &str) -> Option<usize> {
        self.rules.binary_search_by(|rule| rule.prefix.chars().cmp(name.chars().chain([KEY_END]))).ok()
    }

    /// The index of the rule with the longest prefix of `name`. That rule is, or covers, the last rule that does not
    /// sort after the name.
    fn longest(&self, name: &str) -> Option<usize> {
        // Comparing empty strings is slow with AVX-512, and most rules are for a whole bucket.
        let is_before = |rule: &CacheRule| rule.prefix.is_empty() || rule.prefix.as_str() <= name;
        let last = self.rules.partition_point(is_before).checked_sub(1)?;
        let shared = self.rules[last].prefix.bytes().zip(name.bytes()).take_while(|(a, b)| a == b).count();
        self.outwards(Some(last)).find(|at| self.rules[*at].prefix.len() <= shared)
    }

    /// The indexes of a rule and of the rules that cover it, the longest first.
    fn outwards(&self, from: Option<usize>) -> impl Iterator<Item = usize> {
        std::iter::successors(from, |at| self.parents[*at])
    }

    fn policy(&self, at: Option<usize>) -> Policy {
        at.map_or_else(Policy::default, |at| self.policies[at])
    }
}

/// A bucket and a prefix, as users write them.
fn place(bucket: &Bucket, prefix: &str) -> String {
    if prefix.is_empty() { bucket.to_string() } else { Keys::uri_of(bucket, prefix) }
}
