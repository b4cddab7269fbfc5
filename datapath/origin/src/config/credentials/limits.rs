//! Limits of the search for credentials.

use std::time::Duration;

/// A credential is renewed this long before it ends. AWS's metadata service has the next one 5 minutes before
/// the end of the current one.
pub(super) const RENEW_BEFORE: Duration = Duration::from_secs(300);
/// Shortest time between two searches for the same credential, failed ones included. Without this pause, a node whose
/// requests are all refused would flood the credential services.
pub(super) const SEARCH_PAUSE: Duration = Duration::from_secs(2);
/// Time limit of one search, including all roles that it assumes. A `credential_process` that prompts a person must
/// also finish within this time.
pub(super) const SEARCH_MAX: Duration = Duration::from_secs(60);
/// Time limit of one request to a credential service. Azure's metadata service promises an answer within this time.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Time limit to connect to a metadata service. On hosts without one, the attempt ends by this limit.
pub(super) const LOCAL_CONNECT_MAX: Duration = Duration::from_secs(1);
/// Time limit for a token of EC2's metadata service, with all retries. In a container beyond the instance's hop limit,
/// the connection succeeds and the token never arrives.
pub(super) const INSTANCE_TOKEN_MAX: Duration = Duration::from_secs(8);
/// The pause before each retry of a request that a credential service could not answer at the moment.
pub(super) const RETRY_PAUSES: [Duration; 3] =
    [Duration::from_millis(200), Duration::from_millis(800), Duration::from_secs(2)];
/// Largest answer with a credential, in bytes. A real one has about 2 KiB.
pub(super) const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Largest configuration, credentials or token file, in bytes. Files of companies with hundreds of accounts have
/// about 100 KiB.
pub(super) const FILE_BYTES_MAX: u64 = 4 << 20;
/// Roles that one profile may assume one after the other, through `source_profile`.
pub(super) const ROLES_MAX: usize = 8;
