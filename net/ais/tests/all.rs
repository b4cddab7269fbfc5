//! Tests of the AIS API. They form one program, so that the crate is linked once.

mod costly;
mod documented;
mod properties;
mod routes;
