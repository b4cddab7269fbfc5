//! Reads for training: many small items, one large object, or the samples of a dataset.
//!
//! | file | job |
//! |---|---|
//! | `batch.rs` | reads items with one request for each owner |
//! | `get.rs` | reads the items that no batch carries, and one version in parallel |
//! | `parallel.rs`, `pool.rs` | the threads and the memory of both |
//! | `listing.rs` | the versions of objects, to which reads are pinned |
//! | `dataset.rs`, `shard.rs`, `sample.rs` | find the samples of a dataset, and read them |
//! | `index.rs` | stores their list |
//! | `schedule.rs`, `prefetch.rs` | their order, and reading ahead in that order |

mod batch;
mod dataset;
mod get;
mod index;
mod listing;
mod parallel;
mod pool;
mod prefetch;
mod sample;
mod schedule;
mod shard;

use std::fmt;
use std::ops::Range;

pub use dataset::Dataset;
pub use index::{Index, IndexWriter};
pub use listing::Info;
pub use pool::{Allocate, Buffer, Room};
pub use prefetch::Prefetch;
pub use sample::{Loaded, Location, Part, Sample};
pub use schedule::Schedule;
pub use weir_ais::direct::Version;

use crate::{Error, Uri};

/// An object or a member, or a range of either.
#[derive(Clone, Debug)]
pub struct Item {
    /// The object.
    pub object: Uri,
    /// The name of a member, if the object is an archive.
    pub member: Option<String>,
    /// A range, which may extend past the end.
    pub range: Option<Range<u64>>,
    /// The version that the object must have.
    pub version: Option<Version>,
    /// The checksum of the range, which spares the node from verifying the blocks around it.
    pub crc32c: Option<u32>,
}

impl From<Uri> for Item {
    fn from(object: Uri) -> Self {
        Self { object, member: None, range: None, version: None, crc32c: None }
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.object.bucket, self.object.name)?;
        self.member.iter().try_for_each(|member| write!(f, "/{member}"))
    }
}

/// An error, and the sample, object or file that it concerns.
#[derive(Debug, thiserror::Error)]
#[error("{name}: {error}")]
pub struct Failure {
    /// Its URI, if it has one.
    pub name: String,
    /// The cause.
    pub error: Box<Error>,
}

impl Failure {
    /// For `map_err`.
    pub fn of(name: impl fmt::Display) -> impl FnOnce(Error) -> Self {
        move |error| Self { name: name.to_string(), error: error.into() }
    }

    fn of_index(error: std::io::Error) -> Self {
        Self::of("dataset index")(Error::File { path: "local file".into(), error: error.into() })
    }
}

/// Parses a URI.
pub fn parse(uri: &str) -> Result<Uri, Failure> {
    uri.parse().map_err(Error::Config).map_err(Failure::of(uri))
}
