//! Chooses how an object's bytes are sent to the client, from what is known about the object and the
//! connection. Pure.
//!
//! Measured on one core (`docs/decisions/0017-get-strategies.md`): up to 64 KiB, sending from memory is
//! fastest. Above that, sendfile is fastest for bytes in the page cache. For bytes that must come from the
//! disk, reads past the page cache are faster than reads through it.

use weir_disks::page_cache::Verdict;

/// Shorter ranges are copied, because the two extra system calls of sendfile cost more than the copy. In
/// bytes.
pub(super) const SENDFILE_BYTES_MIN: u64 = 16 << 10;

/// The ways to send a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Strategy {
    /// Head and body from memory in one send.
    Memory,
    /// Sends from the page cache to the socket inside the kernel. Nothing is verified on the way, so the
    /// object must have been verified before.
    Sendfile,
    /// Reads through the page cache and verifies. For bytes that are in the page cache, or that should be
    /// there for the next read.
    Cached,
    /// Reads past the page cache and verifies. The next piece is read while the last one is sent.
    Direct,
    /// Like [`Strategy::Direct`], but sends without copying.
    ZeroCopy,
}

/// The facts on which the choice depends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts {
    /// Bytes to send.
    pub(crate) bytes: u64,
    /// The object's bytes are in memory.
    pub(crate) in_memory: bool,
    /// The verdict of the page cache's rule.
    pub(crate) pages: Verdict,
    /// The abilities of the connection.
    pub(crate) transport: Transport,
}

/// The abilities of a connection besides sending bytes from memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Transport {
    /// The kernel can send pages of a file directly.
    pub(crate) sendfile: bool,
    /// The network card can read from this process's memory.
    pub(crate) zero_copy: bool,
}

/// Chooses the way for one request.
pub(crate) fn choose(facts: Facts) -> Strategy {
    match facts.pages {
        _ if facts.in_memory => Strategy::Memory,
        Verdict { is_verified: true, .. }
            if facts.transport.sendfile && facts.bytes >= SENDFILE_BYTES_MIN =>
        {
            Strategy::Sendfile
        }
        pages if pages.uses_cache() => Strategy::Cached,
        _ if facts.transport.zero_copy => Strategy::ZeroCopy,
        _ => Strategy::Direct,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choices() {
        use Strategy as S;
        let plain = Transport { sendfile: true, zero_copy: false };
        let card = Transport { sendfile: true, zero_copy: true };
        let neither = Transport { sendfile: false, zero_copy: false };
        let check = |bytes, in_memory, pages, transport, expected| {
            let facts = Facts { bytes, in_memory, pages, transport };
            assert_eq!(choose(facts), expected, "{facts:?}");
        };
        let missed = Verdict::default();
        let (loaded, cached) = (Verdict { loads: true, ..missed }, Verdict { is_cached: true, ..missed });
        let verified = Verdict { is_verified: true, ..cached };
        let (small, large) = (4096, 1 << 20);
        for transport in [plain, card, neither] {
            check(small, true, loaded, transport, S::Memory);
            check(large, false, cached, transport, S::Cached);
            check(large, false, loaded, transport, S::Cached);
            check(small, false, verified, transport, S::Cached);
        }
        check(large, false, verified, plain, S::Sendfile);
        check(large, false, verified, neither, S::Cached);
        check(large, false, missed, plain, S::Direct);
        check(large, false, missed, card, S::ZeroCopy);
        check(small, false, missed, card, S::ZeroCopy);
    }
}
