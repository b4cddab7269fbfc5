//! The kubelet registers a driver with the path of its socket as `:authority`. That is no name of a host, so h2 would refuse
//! the call. This filter overwrites the value.

use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

const PREFACE_BYTES: u64 = 24;
/// The type of a frame with header fields.
const HEADERS: u8 = 1;
/// The flags of such a frame that put other bytes before its fields. gRPC sets neither.
const PADDED_OR_PRIORITY: u8 = 0x28;
/// The index of `:authority` in the static table of HPACK.
const AUTHORITY: usize = 1;

/// A stream that behaves as `client` does, but for that field.
pub(super) fn filtered(client: UnixStream) -> io::Result<UnixStream> {
    let (ours, theirs) = UnixStream::pair()?;
    let (mut answers, mut to_client) = (ours.try_clone()?, client.try_clone()?);
    // Each direction ends when its source or its sink is closed.
    std::thread::Builder::new().spawn(move || {
        drop(io::copy(&mut answers, &mut to_client));
        to_client.shutdown(Shutdown::Both)
    })?;
    std::thread::Builder::new().spawn(move || {
        drop(pass_frames(&client, &ours));
        ours.shutdown(Shutdown::Both)
    })?;
    Ok(theirs)
}

fn pass_frames(mut from: &UnixStream, mut to: &UnixStream) -> io::Result<()> {
    io::copy(&mut from.take(PREFACE_BYTES), &mut to)?;
    loop {
        let mut head = [0; 9];
        from.read_exact(&mut head)?;
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        from.read_exact(&mut payload)?;
        if head[3] == HEADERS && head[4] & PADDED_OR_PRIORITY == 0 {
            overwrite(&mut payload);
        }
        to.write_all(&[&head[..], &payload].concat())?;
    }
}

/// Reads an integer that begins in the last `bits` bits of a byte (RFC 7541, 5.1).
fn integer(block: &[u8], at: &mut usize, bits: u32) -> Option<usize> {
    let mut bytes = block.get(*at..)?.iter().inspect(|_| *at += 1).map(|byte| usize::from(*byte));
    let most = (1 << bits) - 1;
    let mut value = bytes.next()? & most;
    if value < most {
        return Some(value);
    }
    for (byte, shift) in bytes.zip([0, 7, 14]) {
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Replaces a literal authority by as many letters, without Huffman's code. The entry in the table of fields does not
/// grow, so h2 keeps every entry that the client keeps. `None` if the block has no such field.
fn overwrite(block: &mut [u8]) -> Option<()> {
    let mut at = 0;
    loop {
        let (bits, is_literal) = match block.get(at)? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(block, &mut at, bits)?;
        // A literal field has a value, and before it a name unless that has an index.
        for _ in 0..usize::from(is_literal) * (1 + usize::from(index == 0)) {
            let (start, len) = (at, integer(block, &mut at, 7)?);
            if index == AUTHORITY {
                block.get_mut(at..at + len)?.fill(b'a');
                block[start] &= 0x7f;
                return Some(());
            }
            at += len;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_authority_changes() {
        let before: &[u8] = b"\x3f\xe1\x1f\x83\x86\x45\x02/\x41\x40\x01\x41\x01\x41";
        for (field, expected) in [
            (b"\x41\x83\x01\x02\x03".to_vec(), b"\x41\x03aaa".to_vec()),
            (b"\x01\x02/x".to_vec(), b"\x01\x02aa".to_vec()),
            ([&b"\x41\xff\x01"[..], &[7; 128]].concat(), [&b"\x41\x7f\x01"[..], &[b'a'; 128]].concat()),
            (b"\xc1".to_vec(), b"\xc1".to_vec()),
        ] {
            let whole = [before, &field, b"\x5f\x01x"].concat();
            let mut block = whole.clone();
            overwrite(&mut block);
            assert_eq!(block, [before, &expected, b"\x5f\x01x"].concat());
            for cut in 0..before.len() + field.len() {
                assert_eq!(overwrite(&mut whole[..cut].to_vec()), None);
            }
        }
    }
}
