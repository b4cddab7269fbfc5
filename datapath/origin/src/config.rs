//! Configuration of the origins: endpoints, their credentials and the limits of a call.

use std::time::Duration;

use weir_types::{OriginKind, Provider, limits};

use crate::OriginError;

mod credentials;

pub(crate) use credentials::Environment;
pub(crate) use credentials::{Addressing, Keys, Renewal, domain_of_region};
pub use credentials::{AwsKeys, AwsRole, AwsSettings, Credentials, aws_keys, split_aws_host};

/// Seconds that one call may wait while its origin asks for fewer requests. S3 clients wait 60 seconds for an answer
/// by default, and try again after that.
const THROTTLED_SECONDS_MAX: u64 = 60;
/// Seconds that an origin may take for one page of a listing. Behind many delete markers, S3 can need two minutes.
const LISTING_HEAD_SECONDS_MAX: u64 = 180;

/// Settings of the origin threads. `Default` has no origin, one thread and the limits of `weir-types`.
#[derive(Clone, Debug)]
pub struct OriginsConfig {
    /// The endpoints, in the order in which they are searched for a bucket.
    pub origins: Vec<OriginConfig>,
    /// Whether a bucket's own endpoint (a bucket property) may be one that is not in `origins`. Requests to
    /// it use the credentials of the provider's first origin, or those of the environment. This is off by
    /// default: otherwise a client that may set the property could make this node connect to any host it can
    /// reach.
    pub bucket_endpoints: bool,
    /// The limits that follow the hardware.
    pub sizes: limits::Sizes,
    /// The variables that name proxies and certificate authorities.
    pub environment: Environment,
    /// Time limit to connect. Name resolution, a proxy's tunnel and the TLS handshake together get the same time again.
    pub connect_max: Duration,
    /// Time limit from the request to the response head.
    pub head_max: Duration,
    /// The same for a page of a listing.
    pub listing_head_max: Duration,
    /// Time limit between two pieces of a body. Time spent waiting for a slow reader does not count.
    pub stall_max: Duration,
    /// Time that one call may spend in pauses while the origin asks for fewer requests.
    pub throttled_max: Duration,
}

impl Default for OriginsConfig {
    fn default() -> Self {
        Self {
            origins: Vec::new(),
            bucket_endpoints: false,
            sizes: limits::Sizes::default(),
            environment: Environment::of_process(),
            connect_max: Duration::from_secs(limits::ORIGIN_CONNECT_SECONDS_MAX),
            head_max: Duration::from_secs(limits::ORIGIN_HEAD_SECONDS_MAX),
            listing_head_max: Duration::from_secs(LISTING_HEAD_SECONDS_MAX),
            stall_max: Duration::from_secs(limits::ORIGIN_STALL_SECONDS_MAX),
            throttled_max: Duration::from_secs(THROTTLED_SECONDS_MAX),
        }
    }
}

impl OriginsConfig {
    /// The time limit for the response head of this task's request. Nobody waits for a listing with a quota.
    pub(crate) fn head_limit(&self) -> Duration {
        let is_awaited = crate::quota::is_listing() && !crate::quota::is_limited();
        if is_awaited { self.listing_head_max } else { self.head_max }
    }
}

/// One endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OriginConfig {
    /// Its kind. `aws` stands for all S3-compatible endpoints.
    pub kind: OriginKind,
    /// URL: `http://host[:port]` or `https://host[:port]`, optionally with a path that precedes the bucket.
    /// Empty means the provider's public endpoint. A directory has its absolute path.
    pub endpoint: String,
    /// Region for signatures. Empty means the region in the name of an AWS endpoint, that of the profile, or
    /// `us-east-1`.
    pub region: String,
    /// How requests are signed.
    pub credentials: Credentials,
    /// Profiles of AWS's shared files that a bucket may choose instead (a bucket property). `*` allows all.
    ///
    /// There is none by default: otherwise a client that may set the property could use every credential in
    /// those files.
    pub profiles: Vec<String>,
    /// The variables that lead to AWS's sources of credentials.
    pub environment: Environment,
    /// True for URLs `endpoint/bucket/key`, false for `bucket.endpoint/key`. `None` means the
    /// `addressing_style` of the credentials' profile, or else the second form at AWS and the first elsewhere.
    pub path_style: Option<bool>,
    /// Whether a plain `http://` endpoint is allowed.
    pub http_allowed: bool,
    /// Whether this node agrees to pay for requests and traffic to Requester Pays buckets (`x-amz-request-payer`). This
    /// needs an access key.
    pub requester_pays: bool,
    /// Google Cloud project: its buckets are listed, and it pays if `requester_pays` is set. If it is empty, the
    /// environment or the credentials may name one.
    pub project: String,
    /// For a web server or a directory: the name of the bucket with the files below `endpoint`. It may be empty.
    pub bucket: String,
    /// For S3: the URL of the SQS queue with the events of its buckets. It may be empty.
    pub events: String,
    /// For S3: the `x-amz-server-side-encryption` of new objects whose writers ask for none. It may be empty.
    pub sse: String,
    /// The KMS key that goes with `sse`. It may be empty.
    pub sse_kms_key_id: String,
}

impl OriginConfig {
    /// An S3 endpoint with the credentials of the environment and plain HTTP allowed.
    pub fn s3(endpoint: impl Into<String>) -> Self {
        Self {
            kind: Provider::Aws.into(),
            endpoint: endpoint.into(),
            region: String::new(),
            credentials: Credentials::from_env(),
            profiles: Vec::new(),
            environment: Environment::of_process(),
            path_style: None,
            http_allowed: true,
            requester_pays: false,
            project: String::new(),
            bucket: String::new(),
            events: String::new(),
            sse: String::new(),
            sse_kms_key_id: String::new(),
        }
    }

    /// Google Cloud Storage at this endpoint, or at the public one.
    pub fn gcs(endpoint: impl Into<String>, credentials: Credentials) -> Self {
        Self { kind: Provider::Gcp.into(), credentials, ..Self::s3(endpoint) }
    }

    /// Azure Blob Storage at this endpoint, or at the public one of the key's account.
    pub fn azure(endpoint: impl Into<String>, credentials: Credentials) -> Self {
        Self { kind: Provider::Azure.into(), credentials, ..Self::s3(endpoint) }
    }

    /// An origin of this kind without credentials.
    pub fn anonymous(kind: OriginKind, endpoint: impl Into<String>) -> Self {
        Self { kind, credentials: Credentials::Anonymous, ..Self::s3(endpoint) }
    }

    /// The origin that AWS's environment variables describe: `AWS_ENDPOINT_URL_S3` or `AWS_ENDPOINT_URL`,
    /// `AWS_REGION` or `AWS_DEFAULT_REGION`, and the keys. `None` if no endpoint is set.
    pub fn from_env() -> Option<Self> {
        let endpoint = env("AWS_ENDPOINT_URL_S3").or_else(|| env("AWS_ENDPOINT_URL"))?;
        let region = env("AWS_REGION").or_else(|| env("AWS_DEFAULT_REGION")).unwrap_or_default();
        Some(Self { region, ..Self::s3(endpoint) })
    }

    /// Whether a bucket may choose this profile.
    pub(crate) fn allows(&self, profile: &str) -> bool {
        self.profiles.iter().any(|allowed| allowed == profile || allowed == "*")
            || self.credentials == Credentials::Profile(profile.to_owned())
    }

    /// Checks the configuration. The error tells why no request could succeed.
    pub fn check(&self) -> Result<(), OriginError> {
        crate::backend::Kinds::check(self)
    }
}

fn env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|v| !v.is_empty())
}
