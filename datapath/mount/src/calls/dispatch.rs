//! Maps each request of the kernel to its call.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

use weir_files::path::NAME_BYTES_MAX;
use weir_files::{Errno, Failure, Named, Names, OpenFlags, Request as Caller, Result, Write};
use weir_fuse::{Call, Entries, Opened, Reply, Request, Started, ability};

use super::{Bytes, Mount};
use crate::ahead::PIECE_BYTES;
use crate::process::{self, CALLER};

/// Most bytes of one write. Each thread of a mount with `--write` has a buffer of this size.
const WRITE_BYTES: u32 = 512 << 10;
/// The same for a read-only mount. It leaves room for the longest name.
const READ_ONLY_WRITE_BYTES: u32 = 16 << 10;
/// The size that `df` shows for a bucket without a limit, in bytes.
const SPACE_BYTES: u64 = 1 << 50;

/// The answer to READDIR, and whether it has attributes.
struct Listed<'m>(&'m Mount, Entries, bool);

impl Names for Listed<'_> {
    fn wants_inodes(&self) -> bool {
        self.2
    }

    fn has_room(&self, name: &str) -> bool {
        self.1.has_room(name)
    }

    fn push(&mut self, name: &str, next: u64, named: &Named) {
        self.1.push(name, next, &self.0.entry(named));
    }
}

fn open_flags(flags: i32) -> OpenFlags {
    let has = |flag| flags & flag != 0;
    OpenFlags { truncates: has(libc::O_TRUNC), appends: has(libc::O_APPEND), is_exclusive: has(libc::O_EXCL) }
}

impl Mount {
    pub(crate) fn write_bytes(&self) -> u32 {
        if self.settings.staging.is_some() { WRITE_BYTES } else { READ_ONLY_WRITE_BYTES }
    }

    fn start(&self, major: u32, offered: u64) -> Result<Reply> {
        use ability::*;
        let usual = ASYNC_READ | ATOMIC_TRUNCATE | BIG_WRITES | PARALLEL_LOOKUPS;
        // In an immutable mount the kernel keeps the locks, and needs no lookup of a listed file.
        let caching = if self.settings.lifetime.is_some() {
            FLOCK | POSIX_LOCKS
        } else {
            READDIR_PLUS | READDIR_PLUS_AUTO
        };
        let passing = if self.settings.socket.is_some() { PASSTHROUGH } else { 0 };
        let abilities = offered & (usual | MAX_PAGES | EXTENDED | DIRECT_MAPS | RESEND | passing | caching);
        if major != 7 {
            return Err(Failure::new(Errno::EPROTO, format!("the kernel speaks FUSE {major}: expected 7")));
        }
        self.host
            .state
            .set_abilities(abilities)
            .map_err(|error| Failure::new(Errno::EIO, error.to_string()))?;
        self.abilities.store(abilities, SeqCst);
        let read_bytes = PIECE_BYTES as u32;
        let background = (self.settings.threads_max() / 2) as u16;
        Ok(Reply::started(&Started {
            abilities,
            readahead: read_bytes,
            read_pages: (u64::from(read_bytes) / weir_ring::sys::page_bytes()) as u16,
            write_bytes: self.write_bytes(),
            background,
        }))
    }

    /// `None` if the request needs no answer from the caller.
    pub(crate) fn carry_out(&self, request: &Request<'_>) -> Option<Result<Bytes>> {
        let caller = Caller { id: request.id(), thread: request.thread, is_resent: request.is_resent() };
        CALLER.set(Some((caller, Instant::now())).filter(|_| !matches!(request.call, Call::Release { .. })));
        match request.call {
            Call::Forget(ref nodes) => {
                let mut tree = self.files.tree();
                nodes.iter().for_each(|(node, lookups)| tree.forget(*node, *lookups));
            }
            Call::Interrupt { id } => {
                process::note_interrupt(id);
                self.wake_waiters();
            }
            Call::SetLock { ref lock, waits } => self.set_lock(request, lock, waits),
            Call::Read { handle, offset, len, is_for_pages } => {
                return Some(self.read(
                    handle,
                    offset..offset.saturating_add(PIECE_BYTES.min(len.into())),
                    is_for_pages,
                ));
            }
            _ => return Some(self.reply(request, caller).map(|reply| reply.0.into())),
        }
        None
    }

