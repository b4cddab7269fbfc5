//! Chaos tests: faults in a cluster of real processes under load, and checks of what its clients saw.
//!
//! Three gateways and three to eight targets with two mountpaths each serve clients that read, write and
//! remove objects through all nodes. Meanwhile nodes are killed, paused, added and removed, disks fail, and
//! the network is partitioned ([`events`]). The tool checks that
//!
//! * some order of the operations explains all answers about contended names ([`register`]),
//! * every acknowledged object exists with its own bytes ([`unique`], [`checks`]),
//! * no two gateways say at the same time that they lead ([`watch`]),
//! * a node that half works fails no call on a protected bucket ([`liveness`]).
//!
//! It also measures how long reads fail that no fault excuses ([`probe`]), and how long it takes until
//! another gateway leads. These times are reported but do not fail a round.
//!
//! One seed decides the events, the nodes that they hit, and the requests of the clients. It does not decide
//! their timing.

pub mod asking;
pub mod checks;
pub mod cluster;
pub mod content;
pub mod error;
pub mod events;
pub mod findings;
pub mod http;
pub mod liveness;
pub mod load;
pub mod network;
pub mod node;
pub mod ports;
pub mod probe;
pub mod register;
pub mod report;
pub mod round;
pub mod scene;
pub mod unique;
pub mod watch;
