//! Tests on real disks and rings. They form one program, so that the crate is linked once.

mod closing;
mod ring_disk;
mod thread_limit;

// The rigs that these tests share.
#[allow(unreachable_pub, reason = "only the tests of this program use it")]
mod real;
#[expect(dead_code, reason = "other programs use the rest")]
#[path = "../../../ci/seccomp.rs"]
mod seccomp;
#[path = "../../../ci/skip.rs"]
mod skip;
