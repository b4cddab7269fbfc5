//! Reads the kernel's requests.

use crate::ability;

/// The bit of a request's number that marks a repetition.
const RESENT: u64 = 1 << 63;

/// Bytes that are no request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a request of the kernel is shorter than its kind needs")]
pub struct FuseError;

/// One request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request<'b> {
    /// The number that the answer must carry.
    pub unique: u64,
    /// The inode, or the directory of a name.
    pub node: u64,
    /// The calling thread. 0 if the mount's namespace does not show it.
    pub thread: u32,
    /// Its user and its primary group.
    pub caller: (u32, u32),
    /// The operation.
    pub call: Call<'b>,
}

/// The lock in a call of `flock` or `fcntl`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lock {
    /// The open file.
    pub handle: u64,
    /// The process, as in FLUSH, or else the open file.
    pub owner: u64,
    /// The offset of its first byte.
    pub first: u64,
    /// The offset of its last byte.
    pub last: u64,
    /// `F_RDLCK`, `F_WRLCK` or `F_UNLCK`.
    pub kind: i32,
    /// The caller's process ID, or 0.
    pub process: u32,
    /// Whether the call is `flock`.
    pub is_flock: bool,
}

/// An operation. An `owner` stands for the descriptor table of the calling process.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "each is the operation or field of that name in fuse.h")]
pub enum Call<'b> {
    Init {
        major: u32,
        readahead: u32,
        abilities: u64,
    },
    Lookup {
        name: &'b [u8],
    },
    /// Inodes, each with the number of lookups that the kernel gives back.
    Forget(Vec<(u64, u64)>),
    GetAttr,
    /// It `touches` if it sets the time of modification to the present.
    SetAttr {
        handle: Option<u64>,
        size: Option<u64>,
        owner: Option<u64>,
        touches: bool,
    },
    MakeDir {
        name: &'b [u8],
    },
    Unlink {
        name: &'b [u8],
    },
    RemoveDir {
        name: &'b [u8],
    },
    Rename {
        name: &'b [u8],
        to_dir: u64,
        to_name: &'b [u8],
        flags: u32,
    },
    Link {
        node: u64,
        name: &'b [u8],
    },
    /// SYMLINK or MKNOD.
    Special,
    Access {
        mask: u32,
    },
    /// GETLK.
    TestLock(Lock),
    /// SETLK, or SETLKW if it `waits`.
    SetLock {
        lock: Lock,
        waits: bool,
    },
    /// The caller of the request with this [`Request::id`] has got a signal.
    Interrupt {
        id: u64,
    },
    Open {
        flags: i32,
    },
    Create {
        name: &'b [u8],
        flags: i32,
    },
    /// `is_for_pages` says that the bytes go to the page cache.
    Read {
        handle: u64,
        offset: u64,
        len: u32,
        is_for_pages: bool,
    },
    Write {
        handle: u64,
        offset: u64,
        owner: Option<u64>,
        flags: i32,
        data: &'b [u8],
    },
    Allocate {
        handle: u64,
        offset: u64,
        len: u64,
        mode: u32,
    },
    Flush {
        handle: u64,
        owner: u64,
    },
    Sync {
        handle: u64,
    },
    Release {
        handle: u64,
    },
    OpenDir,
    ReadDir {
        handle: u64,
        offset: u64,
        len: u32,
        has_attributes: bool,
    },
    ReleaseDir {
        handle: u64,
    },
    StatFs,
    /// FSYNCDIR or DESTROY.
    Nothing,
    /// An operation that this crate does not know, with its code.
    Other(u32),
}

impl<'b> Request<'b> {
    /// Reads the bytes of one read from the device.
    pub fn parse(bytes: &'b [u8]) -> Result<Self, FuseError> {
        let mut fields = Fields(bytes);
        let (code, unique, node) = (fields.skip(4)?.u32()?, fields.u64()?, fields.u64()?);
        let (caller, thread) = ((fields.u32()?, fields.u32()?), fields.u32()?);
        Ok(Self { unique, node, thread, caller, call: fields.skip(4)?.call(code, node)? })
    }

    /// Whether an earlier process may have carried out the request without answering it.
    pub fn is_resent(&self) -> bool {
        self.unique & RESENT != 0
    }

    /// A number that only this request and its repetitions have.
    pub fn id(&self) -> u64 {
        self.unique & !RESENT
    }
}

struct Fields<'b>(&'b [u8]);

