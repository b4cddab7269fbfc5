//! Recognises a redirect that a client follows more than once. The gateway counted one request for it, so each further
//! use counts towards the caller's rate limit at the target.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::{Mutex, PoisonError};

use weir_ais::Marker;

/// Redirects of one generation: about 1 MiB of memory. A caller must follow this many new ones to make the node forget one.
const GENERATION_MAX: usize = 64 << 10;

/// Hashes of the redirects that were followed: the present generation, and the one before.
static FOLLOWED: Mutex<[BTreeSet<u64>; 2]> = Mutex::new([BTreeSet::new(), BTreeSet::new()]);

/// Notes that a redirect is followed, and returns whether it was followed before.
pub(super) fn is_replay(marker: &Marker) -> bool {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((&marker.gateway, marker.sent_ns));
    let [present, before] = &mut *FOLLOWED.lock().unwrap_or_else(PoisonError::into_inner);
    if present.len() >= GENERATION_MAX {
        *before = std::mem::take(present);
    }
    before.contains(&hash) || !present.insert(hash)
}
