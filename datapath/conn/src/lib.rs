//! One connection of a shard, to a client, another node or an origin: bytes in and out, encrypted or not, each within
//! a time limit.
//!
//! [`Conn`] runs on the shard's ring and knows no HTTP. The shard accepts connections and parses their bytes.

mod closing;
mod conn;
mod host;
mod local;
mod pace;
mod pause;
mod room;
pub mod spare;
mod splice;
mod tls;
mod zero_copy;

pub use conn::{BULK_BYTES_MIN, Conn, ConnError, full};
pub use host::is_on_this_host;
pub use pace::Pace;
pub use pause::{Pauses, Scarce};
pub use room::HELD_BYTES_MAX;
pub use splice::{Pipe, Spliced};
pub use tls::{Handshakes, KernelTls, PeerConns, Spoken, TlsSettings};
