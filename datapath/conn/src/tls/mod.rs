//! TLS with clients, other nodes and origins. The shard runs it on its own buffers.
//!
//! * [`Handshakes`] makes the handshakes with new clients, of which only some are in progress at a time.
//! * [`PeerConns`] opens and accepts the connections between nodes.
//! * `Session` is the handshake of one connection, by rustls.
//! * `Tls` gets the keys after it, and moves records between the socket and the connection's buffers.
//! * `Offloaded` takes the place of `Tls` for a client, if [`KernelTls`] can encrypt.
//!
//! [Decision 36](../../../../docs/decisions/0036-tls.md) has the reasons.

mod client;
mod handshake;
mod kernel;
mod offloaded;
mod peers;
mod session;
mod stream;

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::ServerConfig;

pub use handshake::{Handshakes, Spoken};
pub use kernel::KernelTls;
pub(crate) use offloaded::Offloaded;
pub use peers::PeerConns;
pub(crate) use stream::Tls;

/// Certificate, key and rules for new connections. The node replaces them while the shards run. Open
/// connections keep those with which they began.
pub type TlsSettings = Arc<ArcSwap<ServerConfig>>;
