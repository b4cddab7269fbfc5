//! The header fields of the protocol between targets, all in one place. Targets send them on the intra-data listener.

/// Marks a request to a target that may hold an object of another owner. The `HELD_*` constants below are its values.
pub(crate) const HELD_HEADER: &str = "weir-held";
/// [`HELD_HEADER`] in a client's read that the owner passes on.
pub(crate) const HELD_READ: &str = "read";
/// [`HELD_HEADER`] when the owner takes the object. In a removal, the value is the commit ID that the owner has stored.
pub(crate) const HELD_TAKE: &str = "take";
/// [`HELD_HEADER`] when the owner asks whether the object there can be read whole. The answer is 410 if it cannot.
pub(crate) const HELD_CHECK: &str = "check";
/// [`HELD_HEADER`] when a former owner has changed a remote object at its origin. The owner deletes its copy.
pub(crate) const HELD_FORGET: &str = "forget";
/// [`HELD_HEADER`] when the owner of a protected object has this target make a change.
pub(crate) const HELD_REPLICA: &str = "replica";
/// [`HELD_HEADER`] in the requests about hot objects.
pub(crate) const HELD_BLOCKS: &str = "blocks";
/// With [`HELD_BLOCKS`]: the blocks that a keeper asks for.
pub(crate) const WANT_HEADER: &str = "weir-want";
/// In an answer to [`HELD_BLOCKS`]: the node that has the blocks, or that should serve a client.
pub(crate) const NODE_HEADER: &str = "weir-node";
/// In a relayed write: its sender cannot reach the key's owner, and asks this node to write to the origin instead.
pub(crate) const STAND_IN_HEADER: &str = "weir-stand-in";
/// In a relayed GET: the ID of the relaying node, if it can keep blocks.
pub(crate) const KEEPER_HEADER: &str = "weir-keeper";
/// In the answer to such a GET: the bytes that the owner leaves to that node, and the object's name in hex.
pub(crate) const OFFER_HEADER: &str = "weir-offer";
/// In a relayed GET: the client follows redirects, so the owner may name a target instead of sending the bytes.
pub(crate) const FOLLOWER_HEADER: &str = "weir-follower";
/// In a request for an object of the hub: the client's token for the hub.
pub const LENT_HEADER: &str = "weir-lent-token";
/// With [`HELD_REPLICA`]: the number of the replica plan under which the owner sent the change, and the
/// change's number.
pub(crate) const TURN_HEADER: &str = "weir-turn";
/// With [`HELD_REPLICA`], for a change of metadata: the commit ID that the object must have.
pub(crate) const OVER_HEADER: &str = "weir-over";
/// With [`HELD_REPLICA`]: the crc32c of the object's bytes. Without this field, the record's checksums are compared.
pub(crate) const CRC_HEADER: &str = "weir-crc32c";
/// With [`HELD_REPLICA`], in place of [`TURN_HEADER`]: the body has bytes that a later change may use. Its value is
/// [`EARLY_SLICE`] or [`EARLY_REPLICA`].
pub(crate) const EARLY_HEADER: &str = "weir-early";
/// [`EARLY_HEADER`] for a slice.
pub(crate) const EARLY_SLICE: &str = "slice";
/// [`EARLY_HEADER`] for the whole object.
pub(crate) const EARLY_REPLICA: &str = "replica";
/// In the answer to [`EARLY_HEADER`]: the number under which the target holds the bytes. In a change: use those bytes.
pub(crate) const TICKET_HEADER: &str = "weir-ticket";
/// With [`HELD_TAKE`]: the size of a protected object, and the start and length of the range that its owner asks for.
/// The holder of a slice sends those bytes of the range that it has.
pub(crate) const RANGE_HEADER: &str = "weir-range";
/// With [`HELD_TAKE`]: the part of a cached object that its new owner asks for.
pub(crate) const CACHED_HEADER: &str = "weir-cached";
/// The map version of the node that asks. A target that knows a later map must not say that an object does
/// not exist.
pub(crate) const MAP_HEADER: &str = "weir-map";
/// A holder adds this to a 503 whose cause passes by itself, such as a newer map or a lost lease. Damage does not.
pub(crate) const RETRY_HEADER: &str = "Retry-After";
/// ID of the upload that an owner asks for or, with [`HELD_REPLICA`], changes.
pub(crate) const UPLOAD_HEADER: &str = "weir-upload";
/// Number of the part that an owner asks for. Without this field, the owner asks for the upload itself.
pub(crate) const PART_HEADER: &str = "weir-part";
/// Number of parts of a multipart object. Their sizes (u64, little-endian) precede the object's bytes.
pub(crate) const PARTS_HEADER: &str = "weir-parts";
/// In a request: asks for the object's record. In the answer: holds that record.
pub const RECORD_HEADER: &str = "weir-record";
/// Path, in hex, of the file that an owner asks another target for.
pub(crate) const FILE_HEADER: &str = "weir-file";
/// In a request for a copy: the condition under which the receiver may skip the copy.
pub const NEED_HEADER: &str = "weir-copy";
/// In a request for a rename's copy: its origin should make it. The value is that of [`offer`](crate::object::origin_copy::offer).
pub const AT_ORIGIN_HEADER: &str = "weir-at-origin";
/// In a relayed S3 request: the client used the HTTP proxy, so the bucket stands for a web server.
pub const PROXIED_HEADER: &str = "weir-proxied";
/// In a relayed request: the URL with which the client addressed the object.
pub const REACHED_HEADER: &str = "weir-reached";

/// The path of a probe of the data port.
pub(crate) const PROBE_PATH: &str = "/v1/probe";
/// [`HELD_HEADER`] in a probe.
pub(crate) const HELD_PROBE: &str = "probe";
/// In a probe: the digests of the target's keys that stand-ins have read.
pub(crate) const BYPASSED_HEADER: &str = "weir-bypassed";
/// In the answer to a relayed GET: the body is compared with the origin's checksum only before its last bytes.
pub(crate) const UNVERIFIED_HEADER: &str = "weir-unverified";
/// In the answer to a probe: for how many milliseconds the process has served.
pub(crate) const UPTIME_HEADER: &str = "weir-uptime";
/// In a 503 of the S3 API: the cause is in the node and not in the origin, so another node may succeed.
pub const FAILOVER_HEADER: &str = "weir-failover";

/// In the PUT that a form stands for: the answer that the form asks for.
pub const FORM_HEADER: &str = "weir-form";

/// In a request for the source of a copy: the version to read.
pub const VERSION_HEADER: &str = "weir-version";
