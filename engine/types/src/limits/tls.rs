//! Limits of TLS connections, and of tokens of other issuers.

/// Seconds that a TLS handshake may take, the wait for its first byte included. A connection that needs longer
/// is closed.
pub const HANDSHAKE_SECONDS_MAX: u64 = 10;
/// Handshakes that one shard has in progress. Each holds about 20 KiB. At the limit, a new handshake closes the oldest
/// one, because honest clients need only a few milliseconds.
pub const HANDSHAKES_MAX: usize = 2_000;
/// Memory of an encrypted connection in addition to that of a plain one, in bytes: received records, records
/// that its socket has not taken yet, and its keys.
pub const TLS_CONNECTION_BYTES_MAX: usize = 192 << 10;
/// TLS records that one AES-GCM key can safely encrypt. With records of full size, that is 256 GiB. TLS 1.3
/// replaces its key long before. After three quarters of them, a connection of TLS 1.2 finishes its answer and closes.
pub const KEY_RECORDS_MAX: u64 = 1 << 24;
/// TLS records in a row that may have no content, such as key updates and warnings. Sent records allow further ones.
pub const IDLE_RECORDS_MAX: u32 = 64;
/// Seconds between two checks whether the files of the certificate have changed.
pub const CERTIFICATE_CHECK_SECONDS: u64 = 10;
/// Size of a file with certificates or keys, in bytes. A bundle of all public authorities has 250 KiB.
pub const CERTIFICATE_FILE_BYTES_MAX: u64 = 4 << 20;
/// Public keys that a node keeps of one issuer of tokens. Two are in use while one replaces the other.
pub const ISSUER_KEYS_MAX: usize = 32;
/// Token issuers in the configuration. At startup, a node waits for the public keys of each.
pub const ISSUERS_MAX: usize = 8;
/// Longest key ID (`kid`) in a token, in characters. The client chooses this text, so it needs a limit.
pub const KEY_ID_CHARS_MAX: usize = 256;
/// Tokens that one shard remembers as verified, and holders of access keys that it keeps a copy of.
pub const TOKENS_REMEMBERED_MAX: usize = 4096;
/// Seconds between two regular fetches of an issuer's keys.
pub const ISSUER_FETCH_SECONDS: u64 = 15 * 60;
/// A token with an unknown key makes the node fetch the issuer's keys again, but only this many seconds after the last
/// fetch. Without the pause, any client could cause a flood of fetches.
pub const ISSUER_WISH_SECONDS: u64 = 2;
/// Seconds until a node repeats a failed fetch that no request waits for.
pub const ISSUER_RETRY_SECONDS: u64 = 30;
/// Seconds that a request waits for an issuer's keys. They cover a running fetch, the pause, and the next fetch.
pub const ISSUER_WAIT_SECONDS_MAX: u64 = 15;
/// Calls that a node makes to the identity provider at the same time, for logins to the console.
pub const LOGIN_CALLS_MAX: usize = 4;
/// Further such calls that may wait. Their clients are not authenticated yet.
pub const LOGIN_QUEUE_MAX: usize = 32;
/// Seconds for which the keys of an issuer that does not answer stay valid.
pub const ISSUER_KEYS_SECONDS: u64 = 3600;
/// Bytes of an issuer's documents.
pub const ISSUER_DOCUMENT_BYTES_MAX: u64 = 256 << 10;
