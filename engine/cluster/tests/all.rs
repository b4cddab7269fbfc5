//! Tests of placement and settings. They form one program, so that the crate is linked once.

mod documented;
mod owners;
