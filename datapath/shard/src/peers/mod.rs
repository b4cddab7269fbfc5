//! Requests between the targets of a cluster: requests relayed to the owner of a name, and objects that change owners.

pub mod fields;
pub mod moves;
pub mod relay;
pub mod replicas;
pub mod spread;
pub mod stand_in;
