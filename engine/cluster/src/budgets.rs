//! Budgets: quotas of buckets and request rates of users. They are a part of the replicated state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_types::Bucket;
use weir_types::limits::{QUOTAS_MAX, RATES_MAX, USER_NAME_BYTES_MAX};

use crate::{Bmd, ClusterError};

/// The limits on a bucket's content. `None` means no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Quota {
    /// Sizes of its objects together, in bytes. Copies do not count.
    pub bytes: Option<u64>,
    /// Number of its objects.
    pub objects: Option<u64>,
}

/// All budgets of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Budgets {
    quotas: BTreeMap<Bucket, Quota>,
    /// Requests per second, by the caller's name.
    rates: BTreeMap<String, u32>,
}

/// A change of the budgets. New variants may only be added at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BudgetsChange {
    /// Sets the quota of a bucket. A quota without limits removes it.
    SetQuota {
        /// The bucket.
        bucket: Bucket,
        /// Its new quota.
        quota: Quota,
    },
    /// Sets the rate of a caller.
    SetRate {
        /// Name of a user, or the subject of tokens.
        user: String,
        /// Requests per second. `None`: no limit.
        requests: Option<u32>,
    },
}

impl Budgets {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.quotas.is_empty() && self.rates.is_empty()
    }

    /// All quotas.
    pub fn quotas(&self) -> impl Iterator<Item = (&Bucket, &Quota)> {
        self.quotas.iter()
    }

    /// All rates, in requests per second.
    pub fn rates(&self) -> impl Iterator<Item = (&str, u32)> {
        self.rates.iter().map(|(user, requests)| (user.as_str(), *requests))
    }

    /// The quota of a bucket.
    pub fn quota(&self, bucket: &Bucket) -> Option<&Quota> {
        self.quotas.get(bucket)
    }

    /// The rate of a caller, in requests per second.
    pub fn rate(&self, user: &str) -> Option<u32> {
        self.rates.get(user).copied()
    }

    /// The same, with the caller's name as it is stored.
    pub fn named_rate(&self, user: &str) -> Option<(&str, u32)> {
        self.rates.get_key_value(user).map(|(user, requests)| (user.as_str(), *requests))
    }

    /// Applies a change. If it fails, nothing has changed.
    pub fn apply(&mut self, change: BudgetsChange, buckets: &Bmd) -> Result<(), ClusterError> {
        match change {
            BudgetsChange::SetQuota { bucket, quota } if quota == Quota::default() => {
                let removed = self.quotas.remove(&bucket).map(drop);
                removed.ok_or_else(|| ClusterError::Absent { what: "quota of", name: bucket.to_string() })
            }
            BudgetsChange::SetQuota { bucket, quota } => {
                buckets.expect(&bucket)?;
                if bucket.is_remote() {
                    return conflict(format!("quota of {bucket}: only its origin can limit a remote bucket"));
                }
                if self.quotas.len() >= QUOTAS_MAX && !self.quotas.contains_key(&bucket) {
                    return conflict(format!("too many quotas: at most {QUOTAS_MAX}"));
                }
                self.quotas.insert(bucket, quota);
                Ok(())
            }
            BudgetsChange::SetRate { user, requests: None } => {
                let removed = self.rates.remove(&user).map(drop);
                removed.ok_or(ClusterError::Absent { what: "rate of", name: user })
            }
            BudgetsChange::SetRate { user, requests: Some(requests) } => {
                if requests == 0 || !(1..=USER_NAME_BYTES_MAX).contains(&user.len()) {
                    return conflict(format!(
                        "rate limit of {user:?}: expected a user, and at least 1 request"
                    ));
                }
                if self.rates.len() >= RATES_MAX && !self.rates.contains_key(&user) {
                    return conflict(format!("too many rate limits: at most {RATES_MAX}"));
                }
                self.rates.insert(user, requests);
                Ok(())
            }
        }
    }

    /// Drops the quotas of buckets that do not exist. A new bucket of the same name begins without one.
    pub fn follow(&mut self, buckets: &Bmd) {
        self.quotas.retain(|bucket, _| buckets.get(bucket).is_some());
    }
}

fn conflict(what: String) -> Result<(), ClusterError> {
    Err(ClusterError::Conflict { what })
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;
    use crate::{BucketProps, ClusterUuid};

    #[test]
    fn a_quota_goes_with_its_bucket() {
        let bucket = |provider, name| Bucket::global(provider, BucketName::new(name).unwrap());
        let (data, far) = (bucket(Provider::Ais, "data"), bucket(Provider::Aws, "far"));
        let mut buckets = Bmd::new(ClusterUuid::new("Yx3l2Jk9p").unwrap());
        for bucket in [&data, &far] {
            buckets.create(bucket.clone(), BucketProps::default(), 1).unwrap();
        }
        let quota = Quota { bytes: Some(1), objects: None };
        let set = |bucket: &Bucket| BudgetsChange::SetQuota { bucket: bucket.clone(), quota };
        let mut budgets = Budgets::default();
        budgets.apply(set(&data), &buckets).unwrap();
        assert_eq!(budgets.quota(&data), Some(&quota));
        for (change, words) in [
            (set(&bucket(Provider::Ais, "none")), "does not exist"),
            (set(&far), "origin"),
            (BudgetsChange::SetQuota { bucket: far.clone(), quota: Quota::default() }, "does not exist"),
            (BudgetsChange::SetRate { user: "ann".into(), requests: Some(0) }, "at least 1"),
            (BudgetsChange::SetRate { user: "ann".into(), requests: None }, "\"ann\" does not exist"),
        ] {
            let error = budgets.apply(change, &buckets).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
        buckets.destroy(&data).unwrap();
        budgets.follow(&buckets);
        assert!(budgets.is_empty());
    }
}