impl<'b> Fields<'b> {
    fn take(&mut self, len: usize) -> Result<&'b [u8], FuseError> {
        self.0.split_off(..len).ok_or(FuseError)
    }

    fn skip(&mut self, len: usize) -> Result<&mut Self, FuseError> {
        self.take(len).map(|_| self)
    }

    fn u32(&mut self) -> Result<u32, FuseError> {
        self.take(4)?.try_into().map(u32::from_ne_bytes).map_err(|_| FuseError)
    }

    fn u64(&mut self) -> Result<u64, FuseError> {
        self.take(8)?.try_into().map(u64::from_ne_bytes).map_err(|_| FuseError)
    }

    fn name(&mut self) -> Result<&'b [u8], FuseError> {
        let name = self.take(self.0.iter().position(|byte| *byte == 0).ok_or(FuseError)?)?;
        self.skip(1).map(|_| name)
    }

    fn call(&mut self, code: u32, node: u64) -> Result<Call<'b>, FuseError> {
        Ok(match code {
            1 => Call::Lookup { name: self.name()? },
            2 => Call::Forget(vec![(node, self.u64()?)]),
            3 => Call::GetAttr,
            4 => self.set_attr()?,
            6 | 8 => Call::Special,
            9 => Call::MakeDir { name: self.skip(8)?.name()? },
            10 => Call::Unlink { name: self.name()? },
            11 => Call::RemoveDir { name: self.name()? },
            12 => Call::Rename { to_dir: self.u64()?, flags: 0, name: self.name()?, to_name: self.name()? },
            13 => Call::Link { node: self.u64()?, name: self.name()? },
            14 => Call::Open { flags: self.u32()?.cast_signed() },
            15 => {
                let (handle, offset, len) = (self.u64()?, self.u64()?, self.u32()?);
                Call::Read { handle, offset, len, is_for_pages: self.u32()? & 2 == 0 }
            }
            16 => {
                let (handle, offset, len) = (self.u64()?, self.u64()?, self.u32()?);
                let (kind, owner, flags) = (self.u32()?, self.u64()?, self.u32()?.cast_signed());
                let data = self.skip(4)?.take(len as usize)?;
                Call::Write { handle, offset, owner: (kind & 2 != 0).then_some(owner), flags, data }
            }
            17 => Call::StatFs,
            18 => Call::Release { handle: self.u64()? },
            20 => Call::Sync { handle: self.u64()? },
            25 => Call::Flush { handle: self.u64()?, owner: self.skip(8)?.u64()? },
            26 => {
                let (major, readahead, low) = (self.u32()?, self.skip(4)?.u32()?, u64::from(self.u32()?));
                let high = if low & ability::EXTENDED == 0 { 0 } else { u64::from(self.u32()?) };
                Call::Init { major, readahead, abilities: high << 32 | low }
            }
            27 => Call::OpenDir,
            28 | 44 => {
                let (handle, offset, len) = (self.u64()?, self.u64()?, self.u32()?);
                Call::ReadDir { handle, offset, len, has_attributes: code == 44 }
            }
            29 => Call::ReleaseDir { handle: self.u64()? },
            30 | 38 => Call::Nothing,
            31 => Call::TestLock(self.lock()?),
            32 | 33 => Call::SetLock { lock: self.lock()?, waits: code == 33 },
            34 => Call::Access { mask: self.u32()? },
            35 => Call::Create { flags: self.u32()?.cast_signed(), name: self.skip(12)?.name()? },
            36 => Call::Interrupt { id: self.u64()? & !RESENT },
            42 => {
                let count = self.u32()?;
                self.skip(4)?;
                Call::Forget((0..count).map(|_| Ok((self.u64()?, self.u64()?))).collect::<Result<_, _>>()?)
            }
            43 => Call::Allocate {
                handle: self.u64()?,
                offset: self.u64()?,
                len: self.u64()?,
                mode: self.u32()?,
            },
            45 => {
                let (to_dir, flags) = (self.u64()?, self.u32()?);
                Call::Rename { to_dir, flags, name: self.skip(4)?.name()?, to_name: self.name()? }
            }
            other => Call::Other(other),
        })
    }

    fn lock(&mut self) -> Result<Lock, FuseError> {
        let (handle, owner, first, last) = (self.u64()?, self.u64()?, self.u64()?, self.u64()?);
        let (kind, process, is_flock) = (self.u32()?.cast_signed(), self.u32()?, self.u32()? & 1 != 0);
        Ok(Lock { handle, owner, first, last, kind, process, is_flock })
    }

    fn set_attr(&mut self) -> Result<Call<'b>, FuseError> {
        let valid = self.u32()?;
        self.skip(4)?;
        let mut field = |bit: u32| self.u64().map(|value| (valid & 1 << bit != 0).then_some(value));
        Ok(Call::SetAttr {
            handle: field(6)?,
            size: field(3)?,
            owner: field(9)?,
            touches: valid & 1 << 8 != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(code: u32, body: &[&[u8]]) -> Vec<u8> {
        let (unique, node, thread) = ((RESENT | 8).to_ne_bytes(), 5u64.to_ne_bytes(), 77u32.to_ne_bytes());
        [&[0; 4][..], &code.to_ne_bytes(), &unique, &node, &[0; 8], &thread, &[0; 4], &body.concat()].concat()
    }

    #[test]
    fn a_request_is_read_whole_or_not_at_all() {
        let (one, two) = (1u64.to_ne_bytes(), 2u64.to_ne_bytes());
        let write: [&[u8]; 7] = [&one, &two, &3u32.to_ne_bytes(), &2u32.to_ne_bytes(), &one, &[0; 8], b"abc"];
        for (bytes, call) in [
            (message(1, &[b"a\xff\0"]), Call::Lookup { name: b"a\xff" }),
            (
                message(12, &[&two, b"a\0b\0"]),
                Call::Rename { name: b"a", to_dir: 2, to_name: b"b", flags: 0 },
            ),
            (
                message(16, &write),
                Call::Write { handle: 1, offset: 2, owner: Some(1), flags: 0, data: b"abc" },
            ),
            (message(42, &[&1u32.to_ne_bytes(), &[0; 4], &two, &one]), Call::Forget(vec![(2, 1)])),
        ] {
            let request = Request::parse(&bytes).unwrap();
            assert_eq!((request.id(), request.is_resent(), request.node, request.thread), (8, true, 5, 77));
            assert_eq!(request.call, call);
            assert!((0..bytes.len()).all(|cut| Request::parse(&bytes[..cut]).is_err()), "{call:?}");
        }
    }
}
