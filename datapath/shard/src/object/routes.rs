//! Remembers which object the target of a plain GET stands for, so that the same text is not parsed and
//! placed again. In this file, "target" means HTTP's request target: the path and query.
//!
//! A route is valid only under the view of the cluster and the disk set for which it was made. Its place
//! holds the permit of the first client that used the target. Other clients must not rely on it: each request
//! asks the gate for its own permit.

use std::rc::Rc;

use weir_cluster::{ClusterView, hrw};
use weir_http::FieldLines;
use weir_store::CommitId;
use weir_store::clock::Clock;
use weir_types::ByteRange;

use crate::object::opened::Dialect;
use crate::object::place::Place;

/// Memory of a route besides its texts, in bytes.
const ROUTE_BYTES: usize = size_of::<Route>() + 128;
/// The same for its range.
const RANGE_BYTES: usize = size_of::<RangeRoute>() + size_of::<Place>() + 128;
/// Longest target to remember, in bytes.
const TARGET_BYTES_MAX: usize = 512;
/// Routes that one sweep checks. More would hold up the shard's requests.
const SWEEP_ROUTES: usize = 1024;

/// The object that a target stands for.
pub(crate) struct Route {
    target: Box<str>,
    pub(crate) dialect: Dialect,
    pub(crate) place: Place,
    pub(crate) range: Option<Box<RangeRoute>>,
}

/// The bytes that a `Range` field stands for, in one version of an object.
pub(crate) struct RangeRoute {
    pub(crate) field: Box<str>,
    /// The commit of the object, or of its header.
    pub(crate) commit: CommitId,
    /// The fields of the answer.
    pub(crate) lines: FieldLines,
    /// The position after the last byte that the field names, if it names one.
    pub(crate) end: Option<u64>,
    /// The block with the bytes, unless the object is whole.
    pub(crate) block: Option<Place>,
    /// The bytes within the block or the object.
    pub(crate) bytes: ByteRange,
}

fn digest_of(target: &str, range: Option<&str>) -> u64 {
    hrw::digest(target.as_bytes()) ^ range.map_or(0, |range| hrw::mix(hrw::digest(range.as_bytes())))
}

/// The routes of a shard, by the digest of the target.
pub(crate) struct Routes {
    kept: Clock<Rc<Route>>,
    count_max: usize,
    /// The log index of the view at the last sweep.
    index: u64,
    /// How many slots may still have a route of an older view.
    unswept: usize,
}

impl Routes {
    /// Routes that take at most this much memory.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { kept: Clock::new([0, bytes_max]), count_max: bytes_max / ROUTE_BYTES, index: 0, unswept: 0 }
    }

    /// Removes all routes.
    pub(crate) fn clear(&mut self) {
        self.kept.sweep(usize::MAX, |_| true);
    }

    /// Removes some routes of older views. Each keeps its whole view in memory, which the limit does not count.
    pub(crate) fn sweep(&mut self, view: &ClusterView) {
        if self.index != view.index {
            (self.index, self.unswept) = (view.index, self.count_max);
        }
        let count = self.unswept.min(SWEEP_ROUTES);
        self.kept.sweep(count, |route| route.place.view.index != view.index);
        self.unswept -= count;
    }

    /// The route of a target and a `Range` field, if it is known. Its place may be outdated.
    pub(crate) fn find(&mut self, target: &str, range: Option<&str>) -> Option<Rc<Route>> {
        let is_same = |route: &&Rc<Route>| {
            *route.target == *target && route.range.as_ref().map(|own| &*own.field) == range
        };
        self.kept.find(digest_of(target, range)).filter(is_same).cloned()
    }

    /// Remembers the object that a target stands for.
    pub(crate) fn note(
        &mut self,
        target: &str,
        dialect: Dialect,
        place: &Place,
        range: Option<Box<RangeRoute>>,
    ) {
        // Such a target is usually used once.
        if target.len() > TARGET_BYTES_MAX || target.contains("X-Amz-") {
            return;
        }
        let digest = digest_of(target, range.as_ref().map(|range| &*range.field));
        // Each place has the names once more.
        let more = range
            .as_ref()
            .map_or(0, |range| RANGE_BYTES + range.field.len() + range.lines.bytes() + 2 * target.len());
        let route = Route { target: target.into(), dialect, place: place.clone(), range };
        route.place.last_opened.take();
        self.kept.keep(digest, [0, ROUTE_BYTES + 2 * target.len() + more], Rc::new(route));
    }
}

/// Whether the query has only the signature of a presigned URL. The gate checks that for each request.
fn is_signature(query: &str) -> bool {
    const NAMES: [&str; 7] =
        ["Algorithm", "Credential", "Date", "Expires", "SignedHeaders", "Signature", "Security-Token"];
    let mut pairs = weir_http::query_pairs(query);
    query.starts_with("X-Amz-")
        && std::iter::from_fn(|| pairs.next_raw())
            .all(|(name, _)| name.strip_prefix("X-Amz-").is_some_and(|name| NAMES.contains(&name)))
}

/// Removes the parameters that a signer or a redirecting gateway adds, because they differ in each request. Returns the
/// rest of the target, and the log index that they carry. `None` if other parameters follow those of a gateway.
pub(crate) fn unmarked(target: &str) -> Option<(&str, u64)> {
    if let Some((path, query)) = target.split_once('?')
        && !path.starts_with("/v1/")
        && is_signature(query)
    {
        return Some((path, 0));
    }
    let may_be_marked = target.starts_with("/v1/") && target.contains('&');
    let Some((rest, marks)) = may_be_marked.then(|| target.split_once("&utm=")).flatten() else {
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
            ("/b/o?X-Amz-Date=1&X-Amz-Signature=2", Some(("/b/o", 0))),
            ("/b/o?X-Amz-Date=1&tagging", Some(("/b/o?X-Amz-Date=1&tagging", 0))),
            (
                "/b/o?X-Amz-Date=1&X-Amz-Checksum-Mode=ENABLED",
                Some(("/b/o?X-Amz-Date=1&X-Amz-Checksum-Mode=ENABLED", 0)),
            ),
            ("/s3/b/o&utm=5", Some(("/s3/b/o&utm=5", 0))),
        ] {
            assert_eq!(unmarked(target), expected, "{target}");
        }
    }
}
