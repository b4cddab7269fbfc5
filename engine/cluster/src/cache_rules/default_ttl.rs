//! The cluster's default TTL, in the form that the replicated state stores.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The TTL with which releases 0.4.0 to 0.6.0 created a cluster. Earlier ones stored none.
const FORMER_DEFAULT: Duration = Duration::from_secs(60);
/// The stored form of a TTL of 60 s that an operator has chosen.
const CHOSEN_MINUTE: Duration = Duration::new(60, 1);
/// The stored form of an operator's choice that cached objects never expire. It has 2^64 - 1 nanoseconds.
const CHOSEN_NONE: Duration = Duration::from_nanos(u64::MAX);

/// The TTL of cached objects for which no rule states one.
///
/// Stale reads must be an operator's choice, so the two values that earlier releases stored by themselves read as 0.
/// The same choices are stored as values that those releases treat alike, so that a cluster needs no new format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DefaultTtl(Option<Duration>);

impl DefaultTtl {
    /// An operator's choice. With `None`, cached objects never expire.
    pub fn chosen(ttl: Option<Duration>) -> Self {
        Self(Some(match ttl {
            None => CHOSEN_NONE,
            Some(FORMER_DEFAULT) => CHOSEN_MINUTE,
            Some(ttl) => ttl,
        }))
    }

    /// The value in the log entry that has created the cluster.
    pub fn of_new_cluster(stored: Duration) -> Self {
        Self(Some(stored))
    }

    /// The TTL in effect. `None` if cached objects never expire.
    pub fn get(self) -> Option<Duration> {
        match self.0 {
            None | Some(FORMER_DEFAULT) => Some(Duration::ZERO),
            Some(CHOSEN_MINUTE) => Some(FORMER_DEFAULT),
            Some(CHOSEN_NONE) => None,
            ttl => ttl,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_choice_allows_stale_reads() {
        for unchosen in [DefaultTtl::default(), DefaultTtl::of_new_cluster(Duration::from_secs(60))] {
            assert_eq!(unchosen.get(), Some(Duration::ZERO));
        }
        assert_eq!(DefaultTtl(Some(Duration::from_secs(61))).get(), Some(Duration::from_secs(61)));
        for seconds in [None, Some(0), Some(60), Some(7200)] {
            let ttl = seconds.map(Duration::from_secs);
            assert_eq!(DefaultTtl::chosen(ttl).get(), ttl);
        }
    }
}
