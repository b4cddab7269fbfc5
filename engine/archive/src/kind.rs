//! The kinds of members, and the numbers under which indexes and lists store them.

/// The kind of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A regular file of a tar, or a record.
    File,
    /// A hard link in a tar. Its entry has the header, the content and the checksum of the file that it names.
    Link,
    /// A regular file of a zip archive, stored as it is.
    Stored {
        /// The CRC-32 that the archive states.
        crc32: u32,
    },
    /// A regular file of a zip archive, compressed by deflate.
    Deflated {
        /// The CRC-32 that the archive states.
        crc32: u32,
    },
    /// A directory.
    Directory,
    /// A header that belongs to all members after it, or the label of the archive.
    Global,
    /// A member that has a name, and no content that can be read.
    Unreadable(Unreadable),
}

/// Why a member cannot be read. The text completes the sentence "The member is ...".
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unreadable {
    /// A symbolic link.
    #[error("a symbolic link")]
    Symlink,
    /// A hard link whose file does not precede it.
    #[error("a hard link to a file that the archive lacks")]
    BrokenLink,
    /// A file with holes, which the archive stores as a map and pieces.
    #[error("a sparse file")]
    Sparse,
    /// A device, a pipe, or a member of an unknown type.
    #[error("a device, a pipe or another special file")]
    Special,
    /// An encrypted file of a zip archive.
    #[error("encrypted")]
    Encrypted,
    /// A file of a zip archive with an unknown method of compression.
    #[error("compressed by another method than deflate, such as Deflate64 or LZMA: pack it again with zip")]
    Method,
}

impl Kind {
    /// All kinds in the order of their numbers. New kinds go to the end.
    pub(crate) fn all(crc32: u32) -> [Self; 12] {
        [
            Self::File,
            Self::Deflated { crc32 },
            Self::Directory,
            Self::Global,
            Self::Stored { crc32 },
            Self::Link,
            Self::Unreadable(Unreadable::Symlink),
            Self::Unreadable(Unreadable::BrokenLink),
            Self::Unreadable(Unreadable::Sparse),
            Self::Unreadable(Unreadable::Special),
            Self::Unreadable(Unreadable::Encrypted),
            Self::Unreadable(Unreadable::Method),
        ]
    }

    pub(crate) fn number(self) -> u8 {
        let all = Self::all(self.crc32().unwrap_or(0));
        all.iter().position(|kind| *kind == self).expect("every kind has a number") as u8
    }

    /// The kind with this number. Only the files of a zip archive use `crc32`.
    pub(crate) fn of_number(number: u8, crc32: u32) -> Option<Self> {
        Self::all(crc32).get(usize::from(number)).copied()
    }

    /// The CRC-32 of the content, if the archive states one.
    pub fn crc32(self) -> Option<u32> {
        match self {
            Self::Stored { crc32 } | Self::Deflated { crc32 } => Some(crc32),
            _ => None,
        }
    }

    /// Why a member of this kind cannot be read. `None` for files, directories and global headers.
    pub fn unreadable(self) -> Option<Unreadable> {
        match self {
            Self::Unreadable(why) => Some(why),
            _ => None,
        }
    }
}
