//! The bytes of requests and responses. These functions are not generic, so only this crate compiles the two codecs.

use weir_cluster::Format;
use weir_types::tagged::{self, Error};

use super::{PeerAnswer, PeerCall};
use crate::State;

impl PeerCall {
    /// The request's bytes in a cluster of this format.
    pub fn encode(&self, format: Format) -> Result<Vec<u8>, Error> {
        tagged::encode_if(format.is_tagged(), self)
    }

    /// Decodes a request of any format.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        tagged::decode_either(bytes).or_else(|error| Self::without_owners(bytes).ok_or(error))
    }

    /// Decodes a request of a release before 0.4.0, which ends exactly before the field `owners`.
    fn without_owners(bytes: &[u8]) -> Option<Self> {
        let call = postcard::from_bytes(&[bytes, &[0]].concat()).ok()?;
        let has_field = matches!(call, Self::List { .. } | Self::Count { .. } | Self::Uploads { .. });
        (has_field && call.known_owners().is_none()).then_some(call)
    }
}

impl PeerAnswer {
    /// The response's bytes in a cluster of this format.
    pub fn encode(&self, format: Format) -> Result<Vec<u8>, Error> {
        tagged::encode_if(format.is_tagged(), self)
    }

    /// Decodes a response of any format.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        tagged::decode_either(bytes)
    }
}

/// Whether the bytes are a request or an answer of a node, or a snapshot of the replicated state. For fuzzing.
pub fn is_peer_message(bytes: &[u8]) -> bool {
    PeerCall::decode(bytes).is_ok() | PeerAnswer::decode(bytes).is_ok() | State::decode(bytes).is_ok()
}
