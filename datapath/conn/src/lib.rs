//! One connection of a shard, to a client or to another node: bytes in and out, encrypted or not, each within
//! a time limit.
//!
//! [`Conn`] runs on the shard's ring and knows no HTTP. The shard accepts connections and parses their bytes.

mod closing;
mod conn;
mod pace;
mod pause;
mod tls;

pub use conn::{BULK_BYTES_MIN, Conn, ConnError, full};
pub use pace::Pace;
pub use pause::{Pauses, Scarce};
pub use tls::{Handshakes, KernelTls, PeerConns, Spoken, TlsSettings};
