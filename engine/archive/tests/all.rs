//! Tests of the readers and writers of archives. They form one program, so that the crate is linked once.

mod formats;
mod records;
