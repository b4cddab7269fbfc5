//! Tests of signatures, tokens and rights. They form one program, so that the crate is linked once.

mod gate;
mod issuers;
mod matrix;
mod published;
mod sessions;
mod users;

// The rigs that these tests share.
mod kinds;
mod signer;
