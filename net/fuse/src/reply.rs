//! Writes answers, and the messages that a file system sends by itself.

use std::time::Duration;

use crate::ability;

const DIRECTORY: u32 = 0o040_000;
const FILE: u32 = 0o100_000;
/// Bytes of an [`Entry`].
const ENTRY_BYTES: usize = 128;

/// The facts that `stat` shows.
#[derive(Clone, Copy, Default, Debug)]
pub struct Attributes {
    /// `st_ino`.
    pub number: u64,
    /// Whether it is a directory. Otherwise it is a regular file.
    pub is_dir: bool,
    /// Size in bytes.
    pub size: u64,
    /// All three times, in nanoseconds since 1970.
    pub modified_ns: u64,
    /// The bits of its permissions.
    pub mode: u32,
    /// `st_nlink`.
    pub links: u32,
    /// User and group.
    pub owner: (u32, u32),
    /// The size in bytes in which programs should read.
    pub block_bytes: u32,
    /// How long the kernel may keep these facts.
    pub lifetime: Duration,
}

/// The meaning of a name. The default is an absent name, or in a listing a name without attributes.
#[derive(Clone, Copy, Default, Debug)]
pub struct Entry {
    /// Its inode.
    pub node: u64,
    /// How long the kernel may keep the name.
    pub lifetime: Duration,
    /// The attributes of the inode.
    pub attributes: Attributes,
}

/// How the kernel reads an open file.
#[derive(Clone, Copy, Default, Debug)]
pub struct Opened {
    /// The number that later requests carry.
    pub handle: u64,
    /// Whether `read` and `write` bypass the page cache.
    pub is_direct: bool,
    /// Whether the cached pages of the inode stay.
    pub keeps_pages: bool,
    /// Whether `close` sends no FLUSH.
    pub closes_silently: bool,
    /// The registered file that the kernel reads by itself.
    pub backing: Option<i32>,
}

/// The answer to INIT.
#[derive(Clone, Copy, Debug)]
pub struct Started {
    /// The chosen bits of [`ability`].
    pub abilities: u64,
    /// Most bytes that the kernel reads ahead.
    pub readahead: u32,
    /// Most pages of one READ.
    pub read_pages: u16,
    /// Most bytes of one WRITE.
    pub write_bytes: u32,
    /// Most requests in flight for which no program waits.
    pub background: u16,
}

/// The head of an answer whose body has `len` bytes. `errno` is 0 for a success.
pub fn head(unique: u64, errno: i32, len: usize) -> [u8; 16] {
    let mut head = [0; 16];
    head[..4].copy_from_slice(&(16 + len as u32).to_ne_bytes());
    head[4..8].copy_from_slice(&(-errno).to_ne_bytes());
    head[8..].copy_from_slice(&unique.to_ne_bytes());
    head
}

/// The body of an answer.
#[derive(Default, Debug)]
pub struct Reply(pub Vec<u8>);

impl Reply {
    fn u32s(mut self, values: &[u32]) -> Self {
        values.iter().for_each(|value| self.0.extend(value.to_ne_bytes()));
        self
    }

    fn u64s(mut self, values: &[u64]) -> Self {
        values.iter().for_each(|value| self.0.extend(value.to_ne_bytes()));
        self
    }

    fn stat(self, of: &Attributes) -> Self {
        let time = Duration::from_nanos(of.modified_ns);
        let (seconds, nanos) = (time.as_secs(), time.subsec_nanos());
        let mode = of.mode | if of.is_dir { DIRECTORY } else { FILE };
        self.u64s(&[of.number, of.size, of.size.div_ceil(512), seconds, seconds, seconds]).u32s(&[
            nanos,
            nanos,
            nanos,
            mode,
            of.links,
            of.owner.0,
            of.owner.1,
            0,
            of.block_bytes,
            0,
        ])
    }

    /// Adds the answer to LOOKUP or MKDIR, or the first half of that to CREATE.
    #[must_use]
    pub fn entry(self, entry: &Entry) -> Self {
        let (name, facts) = (entry.lifetime, entry.attributes.lifetime);
        self.u64s(&[entry.node, 0, name.as_secs(), facts.as_secs()])
            .u32s(&[name.subsec_nanos(), facts.subsec_nanos()])
            .stat(&entry.attributes)
    }

    /// Adds the answer to OPEN or OPENDIR, or the second half of that to CREATE.
    #[must_use]
    pub fn opened(self, how: &Opened) -> Self {
        let bits =
            [(how.is_direct, 0), (how.keeps_pages, 1), (how.closes_silently, 5), (how.backing.is_some(), 7)];
        let flags = bits.into_iter().map(|(is_set, bit)| u32::from(is_set) << bit).sum();
        self.u64s(&[how.handle]).u32s(&[flags, how.backing.unwrap_or(0).cast_unsigned()])
    }

    /// The answer to GETATTR and SETATTR.
    pub fn attributes(of: &Attributes) -> Self {
        Self::default().u64s(&[of.lifetime.as_secs()]).u32s(&[of.lifetime.subsec_nanos(), 0]).stat(of)
    }

    /// The answer to WRITE.
    pub fn written(bytes: usize) -> Self {
        Self::default().u32s(&[bytes as u32, 0])
    }

    /// The answer to GETLK: the first and the last byte, the kind and the holder of a lock that is in the way, or `F_UNLCK`.
    pub fn lock((first, last): (u64, u64), kind: i32, process: u32) -> Self {
        Self::default().u64s(&[first, last]).u32s(&[kind.cast_unsigned(), process])
    }

