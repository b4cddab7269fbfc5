//! Writes tar headers that GNU tar, Python, Go and all older programs read.

use std::io::Write as _;

use super::BLOCK_BYTES;

/// Zeros that end an archive, in bytes.
pub const END_BYTES: usize = 1024;
/// Length of the name in a header.
const NAME_BYTES: usize = 100;
/// The largest size that fits into a header: 11 octal digits.
const SIZE_MAX: u64 = (1 << 33) - 1;

/// How an archive stores names and sizes that do not fit into a header.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Dialect {
    /// In a PAX header.
    #[default]
    Pax,
    /// A long name goes into an extra member of type `L`, and a large size is written as a binary number.
    Gnu,
}

/// Zeros behind a content of `size` bytes.
pub fn padding(size: u64) -> u64 {
    size.wrapping_neg() % BLOCK_BYTES
}

/// Appends the header of a regular file. `changed_s` is its time in seconds since 1970.
pub fn header(out: &mut Vec<u8>, name: &str, size: u64, changed_s: u64, dialect: Dialect) {
    // Readers must guess the encoding of a name in a plain header. In a PAX header, the encoding is defined.
    let plain = name.len() <= NAME_BYTES && (name.is_ascii() || dialect == Dialect::Gnu);
    match dialect {
        Dialect::Pax => {
            let mut records = Vec::new();
            if !plain {
                record(&mut records, "path", name);
            }
            if size > SIZE_MAX {
                record(&mut records, "size", &size.to_string());
            }
            if !records.is_empty() {
                extension(out, b'x', "PaxHeader", &records, dialect);
            }
        }
        Dialect::Gnu if !plain => {
            extension(out, b'L', "././@LongLink", &[name.as_bytes(), b"\0"].concat(), dialect);
        }
        Dialect::Gnu => {}
    }
    block(out, b'0', name.as_bytes(), size, changed_s, dialect);
}

fn extension(out: &mut Vec<u8>, of: u8, name: &str, content: &[u8], dialect: Dialect) {
    let size = content.len() as u64;
    block(out, of, name.as_bytes(), size, 0, dialect);
    out.extend_from_slice(content);
    out.resize(out.len() + padding(size) as usize, 0);
}

/// Appends `LENGTH KEY=VALUE\n`, whose length counts its own digits.
fn record(out: &mut Vec<u8>, key: &str, value: &str) {
    let rest = key.len() + value.len() + 3;
    let mut length = rest + 1;
    while length != rest + length.to_string().len() {
        length = rest + length.to_string().len();
    }
    // Writing to memory cannot fail.
    let _ = writeln!(out, "{length} {key}={value}");
}

fn block(out: &mut Vec<u8>, of: u8, name: &[u8], size: u64, changed_s: u64, dialect: Dialect) {
    let mut block = [0u8; BLOCK_BYTES as usize];
    let mut put = |at: usize, bytes: &[u8]| block[at..at + bytes.len()].copy_from_slice(bytes);
    put(0, name.get(..NAME_BYTES).unwrap_or(name));
    put(100, b"0000644\0");
    put(108, b"0000000\0");
    put(116, b"0000000\0");
    if size <= SIZE_MAX {
        put(124, format!("{size:011o}\0").as_bytes());
    } else if dialect == Dialect::Gnu {
        put(124, &[0x80, 0, 0, 0]);
        put(128, &size.to_be_bytes());
    } else {
        // The PAX header has the real size.
        put(124, b"00000000000\0");
    }
    put(136, format!("{:011o}\0", changed_s.min(SIZE_MAX)).as_bytes());
    put(148, b"        ");
    put(156, &[of]);
    put(257, if dialect == Dialect::Gnu { b"ustar  \0" } else { b"ustar\x0000" });
    let sum: u32 = block.iter().map(|byte| u32::from(*byte)).sum();
    block[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    out.extend_from_slice(&block);
}
