//! Remembers which object the target of a plain GET stands for, so that the same text is not parsed and
//! placed again. In this file, "target" means HTTP's request target: the path and query.
//!
//! A route is valid only under the view of the cluster and the disk set for which it was made. Its place
//! holds the permit of the first client that used the target. Other clients must not rely on it: each request
//! asks the gate for its own permit.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;
use std::sync::Arc;

use weir_cluster::ClusterView;
use weir_disks::DiskSet;
use weir_types::limits;

use crate::object::opened::Dialect;
use crate::object::place::Place;

/// Number of routes in a set. If the set is full, a new route replaces one of them.
const WAYS: usize = 4;
/// Longest target to remember, in bytes.
const TARGET_BYTES_MAX: usize = 512;

/// The object that a target stands for.
pub(crate) struct Route {
    target: Box<str>,
    pub(crate) dialect: Dialect,
    pub(crate) place: Place,
}

/// A route with its target's hash. The text is compared only if the hash matches.
type Way = (u64, Rc<Route>);

/// The routes of a shard, in sets that are chosen by the target's hash.
pub(crate) struct Routes {
    sets: Box<[[Option<Way>; WAYS]]>,
    next: usize,
}

impl Routes {
    pub(crate) fn new() -> Self {
        Self { sets: (0..limits::ROUTES_MAX / WAYS).map(|_| Default::default()).collect(), next: 0 }
    }

    /// Removes all routes.
    pub(crate) fn clear(&mut self) {
        self.sets.iter_mut().for_each(|set| *set = Default::default());
    }

    /// The route of a target, if it is known and valid under this view and this disk set.
    pub(crate) fn find(
        &self,
        target: &str,
        view: &Arc<ClusterView>,
        set: &Arc<DiskSet>,
    ) -> Option<Rc<Route>> {
        let hash = hash_of(target);
        let (_, known) = self.sets.get(self.set_of(hash))?.iter().flatten().find(|(of, _)| *of == hash)?;
        (*known.target == *target && known.place.is_under(view, set)).then(|| known.clone())
    }

    /// Remembers the object that a target stands for.
    pub(crate) fn note(&mut self, target: &str, dialect: Dialect, place: &Place) {
        // A presigned target is usually used once.
        if target.len() > TARGET_BYTES_MAX || target.contains("X-Amz-") {
            return;
        }
        let hash = hash_of(target);
        let at = self.set_of(hash);
        self.next = (self.next + 1) % WAYS;
        let next = self.next;
        let Some(set) = self.sets.get_mut(at) else { return };
        let same = set.iter().position(|way| way.as_ref().is_some_and(|(of, _)| *of == hash));
        let slot = same.or_else(|| set.iter().position(Option::is_none)).unwrap_or(next);
        let route = Route { target: target.into(), dialect, place: place.clone() };
        if let Some(slot) = set.get_mut(slot) {
            *slot = Some((hash, Rc::new(route)));
        }
    }

    fn set_of(&self, hash: u64) -> usize {
        (hash % self.sets.len().max(1) as u64) as usize
    }
}

fn hash_of(target: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(target)
}

/// Removes the parameters that a redirecting gateway adds, because they differ in each request. Returns the
/// rest of the target, and the log index that they carry. `None` if other parameters follow them.
pub(crate) fn unmarked(target: &str) -> Option<(&str, u64)> {
    let Some((rest, marks)) = target.split_once("&utm=").filter(|_| target.starts_with("/v1/")) else {
        return Some((target, 0));
    };
    let (at, index) = marks.split_once("&vpams=")?;
    let (rest, gateway) = rest.rsplit_once("pid=")?;
    let is_plain =
        at.bytes().all(|b| b.is_ascii_digit()) && gateway.bytes().all(|b| b.is_ascii_alphanumeric());
    let rest = rest.strip_suffix(['?', '&']).filter(|_| is_plain)?;
    Some((rest, index.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_told_from_what_is_asked() {
        for (target, expected) in [
            ("/v1/objects/b/o?provider=ais", Some(("/v1/objects/b/o?provider=ais", 0))),
            ("/v1/objects/b/o?provider=ais&pid=p1&utm=5&vpams=9", Some(("/v1/objects/b/o?provider=ais", 9))),
            ("/v1/objects/b/o?pid=p1&utm=5&vpams=9", Some(("/v1/objects/b/o", 9))),
            ("/v1/objects/b/o?pid=p1&utm=5&vpams=9&u=voucher", None),
            ("/v1/objects/b/o?pid=p1&utm=5&vpams=9&latest-ver=true", None),
            ("/v1/objects/b/o?pid=p1&latest-ver=true&utm=5&vpams=9", None),
            ("/v1/objects/b/o?x=1&utm=5", None),
            ("/s3/b/o&utm=5", Some(("/s3/b/o&utm=5", 0))),
        ] {
            assert_eq!(unmarked(target), expected, "{target}");
        }
    }
}
