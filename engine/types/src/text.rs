//! Text files as users save them.

/// A file's content without the byte order mark that some editors put before UTF-8.
pub fn without_byte_order_mark(content: &[u8]) -> &[u8] {
    content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(content)
}
