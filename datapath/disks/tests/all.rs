//! Tests on real disks and rings. They form one program, so that the crate is linked once.

mod closing;
mod ring_disk;

// The rigs that these tests share.
#[allow(unreachable_pub, reason = "only the tests of this program use it")]
mod real;
#[path = "../../../ci/skip.rs"]
mod skip;
