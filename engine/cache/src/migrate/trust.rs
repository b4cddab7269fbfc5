//! Decides whether a migrating copy keeps its stamp, or needs a request to the origin first.
//!
//! It keeps the stamp only if no owner of its key can know of another version:
//!
//! | who might know | ruled out if |
//! |---|---|
//! | the holder | it has no sign and no bypass that is later than the stamp |
//! | a third target | the key came straight from the holder, and never had write-back |
//! | an earlier process of this target | this process is older than the rebalance |
//! | this process | it has not written or invalidated the key, and has seen no sign and no other version |

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use weir_cluster::{ClusterView, NodeId};
use weir_replicas::Named;
use weir_store::Record;
use weir_types::limits::MIGRATION_KEYS_MAX;
use weir_types::reserved;

use crate::cache::{Cache, Moment, Name};
use crate::read::Question;
use crate::{bypass, version};

/// The state of this process's migrations.
#[derive(Default)]
pub(crate) struct Migrations {
    seen: Mutex<Seen>,
    /// The holders that have stalled, and when to ask them again.
    pub(super) silent_until: Mutex<BTreeMap<NodeId, Moment>>,
}

/// This process's knowledge of the keys that it got with one change of owners.
#[derive(Default)]
struct Seen {
    /// The map version of that change.
    change: u64,
    /// The origin's version of each key, by digest. `None` after two versions, a write or an invalidation.
    versions: HashMap<u64, Option<u64>>,
}

/// The target from which the key came straight to this one, with the last change of owners.
pub(super) fn only_holder(name: Name<'_>) -> Option<&NodeId> {
    let holder = name.view.moving.as_ref()?.only_holder_of(name.digest)?;
    let is_plain = !name.view.write_back.has_had(name.bucket, name.name.as_str());
    (is_plain && !name.view.me.has(holder.as_str())).then_some(holder)
}

/// Notes the version that the origin has shown. `None` says that it may have any.
pub(crate) fn note_seen(cache: &Cache, name: Name<'_>, version: Option<u64>) {
    let Some(moving) = name.view.moving.as_ref().filter(|_| only_holder(name).is_some()) else { return };
    let mut seen = cache.migrations.seen.lock();
    if seen.change < moving.version {
        *seen = Seen { change: moving.version, ..Seen::default() };
    }
    if let Some(known) = seen.versions.get_mut(&name.digest) {
        *known = version.filter(|_| *known == version);
    } else if seen.versions.len() < MIGRATION_KEYS_MAX {
        seen.versions.insert(name.digest, version);
    }
}

/// Keeps a migration from undoing an eviction or a deletion. Call this before the copies are removed.
pub fn invalidate(cache: &Cache, name: Name<'_>) {
    if !super::sources(name).is_empty() {
        note_seen(cache, name, None);
        cache.guard.note_change(name.digest);
        let key = name.name.as_str();
        cache.guard.doubt_requests(name.bucket, key, |other| (other == key).then_some(true));
    }
}

/// The record that a holder sends for its copy. It has no stamp if the holder would revalidate the copy itself.
pub fn offered(cache: &Cache, view: &ClusterView, named: Named<'_>, copy: &Record) -> Record {
    let (mut offered, stamp) = (copy.clone(), version::stamp_of(copy));
    if cache.guard.signs().after(named.digest, stamp).is_some()
        || stamp < bypass::outdated_until(view, named.bucket, named.name.as_str())
    {
        offered.custom.remove(reserved::CONFIRMED);
    }
    offered
}

/// Whether this process may have learned of another version since it got the key.
pub(super) fn is_contradicted(cache: &Cache, name: Name<'_>, copy: &Record) -> bool {
    let change = name.view.moving.as_ref().map_or(0, |moving| moving.version);
    let seen = cache.migrations.seen.lock();
    match seen.versions.get(&name.digest) {
        _ if seen.change != change => seen.change > change,
        Some(known) => *known != Some(version::id(Some(copy))),
        None => seen.versions.len() >= MIGRATION_KEYS_MAX,
    }
}

/// Whether the copy needs no request to the origin. Its stamp then lies before this target's term, whatever the holder's
/// clock says. So a copy with a TTL is revalidated before its first read, like those that have not moved.
pub(super) fn accept(
    cache: &Cache,
    name: Name<'_>,
    question: &Question,
    holder: &NodeId,
    copy: &mut Record,
) -> bool {
    let (view, stamp) = (name.view, version::stamp_of(copy));
    let mut rebalances = view.moving.iter().flat_map(|moving| view.jobs.rebalances_to(moving.version));
    let is_trusted = stamp > 0
        && only_holder(name) == Some(holder)
        && rebalances.all(|job| job.started_ns >= cache.started())
        && cache.guard.signs().after(name.digest, 0).is_none()
        && !is_contradicted(cache, name, copy);
    if is_trusted {
        question.saw(copy);
        version::stamp(&mut copy.custom, stamp.min(cache.term_began(name).saturating_sub(1)));
    }
    is_trusted
}
