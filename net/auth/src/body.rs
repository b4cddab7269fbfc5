//! How a handler must read the body of an admitted request.

use std::fmt;

use crate::ChunkSigner;

/// The rule by which the body of an admitted request must be read. The decoder follows this rule alone.
#[derive(Clone)]
pub enum BodyRule {
    /// The bytes are the payload, and the client announced no digest for them.
    Plain,
    /// The bytes are the payload and must have this SHA-256. If they do not, the server must keep none of
    /// them (S3: `XAmzContentSHA256Mismatch`, 400).
    Sha256([u8; 32]),
    /// aws-chunked: `signer` must accept the signature of every chunk before the object is committed.
    SignedChunks {
        /// Checks the chain of signatures.
        signer: Box<ChunkSigner>,
        /// Whether signed trailers follow the last chunk.
        trailer: bool,
    },
    /// aws-chunked without a chain of signatures to check. Signatures on chunk lines are ignored.
    UnsignedChunks {
        /// Whether trailers follow the last chunk.
        trailer: bool,
    },
}

impl BodyRule {
    /// Whether the content of the HTTP body is encoded as aws-chunked.
    pub fn is_aws_chunked(&self) -> bool {
        matches!(self, Self::SignedChunks { .. } | Self::UnsignedChunks { .. })
    }
}

impl fmt::Debug for BodyRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain => f.write_str("Plain"),
            Self::Sha256(hash) => write!(f, "Sha256({})", hex::encode(hash)),
            Self::SignedChunks { trailer, .. } => write!(f, "SignedChunks {{ trailer: {trailer} }}"),
            Self::UnsignedChunks { trailer } => write!(f, "UnsignedChunks {{ trailer: {trailer} }}"),
        }
    }
}

/// The value of `x-amz-content-sha256`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PayloadMode {
    Unsigned,
    Sha256([u8; 32]),
    SignedChunks { trailer: bool },
    UnsignedChunksTrailer,
}

impl PayloadMode {
    /// Reads the header's value. A digest must be lower-case hex, because it is part of the signed text.
    pub(crate) fn parse(value: &str) -> Result<Self, crate::Denied> {
        Ok(match value {
            "UNSIGNED-PAYLOAD" => Self::Unsigned,
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => Self::SignedChunks { trailer: false },
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => Self::SignedChunks { trailer: true },
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Self::UnsignedChunksTrailer,
            _ if value.starts_with("STREAMING-") => return Err(crate::Denied::PayloadMode),
            _ => Self::Sha256(digest(value).ok_or(crate::Denied::PayloadHash)?),
        })
    }

    /// The rule for a request without a chain of signatures: it is anonymous or has a bearer token.
    pub(crate) fn unchained(self) -> BodyRule {
        match self {
            Self::Unsigned => BodyRule::Plain,
            Self::Sha256(hash) => BodyRule::Sha256(hash),
            Self::SignedChunks { trailer } => BodyRule::UnsignedChunks { trailer },
            Self::UnsignedChunksTrailer => BodyRule::UnsignedChunks { trailer: true },
        }
    }
}

/// 32 bytes from exactly 64 lower-case hex digits.
pub(crate) fn digest(text: &str) -> Option<[u8; 32]> {
    if text.bytes().any(|b| b.is_ascii_uppercase()) {
        return None;
    }
    let mut bytes = [0; 32];
    hex::decode_to_slice(text, &mut bytes).ok()?;
    Some(bytes)
}
