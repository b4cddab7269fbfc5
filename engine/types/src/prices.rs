//! The list prices of requests to origins, for standard storage in the providers' US regions.

use crate::{OriginKind, Provider};

/// The prices of requests, in billionths of a US dollar. Deletes count as free.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Prices {
    /// A GET or a HEAD.
    pub read: u32,
    /// One page of a listing.
    pub list: u32,
    /// A PUT or a POST.
    pub write: u32,
}

impl Prices {
    /// The prices of S3 Standard.
    pub const S3: Self = Self { read: 400, list: 5000, write: 5000 };

    /// `None` for a kind of origin that charges no fees. Every `s3://` bucket has AWS's prices.
    pub fn of(kind: OriginKind) -> Option<Self> {
        match kind.provider() {
            Provider::Aws | Provider::Azure => Some(Self::S3),
            // These are the prices of buckets in several regions, because a node need not know a bucket's location. A
            // limit on fees then also holds in a single region, where listings and writes cost half as much.
            Provider::Gcp => Some(Self { read: 400, list: 10_000, write: 10_000 }),
            Provider::Oci => Some(Self { read: 340, list: 340, write: 340 }),
            Provider::Ais => None,
        }
    }
}
