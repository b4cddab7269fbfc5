//! The file of an inventory. All functions block, so workers call them.
//!
//! | part | content |
//! |---|---|
//! | pages | the origin's pages in order, each a [`Names`] in postcard |
//! | index | an [`Index`] in postcard, with the place and the crc32c of each page |
//! | end | offset of the index (8 bytes), its crc32c (4 bytes), both little-endian, and [`MAGIC`] |

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_cache::listing::{END, Names, Reader, after_one};
use weir_store::ListQuery;
use weir_types::checksum::Crc32c;
use weir_types::limits::{INVENTORY_BYTES_MAX, INVENTORY_FREE_BYTES_MIN};

use super::Description;

/// The last bytes of the file. The digit is the version of the format.
const MAGIC: &[u8; 8] = b"weirinv1";
const END_BYTES: u64 = 20;

#[derive(Serialize, Deserialize)]
struct Index {
    description: Description,
    /// Each page with its last name.
    pages: Vec<(String, Extent)>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Extent {
    offset: u64,
    len: u64,
    crc: u32,
}

/// An inventory that is being written. Its file is deleted unless [`Writer::finish`] succeeds.
pub(super) struct Writer {
    file: File,
    path: PathBuf,
    index: Index,
}

impl Writer {
    /// Begins a work file at `path`.
    pub(super) fn create(path: PathBuf, description: Description) -> io::Result<Self> {
        Ok(Self { file: File::create(&path)?, path, index: Index { description, pages: Vec::new() } })
    }

    /// Adds names that follow all earlier ones.
    pub(super) fn push(&mut self, names: &Names) -> io::Result<()> {
        let Some(last) = names.last_key() else { return Ok(()) };
        let space = nix::sys::statvfs::fstatvfs(&self.file)?;
        if space.blocks_available().saturating_mul(space.fragment_size()) < INVENTORY_FREE_BYTES_MIN {
            return Err(io::Error::other(format!(
                "expected {INVENTORY_FREE_BYTES_MIN} free bytes on the disk"
            )));
        }
        if self.index.description.bytes > INVENTORY_BYTES_MAX {
            return Err(io::Error::other(format!(
                "expected at most {INVENTORY_BYTES_MAX} bytes: name a prefix"
            )));
        }
        let extent = self.append(&postcard::to_stdvec(names).map_err(io::Error::other)?)?;
        self.index.pages.push((last.to_owned(), extent));
        let description = &mut self.index.description;
        description.names += names.len() as u64;
        description.pages += 1;
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<Extent> {
        self.file.write_all(bytes)?;
        let (offset, len) = (self.index.description.bytes, bytes.len() as u64);
        self.index.description.bytes += len;
        Ok(Extent { offset, len, crc: Crc32c::of(bytes) })
    }

    /// Completes the file, and gives it its name durably.
    pub(super) fn finish(mut self, path: &Path, now_ns: u64) -> io::Result<()> {
        self.index.description.finished_ns = now_ns;
        let Extent { offset, crc, .. } =
            self.append(&postcard::to_stdvec(&self.index).map_err(io::Error::other)?)?;
        self.file.write_all(&[&offset.to_le_bytes()[..], &crc.to_le_bytes(), MAGIC].concat())?;
        self.file.sync_all()?;
        fs::rename(&self.path, path)?;
        path.ancestors().skip(1).take(2).try_for_each(|dir| File::open(dir)?.sync_all())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // This fails after `finish`, which has renamed the file.
        let _ = fs::remove_file(&self.path);
    }
}

/// A complete inventory.
pub(super) struct Inventory {
    file: File,
    index: Index,
}

impl Inventory {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let end = file.metadata()?.len().checked_sub(END_BYTES).ok_or_else(damaged)?;
        let (mut offset, mut crc, mut magic) = ([0; 8], [0; 4], [0; 8]);
        file.read_exact_at(&mut offset, end)?;
        file.read_exact_at(&mut crc, end + 8)?;
        file.read_exact_at(&mut magic, end + 12)?;
        let (offset, crc) = (u64::from_le_bytes(offset), u32::from_le_bytes(crc));
        // The index has one name of each page, so it is far smaller than the largest inventory.
        let len = end.checked_sub(offset).filter(|len| magic == *MAGIC && *len < INVENTORY_BYTES_MAX / 64);
        let index = read(&file, Extent { offset, len: len.ok_or_else(damaged)?, crc })?;
        Ok(Self { file, index })
    }

    pub(super) fn description(&self) -> &Description {
        &self.index.description
    }

    /// A page for a client, and whether more names follow.
    pub(super) fn page(&self, query: &ListQuery) -> io::Result<(Names, bool)> {
        let (pages, mut reader) = (&self.index.pages, Reader::new(query));
        while let Some(at) = reader.wants() {
            match pages.get(pages.partition_point(|(last, _)| last.as_bytes() < at)) {
                Some((last, extent)) => reader.take(&read(&self.file, *extent)?, &after_one(last)),
                None => reader.take(&Names::default(), END),
            }
        }
        Ok(reader.finish())
    }
}

fn read<T: DeserializeOwned>(file: &File, extent: Extent) -> io::Result<T> {
    let mut bytes = vec![0; extent.len as usize];
    file.read_exact_at(&mut bytes, extent.offset)?;
    postcard::from_bytes(&bytes).ok().filter(|_| Crc32c::of(&bytes) == extent.crc).ok_or_else(damaged)
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the inventory is damaged: create it again with force")
}
