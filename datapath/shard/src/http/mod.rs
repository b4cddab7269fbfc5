//! The HTTP server of a shard: connections, bodies, answers, and the fast path for cached objects.

pub mod admission;
pub mod answer;
pub mod audit;
pub mod body;
pub mod hot;
pub mod ids;
pub(crate) mod routes;
mod secure;
pub mod serve;
pub(crate) mod streamed;
