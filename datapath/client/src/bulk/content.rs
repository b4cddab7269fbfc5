//! The bytes of a local file, a pipe or a device, in the form in which a request can carry them.
//!
//! | source | is sent | another try |
//! |---|---|---|
//! | any source of up to 1 MiB | from memory | from memory |
//! | a larger file | from the file, in the length that it had when it was opened | from its beginning |
//! | a larger pipe or device | as it comes, in chunks | only while nothing of it is sent |

use std::fs::{File, Metadata};
use std::io::{self, Chain, Cursor, Read, Seek};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use weir_types::ChecksumKind;
use weir_types::checksum::Hasher;

/// Content up to this size in bytes is read into memory before it is sent. Files in `/proc` report a wrong length, and
/// small files may change while they are read. The object gets exactly the bytes that were read.
const SMALL: usize = 1 << 20;

/// The facts of a file that each write changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stamp {
    inode: u64,
    size: u64,
    changed: (i64, i64),
}

impl Stamp {
    /// The stamp of a file with these attributes.
    pub fn of(meta: &Metadata) -> Self {
        Self { inode: meta.ino(), size: meta.len(), changed: (meta.ctime(), meta.ctime_nsec()) }
    }
}

/// Content to store.
pub enum Content {
    /// Bytes that were read at once.
    Memory(Arc<[u8]>),
    /// A large file.
    #[allow(missing_docs, reason = "the table above explains both")]
    File { file: Arc<File>, size: u64 },
    /// A long pipe or device.
    Stream(Arc<Mutex<Stream>>),
}

/// Content that can be read once.
pub struct Stream {
    source: Chain<Cursor<Vec<u8>>, Box<dyn Read + Send>>,
    is_begun: bool,
}

impl Content {
    /// Opens a file, a pipe or a device. Opening a FIFO waits for a writer.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let meta = file.metadata()?;
        if meta.is_file() && meta.len() > SMALL as u64 {
            return Ok(Self::File { file: Arc::new(file), size: meta.len() });
        }
        Self::stream(Box::new(file))
    }

    /// Takes the content from any reader.
    pub fn stream(mut source: Box<dyn Read + Send>) -> io::Result<Self> {
        let mut head = Vec::new();
        let read = source.by_ref().take(SMALL as u64 + 1).read_to_end(&mut head)?;
        if read <= SMALL {
            return Ok(Self::Memory(head.into()));
        }
        let source = Cursor::new(head).chain(source);
        Ok(Self::Stream(Arc::new(Mutex::new(Stream { source, is_begun: false }))))
    }

    /// The size in bytes, if it is known.
    pub fn size(&self) -> Option<u64> {
        match self {
            Self::Memory(bytes) => Some(bytes.len() as u64),
            Self::File { size, .. } => Some(*size),
            Self::Stream(_) => None,
        }
    }

    /// A reader from the beginning, for one try.
    pub fn reader(&self) -> io::Result<Box<dyn Read>> {
        Ok(match self {
            Self::Memory(bytes) => Box::new(Cursor::new(bytes.clone())),
            Self::File { file, size } => {
                (&**file).rewind()?;
                let (stamp, sum) = (Stamp::of(&file.metadata()?), Hasher::new(ChecksumKind::XxHash2));
                Box::new(Exactly { file: file.clone(), size: *size, left: *size, stamp, sum })
            }
            Self::Stream(stream) if lock(stream).is_begun => {
                return Err(io::Error::other("a stream can be sent once: store it in a file first"));
            }
            Self::Stream(stream) => Box::new(Once(stream.clone())),
        })
    }
}

/// Reads exactly the announced length of a file. Bytes that are appended meanwhile are left out. A file that becomes
/// shorter is an error, because the request would wait for the missing bytes forever. So is one whose bytes
/// change, because the object would be a mixture.
struct Exactly {
    file: Arc<File>,
    size: u64,
    left: u64,
    stamp: Stamp,
    /// Of the bytes so far.
    sum: Hasher,
}