    fn reply(&self, request: &Request<'_>, caller: Caller) -> Result<Reply> {
        let (files, node, thread, done) = (&self.files, request.node, request.thread, Reply::default());
        if self.settings.checks_modes {
            self.check_modes(request)?;
        }
        match request.call {
            Call::Init { major, abilities, .. } => self.start(major, abilities),
            Call::Lookup { name } => Ok(done.entry(&self.entry(&files.look_up((node, name), thread)?))),
            Call::GetAttr => Ok(Reply::attributes(&self.attributes(&files.stat(node, thread)?))),
            Call::Open { flags } if flags & (libc::O_ACCMODE | libc::O_TRUNC) == libc::O_RDONLY => {
                Ok(done.opened(&self.open_to_read(node, caller)?))
            }
            Call::Flush { handle, owner } => {
                let flushed = files.flush(handle, owner, thread);
                self.wake_waiters();
                flushed.map(|()| done)
            }
            Call::TestLock(ref lock) => self.test_lock(lock),
            Call::Sync { handle } => files.sync(handle).map(|()| done),
            Call::Release { handle } => {
                self.release(node, handle);
                Ok(done)
            }
            Call::OpenDir => files
                .open_dir((node, caller.id), thread)
                .map(|()| done.opened(&Opened { handle: caller.id, ..Opened::default() })),
            Call::ReadDir { handle, offset, len, has_attributes } => {
                let mut listed = Listed(self, Entries::new(len, has_attributes), has_attributes);
                files.read_dir((node, handle), thread, offset, &mut listed).map(|()| listed.1.finish())
            }
            Call::ReleaseDir { handle } => {
                files.close_dir(handle);
                Ok(done)
            }
            Call::StatFs => {
                let tightest = self
                    .client
                    .space()
                    .into_iter()
                    .chain(self.host.staging.space())
                    .min_by_key(|(_, free)| *free);
                Ok(Reply::space(tightest.unwrap_or((SPACE_BYTES, SPACE_BYTES)), NAME_BYTES_MAX as u32))
            }
            Call::Nothing => Ok(done),
            Call::Access { mask } if self.settings.staging.is_some() => {
                (mask.cast_signed() == libc::X_OK).then(|| files.change_dir(node)).transpose().map(|_| done)
            }
            // The kernel remembers this answer. It then allows any access, and refuses extended attributes.
            Call::Access { .. } | Call::Other(_) => Err(Errno::ENOSYS.into()),
            // Somebody may have remounted the directory for writing.
            _ if self.settings.staging.is_none() => Err(Errno::EROFS.into()),
            ref call => self.change(node, call, caller),
        }
    }

    fn change(&self, node: u64, call: &Call<'_>, caller: Caller) -> Result<Reply> {
        if matches!(call, Call::Open { .. } | Call::Create { .. }) {
            process::warn_if_invisible(caller.thread);
        }
        let (files, done) = (&self.files, Reply::default());
        let (opened, entry) = (Opened { handle: caller.id, is_direct: true, ..Opened::default() }, |named| {
            Reply::default().entry(&self.entry(&named))
        });
        match *call {
            Call::Open { flags } => {
                files.open_to_write(node, open_flags(flags), caller).map(|()| done.opened(&opened))
            }
            Call::Create { name, flags } => {
                Ok(entry(files.create((node, name), open_flags(flags), caller)?).opened(&opened))
            }
            Call::Write { handle, offset, owner, flags, data } => {
                // The pages of a shared map have no owner, and borrow any handle.
                let has = |flag| owner.is_some() && flags & flag != 0;
                files.write(
                    handle,
                    Write { offset: (!has(libc::O_APPEND)).then_some(offset), bytes: data, owner },
                    caller,
                )?;
                if has(libc::O_DSYNC) {
                    files.sync(handle)?;
                }
                Ok(Reply::written(data.len()))
            }
            Call::Allocate { handle, offset, len, mode } => match mode.cast_signed() {
                mode @ (0 | libc::FALLOC_FL_KEEP_SIZE) => {
                    files.allocate(handle, offset..offset.saturating_add(len), mode != 0).map(|()| done)
                }
                _ => Err(Errno::EOPNOTSUPP.into()),
            },
            // Modes, owners and other times than the present are accepted and not kept.
            Call::SetAttr { handle, size, owner, touches } => {
                match size {
                    Some(size) => files.truncate(node, handle.is_some(), (owner, size), caller)?,
                    None if touches => files.touch(node)?,
                    None => {}
                }
                Ok(Reply::attributes(&self.attributes(&files.stat(node, caller.thread)?)))
            }
            Call::MakeDir { name } => files.make_dir((node, name), caller).map(entry),
            Call::Unlink { name } => files.unlink((node, name), caller).map(|()| done),
            Call::RemoveDir { name } => files.remove_dir((node, name), caller).map(|()| done),
            Call::Rename { flags, .. } if flags & !libc::RENAME_NOREPLACE != 0 => Err(Errno::EINVAL.into()),
            Call::Rename { name, to_dir, to_name, flags } => {
                files.rename((node, name), (to_dir, to_name), flags != 0, caller)?;
                files.renew_leases();
                Ok(done)
            }
            Call::Link { node: file, name } => files.link(file, (node, name), caller).map(entry),
            _ => Err(Errno::EPERM.into()),
        }
    }
}
