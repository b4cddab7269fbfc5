//! Tests of the clients of origins against servers on loopback. They form one program, so that the crate is linked once.

mod calls;
mod clouds;
mod credentials;
mod faults;
mod framing;
mod latest;
mod ranges;
mod repeats;
mod verdicts;
mod writes;

// The rigs that these tests share.
mod fake;
mod support;
