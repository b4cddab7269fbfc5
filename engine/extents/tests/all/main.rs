//! Tests of the store on the simulated disk.

mod behaviour;
mod crash;
mod rig;
