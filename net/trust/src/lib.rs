//! The servers that Weir trusts when it is the client of a TLS connection: origins, downloads, issuers of tokens, and
//! the nodes that the command line calls. Connections between nodes have their own rule, in `weir_auth`.

mod agent;
pub mod pem;
mod verifier;

pub use agent::agent;
pub use verifier::Trust;
