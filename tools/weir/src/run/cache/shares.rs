//! Divides one size among the caches that run on a disk at the same time. Pure functions.

/// The size of the whole cache. `room` is the space that is free or the cache's own, so it falls when programs fill the disk.
///
/// By default the cache leaves as much free as it takes. With `--size`, it leaves a tenth.
pub(super) fn size(flag: Option<u64>, room: u64) -> u64 {
    flag.map_or(room / 2, |size| size.min(room / 10 * 9))
}

/// A running cache, in bytes.
#[derive(Clone, Copy)]
pub(super) struct Part {
    pub(super) used: u64,
    /// The space that it may fill before it looks again.
    pub(super) claim: u64,
}

/// The space that a cache may fill now, of `size` for all running ones.
///
/// Each wants a little more than it uses. Those that want less than an equal share get that, and the others divide the rest. A cache
/// takes its share only as the others give up their claims, so the sum never exceeds the size.
pub(super) fn limit(size: u64, own_used: u64, others: &[Part]) -> u64 {
    let want = |used: u64| used + used / 4 + size / 32;
    let mut wants = Vec::from_iter(others.iter().map(|part| want(part.used)).chain([want(own_used)]));
    wants.sort_unstable();
    let (mut left, mut most) = (size, 0);
    for (want, count) in wants.iter().zip((1..=wants.len() as u64).rev()) {
        most = (*want).min(left / count);
        left -= most;
    }
    let share = want(own_used).min(most) + left / wants.len() as u64;
    share.min(size.saturating_sub(others.iter().map(|part| part.claim.max(part.used)).sum()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each cache fills up to its demand, and evicts down to seven eighths of its limit.
    fn settle<const N: usize>(used: [u64; N], demands: [u64; N]) -> [u64; N] {
        let mut parts = used.map(|used| Part { used, claim: used });
        for turn in 0..100 * N {
            let at = turn % N;
            let limit = limit(3200, parts[at].used, &[&parts[..at], &parts[at + 1..]].concat());
            parts[at] = Part { claim: limit.max(parts[at].used), used: demands[at].min(limit / 8 * 7) };
            assert!(parts.iter().map(|part| part.claim).sum::<u64>() <= 3200);
        }
        parts.map(|part| part.used)
    }

    #[test]
    fn caches_get_what_they_need_or_equal_shares() {
        assert_eq!(settle([0], [9000]), [2800]);
        assert_eq!(settle([2800, 0], [9000, 9000]), [1400, 1400]);
        assert_eq!(settle([0, 0], [2400, 100]), [2400, 100]);
        assert_eq!(settle([2800, 0, 0], [9000, 80, 9000]), [1309, 80, 1309]);
    }

    #[test]
    fn the_size_leaves_a_reserve() {
        assert_eq!([size(None, 1000), size(Some(600), 1000), size(Some(5000), 1000)], [500, 600, 900]);
    }
}
