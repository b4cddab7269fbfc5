//! Stored listings: pages of an origin, and which of them are current.
//!
//! | file | its part |
//! |---|---|
//! | `shelf` | the pages of one bucket, and which of them are current |
//! | `reader` | builds a client's page out of stored ones |
//! | `names` | the form of a page in memory, on disk and between nodes |

mod names;
mod reader;
mod shelf;

pub use names::{END, Facts, Item, Names, after_all, after_one};
pub(crate) use reader::common_prefix;
pub use reader::{Reader, span};
pub use shelf::{Demand, Level, Page, Shelf};
