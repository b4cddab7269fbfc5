//! Sends several members of an archive as one tar. Members of a tar keep their original headers.

use std::rc::Rc;

use weir_archive::tar::{self, Dialect, END_BYTES};
use weir_archive::{ArchiveError, Codec, Format, Kind, Pattern};
use weir_conn::Conn;
use weir_shard::object::get::{Outgoing, SendFailure, body};
use weir_shard::{Failure, Shard};
use weir_types::ByteRange;

use super::unpack::{self, Unpacked};
use super::{Archive, MemberError, Slot};

/// The members of an archive that fit a pattern.
pub(crate) struct Selection<'a> {
    archive: &'a Archive,
    /// Ranges of the unpacked tar, each from a member's header to the end of its padding. Adjacent ranges are merged.
    ranges: Vec<ByteRange>,
    /// Numbers of the members of a zip archive, which get new headers.
    numbers: Vec<usize>,
    bytes: u64,
}

impl Archive {
    /// Chooses members. `None` if none fits.
    pub(crate) async fn select(&self, pattern: &Pattern) -> Result<Option<Selection<'_>>, MemberError> {
        if self.members.format().records().is_some() {
            let what = "records have no headers for a tar: ask for one record by its number";
            return Err(ArchiveError::Unsupported(what).into());
        }
        self.all().await?;
        let index = self.members.index();
        let (mut ranges, mut numbers, mut bytes) = (Vec::<ByteRange>::new(), Vec::new(), END_BYTES as u64);
        // A global tar header applies to the members after it, so it is sent with the next chosen member.
        let mut globals = Vec::new();
        for (number, entry) in index.entries().enumerate() {
            let end = entry.data + entry.size + tar::padding(entry.size);
            let range = ByteRange { start: entry.header, len: end - entry.header };
            if self.members.format() == Format::Zip {
                if entry.is_file() && pattern.fits(entry.name) {
                    numbers.push(number);
                    bytes += header_of(entry.name, entry.size).len() as u64;
                    bytes += entry.size + tar::padding(entry.size);
                }
            } else if entry.kind == Kind::Global {
                globals.push(range);
            } else if pattern.fits(entry.name) {
                for range in globals.drain(..).chain([range]) {
                    bytes += range.len;
                    match ranges.last_mut() {
                        Some(last) if last.start + last.len == range.start => last.len += range.len,
                        _ => ranges.push(range),
                    }
                }
            }
        }
        let selection = Selection { archive: self, ranges, numbers, bytes };
        Ok(Some(selection).filter(|selection| selection.bytes > END_BYTES as u64))
    }
}

fn header_of(name: &[u8], size: u64) -> Vec<u8> {
    let mut header = Vec::new();
    tar::header(&mut header, &String::from_utf8_lossy(name), size, 0, Dialect::Pax);
    header
}

impl Selection<'_> {
    /// Size of the tar in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Sends a head, then the tar.
    pub(crate) async fn send(
        &self,
        shard: &Rc<Shard>,
        conn: &Conn,
        head: Vec<u8>,
    ) -> Result<(), SendFailure> {
        let mut out = Outgoing::new(conn, head);
        let format = self.archive.members.format();
        let done = match (format, format.codec()) {
            (Format::Zip, _) => self.zipped(shard, &mut out).await,
            (_, Some(codec)) => self.packed(shard, &mut out, codec).await,
            (_, None) => self.plain(shard, &mut out).await,
        };
        let done = match done {
            Ok(()) => fill(&mut out, END_BYTES as u64).await,
            Err(error) => Err(error),
        };
        shard.metrics.bytes_out.fetch_add(out.sent, std::sync::atomic::Ordering::Relaxed);
        done.map_err(|error| SendFailure { error, head_left: out.head_left() })
    }

    async fn plain(&self, shard: &Rc<Shard>, out: &mut Outgoing<'_>) -> Result<(), Failure> {
        let Archive { opened, again, .. } = self.archive;
        for range in &self.ranges {
            // Some programs leave out the padding after the last member.
            let here = opened.object.size().saturating_sub(range.start).min(range.len);
            body(shard, out, opened, *again, ByteRange { start: range.start, len: here }).await?;
            fill(out, range.len - here).await?;
        }
        Ok(())
    }

    async fn packed(&self, shard: &Rc<Shard>, out: &mut Outgoing<'_>, codec: Codec) -> Result<(), Failure> {
        let Some(first) = self.ranges.first() else { return Ok(()) };
        let all = self.archive.opened.object.all();
        let opened = self.archive.opened.clone();
        let mut unpacked = Unpacked::begin(shard, Slot::of_stream()?, opened, codec, all, first.start)?;
        let (mut at, mut piece) = (first.start, Vec::new());
        for range in &self.ranges {
            let end = range.start + range.len;
            while at < end {
                if piece.is_empty() {
                    let next = unpacked.next().await.map_err(unpack::failure)?;
                    let Some(next) = next else {
                        fill(out, end - at).await?;
                        break;
                    };
                    piece = next;
                }
                let skipped = usize::try_from(range.start.saturating_sub(at)).unwrap_or(usize::MAX);
                let skipped = skipped.min(piece.len());
                piece.drain(..skipped);
                at += skipped as u64;
                if at >= range.start {
                    let wanted = usize::try_from(end - at).unwrap_or(usize::MAX).min(piece.len());
                    out.send_bytes(&piece[..wanted]).await?;
                    piece.drain(..wanted);
                    at += wanted as u64;
                }
            }
        }
        Ok(())
    }

    async fn zipped(&self, shard: &Rc<Shard>, out: &mut Outgoing<'_>) -> Result<(), Failure> {
        for number in &self.numbers {
            let found = {
                let index = self.archive.members.index();
                index.get(*number).map(|entry| (entry.unnamed(), header_of(entry.name, entry.size)))
            };
            let Some((entry, header)) = found else { continue };
            out.send_bytes(&header).await?;
            let all = ByteRange { start: 0, len: entry.size };
            let part = self.archive.part(&entry, all).await.map_err(unpack::failure)?;
            part.send_within(shard, out).await?;
            fill(out, tar::padding(entry.size)).await?;
        }
        Ok(())
    }
}

/// Sends zeros.
async fn fill(out: &mut Outgoing<'_>, bytes: u64) -> Result<(), Failure> {
    const ZEROS: [u8; END_BYTES] = [0; END_BYTES];
    let Some(zeros) = usize::try_from(bytes).ok().and_then(|bytes| ZEROS.get(..bytes)) else {
        return Err(unpack::ended_early());
    };
    if zeros.is_empty() { Ok(()) } else { out.send_bytes(zeros).await }
}