    /// The answer to STATFS: the total and the free bytes.
    pub fn space((total, free): (u64, u64), name_bytes_max: u32) -> Self {
        Self::default().u64s(&[total / 4096, free / 4096, free / 4096, 1 << 38, 1 << 38]).u32s(&[
            4096,
            name_bytes_max,
            4096,
            0,
            0,
            0,
            0,
            0,
            0,
            0,
        ])
    }

    /// The answer to INIT.
    pub fn started(how: &Started) -> Self {
        let mut reply = Self::default().u32s(&[7, 40, how.readahead, how.abilities as u32]);
        reply.0.extend([how.background, how.background / 4 * 3].map(u16::to_ne_bytes).as_flattened());
        let mut reply = reply.u32s(&[how.write_bytes, 1]);
        reply.0.extend([how.read_pages, 0].map(u16::to_ne_bytes).as_flattened());
        let stack_depth = u32::from(how.abilities & ability::PASSTHROUGH != 0);
        reply.u32s(&[(how.abilities >> 32) as u32, stack_depth, 0, 0, 0, 0, 0, 0])
    }

    fn notice(self, code: i32) -> Vec<u8> {
        [&head(0, -code, self.0.len())[..], &self.0].concat()
    }

    /// A whole message: the kernel sends all unanswered requests again.
    pub fn resend() -> Vec<u8> {
        Self::default().notice(7)
    }

    /// A whole message: the kernel forgets the attributes of an inode, and keeps its pages.
    pub fn forget_attributes(node: u64) -> Vec<u8> {
        Self::default().u64s(&[node, u64::MAX, 0]).notice(2)
    }

    /// A whole message: the kernel forgets the pages too. It waits for those that are being read.
    pub fn forget_pages(node: u64) -> Vec<u8> {
        Self::default().u64s(&[node, 0, 0]).notice(2)
    }

    /// A whole message: the kernel raises its size of an inode. It is a STORE of no bytes at that offset.
    pub fn extend(node: u64, size: u64) -> Vec<u8> {
        Self::default().u64s(&[node, size, 0]).notice(4)
    }

    /// A whole message: the kernel forgets a name. Its sender waits for all lookups in that directory.
    pub fn forget_name(dir: u64, name: &str) -> Vec<u8> {
        Self::invalidate_name(dir, name, 0)
    }

    /// The same, but from Linux 6.2 on the name stays for those who use it, until its next lookup.
    pub fn expire_name(dir: u64, name: &str) -> Vec<u8> {
        const EXPIRE_ONLY: u32 = 1;
        Self::invalidate_name(dir, name, EXPIRE_ONLY)
    }

    fn invalidate_name(dir: u64, name: &str, flags: u32) -> Vec<u8> {
        let mut body = Self::default().u64s(&[dir]).u32s(&[name.len() as u32, flags]);
        body.0.extend(name.bytes().chain([0]));
        body.notice(3)
    }
}

/// The answer to READDIR, as it is filled.
#[derive(Debug)]
pub struct Entries {
    reply: Reply,
    room: usize,
    has_attributes: bool,
}

impl Entries {
    /// An empty answer for at most `room` bytes.
    pub fn new(room: u32, has_attributes: bool) -> Self {
        Self { reply: Reply::default(), room: room as usize, has_attributes }
    }

    /// Whether one more entry with this name fits.
    pub fn has_room(&self, name: &str) -> bool {
        let before = if self.has_attributes { ENTRY_BYTES } else { 0 };
        self.reply.0.len() + before + (24 + name.len()).next_multiple_of(8) <= self.room
    }

    /// Adds an entry. `next` is the offset from which the listing continues after it.
    pub fn push(&mut self, name: &str, next: u64, entry: &Entry) {
        let reply = std::mem::take(&mut self.reply);
        let reply = if self.has_attributes { reply.entry(entry) } else { reply };
        let kind = if entry.attributes.is_dir { DIRECTORY } else { FILE } >> 12;
        self.reply = reply.u64s(&[entry.attributes.number, next]).u32s(&[name.len() as u32, kind]);
        self.reply.0.extend(name.as_bytes());
        self.reply.0.resize(self.reply.0.len().next_multiple_of(8), 0);
    }

    /// Whether it has no entry. Such an answer ends the listing.
    pub fn is_empty(&self) -> bool {
        self.reply.0.is_empty()
    }

    /// The answer.
    pub fn finish(self) -> Reply {
        self.reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_have_the_sizes_of_the_kernel_s_structures() {
        let started = Started { abilities: 0, readahead: 0, read_pages: 0, write_bytes: 0, background: 0 };
        let replies = [
            Reply::default().entry(&Entry::default()),
            Reply::attributes(&Attributes::default()),
            Reply::default().opened(&Opened::default()),
            Reply::space((0, 0), 0),
            Reply::started(&started),
        ];
        assert_eq!(replies.map(|reply| reply.0.len()), [ENTRY_BYTES, 104, 16, 80, 64]);
    }

    #[test]
    fn a_listing_never_exceeds_its_room() {
        for (has_attributes, room) in [(false, 100), (true, 500), (true, 159)] {
            let mut entries = Entries::new(room, has_attributes);
            while entries.has_room("name") {
                entries.push("name", 1, &Entry::default());
            }
            let each = if has_attributes { 160 } else { 32 };
            assert_eq!(entries.finish().0.len(), room as usize / each * each);
        }
    }
}
