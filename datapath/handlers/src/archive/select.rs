//! Sends several members of an archive as one tar. Members of a tar keep their original headers. A hard link becomes a
//! regular file, because the answer may lack the file that it names.

use std::collections::BTreeMap;

use weir_archive::tar::{self, Dialect, END_BYTES};
use weir_archive::{ArchiveError, Entry, Format, Kind, Pattern};
use weir_conn::Conn;
use weir_shard::Failure;
use weir_shard::object::get::{Outgoing, body};
use weir_shard::object::place::Place;
use weir_types::ByteRange;

use super::stream::Stream;
use super::{Archive, MemberError, Unsent, unpack};

/// Memory for the files that the chosen hard links of a compressed tar name, in bytes.
const LINKED_BYTES_MAX: u64 = 4 << 20;
/// Further hard links in one answer. Each unpacks the archive again up to its file.
const UNPACKED_AGAIN_MAX: usize = 32;

/// The members of an archive that fit a pattern.
pub(crate) struct Selection<'a> {
    archive: &'a Archive,
    steps: Vec<Step>,
    /// Offsets and sizes of the linked files that are kept in memory.
    linked: BTreeMap<u64, u64>,
    bytes: u64,
}

/// A part of the answer.
enum Step {
    /// A range of the unpacked tar, from a member's header to the end of its padding. Adjacent ranges are merged.
    Range(ByteRange),
    /// The number of a member that gets a new header: a hard link, or a file of a zip archive.
    Member(usize),
}

impl Archive {
    /// Chooses members. `None` if none fits.
    pub(crate) async fn select(&self, pattern: &Pattern) -> Result<Option<Selection<'_>>, MemberError> {
        if self.members.format().records().is_some() {
            let what = "records have no headers for a tar: ask for one record by its number";
            return Err(ArchiveError::Unsupported(what).into());
        }
        self.all().await?;
        let (index, format) = (self.members.index(), self.members.format());
        let mut chosen =
            Selection { archive: self, steps: Vec::new(), linked: BTreeMap::new(), bytes: END_BYTES as u64 };
        // A global tar header applies to the members after it, so it is sent with the next chosen member.
        let mut globals = Vec::new();
        for (number, entry) in index.entries().enumerate() {
            if entry.kind == Kind::Global {
                globals.push(entry);
                continue;
            }
            if !pattern.fits(entry.name) || index.current(number).is_none() {
                continue;
            }
            globals.drain(..).for_each(|global| chosen.add_range(&global));
            match (entry.kind, format) {
                (Kind::Directory, Format::Zip) => {}
                (Kind::Unreadable(why), Format::Zip) => {
                    return Err(MemberError::Unreadable(String::from_utf8_lossy(entry.name).into(), why));
                }
                (Kind::Link, _) | (_, Format::Zip) => chosen.add_member(number, &entry),
                _ => chosen.add_range(&entry),
            }
        }
        if format.codec().is_some() {
            chosen.plan_links()?;
        }
        Ok(Some(chosen).filter(|chosen| !chosen.steps.is_empty()))
    }
}

fn header_of(name: &[u8], size: u64) -> Vec<u8> {
    let mut header = Vec::new();
    tar::header(&mut header, &String::from_utf8_lossy(name), size, 0, Dialect::Pax);
    header
}

impl Selection<'_> {
    fn add_range(&mut self, entry: &Entry<'_>) {
        let len = entry.data + entry.size + tar::padding(entry.size) - entry.header;
        self.bytes += len;
        match self.steps.last_mut() {
            Some(Step::Range(last)) if last.start + last.len == entry.header => last.len += len,
            _ => self.steps.push(Step::Range(ByteRange { start: entry.header, len })),
        }
    }

    fn add_member(&mut self, number: usize, entry: &Entry<'_>) {
        self.bytes += header_of(entry.name, entry.size).len() as u64 + entry.size + tar::padding(entry.size);
        self.steps.push(Step::Member(number));
    }

    /// Chooses the linked files of a compressed tar to keep in memory. The stream has passed a file when its link comes.
    fn plan_links(&mut self) -> Result<(), ArchiveError> {
        let (index, mut room, mut again) = (self.archive.members.index(), LINKED_BYTES_MAX, 0);
        for step in &self.steps {
            let Step::Member(number) = step else { continue };
            let Some(link) = index.get(*number).filter(|link| !self.linked.contains_key(&link.data)) else {
                continue;
            };
            if link.size <= room {
                room -= link.size;
                self.linked.insert(link.data, link.size);
            } else {
                again += 1;
            }
        }
        let what = "too many of the members are hard links to large files: choose fewer, or use a tar without compression";
        if again > UNPACKED_AGAIN_MAX { Err(ArchiveError::Unsupported(what)) } else { Ok(()) }
    }

    /// Size of the tar in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Sends a head, then the tar.
    pub(crate) async fn send(&self, conn: &Conn, place: &Place, head: Vec<u8>) -> Result<(), Unsent> {
        let mut out = Outgoing::new(conn, head);
        let done = self.send_steps(&mut out, place).await;
        self.archive.shard.metrics.record_sent(out.sent);
        done.map_err(|error| Unsent { error, head_left: out.head_left() })
    }

    async fn send_steps(&self, out: &mut Outgoing<'_>, place: &Place) -> Result<(), MemberError> {
        let Archive { shard, opened, members, .. } = self.archive;
        let mut stream = members.format().codec().map(|codec| Stream::of(self.archive, codec, None));
        let linked = self.load_linked().await?;
        for step in &self.steps {
            match step {
                Step::Member(number) => self.send_member(out, place, *number, &linked).await?,
                Step::Range(range) => {
                    let sent = match &mut stream {
                        Some(stream) => {
                            stream.read(*range, async |bytes| out.send_bytes(bytes).await).await?
                        }
                        None => {
                            let len = opened.object.size().saturating_sub(range.start).min(range.len);
                            body(shard, out, opened, ByteRange { len, ..*range }).await?;
                            len
                        }
                    };
                    // Some programs leave out the padding after the last member.
                    fill(out, range.len - sent).await?;
                }
            }
        }
        Ok(fill(out, END_BYTES as u64).await?)
    }

    /// Reads the linked files in one pass. Returns their content by their offsets.
    async fn load_linked(&self) -> Result<BTreeMap<u64, Vec<u8>>, MemberError> {
        let mut loaded = BTreeMap::new();
        let Some(codec) = self.archive.members.format().codec() else { return Ok(loaded) };
        let mut stream = Stream::of(self.archive, codec, None);
        for (&start, &len) in &self.linked {
            loaded.insert(start, stream.load(ByteRange { start, len }).await?);
        }
        Ok(loaded)
    }

    async fn send_member(
        &self,
        out: &mut Outgoing<'_>,
        place: &Place,
        number: usize,
        linked: &BTreeMap<u64, Vec<u8>>,
    ) -> Result<(), MemberError> {
        let found = {
            let index = self.archive.members.index();
            index.get(number).map(|entry| (entry.unnamed(), header_of(entry.name, entry.size)))
        };
        let Some((entry, header)) = found else { return Ok(()) };
        out.send_bytes(&header).await?;
        match linked.get(&entry.data) {
            Some(content) => out.send_bytes(content).await?,
            None => {
                let part = self.archive.part(&entry, ByteRange { start: 0, len: entry.size }).await?;
                part.send_within(&self.archive.shard, out, place).await?;
            }
        }
        Ok(fill(out, tar::padding(entry.size)).await?)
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
