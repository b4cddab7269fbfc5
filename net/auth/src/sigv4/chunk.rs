//! The chain of signatures over the chunks of a streamed body and over its trailers.

use hmac::Mac;
use sha2::{Digest, Sha256};
use weir_sigv4::{HmacSha256, Scope, string_to_sign};

use crate::Denied;
use crate::body::digest;

/// Checks the signatures of one aws-chunked body. Each signature covers the previous one, so nobody can drop,
/// repeat or reorder chunks. The first link is the signature of the request itself.
///
/// For each chunk, call [`update`](Self::update) with its data in any number of pieces, and then
/// [`finish_chunk`](Self::finish_chunk). This includes the last, empty chunk. If the trailers are signed,
/// call [`finish_trailer`](Self::finish_trailer) last.
#[derive(Clone)]
pub struct ChunkSigner {
    mac: HmacSha256,
    stamp: String,
    scope: Scope<'static>,
    previous: [u8; 32],
    data: Sha256,
    failed: bool,
}

impl ChunkSigner {
    pub(crate) fn new(mac: HmacSha256, stamp: String, scope: &Scope<'_>, seed: [u8; 32]) -> Self {
        let scope = scope.to_static();
        Self { mac, stamp, scope, previous: seed, data: Sha256::new(), failed: false }
    }

    /// Adds data of the current chunk.
    pub fn update(&mut self, data: &[u8]) {
        self.data.update(data);
    }

    /// Ends the current chunk and checks its signature, 64 lower-case hex digits.
    pub fn finish_chunk(&mut self, signature: &str) -> Result<(), Denied> {
        let data = self.data.finalize_reset();
        let mut mac = self.mac.clone();
        string_to_sign(&mut mac, "AWS4-HMAC-SHA256-PAYLOAD", &self.stamp, &self.scope);
        for part in
            [&hex::encode(self.previous), "\n", &hex::encode(Sha256::digest(b"")), "\n", &hex::encode(data)]
        {
            mac.update(part.as_bytes());
        }
        self.link(mac, signature)
    }

    /// Checks the signature over the trailers that come before `x-amz-trailer-signature`, in the order sent.
    /// It covers lower-case names, and values without surrounding white space.
    pub fn finish_trailer<'t>(
        &mut self,
        fields: impl IntoIterator<Item = (&'t str, &'t str)>,
        signature: &str,
    ) -> Result<(), Denied> {
        let mut text = Sha256::new();
        for (name, value) in fields {
            text.update(name.to_ascii_lowercase().as_bytes());
            text.update(b":");
            text.update(value.trim_matches([' ', '\t']).as_bytes());
            text.update(b"\n");
        }
        let mut mac = self.mac.clone();
        string_to_sign(&mut mac, "AWS4-HMAC-SHA256-TRAILER", &self.stamp, &self.scope);
        for part in [&hex::encode(self.previous), "\n", &hex::encode(text.finalize())] {
            mac.update(part.as_bytes());
        }
        self.link(mac, signature)
    }

    /// Compares the signature in constant time and moves on to the next link. Once a link has failed, every
    /// later link fails.
    fn link(&mut self, mac: HmacSha256, signature: &str) -> Result<(), Denied> {
        let Some(signature) = digest(signature).filter(|_| !self.failed) else {
            self.failed = true;
            return Err(Denied::ChunkSignature);
        };
        if mac.verify_slice(&signature).is_err() {
            self.failed = true;
            return Err(Denied::ChunkSignature);
        }
        self.previous = signature;
        Ok(())
    }
}

impl std::fmt::Debug for ChunkSigner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ChunkSigner")
    }
}
