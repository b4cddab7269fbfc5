//! The vocabulary of Weir: bucket and object names, checksums, ranges, sizes, error classes and every limit.
//!
//! This crate has no sockets, files, clocks, JSON or HTTP.

/// An array of variants. It does not compile unless each variant of the enum is in it or matches `$others`.
macro_rules! variants {
    ([$($listed:path),+], $others:pat) => {
        match [$($listed),+][0] {
            $($listed)|+ | $others => [$($listed),+],
        }
    };
}

mod access;
mod backoff;
mod blocks;
mod bucket;
mod cache_counts;
pub mod checksum;
mod class;
mod combine;
mod custom;
mod document;
mod entries;
mod expiry;
mod expression;
pub mod hub;
mod keys;
pub mod limits;
mod locks;
pub mod md5;
pub mod meter;
mod object;
mod origin;
mod passed;
pub mod policy;
mod prices;
mod quota;
mod range;
mod reach;
pub mod reserved;
mod rule;
mod shared;
mod slices;
pub mod tagged;
mod tags;
mod tar_padding;
mod template;
mod text;
pub mod traffic;
pub mod usage;
mod versions;
mod waits;
mod write_log;

pub use access::Access;
pub use backoff::Backoff;
pub use blocks::{
    BlocksId, block_count, blocks_of_bytes, bytes_of_blocks, bytes_of_number, is_fragment, number_within,
};
pub use bucket::{Bucket, BucketName, BucketNameError, Namespace, Provider, SORT_ID_PREFIX};
pub use cache_counts::{CacheCounts, CacheTally};
pub use checksum::{Checksum, ChecksumKind};
pub use class::{Absent, Class, Classified, Error, Reason, Upstream};
pub use combine::combine_crc;
pub use custom::{CustomMeta, CustomMetaError, RESERVED_META_PREFIX};
pub use document::{CorsRule, Document, DocumentKind, DocumentUse, PublicAccessBlock};
pub use entries::EntryId;
pub use expiry::{Aging, DAY_SECONDS, Expiry, ExpiryRule};
pub use expression::{folded_classes, large_classes};
pub use keys::Keys;
pub use locks::{ByteLock, LockAction, LockRequest};
pub use object::{KEY_END, ObjectName, ObjectNameError};
pub use origin::{Fetched, OriginKind, directory_name, web_bucket, web_server};
pub use passed::PassedHeaders;
pub use prices::Prices;
pub use quota::RequestQuota;
pub use range::{ByteRange, ContentRange, RangeError, RangeSpec};
pub use reach::Reach;
pub use rule::{Rule, Scope};
pub use shared::shared_copy;
pub use slices::{Scheme, SlicesId};
pub use tags::{URL_ENCODED, tag_pairs, tags_text};
pub use tar_padding::TarPadding;
pub use template::Template;
pub use text::{controls_terminal, shell_word, text_without_byte_order_mark, without_byte_order_mark};
pub use versions::{Deleted, NULL_VERSION, VersionEntry, VersionsPage, VersionsQuery};
pub use waits::{DirectoryWaits, Waits};
pub use write_log::{LoggedWrite, OriginWrites, WriteLog, WriteOutcome, WritesCursor};

/// With this header field, a client of the AIS API has a gateway relay its request for an object instead of redirecting it.
pub const RELAY_HEADER: &str = "weir-relay";
/// The prefix of each session token that a cluster issues.
pub const SESSION_TOKEN_PREFIX: &str = "WS1.";
/// In a request: the version of the cluster map by which the client chose this node. It asks for the next two fields.
pub const ROUTE_HEADER: &str = "weir-route";
/// In a response: the version of the node's cluster map, if the client's is older.
pub const MAP_HEADER: &str = "weir-map";
/// In a response with status 421: the ID of the target at which to repeat the GET, without [`ROUTE_HEADER`].
pub const HOT_HEADER: &str = "weir-hot";
