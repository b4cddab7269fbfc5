//! TLS with clients and with other nodes. The shard runs rustls on its own buffers, because rustls needs no socket.
//!
//! * [`Handshakes`] makes the handshakes with new clients, of which only some are in progress at a time.
//! * [`PeerConns`] opens and accepts the connections between nodes.
//! * `Tls` moves records between the socket and the session. A connection calls it in place of the socket.
//! * `Session` turns records into bytes and bytes into records. It does no I/O.
//! * `Offloaded` takes the place of both after the handshake with a client, if [`KernelTls`] can encrypt.
//!
//! [Decision 36](../../../../docs/decisions/0036-tls.md) has the reasons.

mod handshake;
mod kernel;
mod offloaded;
mod outbox;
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
