//! The plan of one run, checked before anything starts.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use weir_types::limits::{
    LOAD_CONNECTIONS_MAX, LOAD_ENDPOINTS_MAX, LOAD_SECONDS_MAX, LOAD_THREADS_MAX, OBJECT_NAME_BYTES_MAX,
};
use weir_types::{BucketName, ObjectName, Provider};

use crate::endpoint::Endpoint;
use crate::error::LoadError;
use crate::names::{NAMES_MAX, Order, push_name};
use crate::owners::Owners;
use crate::sign::AccessKey;
use crate::size::Sizes;

/// The kind of requests.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Mode {
    /// Read whole objects.
    Get,
    /// Store objects.
    Put,
    /// Write and read. The value is the share of writes, from 0 to 1.
    Mixed(f64),
    /// Read this many bytes at a random offset of an object.
    Range(u64),
    /// List one page of names, starting after an object of the working set.
    List,
}

impl Mode {
    /// The name of the mode in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Mixed(_) => "mixed",
            Self::Range(_) => "range",
            Self::List => "list",
        }
    }
}

/// How servers are spoken to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Api {
    /// The AIS API: /v1/objects/BUCKET/NAME, redirects followed.
    Ais,
    /// S3, path style.
    S3,
    /// Plain HTTP: ENDPOINT/NAME.
    Http,
}

impl Api {
    /// The name of the API in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ais => "ais",
            Self::S3 => "s3",
            Self::Http => "http",
        }
    }
}

/// How S3 requests avoid the relay between the nodes of a Weir cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Route {
    /// Ask each object's owner, by the cluster map. Name a remote bucket as s3://NAME.
    Owner,
    /// Ask to be redirected, which the nodes must allow in redirect.networks.
    Follow,
}

/// A bucket as the command line names it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BucketArg {
    /// The provider. Only the AIS API and [`Route::Owner`] use it.
    pub provider: String,
    /// Its name; empty where the API has no buckets.
    pub name: String,
}

impl FromStr for BucketArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (scheme, name) = text.split_once("://").unwrap_or(("ais", text));
        let provider = Provider::parse(scheme).filter(|_| !scheme.is_empty());
        let provider = provider
            .ok_or_else(|| format!("a bucket: expected NAME, ais://NAME or s3://NAME, got {text:?}"))?;
        BucketName::new(name).map_err(|e| e.to_string())?;
        Ok(Self { provider: provider.as_str().to_owned(), name: name.to_owned() })
    }
}

impl fmt::Display for BucketArg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// One run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The kind of requests.
    pub mode: Mode,
    /// The API that requests use.
    pub api: Api,
    /// The servers. A hash of an object's name selects one of them.
    pub endpoints: Vec<Endpoint>,
    /// How S3 requests reach their owners, if not by a relay.
    pub route: Option<Route>,
    /// With [`Route::Owner`]: selects the server instead of the hash.
    pub owners: Option<Owners>,
    /// The bucket; unused by plain HTTP.
    pub bucket: BucketArg,
    /// Sizes of objects. `None` accepts answers of any length.
    pub sizes: Option<Sizes>,
    /// Total number of connections, over all threads.
    pub connections: usize,
    /// Threads.
    pub threads: usize,
    /// CPUs that the threads are pinned to, in turn. If it is empty, no thread is pinned.
    pub cpus: Vec<usize>,
    /// Requests per second of all threads together, sent whether or not earlier ones were answered (open loop). With
    /// `None`, each connection sends a request when the previous one is answered (closed loop).
    pub rate: Option<f64>,
    /// Most bytes of content that one connection receives per second.
    pub stream_rate: Option<u64>,
    /// Time before the measurement.
    pub warmup: Duration,
    /// Duration of the measurement, unless `operations` ends it earlier.
    pub duration: Duration,
    /// Number of requests to measure.
    pub operations: Option<u64>,
    /// Objects written before the measurement.
    pub prefill: Option<u64>,
    /// Number of objects in the working set.
    pub names: u64,
    /// Text before the number in names.
    pub prefix: String,
    /// An explicit list of names, which replaces those made of prefix and number.
    pub listed: Option<Arc<[ObjectName]>>,
    /// The order of names.
    pub order: Order,
    /// Seed for the order of names, the sizes and the content.
    pub seed: u64,
    /// Whether received content is compared byte for byte.
    pub verify: bool,
    /// Compressibility of content.
    pub compressible: f64,
    /// Timeout of each request.
    pub timeout: Duration,
    /// Names of one listing page.
    pub page: u64,
    /// The settings for endpoints that speak HTTPS.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// Bearer token.
    pub token: Option<String>,
    /// Key that signs S3 requests.
    pub access_key: Option<AccessKey>,
    /// ID of a gateway. AIS requests claim that it redirected them, so that targets accept writes directly.
    pub gateway: Option<String>,
    /// Processes whose CPU time is measured.
    pub server_pids: Vec<i32>,
}

