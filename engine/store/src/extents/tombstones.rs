//! The log of extents that a restart must not load.
//!
//! A record has 32 bytes: a CRC32C of the rest, its kind, the disk's geometry, and two numbers. No record crosses a sector, so a
//! power loss leaves each one whole or zero. Any other content is damage, after which no extent can be trusted.

use weir_types::checksum::Crc32c;
use weir_types::limits::IO_BUFFER_BYTES;

use super::slots::path_of;
use super::{Geometry, take};
use crate::layout::work_dir;
use crate::{Access, Buffer as _, Disk, DiskError, DiskErrorKind, DiskPath};

const RECORD_BYTES: usize = 32;
const NAME: &str = "tombstones";
const NEW_NAME: &str = "tombstones.new";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) enum Tombstone {
    /// One extent. The record is needed until its segment is reclaimed.
    Extent { slot: u32, position: u32, serial: u64 },
    /// The extents of a key in the segments before a serial number. A load replaces the record by those of the extents.
    Key { digest: u64, before: u64 },
    /// All segments before a serial number. The record is needed until a load has erased them.
    All { before: u64 },
}

impl Tombstone {
    fn encode(self, geometry: Geometry) -> [u8; RECORD_BYTES] {
        let (kind, what, serial) = match self {
            Self::Extent { slot, position, serial } => {
                (1u32, u64::from(slot) << 32 | u64::from(position), serial)
            }
            Self::Key { digest, before } => (2, digest, before),
            Self::All { before } => (3, 0, before),
        };
        let mut record = [0; RECORD_BYTES];
        record[4..8].copy_from_slice(&kind.to_le_bytes());
        let numbers = [geometry.stamp(), what, serial].map(u64::to_le_bytes);
        record[8..].copy_from_slice(numbers.as_flattened());
        let sum = Crc32c::of(&record[4..]);
        record[..4].copy_from_slice(&sum.to_le_bytes());
        record
    }

    pub(super) fn fields(record: &[u8]) -> Option<Self> {
        let rest = &mut record.get(4..)?;
        let (kind, _geometry, what, serial) =
            (take::<4>(rest)?, take::<8>(rest)?, take::<8>(rest)?, take::<8>(rest)?);
        match kind {
            1 => Some(Self::Extent { slot: (what >> 32) as u32, position: what as u32, serial }),
            2 => Some(Self::Key { digest: what, before: serial }),
            3 => Some(Self::All { before: serial }),
            _ => None,
        }
    }
}

/// A log whose records are all durable.
pub(super) struct Log<F> {
    file: F,
    geometry: Geometry,
    pub(super) records: usize,
}

impl<F> Log<F> {
    /// The records of a disk. `None` if its log is missing or damaged, or is of another geometry.
    pub(super) async fn read<D: Disk<File = F>>(
        disk: &D,
        geometry: Geometry,
    ) -> Result<Option<Vec<Tombstone>>, DiskError> {
        let bytes = match read_all(disk, &path_of(NAME)).await {
            Err(error) if matches!(error.kind, DiskErrorKind::NotFound | DiskErrorKind::Io) => {
                return Ok(None);
            }
            bytes => bytes?,
        };
        let parse = |record: &[u8]| {
            Tombstone::fields(record).filter(|tombstone| tombstone.encode(geometry) == record)
        };
        let records = bytes.chunks_exact(RECORD_BYTES).filter(|record| record.iter().any(|byte| *byte != 0));
        // Each log begins with a record, so an empty one has lost its content.
        Ok(records.map(parse).collect::<Option<Vec<_>>>().filter(|all| !all.is_empty()))
    }

    /// Replaces the log of a disk, atomically and durably.
    pub(super) async fn replace<D: Disk<File = F>>(
        disk: &D,
        geometry: Geometry,
        tombstones: &[Tombstone],
    ) -> Result<Self, DiskError> {
        let new = path_of(NEW_NAME);
        match disk.unlink(&new).await {
            Err(error) if error.kind == DiskErrorKind::NotFound => {}
            unlinked => unlinked?,
        }
        let mut log = Self { file: disk.create(&new, false).await?, geometry, records: 0 };
        log.write(disk, &[Tombstone::All { before: 0 }]).await?;
        log.append(disk, tombstones).await?;
        disk.rename(&new, &path_of(NAME)).await?;
        disk.sync_dir(&work_dir()).await?;
        Ok(log)
    }

    /// Adds records durably. After an error, the log must be replaced.
    pub(super) async fn append<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        tombstones: &[Tombstone],
    ) -> Result<(), DiskError> {
        self.write(disk, tombstones).await?;
        disk.sync(&self.file).await
    }

    async fn write<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        tombstones: &[Tombstone],
    ) -> Result<(), DiskError> {
        for some in tombstones.chunks(IO_BUFFER_BYTES / RECORD_BYTES) {
            let mut buf = disk.buffer(some.len() * RECORD_BYTES).await?;
            buf.set_len(some.len() * RECORD_BYTES);
            for (record, tombstone) in buf.chunks_exact_mut(RECORD_BYTES).zip(some) {
                record.copy_from_slice(&tombstone.encode(self.geometry));
            }
            disk.write(&self.file, (self.records * RECORD_BYTES) as u64, buf).await.1?;
            self.records += some.len();
        }
        Ok(())
    }
}

pub(super) async fn read_all<D: Disk>(disk: &D, path: &DiskPath) -> Result<Vec<u8>, DiskError> {
    let (file, mut bytes) = (disk.open(path, Access::Buffered).await?, Vec::new());
    loop {
        let (buf, read) = disk.read_new(&file, bytes.len() as u64, IO_BUFFER_BYTES).await?;
        if read? == 0 {
            return Ok(bytes);
        }
        bytes.extend_from_slice(&buf);
    }
}
