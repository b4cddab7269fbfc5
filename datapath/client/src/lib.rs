//! The blocking client of a Weir cluster, for the command line, the mount and the Python package.
//!
//! A request for an object goes to its owner if that node is reachable, and otherwise to a gateway, which relays it. So an
//! old map costs only time. The client has no runtime and no permanent thread, and keeps working in the child of a `fork`.
//!
//! | file | job |
//! |---|---|
//! | `profile.rs`, `endpoint.rs`, `tls.rs` | find the endpoint, the credential and the CA |
//! | `signer.rs` | signs requests and URLs |
//! | `client.rs`, `request.rs`, `response.rs` | the types that callers use |
//! | `send.rs`, `retry.rs` | redirects, retries and failover |
//! | `map.rs`, `route.rs`, `node.rs` | the cluster map, the choice of a node, and its health |
//! | `exchange.rs`, `pool.rs`, `wire.rs` | one attempt, idle connections, and one connection |
//! | `download.rs` | resumed reads of one version |
//! | `fork.rs` | state that is safe across `fork` |
//! | `api/` | typed calls |
//! | `bulk/` | transfers, copies and deletions of many objects |
//! | `reader/` | batched and parallel reads, and prefetch |

pub mod api;
pub mod bulk;
mod client;
mod download;
mod endpoint;
mod error;
mod exchange;
mod fork;
mod headers;
mod map;
#[cfg(test)]
mod mock;
mod node;
mod pool;
mod profile;
pub mod reader;
mod request;
mod response;
mod retry;
mod route;
mod send;
mod signer;
#[cfg(test)]
mod tests;
mod tls;
mod uri;
mod wire;

pub use client::{Client, Options, Routing};
pub use download::{Download, Version};
pub use error::{Error, Result};
pub use fork::PerProcess;
pub use headers::Headers;
pub use map::Owners;
pub use node::Node;
pub use profile::{Credential, ENDPOINT_DEFAULT, Profile, Sources, Variables};
pub use request::{Body, PATH, QUERY, Request, To};
pub use response::Response;
pub use retry::{Retry, Tries};
pub use signer::AccessKey;
pub use uri::Uri;
pub use weir_http::Method;
pub use wire::ReceiveWithFile;
