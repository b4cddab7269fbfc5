//! TLS in the kernel (kTLS): gives a socket the keys of a connection whose handshake is complete. Plain sends,
//! receives and `sendfile` then move application data. Other records need the calls of this module.

use std::io::{self, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd};

use nix::sys::socket::sockopt::{TcpTlsRx, TcpTlsTx, TcpUlp, TlsCryptoInfo};
use nix::sys::socket::{ControlMessageOwned, MsgFlags, TlsGetRecordType, recvmsg, setsockopt};

use super::call::retry_count;

/// A cipher with its secret key.
#[derive(Clone, Copy)]
pub enum TlsCipher {
    /// AES-128-GCM.
    Aes128([u8; 16]),
    /// AES-256-GCM.
    Aes256([u8; 32]),
    /// ChaCha20-Poly1305.
    ChaCha20([u8; 32]),
}

/// The state of one direction of a connection.
#[derive(Clone, Copy)]
pub struct TlsKey {
    /// The version as TLS encodes it: 0x0303 or 0x0304.
    pub version: u16,
    /// The cipher and its key.
    pub cipher: TlsCipher,
    /// The base of the nonces. With AES in TLS 1.2, the last eight bytes are the explicit nonce of the next record,
    /// and the kernel counts up from there.
    pub iv: [u8; 12],
    /// The sequence number of the next record.
    pub sequence: u64,
}

/// A record without application data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TlsRecord {
    /// An alert.
    Alert = 21,
    /// A handshake message.
    Handshake = 22,
}

impl TlsKey {
    fn for_kernel(&self) -> TlsCryptoInfo {
        let info = |cipher_type| libc::tls_crypto_info { version: self.version, cipher_type };
        let rec_seq = self.sequence.to_be_bytes();
        let [a, b, c, d, iv @ ..] = self.iv;
        let salt = [a, b, c, d];
        match self.cipher {
            TlsCipher::Aes128(key) => {
                let info = info(libc::TLS_CIPHER_AES_GCM_128);
                TlsCryptoInfo::Aes128Gcm(libc::tls12_crypto_info_aes_gcm_128 { info, iv, key, salt, rec_seq })
            }
            TlsCipher::Aes256(key) => {
                let info = info(libc::TLS_CIPHER_AES_GCM_256);
                TlsCryptoInfo::Aes256Gcm(libc::tls12_crypto_info_aes_gcm_256 { info, iv, key, salt, rec_seq })
            }
            TlsCipher::ChaCha20(key) => {
                let (info, iv) = (info(libc::TLS_CIPHER_CHACHA20_POLY1305), self.iv);
                let all = libc::tls12_crypto_info_chacha20_poly1305 { info, iv, key, salt: [], rec_seq };
                TlsCryptoInfo::Chacha20Poly1305(all)
            }
        }
    }
}

/// Prepares a connected socket for TLS keys. The socket works as before until the keys are set. `NotFound` means that
/// the kernel has no TLS, or that its TLS module is not loaded.
pub fn attach_tls(socket: &impl AsFd) -> io::Result<()> {
    Ok(setsockopt(socket, TcpUlp::default(), b"tls")?)
}

/// Sets the key for sending. A second call needs TLS 1.3 and Linux 6.14.
pub fn set_send_key(socket: &impl AsFd, key: &TlsKey) -> io::Result<()> {
    Ok(setsockopt(socket, TcpTlsTx, &key.for_kernel())?)
}

/// Sets the key for receiving. A second call needs TLS 1.3 and Linux 6.14.
pub fn set_receive_key(socket: &impl AsFd, key: &TlsKey) -> io::Result<()> {
    Ok(setsockopt(socket, TcpTlsRx, &key.for_kernel())?)
}

/// A control message with one byte. On 64-bit Linux its size is `CMSG_SPACE(1)`.
#[repr(C)]
struct RecordType {
    header: libc::cmsghdr,
    kind: u8,
}

/// Sends one record at once. `WouldBlock` means that the socket accepts nothing.
pub fn send_record(socket: &impl AsFd, kind: TlsRecord, content: &[u8]) -> io::Result<()> {
    // SAFETY: both structures have only integers and pointers, so all zeroes is a valid value.
    let (header, mut message): (libc::cmsghdr, libc::msghdr) = unsafe { std::mem::zeroed() };
    let mut control = RecordType { header, kind: kind as u8 };
    control.header.cmsg_len = (std::mem::offset_of!(RecordType, kind) + 1) as _;
    (control.header.cmsg_level, control.header.cmsg_type) = (libc::SOL_TLS, libc::TLS_SET_RECORD_TYPE);
    let mut piece = libc::iovec { iov_base: content.as_ptr().cast_mut().cast(), iov_len: content.len() };
    (message.msg_iov, message.msg_iovlen) = (&raw mut piece, 1);
    (message.msg_control, message.msg_controllen) = ((&raw mut control).cast(), size_of::<RecordType>() as _);
    let (fd, flags) = (socket.as_fd().as_raw_fd(), libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL);
    // SAFETY: the message points to `piece`, `content` and `control` with their lengths. The call only reads them.
    let sent = retry_count(|| unsafe { libc::sendmsg(fd, &raw const message, flags) } as i64)?;
    if sent == content.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
}

/// Whether a receive failed because the next record is not application data. Read that record with [`receive_record`].
pub fn is_other_record(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EIO)
}

/// Receives the record that is waiting. Returns its type and its content. The type is `None` unless the record is an
/// alert or a handshake message.
pub fn receive_record<'b>(
    socket: &impl AsFd,
    into: &'b mut [u8],
) -> io::Result<(Option<TlsRecord>, &'b [u8])> {
    let (mut control, mut pieces) = (nix::cmsg_space!(u8), [IoSliceMut::new(into)]);
    let fd = socket.as_fd().as_raw_fd();
    let message = recvmsg::<()>(fd, &mut pieces, Some(&mut control), MsgFlags::MSG_DONTWAIT)?;
    let kind = match message.cmsgs()?.next() {
        Some(ControlMessageOwned::TlsGetRecordType(TlsGetRecordType::Alert)) => Some(TlsRecord::Alert),
        Some(ControlMessageOwned::TlsGetRecordType(TlsGetRecordType::Handshake)) => {
            Some(TlsRecord::Handshake)
        }
        _ => None,
    };
    let bytes = message.bytes;
    Ok((kind, &into[..bytes]))
}
