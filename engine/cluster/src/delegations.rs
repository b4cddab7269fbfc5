//! Write delegations, as in NFSv4. While a mount holds that of a log, its `close` need not upload.
//! Another host's lookup recalls the delegation and waits for its return, so it still sees every closed byte.
//!
//! The key's owner keeps them in memory. A holder renews several times a second, which is also how it learns of a recall.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Delegations at one owner. Without one, a mount uploads on each `close`.
const DELEGATIONS_MAX: usize = 4096;

struct Delegation {
    mount: u64,
    granted: Instant,
    expires: Instant,
    is_recalled: bool,
}

/// The delegations of one target, by the digest of the key.
#[derive(Default)]
pub struct Delegations(Mutex<HashMap<u64, Delegation>>);

impl Delegations {
    /// How long a silent holder delays the lookups of others.
    pub const TTL: Duration = Duration::from_secs(30);

    /// Grants or renews a delegation. Returns `false` if the mount must upload instead.
    pub fn grant(&self, key: u64, mount: u64, now: Instant) -> bool {
        let mut all = self.0.lock();
        if let Some(held) = all.get_mut(&key).filter(|held| now < held.expires) {
            let is_renewed = held.mount == mount && !held.is_recalled;
            if is_renewed {
                held.expires = now + Self::TTL;
            }
            return is_renewed;
        }
        all.retain(|_, held| now < held.expires);
        let has_room = all.len() < DELEGATIONS_MAX;
        all.extend(has_room.then_some((
            key,
            Delegation { mount, granted: now, expires: now + Self::TTL, is_recalled: false },
        )));
        has_room
    }

    /// Ends a mount's delegation, after its upload.
    pub fn release(&self, key: u64, mount: u64) {
        let mut all = self.0.lock();
        if all.get(&key).is_some_and(|held| held.mount == mount) {
            all.remove(&key);
        }
    }

    /// Returns whether a mount's lookup that came at `began` must still wait. It does not wait for a later delegation.
    pub fn recall(&self, key: u64, mount: u64, began: Instant, now: Instant) -> bool {
        let is_in_way =
            |held: &&mut Delegation| held.mount != mount && held.granted <= began && now < held.expires;
        self.0.lock().get_mut(&key).filter(is_in_way).map(|held| held.is_recalled = true).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_waits_for_one_upload_or_for_the_ttl() {
        let (all, start) = (Delegations::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(all.grant(7, 1, at(0)) && !all.grant(7, 2, at(0)));
        assert!(!all.recall(7, 1, at(1), at(1)) && all.grant(7, 1, at(1)), "its own lookup recalls nothing");
        all.release(7, 2);
        assert!(all.recall(7, 2, at(2), at(2)) && !all.grant(7, 1, at(3)));
        all.release(7, 1);
        assert!(all.grant(7, 1, at(4)) && !all.recall(7, 2, at(2), at(5)));
        assert!(all.recall(7, 2, at(6), at(33)) && !all.recall(7, 2, at(6), at(34)));
        assert_eq!((0..9000).filter(|key| all.grant(*key, 2, at(34))).count(), DELEGATIONS_MAX);
    }
}
