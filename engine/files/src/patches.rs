//! The ranges of a file that were written in place since its last upload. As on NFS, hosts may update different ranges of one file.

use std::collections::BTreeMap;
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

/// The most ranges of one file, which take about 4 MB.
const PATCHES_MAX: usize = 1 << 16;

/// Disjoint ranges by their starts. Each has its end and the [`digest`] of the bytes that it has replaced.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Patches(BTreeMap<u64, (u64, u64)>);

/// 0 for any number of zeros, which stand for a hole or for the space beyond the end too.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    if bytes.iter().all(|byte| *byte == 0) { 0 } else { xxh3_64(bytes) }
}

impl Patches {
    /// Notes a write. `old` has the earlier bytes of the range, up to the file's end. Returns `false` if there are too many.
    pub(crate) fn add(&mut self, range: Range<u64>, old: &[u8]) -> bool {
        let index = |offset: u64| ((offset - range.start) as usize).min(old.len());
        let mut at = range.start;
        while at < range.end {
            let before = self.0.range(..=at).next_back().map(|(start, patch)| (*start, *patch));
            if let Some((_, (end, _))) = before.filter(|(_, (end, _))| *end > at) {
                at = end;
                continue;
            }
            let end = self.0.range(at..range.end).next().map_or(range.end, |(start, _)| *start);
            let digest = digest(&old[index(at)..index(end)]);
            let run = before.filter(|(_, patch)| digest == 0 && *patch == (at, 0));
            self.0.insert(run.map_or(at, |(start, _)| start), (end, digest));
            at = end;
        }
        self.0.len() <= PATCHES_MAX
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Range<u64>, u64)> {
        self.0.iter().map(|(start, (end, digest))| (*start..*end, *digest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_remembers_its_first_bytes_and_runs_of_zeros_join() {
        let mut patches = Patches::default();
        for (range, old) in
            [(2..4, &b"cd"[..]), (0..6, b"abXXef"), (6..8, b"\0"), (7..20, b""), (3..5, b"YY")]
        {
            assert!(patches.add(range, old));
        }
        let expected = [(0..2, digest(b"ab")), (2..4, digest(b"cd")), (4..6, digest(b"ef")), (6..20, 0)];
        assert_eq!(Vec::from_iter(patches.iter()), expected);
    }
}
