//! Safe wrappers for system calls that are cheaper without a ring, or that io_uring does not have. All of
//! them run on the calling thread.

mod call;
mod entries;
mod file;
mod name_service;
mod names;
mod optional;
mod passing;
mod process;
mod quota;
mod socket;
mod tls;
mod xattr;

pub use entries::{DirItem, ReadDir, read_dir};
pub use file::{
    PageCache, Space, Stat, cachestat, clone_range, copy_file_range, fadvise_dont_need, fadvise_random,
    fallocate, fdatasync, flock_exclusive, fstat, fstatat, fsync, ftruncate, pread, pread_cached, preadv,
    pwrite, pwrite_durable, sendfile, set_direct_io, statfs, syncfs, uses_direct_io,
};
pub use name_service::restrict_name_services;
pub use names::{FileKind, linkat_tmpfile, mkdirat, open_dir, openat2, renameat2, rmdirat, unlinkat};
pub use optional::missing_calls;
pub use passing::{close_backing, open_backing, receive_with_file, send_with_file};
pub use process::{
    Limits, boot_id, cpus_allowed, open_files_max, page_bytes, pin_to_cpu, raise_limits, set_time_slice,
};
pub use quota::quota_left;
pub use socket::{
    has_hung_up, incoming_cpu, is_quiet, listen, local_address, nodelay, peer_address, pipe, read_pipe,
    receive_low_water, send_buffer_bytes, send_now, send_room, set_linger_reset, set_pipe_bytes, shutdown,
    splice_now, tcp_socket, user_timeout,
};
pub use tls::{
    TlsCipher, TlsKey, TlsRecord, attach_tls, is_other_record, receive_record, send_record, set_receive_key,
    set_send_key,
};
pub use xattr::{fgetxattr, fremovexattr, fsetxattr};

pub(crate) use call::take_last;
pub(crate) use file::empty_statx;
pub(crate) use optional::{open_owned, pwrite_with};
pub(crate) use process::{Sleeps, sleeps};
pub(crate) use socket::socket_address;
