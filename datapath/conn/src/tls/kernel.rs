//! Finds out whether the kernel can encrypt connections (kTLS), and converts rustls's keys for it.

use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use rustls::{CipherSuite, ConnectionTrafficSecrets, Error, ProtocolVersion, SupportedCipherSuite};
use weir_ring::sys::{self, TlsCipher, TlsKey};
use weir_types::limits;

/// The abilities of a kernel that encrypts with AES-GCM.
#[derive(Clone, Copy, Debug)]
pub struct KernelTls {
    /// Whether it has ChaCha20 too. Without it, connections with this cipher stay in user space.
    pub has_chacha: bool,
    /// Whether it can replace the keys of a TLS 1.3 connection. Linux can from 6.14 on.
    pub replaces_keys: bool,
    /// Records that one key may encrypt.
    pub records_max: u64,
}

impl KernelTls {
    /// Probes the kernel by installing keys on loopback connections. A real connection cannot serve as the probe,
    /// because rustls ends its session when it hands out the keys.
    pub fn probe() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let with = |cipher| -> io::Result<(TcpStream, TlsKey)> {
            let key = TlsKey { version: ProtocolVersion::TLSv1_3.into(), cipher, iv: [0; 12], sequence: 0 };
            let socket = TcpStream::connect(listener.local_addr()?)?;
            sys::attach_tls(&socket)?;
            sys::set_send_key(&socket, &key)?;
            sys::set_receive_key(&socket, &key)?;
            Ok((socket, key))
        };
        with(TlsCipher::Aes256([0; 32]))?;
        let (socket, key) = with(TlsCipher::Aes128([0; 16]))?;
        Ok(Self {
            has_chacha: with(TlsCipher::ChaCha20([0; 32])).is_ok(),
            replaces_keys: sys::set_send_key(&socket, &key).is_ok(),
            records_max: limits::KEY_RECORDS_MAX,
        })
    }

    /// Whether the kernel has the cipher of a suite.
    pub(super) fn has(&self, suite: SupportedCipherSuite) -> bool {
        const CHACHA: [CipherSuite; 3] = [
            CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
            CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
            CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
        ];
        self.has_chacha || !CHACHA.contains(&suite.suite())
    }
}

/// The key of one direction in the kernel's form.
pub(super) fn key(
    version: ProtocolVersion,
    (sequence, secrets): (u64, ConnectionTrafficSecrets),
) -> Result<TlsKey, Error> {
    let (cipher, iv) = match secrets {
        ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (TlsCipher::Aes128(array(key)?), iv),
        ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (TlsCipher::Aes256(array(key)?), iv),
        ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (TlsCipher::ChaCha20(array(key)?), iv),
        _ => return Err(unknown_cipher()),
    };
    let mut iv: [u8; 12] = array(iv)?;
    if version == ProtocolVersion::TLSv1_2 && !matches!(cipher, TlsCipher::ChaCha20(_)) {
        // With AES-GCM in TLS 1.2, the sender chooses the nonces. rustls has already used this nonce for its Finished
        // message. If the kernel used it again, an attacker could forge records. So the kernel starts 2^63 away from
        // it.
        iv[4] ^= 0x80;
    }
    Ok(TlsKey { version: version.into(), cipher, iv, sequence })
}

fn array<const N: usize>(bytes: impl AsRef<[u8]>) -> Result<[u8; N], Error> {
    bytes.as_ref().try_into().map_err(|_| unknown_cipher())
}

fn unknown_cipher() -> Error {
    Error::General("the kernel does not know this cipher".into())
}
