//! Remembers the markers of recent listings, by the name that each of them led to. Azure continues a listing only at a
//! marker, but clients continue after a name.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use weir_types::BucketName;

use super::list::Scope;

/// Markers of one account. A listing in progress needs its last few. Each takes at most some KiB with its name.
const MARKERS_MAX: usize = 4096;

/// The container, the scope, and the smallest name in the part that the marker led to.
type Key = (BucketName, Scope, String);

/// The markers of one account. They are hints: without one, a listing is read from its start.
#[derive(Debug, Default)]
pub(super) struct Markers(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// Each marker with the tick of its last use.
    markers: BTreeMap<Key, (String, u64)>,
    tick: u64,
}

impl Markers {
    /// Notes that `marker` has led to `name`.
    pub(super) fn note(&self, (bucket, scope): (&BucketName, &Scope), name: &str, marker: String) {
        let Known { markers, tick } = &mut *self.0.lock();
        *tick += 1;
        if markers.len() >= MARKERS_MAX {
            markers.retain(|_, (_, used)| *tick - *used < MARKERS_MAX as u64 / 2);
        }
        markers.insert((bucket.clone(), scope.clone(), name.to_owned()), (marker, *tick));
    }

    /// The marker that has led to the greatest name up to `name`, and that name.
    pub(super) fn before(
        &self,
        (bucket, scope): (&BucketName, &Scope),
        name: &str,
    ) -> Option<(String, String)> {
        let key = |name: &str| (bucket.clone(), scope.clone(), name.to_owned());
        let known = self.0.lock();
        let ((_, _, name), (marker, _)) = known.markers.range(key("")..=key(name)).next_back()?;
        Some((marker.clone(), name.clone()))
    }

    /// Forgets the marker that has led to `name`.
    pub(super) fn forget(&self, (bucket, scope): (&BucketName, &Scope), name: String) {
        self.0.lock().markers.remove(&(bucket.clone(), scope.clone(), name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_markers_in_use_stay_within_the_limit() {
        let (markers, bucket) = (Markers::default(), BucketName::new("b").unwrap());
        let [slow, fast] = ["a", "b"].map(|prefix| Scope { prefix: prefix.into(), delimiter: None });
        for n in 0..3 * MARKERS_MAX {
            markers.note((&bucket, &fast), &format!("b{n:05}"), n.to_string());
            if n % 1000 == 0 {
                markers.note((&bucket, &slow), "a1", "slow".into());
            }
            assert!(markers.0.lock().markers.len() <= MARKERS_MAX);
        }
        let before = |scope, name| markers.before((&bucket, scope), name).map(|(marker, _)| marker);
        assert_eq!(before(&slow, "b").as_deref(), Some("slow"));
        assert_eq!(before(&fast, "b12000x").as_deref(), Some("12000"));
        assert_eq!((before(&slow, "a0"), before(&fast, "b00001")), (None, None));
    }
}
