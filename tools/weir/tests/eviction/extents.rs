//! Finds the extents on a disk, by docs/FORMAT.md alone.

use std::collections::BTreeSet;
use std::path::Path;

/// An extent that a restart would load.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Extent {
    pub(crate) name: String,
    /// The offset of its data in the file.
    pub(crate) offset: u64,
    pub(crate) size: usize,
}

fn number(bytes: &[u8]) -> u128 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u128::from(*byte))
}

/// The extents of a store's first file.
pub(crate) fn in_file(path: &Path) -> BTreeSet<Extent> {
    let read = |path: &Path| std::fs::read(path).unwrap_or_default();
    let (tombstones, file) = (read(&path.with_extension("tombstones")), read(path));
    let Some(segment_bytes) = tombstones.get(12..16).map(|bytes| number(bytes) as usize) else {
        return BTreeSet::new();
    };
    let dead = BTreeSet::from_iter(tombstones.chunks_exact(32).map(|record| number(&record[16..])));
    let paths = std::fs::read_dir(path.parent().unwrap()).unwrap().flatten().map(|entry| entry.path());
    let recent = Vec::from_iter(
        paths.filter(|path| path.to_str().unwrap().contains(".recent-")).map(|path| read(&path)),
    );
    let mut all = BTreeSet::new();
    for mut footers in file.chunks(segment_bytes).chain(recent.iter().map(Vec::as_slice)) {
        while let Some((rest, trailer)) =
            footers.split_last_chunk::<20>().filter(|(_, end)| end.ends_with(b"WEX1"))
        {
            let (before, entries) = rest.split_at(rest.len() - 22 * number(&trailer[8..12]) as usize);
            let serial = number(&trailer[..8]);
            footers = before;
            for bits in entries.chunks(22).map(|entry| number(&entry[2..18])) {
                let (slot, position) = (bits >> 19 & 0xFF_FFFF, (bits >> 5 & 0x3FFF) * 256);
                let start = slot as usize * segment_bytes + position as usize;
                let Some(header) = file.get(start..start + (bits & 31) as usize * 256) else { continue };
                if number(&header[4..12]) == serial && !dead.contains(&(serial << 64 | slot << 32 | position))
                {
                    let name =
                        String::from_utf8(header[24..][..number(&header[20..22]) as usize].to_vec()).unwrap();
                    all.insert(Extent {
                        name,
                        offset: (start + header.len()) as u64,
                        size: (bits >> 43 & 0x1F_FFFF) as usize,
                    });
                }
            }
        }
    }
    all
}
