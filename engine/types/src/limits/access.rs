//! Limits of users, access keys, sessions, quotas, request rates and the audit log.

/// Users of one cluster.
pub const USERS_MAX: usize = 10_000;
/// Length of a user's name in bytes.
pub const USER_NAME_BYTES_MAX: usize = 64;
/// Length of a person's name in bytes. OpenID Connect allows a subject 255.
pub const PERSON_NAME_BYTES_MAX: usize = 256;
/// Encoded size of the users that one token maps to, in bytes: about 100 names of 10 bytes. A session token and the URL
/// of a redirect carry them.
pub const MEMBERSHIP_BYTES_MAX: usize = 2 << 10;
/// Users and people that are blocked.
pub const BLOCKED_MAX: usize = 10_000;
/// Access keys that the cluster keeps for one user.
pub const KEYS_OF_USER_MAX: usize = 16;
/// Access keys that the cluster keeps for all users together.
pub const USER_KEYS_MAX: usize = 20_000;
/// Self-service keys among them. The other places stay free for administrators.
pub const SELF_SERVICE_KEYS_MAX: usize = USER_KEYS_MAX / 2;
/// Length of an access key ID, and of its secret, in bytes.
pub const KEY_TEXT_BYTES_MAX: usize = 128;
/// Shortest secret that an administrator may choose for a key, in bytes. S3 clients send none shorter than 8.
pub const KEY_SECRET_BYTES_MIN: usize = 8;
/// Rules of one user or of one key.
pub const RULES_MAX: usize = 32;
/// Total length of the bucket names and prefixes in the rules of one user or key, in bytes. A redirect carries the
/// rules of the user and of the key in its URL, and [`super::REQUEST_LINE_BYTES_MAX`] must hold them beside the longest
/// object name.
pub const RULES_BYTES_MAX: usize = 1 << 10;
/// Days that a key is kept after it expires, so that its user can see why it is refused.
pub const ENDED_KEY_DAYS: u64 = 30;
/// Withdrawn tokens that the cluster remembers until each has expired.
pub const WITHDRAWN_TOKENS_MAX: usize = 10_000;
/// One key encrypts all users' secrets, and the cluster stores that key only as encrypted copies (seals). Each seal is
/// encrypted with a different secret of the nodes, such as the join secret. This limits the number of seals.
pub const SEALS_MAX: usize = 16;
/// The shortest session that a caller may ask for, in seconds, as in AWS.
pub const SESSION_SECONDS_MIN: u64 = 900;
/// The longest session, in seconds, as in AWS. It bounds the use of a stolen session whose source stays valid.
pub const SESSION_SECONDS_MAX: u64 = 12 * 3600;
/// Length of a session's token, in bytes. A presigned URL has it, and [`super::REQUEST_LINE_BYTES_MAX`] must hold it beside
/// the longest object name. Every policy of the 2,048 characters that AWS allows fits, unless it is mostly wildcards.
pub const SESSION_TOKEN_BYTES_MAX: usize = 4 << 10;
/// Size of the body of a request to STS, in bytes. The node reads it before it knows the caller.
pub const STS_BODY_BYTES_MAX: usize = 32 << 10;
/// Buckets with a quota. Every node reports its usage of each such bucket to the leader once a second.
pub const QUOTAS_MAX: usize = 1000;
/// Users with a limited request rate. Every node reports on each such user to the leader once a second.
pub const RATES_MAX: usize = 1000;
/// Bytes of lines that wait to be written to the audit log of a node: half a second of 150,000 requests a second. Beyond
/// that, lines are left out and counted.
pub const AUDIT_QUEUE_BYTES_MAX: usize = 16 << 20;
/// Longest detail text in one line of the audit log, in bytes. An example is the list of names in a multi-object
/// delete.
pub const AUDIT_DETAIL_BYTES_MAX: usize = 16 << 10;
/// Refused requests of unknown callers that the audit log records in one second. Without the limit, such a caller could
/// push all other lines out of the log.
pub const AUDIT_STRANGERS_MAX: u64 = 20;