impl Plan {
    /// Refuses a plan that cannot work.
    pub fn checked(self) -> Result<Self, LoadError> {
        let usage = |text: String| Err(LoadError::Usage(text));
        let bounded = [
            ("--connections", self.connections as u64, LOAD_CONNECTIONS_MAX as u64),
            ("--threads", self.threads as u64, LOAD_THREADS_MAX as u64),
            ("--names", self.names, NAMES_MAX),
            ("--endpoint", self.endpoints.len() as u64, LOAD_ENDPOINTS_MAX as u64),
            ("--duration in seconds", self.duration.as_secs().max(1), LOAD_SECONDS_MAX),
            ("--warmup in seconds", self.warmup.as_secs() + 1, LOAD_SECONDS_MAX),
        ];
        for (flag, got, max) in bounded {
            if got == 0 || got > max {
                return usage(format!("{flag}: expected 1 to {max}, got {got}"));
            }
        }
        if self.endpoints.iter().any(|endpoint| endpoint.is_secure != self.tls.is_some()) {
            return usage("--endpoint: expected all with http:// or all with https://".into());
        }
        if self.threads > self.connections {
            return usage(format!(
                "--threads {}: expected at most one per connection ({})",
                self.threads, self.connections
            ));
        }
        if self.rate.is_some_and(|r| !(r.is_finite() && r > 0.0 && r <= 1e8)) {
            return usage("--rate: expected requests per second above 0".into());
        }
        if self.stream_rate == Some(0) {
            return usage("--stream-rate: expected bytes per second above 0".into());
        }
        if self.api != Api::Http && self.bucket.name.is_empty() {
            return usage(format!("--api {} needs --bucket", self.api.name()));
        }
        if self.api == Api::Http && self.mode == Mode::List {
            return usage("plain HTTP has no listings: use --api ais or s3".into());
        }
        if self.api != Api::Ais && self.gateway.is_some() {
            return usage("--direct needs the AIS API".into());
        }
        if self.api != Api::S3 && self.route.is_some() {
            return usage("--route needs --api s3".into());
        }
        let writes = matches!(self.mode, Mode::Put | Mode::Mixed(_)) || self.prefill.is_some();
        if (writes || self.verify || matches!(self.mode, Mode::Range(_))) && self.sizes.is_none() {
            return usage("--size is needed to write, to verify and to read ranges".into());
        }
        if self.verify && self.mode == Mode::List {
            return usage("--verify: a listing has no content to verify".into());
        }
        if self.prefix.len() + 12 > OBJECT_NAME_BYTES_MAX {
            return usage(format!("--name-prefix: expected at most {} bytes", OBJECT_NAME_BYTES_MAX - 12));
        }
        Ok(self)
    }

    /// Text before the number in all names.
    pub(crate) fn name_prefix(&self) -> &str {
        if self.listed.is_some() { "" } else { &self.prefix }
    }

    /// Appends the name of object `number`.
    pub(crate) fn push_name(&self, out: &mut Vec<u8>, number: u64) {
        match self.listed_name(number) {
            Some(name) => out.extend_from_slice(name.as_bytes()),
            None => push_name(out, self.prefix.as_bytes(), number),
        }
    }

    /// The name of object `number`, if the plan has an explicit list of names.
    pub(crate) fn listed_name(&self, number: u64) -> Option<&str> {
        let listed = self.listed.as_ref()?;
        listed.get(usize::try_from(number).ok()?).map(ObjectName::as_str)
    }

    /// The plan that writes the first `names` objects of the working set before this plan runs.
    pub(crate) fn fill(&self, names: u64) -> Self {
        Self {
            mode: Mode::Put,
            rate: None,
            stream_rate: None,
            warmup: Duration::ZERO,
            duration: Duration::from_secs(LOAD_SECONDS_MAX),
            operations: Some(names),
            prefill: None,
            names,
            order: Order::Sequential,
            server_pids: Vec::new(),
            ..self.clone()
        }
    }
}
