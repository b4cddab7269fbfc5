//! Tests of HTTP/1.1. They form one program, so that the crate is linked once.

mod chunked;
mod heads;
mod responses;

// The rigs that these tests share.
mod table;
