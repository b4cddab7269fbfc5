//! The key of one direction. It encrypts or decrypts one record, and gives each record its own nonce.

use std::ops::Range;

use ring::aead::{self, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rustls::{ConnectionTrafficSecrets, Error};

use crate::{DATA, HEADER_BYTES};

const TAG_BYTES: usize = 16;
/// With AES-GCM in TLS 1.2, each record carries the last bytes of its nonce (RFC 5288, 3).
const CARRIED_BYTES: usize = 8;
/// The most bytes that a sent record has besides its content.
pub(crate) const FRAME_BYTES_MAX: usize = HEADER_BYTES + CARRIED_BYTES + TAG_BYTES;

pub(crate) struct Key {
    cipher: LessSafeKey,
    iv: [u8; NONCE_LEN],
    /// The number of the next record.
    pub(crate) sequence: u64,
    pub(crate) is_tls13: bool,
    /// Bytes of the nonce that follow a record's header.
    carried: usize,
}

impl Key {
    pub(crate) fn new(
        is_tls13: bool,
        (sequence, secrets): (u64, ConnectionTrafficSecrets),
    ) -> Result<Self, Error> {
        let unknown = || Error::General("expected AES-GCM or ChaCha20 as the cipher".into());
        let of_gcm = if is_tls13 { 0 } else { CARRIED_BYTES };
        let (algorithm, key, iv, carried) = match secrets {
            ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (&aead::AES_128_GCM, key, iv, of_gcm),
            ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (&aead::AES_256_GCM, key, iv, of_gcm),
            ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (&aead::CHACHA20_POLY1305, key, iv, 0),
            _ => return Err(unknown()),
        };
        let cipher = LessSafeKey::new(UnboundKey::new(algorithm, key.as_ref()).map_err(|_| unknown())?);
        let iv = iv.as_ref().try_into().map_err(|_| unknown())?;
        Ok(Self { cipher, iv, sequence, is_tls13, carried })
    }

    /// Bytes of a record before its content.
    pub(crate) fn before(&self) -> usize {
        HEADER_BYTES + self.carried
    }

    /// Bytes that are encrypted behind the content. TLS 1.3 hides the record's type there.
    pub(crate) fn hidden(&self) -> usize {
        self.is_tls13.into()
    }

    /// Bytes of a record behind its content, if it has no padding.
    pub(crate) fn behind(&self) -> usize {
        self.hidden() + TAG_BYTES
    }

    /// Encrypts a record whose content is in place, and writes the bytes around the content.
    pub(crate) fn seal(&mut self, kind: u8, record: &mut [u8]) -> Result<(), Error> {
        let (before, rest) = record.split_at_mut(self.before());
        let (text, tag) = rest.split_at_mut(rest.len() - TAG_BYTES);
        self.seal_parts(kind, before, text, tag)
    }

    /// Like [`Key::seal`], for a record in three parts. `text` is the content with room for the hidden bytes.
    pub(crate) fn seal_parts(
        &mut self,
        kind: u8,
        before: &mut [u8],
        text: &mut [u8],
        tag: &mut [u8],
    ) -> Result<(), Error> {
        let content = text.len() - self.hidden();
        text[content..].fill(kind);
        let [high, low] = length(self.carried + text.len() + TAG_BYTES);
        let header = [if self.is_tls13 { DATA } else { kind }, 3, 3, high, low];
        let nonce = self.nonce();
        before[..HEADER_BYTES].copy_from_slice(&header);
        before[HEADER_BYTES..].copy_from_slice(&nonce[NONCE_LEN - self.carried..]);
        let (signed, range) = self.signed(header, content);
        self.sequence += 1;
        let made = self.cipher.seal_in_place_separate_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(&signed[range]),
            text,
        );
        tag.copy_from_slice(made.map_err(|_| Error::EncryptError)?.as_ref());
        Ok(())
    }

    /// Decrypts the record `bytes[start..]` to the front of `bytes`. Returns its type and the length of its content.
    /// The type is 0 if the record has nothing but padding.
    pub(crate) fn open(&mut self, bytes: &mut [u8], start: usize) -> Result<(u8, usize), Error> {
        let (&header, rest) =
            bytes[start..].split_first_chunk::<HEADER_BYTES>().ok_or(Error::DecryptError)?;
        let text = rest.len().checked_sub(self.carried + TAG_BYTES).ok_or(Error::DecryptError)?;
        let mut nonce = self.nonce();
        nonce[NONCE_LEN - self.carried..].copy_from_slice(&rest[..self.carried]);
        let (signed, range) = self.signed(header, text);
        let (nonce, signed) = (Nonce::assume_unique_for_key(nonce), Aad::from(&signed[range]));
        let text = self.cipher.open_within(nonce, signed, bytes, start + self.before()..);
        let text = text.map_err(|_| Error::DecryptError)?;
        self.sequence += 1;
        Ok(match self.is_tls13 {
            true => text.iter().rposition(|byte| *byte != 0).map_or((0, 0), |end| (text[end], end)),
            false => (header[0], text.len()),
        })
    }

    /// The nonce of the next record. rustls uses the same rule for the records of the handshake, so none repeats.
    fn nonce(&self) -> [u8; NONCE_LEN] {
        let mut nonce = self.iv;
        for (byte, other) in nonce[NONCE_LEN - size_of::<u64>()..].iter_mut().zip(self.sequence.to_be_bytes())
        {
            *byte ^= other;
        }
        nonce
    }

    /// The bytes that the tag covers besides the text. TLS 1.3 covers the header. TLS 1.2 covers the record's number, and
    /// a header with the length of the content.
    fn signed(&self, header: [u8; HEADER_BYTES], content: usize) -> ([u8; 13], Range<usize>) {
        let mut signed = [0; 13];
        signed[..8].copy_from_slice(&self.sequence.to_be_bytes());
        signed[8..].copy_from_slice(&header);
        if self.is_tls13 {
            return (signed, 8..13);
        }
        signed[11..].copy_from_slice(&length(content));
        (signed, 0..13)
    }
}

fn length(bytes: usize) -> [u8; 2] {
    u16::try_from(bytes).expect("the callers limit the size of a record").to_be_bytes()
}
