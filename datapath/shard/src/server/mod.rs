//! Where requests enter a shard. Those of clients go to the [`Handlers`], and those of other nodes are served here.

mod accept;
mod blocks;
mod cached;
mod connection;
pub mod hot;
mod moves;
mod promote;
mod record;
mod replicas;
mod run;
mod secure;
mod spare;
mod uploads;

pub use connection::Handlers;
pub use run::run;
pub use spare::Spare;
