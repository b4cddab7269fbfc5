//! AWS Signature Version 4 (AWS reference, "Create a signed AWS API request"): the signer of all of Weir's clients, and the
//! steps that it shares with the verifier in `weir-auth`.
//!
//! This crate knows no sockets and no clocks, and does not decide which headers a signature covers.

pub mod canonical;
mod scope;
mod signer;

pub use scope::{HmacSha256, Scope, keyed, string_to_sign};
pub use signer::{Request, Signer, stamp};

/// The name of the algorithm in a request.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// Stands in place of the body's hash if the signature does not cover the body.
pub const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
