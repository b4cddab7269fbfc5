//! Failures of the connections to clients and to peers.

use weir_conn::ConnError;
use weir_http::HttpError;
use weir_s3::S3Error;
use weir_types::{Class, Classified};

/// Why a body could not be read.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The connection was closed or stalled, so there is nobody to answer.
    #[error(transparent)]
    Conn(#[from] ConnError),
    /// The HTTP framing is invalid: answer, then close the connection.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// S3's own framing or a chunk signature is invalid.
    #[error(transparent)]
    S3(#[from] S3Error),
}

/// Why a peer gave no answer.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// It cannot be reached.
    #[error("{0}")]
    Away(String),
    /// The connection was closed or stalled.
    #[error("the connection to it: {0}")]
    Conn(#[from] ConnError),
    /// The peer's answer is not valid HTTP.
    #[error("{0}")]
    Http(#[from] HttpError),
    /// The peer answered with an error.
    #[error("it returned {0}{hint}", hint = if *.0 == 403 { ", as it does if the clocks of the nodes differ" } else { "" })]
    Answered(u16),
    /// The peer cannot hand an object over at the moment, and expects that it soon can.
    #[error("it returned 503: try again")]
    Postponed,
}

impl Classified for LinkError {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::Away(_) | Self::Conn(_) | Self::Http(_) | Self::Postponed => Class::Unavailable,
            // 502 and 504 say that the peer's origin is down.
            Self::Answered(429 | 502..=504) => Class::Unavailable,
            Self::Answered(_) => Class::Blocked,
        }
    }
}
