//! The bytes of requests and responses. These functions are not generic, so only this crate compiles the two codecs.

use weir_types::tagged::{self, Error};

use super::{PeerAnswer, PeerCall};
use crate::State;

impl PeerCall {
    /// The request's bytes.
    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        tagged::encode(self)
    }

    /// Decodes a request.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        tagged::decode(bytes)
    }
}

impl PeerAnswer {
    /// The response's bytes.
    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        tagged::encode(self)
    }

    /// Decodes a response.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        tagged::decode(bytes)
    }
}

/// Whether the bytes are a request or an answer of a node, or a snapshot of the replicated state. For fuzzing.
pub fn is_peer_message(bytes: &[u8]) -> bool {
    PeerCall::decode(bytes).is_ok() | PeerAnswer::decode(bytes).is_ok() | State::decode(bytes).is_ok()
}
