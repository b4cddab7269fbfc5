//! The log of changed rows: rows of relaxed changes that are in no run yet, in files beside the runs.
//!
//! The committer appends a row before it changes the file of a name. The append goes to the page cache, so it costs no
//! disk access, and it survives the death of the process. A power loss may destroy the log; then the rows of buckets
//! with relaxed changes are built anew. The rows of extents cannot be, so the committer syncs them before an extent's footer.
//!
//! A log belongs to a table in memory. When that table is in a run, the log is no longer needed.

use super::manifest::log_path;
use super::{NO_OBJECT, NameIndex};
use crate::blocks::crc32c;
use crate::object::read_full;
use crate::{Access, Buffer as _, Disk, DiskError, DiskErrorKind};

/// Bytes of a row's header: the lengths of its key and of its listing metadata, 16 bits each.
const ROW_HEAD_BYTES: usize = 4;
/// Length and checksum of the rows that were appended together.
const BATCH_HEAD_BYTES: usize = 8;
/// This value in place of the metadata's length marks a removed name.
const REMOVED: u16 = u16::MAX;
/// This value in place of the metadata's length marks a name whose row must be read from its file.
const UNKNOWN: u16 = u16::MAX - 1;

/// The row that a name gets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ChangedRow {
    /// A row with this encoded listing metadata.
    Facts(Vec<u8>),
    /// No row: the name is removed.
    Removed,
    /// The change may or may not have taken effect, so the row must be read from the name's file.
    Unknown,
}

/// A row with its key.
pub(crate) type Changed = (Vec<u8>, ChangedRow);

/// The log that takes new rows.
pub(crate) struct ChangeLog<F> {
    pub(crate) file: F,
    pub(crate) number: u64,
    bytes: u64,
}

/// Appends rows to the log of the current in-memory table. Creates that log if it is not open yet.
pub(crate) async fn append<D: Disk>(
    disk: &D,
    log: &mut Option<ChangeLog<D::File>>,
    index: &NameIndex<D::File>,
    rows: &[Changed],
) -> Result<(), DiskError> {
    let number = index.log_number();
    let open = match log.take().filter(|log| log.number == number) {
        Some(open) => log.insert(open),
        None => log.insert(ChangeLog { file: create(disk, number).await?, number, bytes: 0 }),
    };
    let bytes = encode(rows);
    let mut buf = disk.buffer(bytes.len()).await?;
    buf.set_len(bytes.len());
    buf.copy_from_slice(&bytes);
    disk.write(&open.file, open.bytes, buf).await.1?;
    open.bytes += bytes.len() as u64;
    index.note_logged(bytes.len());
    Ok(())
}

async fn create<D: Disk>(disk: &D, number: u64) -> Result<D::File, DiskError> {
    let path = log_path(number);
    match disk.create(&path, false).await {
        // The file is left over from an index that was dropped.
        Err(e) if e.kind == DiskErrorKind::AlreadyExists => {
            disk.unlink(&path).await?;
            disk.create(&path, false).await
        }
        created => created,
    }
}

/// Reads a log, and makes it durable if it `syncs`. Each batch has the rows that were appended together.
pub(super) async fn read<D: Disk>(
    disk: &D,
    number: u64,
    syncs: bool,
) -> Result<Vec<Vec<Changed>>, DiskError> {
    let file = disk.open(&log_path(number), Access::Buffered).await?;
    if syncs {
        disk.sync(&file).await?;
    }
    let bytes = usize::try_from(disk.stat(&file).await?.size).unwrap_or(0);
    Ok(decode(&read_full(disk, &file, 0, bytes).await?))
}

fn encode(rows: &[Changed]) -> Vec<u8> {
    let mut out = vec![0; BATCH_HEAD_BYTES];
    for (key, row) in rows {
        let (facts, length) = match row {
            ChangedRow::Facts(facts) => (facts.as_slice(), u16::try_from(facts.len()).unwrap_or(UNKNOWN)),
            ChangedRow::Removed => (NO_OBJECT, REMOVED),
            ChangedRow::Unknown => (NO_OBJECT, UNKNOWN),
        };
        // The lengths fit into 16 bits: a name has at most 1 KiB, and metadata is shorter than `UNKNOWN`.
        out.extend_from_slice(&(key.len() as u16).to_le_bytes());
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(key);
        out.extend_from_slice(if length < UNKNOWN { facts } else { NO_OBJECT });
    }
    let rows = out.get(BATCH_HEAD_BYTES..).unwrap_or_default();
    let head = [(rows.len() as u32).to_le_bytes(), crc32c(rows).to_le_bytes()];
    if let Some(start) = out.get_mut(..BATCH_HEAD_BYTES) {
        start.copy_from_slice(head.as_flattened());
    }
    out
}

/// The batches up to the first invalid one. The process died while it wrote that one.
fn decode(mut bytes: &[u8]) -> Vec<Vec<Changed>> {
    let mut batches = Vec::new();
    while let Some((batch, rest)) = decode_batch(bytes) {
        batches.push(batch);
        bytes = rest;
    }
    batches
}

fn decode_batch(bytes: &[u8]) -> Option<(Vec<Changed>, &[u8])> {
    let (&[l0, l1, l2, l3, s0, s1, s2, s3], rest) = bytes.split_first_chunk::<BATCH_HEAD_BYTES>()?;
    let (mut rows, rest) = rest.split_at_checked(u32::from_le_bytes([l0, l1, l2, l3]) as usize)?;
    (!rows.is_empty() && crc32c(rows) == u32::from_le_bytes([s0, s1, s2, s3])).then_some(())?;
    let mut batch = Vec::new();
    while !rows.is_empty() {
        let (&[k0, k1, f0, f1], after) = rows.split_first_chunk::<ROW_HEAD_BYTES>()?;
        let (key, after) = after.split_at_checked(u16::from_le_bytes([k0, k1]).into())?;
        let (row, after) = match u16::from_le_bytes([f0, f1]) {
            REMOVED => (ChangedRow::Removed, after),
            UNKNOWN => (ChangedRow::Unknown, after),
            length => {
                let (facts, after) = after.split_at_checked(length.into())?;
                (ChangedRow::Facts(facts.to_vec()), after)
            }
        };
        batch.push((key.to_vec(), row));
        rows = after;
    }
    Some((batch, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_come_back_up_to_the_first_torn_one() {
        let first = vec![
            (b"a".to_vec(), ChangedRow::Facts(vec![1, 2])),
            (b"b".to_vec(), ChangedRow::Removed),
            (b"c".to_vec(), ChangedRow::Facts(Vec::new())),
        ];
        let second = vec![(vec![7; 1028], ChangedRow::Unknown)];
        let (one, two) = (encode(&first), encode(&second));
        let all = [one.clone(), two].concat();
        assert_eq!(decode(&all), [first.clone(), second]);
        for end in one.len()..all.len() {
            assert_eq!(decode(&all[..end]), std::slice::from_ref(&first), "{end}");
            let mut wrong = all.clone();
            wrong[end] ^= 1;
            assert_eq!(decode(&wrong), std::slice::from_ref(&first), "{end}");
        }
        assert!(decode(&one[..one.len() - 1]).is_empty());
    }
}
