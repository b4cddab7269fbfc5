//! TLS records after the handshake. A fuzzer cannot guess a tag, so the input is also encrypted as records of its choice.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustls::{ConnectionTrafficSecrets, Error, ExtractedSecrets, ProtocolVersion};
use weir_tls::{Records, Secrets};

/// Hands out the same key after each update.
struct SameKey(ProtocolVersion);

fn key() -> (u64, ConnectionTrafficSecrets) {
    (0, ConnectionTrafficSecrets::Aes256Gcm { key: [0; 32].into(), iv: [0; 12].into() })
}

impl Secrets for SameKey {
    fn version(&self) -> ProtocolVersion {
        self.0
    }

    fn next_sending(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
        Ok(key())
    }

    fn next_receiving(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
        Ok(key())
    }
}

pub(crate) fn records(bytes: &[u8]) -> bool {
    let versions = [ProtocolVersion::TLSv1_3, ProtocolVersion::TLSv1_2];
    let accepted = versions.map(|version| {
        opened(version, bytes, usize::MAX);
        let records = encrypted(version, bytes);
        let whole = opened(version, &records, usize::MAX);
        assert_eq!(whole, opened(version, &records, 997 + records.len() / 16));
        if records.len() < 1000 {
            assert_eq!(whole, opened(version, &records, 3));
        }
        whole.is_some()
    });
    accepted.contains(&true)
}

/// The content of records that arrive in pieces of `step` bytes.
fn opened(version: ProtocolVersion, records: &[u8], step: usize) -> Option<Vec<u8>> {
    let mut end = Records::new(ExtractedSecrets { tx: key(), rx: key() }, SameKey(version)).ok()?;
    let (mut held, mut content) = (Vec::new(), Vec::new());
    for piece in records.chunks(step) {
        held.extend_from_slice(piece);
        let opened = end.open(&mut held).ok()?;
        assert!(opened.content == 0 || end.bytes_within(opened.content) <= opened.used);
        content.extend_from_slice(&held[..opened.content]);
        held.drain(..opened.used);
    }
    Some(content)
}

/// Makes a record of each piece of the input: a type, a length in two bytes, and the content. A type of 128 or more also
/// begins a new key.
fn encrypted(version: ProtocolVersion, mut input: &[u8]) -> Vec<u8> {
    let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &[0; 32]).expect("the key has its length"));
    let (mut records, mut number) = (Vec::new(), 0u64);
    let header = |kind: u8, len: usize| [kind, 3, 3, (len >> 8) as u8, len as u8];
    while let [kind, high, low, rest @ ..] = input {
        let content;
        (content, input) =
            rest.split_at(rest.len().min(usize::from(u16::from_be_bytes([high & 0x7f, *low]))));
        number = if *kind >= 128 { 0 } else { number };
        let (kind, sequence) = (kind & 0x7f, number.to_be_bytes());
        let (mut text, signed) = if version == ProtocolVersion::TLSv1_3 {
            let header = header(23, content.len() + 17);
            records.extend(header);
            ([content, &[kind]].concat(), header.to_vec())
        } else {
            records.extend(header(kind, content.len() + 24).iter().chain(&sequence));
            (content.to_vec(), [&sequence[..], &header(kind, content.len())].concat())
        };
        let nonce =
            Nonce::try_assume_unique_for_key(&[&[0; 4][..], &sequence].concat()).expect("it has 12 bytes");
        cipher.seal_in_place_append_tag(nonce, Aad::from(signed), &mut text).expect("the text is short");
        records.extend(text);
        number += 1;
    }
    records
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 4] = [
        b"\x17\0\x03GET\x17\0\0\x15\0\x02\x01\0",
        b"\0\0\x05a\x17\0\0\0",
        b"\x16\0\x02\x18\0\x16\0\x03\0\x01\x01\x97\0\x01a",
        b"\x15\0\x02\x01\x64\x17\0\x01a",
    ];
    seeds.map(<[u8]>::to_vec).into()
}

/// The smallest records, and records that are all padding.
pub(crate) fn costly(size: usize) -> Vec<Vec<u8>> {
    let padded = [&b"\0\x40\0a\x17"[..], &[0; 16_382]].concat();
    super::repeated(size, &[[&b""[..], b"\x17\0\x01a", b""], [b"", &padded, b""]])
}