impl Exactly {
    /// Whether the file still has the bytes that were read. It is read again only if something has written to it.
    fn is_unchanged(&self) -> io::Result<bool> {
        if Stamp::of(&self.file.metadata()?) == self.stamp {
            return Ok(true);
        }
        let (mut again, mut buf) = (Hasher::new(ChecksumKind::XxHash2), vec![0; SMALL]);
        for at in (0..self.size).step_by(SMALL) {
            let piece = &mut buf[..(self.size - at).min(SMALL as u64) as usize];
            match self.file.read_exact_at(piece, at) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
                read => read?,
            }
            again.update(piece);
        }
        Ok(again.finish() == self.sum.clone().finish())
    }
}

impl Read for Exactly {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let wanted = usize::try_from(self.left).unwrap_or(usize::MAX).min(buf.len());
        let read = self.file.read(buf.get_mut(..wanted).unwrap_or_default())?;
        if read == 0 && wanted > 0 {
            let text = "it became shorter while it was read: nothing was stored";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
        }
        self.left -= read as u64;
        self.sum.update(&buf[..read]);
        // Without its last bytes, the request stores nothing.
        if read > 0 && self.left == 0 && !self.is_unchanged()? {
            return Err(io::Error::other("it changed while it was read: nothing was stored"));
        }
        Ok(read)
    }
}

struct Once(Arc<Mutex<Stream>>);

impl Read for Once {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut stream = lock(&self.0);
        stream.is_begun = true;
        stream.source.read(buf)
    }
}

fn lock(stream: &Mutex<Stream>) -> std::sync::MutexGuard<'_, Stream> {
    stream.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(content: &Content) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        content.reader()?.read_to_end(&mut bytes).map(|_| bytes)
    }

    #[test]
    fn a_file_is_sent_in_the_length_it_had() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let bytes = vec![7; SMALL + 10];
        std::fs::write(&path, &bytes).unwrap();
        let content = Content::open(&path).unwrap();
        let mut file = File::options().append(true).open(&path).unwrap();
        io::Write::write_all(&mut file, b"more").unwrap();
        // Read twice, because a retry must start from the beginning.
        assert!(read(&content).unwrap() == bytes && read(&content).unwrap() == bytes);
        file.set_len(1000).unwrap();
        assert_eq!(read(&content).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn a_file_may_grow_while_it_is_sent_but_not_change() {
        let check = |written_at: u64, is_sent: bool| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), vec![7; 3 * SMALL]).unwrap();
            let mut reader = Content::open(file.path()).unwrap().reader().unwrap();
            reader.read_exact(&mut [0; 100]).unwrap();
            file.as_file().write_all_at(b"new", written_at).unwrap();
            file.as_file().set_len(4 * SMALL as u64).unwrap();
            assert_eq!(reader.read_to_end(&mut Vec::new()).is_ok(), is_sent, "{written_at}");
        };
        check(50, false);
        check(3 * SMALL as u64, true);
    }

    #[test]
    fn a_length_that_is_wrong_does_not_matter() {
        // The kernel says that this file has no bytes.
        let content = Content::open(Path::new("/proc/self/status")).unwrap();
        assert!(content.size().unwrap() > 0 && read(&content).unwrap().starts_with(b"Name:"));
    }

    #[test]
    fn a_stream_is_read_once() {
        let check = |len: usize, tries: usize| {
            let content = Content::stream(Box::new(io::repeat(1).take(len as u64))).unwrap();
            drop(content.reader().unwrap());
            let lengths: Vec<_> = (0..2).map_while(|_| Some(read(&content).ok()?.len())).collect();
            assert_eq!(lengths, vec![len; tries]);
        };
        check(0, 2);
        check(SMALL, 2);
        check(SMALL + 1, 1);
    }
}
