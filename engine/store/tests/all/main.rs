//! The tests of the store. They are one program, because each program would compile the generic store again.

mod common;
mod crash;
mod extents;
mod faults;
mod full;
mod given_up;
mod journal;
mod journal_crash;
mod listing;
mod long_tags;
mod mirror;
mod model;
mod moves;
mod multipart;
mod names;
mod names_crash;
mod objects;
mod pipeline;
mod removal;
mod write_through;
