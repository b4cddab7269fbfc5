//! Flags of `weir load`.

mod litmus;

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use crate::command::Surroundings;
use crate::content::COMPRESSIBLE_MAX;
use crate::endpoint::Endpoint;
use crate::error::LoadError;
use crate::names::{Order, read_names};
use crate::owners::Owners;
use crate::plan::{Api, BucketArg, Mode, Plan, Route};
use crate::sign::AccessKey;
use crate::size::{Bytes, Sizes};

pub use litmus::LitmusArgs;

/// Generate load, and measure a server's throughput and latency.
#[derive(Parser, Debug)]
#[command(name = "weir load", bin_name = "weir load", max_term_width = 110)]
pub struct LoadCli {
    /// The kind of load.
    #[command(subcommand)]
    pub command: LoadCommand,
}

/// Kinds of load.
#[derive(Subcommand, Debug)]
pub enum LoadCommand {
    /// Read whole objects
    Get(LoadArgs),
    /// Write objects
    Put(LoadArgs),
    /// Read and write objects
    Mixed(MixedArgs),
    /// Read byte ranges of objects
    Range(RangeArgs),
    /// List objects, page by page
    List(LoadArgs),
    /// Compare clusters of different sizes, with mixed reads and writes of small objects that exceed memory
    Litmus(LitmusArgs),
}

/// Flags of `mixed`.
#[derive(Args, Debug)]
pub struct MixedArgs {
    /// Fraction of requests that are writes: 0.2 or 20%
    #[arg(long, value_name = "SHARE", default_value = "0.5")]
    pub write_share: Share,
    #[command(flatten)]
    #[allow(missing_docs, reason = "flattened")]
    pub load: LoadArgs,
}

/// Flags of `range`.
#[derive(Args, Debug)]
pub struct RangeArgs {
    /// Size of each range
    #[arg(long, value_name = "SIZE", default_value = "64KiB")]
    pub range_size: Bytes,
    #[command(flatten)]
    #[allow(missing_docs, reason = "flattened")]
    pub load: LoadArgs,
}

/// Flags of every kind.
#[derive(Args, Debug, Clone)]
pub struct LoadArgs {
    /// URL of the server. If it is repeated, object keys are hashed across the servers
    #[arg(long, value_name = "URL", required = true, env = "WEIR_ENDPOINT", value_delimiter = ',')]
    pub endpoint: Vec<String>,
    /// Spread the object keys over all nodes of the cluster that --endpoint belongs to
    #[arg(long, conflicts_with = "direct")]
    pub spread: bool,
    /// How S3 requests avoid the relay between the nodes of a Weir cluster
    #[arg(long, value_enum)]
    pub route: Option<Route>,
    /// The API to use
    #[arg(long, value_enum, default_value = "ais")]
    pub api: Api,
    /// Bucket: NAME, or PROVIDER://NAME for the AIS API
    #[arg(long, value_name = "BUCKET")]
    pub bucket: Option<BucketArg>,
    /// Object size or distribution: 4KiB, 4KiB-1MiB, lognormal:64KiB,1.5 or 4KiB:3,8KiB:1
    #[arg(long, value_name = "SIZES")]
    pub size: Option<Sizes>,
    /// Total number of connections, over all threads
    #[arg(long, short, default_value_t = 16)]
    pub connections: usize,
    /// Run an open loop at this many requests per second. Latency is measured from the scheduled send time
    #[arg(long, value_name = "N")]
    pub rate: Option<f64>,
    /// Maximum bytes per second that each connection reads, as in 100MB
    #[arg(long, value_name = "SIZE")]
    pub stream_rate: Option<Bytes>,
    /// Duration of the measurement: 5s, 500ms, 2m
    #[arg(long, value_name = "TIME", default_value = "10s")]
    pub duration: Time,
    /// Warm-up time before the measurement
    #[arg(long, value_name = "TIME", default_value = "0s")]
    pub warmup: Time,
    /// Measure N requests instead of a fixed time
    #[arg(long, value_name = "N", conflicts_with = "rate")]
    pub operations: Option<u64>,
    /// Number of objects in the working set
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub names: u64,
    /// Prefix before the eight digits of each object key. Default: load-SEED/
    #[arg(long, value_name = "TEXT")]
    pub name_prefix: Option<String>,
    /// Read the object keys from a file, one per line, instead of using --names and --name-prefix
    #[arg(long, value_name = "FILE", conflicts_with_all = ["names", "name_prefix"])]
    pub names_from: Option<PathBuf>,
    /// Order in which objects are requested
    #[arg(long, value_enum, default_value = "uniform")]
    pub order: Order,
    /// Write the first N objects before the measurement; without a number all of them
    #[arg(long, value_name = "N", num_args = 0..=1)]
    pub prefill: Option<Option<u64>>,
    /// Number of keys per listing page
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub page: u64,
    #[command(flatten)]
    #[allow(missing_docs, reason = "flattened")]
    pub common: CommonArgs,
}

/// Flags of a run of any kind, one cluster or several.
#[derive(Args, Debug, Clone)]
pub struct CommonArgs {
    /// Number of threads
    #[arg(long, short, default_value_t = 1)]
    pub threads: usize,
    /// CPUs to pin the threads to, in turn: 1 or 1,2
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub cpu: Vec<usize>,
    /// Seed for order, sizes and content
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Verify every byte that is received
    #[arg(long)]
    pub verify: bool,
    /// Compressibility of content, 1 to 1.6
    #[arg(long, value_name = "RATIO", default_value_t = 1.0)]
    pub compressible: f64,
    /// Timeout of each request
    #[arg(long, value_name = "TIME", default_value = "60s")]
    pub timeout: Time,
    /// Measure the CPU time of this local server process; may be repeated
    #[arg(long, value_name = "PID")]
    pub server_pid: Vec<i32>,
    #[command(flatten)]
    #[allow(missing_docs, reason = "flattened")]
    pub access: AccessArgs,
    #[command(flatten)]
    #[allow(missing_docs, reason = "flattened")]
    pub output: OutputArgs,
}

/// Credentials.
#[derive(Args, Debug, Clone)]
pub struct AccessArgs {
    /// Bearer token of the AIS API
    #[arg(long, value_name = "TOKEN", env = "WEIR_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// S3 access key ID; without one, requests are unsigned. Default with https://: AWS_ACCESS_KEY_ID
    #[arg(long, value_name = "ID", requires = "secret_key")]
    pub access_key: Option<String>,
    /// S3 secret access key
    #[arg(long, value_name = "SECRET", env = "AWS_SECRET_ACCESS_KEY", hide_env_values = true)]
    pub secret_key: Option<String>,
    /// Region for SigV4 signatures
    #[arg(long, value_name = "NAME", env = "AWS_REGION", default_value = "us-east-1")]
    pub region: String,
    /// Send requests directly to AIS targets, as if the gateway with this ID had redirected them
    #[arg(long, value_name = "ID")]
    pub direct: Option<String>,
}

/// Where the report goes.
#[derive(Args, Debug, Clone, Default)]
pub struct OutputArgs {
    /// Report as JSON, to a file or to standard output (-)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Write an HTML report with plots
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Do not show live progress
    #[arg(long, short)]
    pub quiet: bool,
}

impl LoadArgs {
    /// The plan that these flags mean for a mode.
    pub fn plan(&self, mode: Mode, around: &dyn Surroundings) -> Result<Plan, LoadError> {
        let common = &self.common;
        if !(1.0..=COMPRESSIBLE_MAX).contains(&common.compressible) {
            return Err(LoadError::Usage(format!("--compressible: expected 1 to {COMPRESSIBLE_MAX}")));
        }
        let access = &common.access;
        let listed = self.names_from.as_deref().map(read_names).transpose()?;
        let names = listed.as_ref().map_or(self.names, |listed| listed.len() as u64);
        let mut endpoints: Vec<_> =
            self.endpoint.iter().map(|url| Endpoint::resolve(url)).collect::<Result<_, _>>()?;
        let is_secure = endpoints.iter().any(|endpoint| endpoint.is_secure);
        // A server without HTTPS may take anonymous requests, and would refuse a key that is meant for another one.
        let id = access.access_key.clone().or_else(|| around.access_key_id().filter(|_| is_secure));
        if self.api == Api::S3 && id.is_some() && access.secret_key.is_none() {
            return Err(LoadError::Usage("the access key has no secret: set AWS_SECRET_ACCESS_KEY".into()));
        }
        let key = id.zip(access.secret_key.clone());
        let key =
            key.map(|(id, secret)| AccessKey { id, secret, region: access.region.clone(), session: None });
        if self.spread {
            let [given] = &endpoints[..] else {
                return Err(LoadError::Usage("--spread: expected one --endpoint".into()));
            };
            let nodes = around.nodes(&given.origin(), access.token.as_deref(), key.as_ref())?;
            endpoints = nodes
                .into_iter()
                .map(|url| Endpoint::resolve(&(url + &given.base)))
                .collect::<Result<_, _>>()?;
        }
        if self.api == Api::Ais {
            // Strip `/s3` if the user gave the address for S3 clients. A node serves the AIS API without that suffix.
            endpoints.iter_mut().for_each(|endpoint| {
                if let Some(base) = endpoint.base.strip_suffix("/s3") {
                    endpoint.base = base.to_owned();
                }
            });
        }
        Plan {
            mode,
            api: self.api,
            endpoints,
            route: self.route,
            owners: None,
            bucket: self.bucket.clone().unwrap_or_default(),
            sizes: self.size.clone(),
            connections: self.connections,
            threads: common.threads,
            cpus: common.cpu.clone(),
            rate: self.rate,
            stream_rate: self.stream_rate.map(|bytes| bytes.0),
            warmup: self.warmup.0,
            // If a number of operations is given, that number ends the run, and the duration is only an upper limit.
            duration: match self.operations {
                Some(_) => Duration::from_secs(weir_types::limits::LOAD_SECONDS_MAX),
                None => self.duration.0,
            },
            operations: self.operations,
            prefill: self.prefill.map(|n| n.unwrap_or(names).min(names)),
            names,
            prefix: self.name_prefix.clone().unwrap_or_else(|| format!("load-{}/", common.seed)),
            listed,
            order: self.order,
            seed: common.seed,
            verify: common.verify,
            compressible: common.compressible,
            timeout: common.timeout.0,
            page: self.page,
            token: access.token.clone().filter(|_| self.api == Api::Ais),
            access_key: key.filter(|_| self.api == Api::S3),
            tls: is_secure.then(|| around.tls()).transpose()?,
            gateway: access.direct.clone(),
            server_pids: common.server_pid.clone(),
        }
        .checked()
        .and_then(|plan| if self.route == Some(Route::Owner) { Owners::discover(plan) } else { Ok(plan) })
    }
}

/// A share: `0.2` or `20%`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Share(pub f64);

impl FromStr for Share {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (number, unit) = text.strip_suffix('%').map_or((text, 1.0), |n| (n, 100.0));
        let share = number.parse::<f64>().ok().map(|n| n / unit).filter(|s| (0.0..=1.0).contains(s));
        share.map(Self).ok_or_else(|| format!("a share: expected 0 to 1 or 0% to 100%, got {text:?}"))
    }
}

/// A time: `5s`, `500ms`, `2m`, `1h`; a number alone is seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Time(pub Duration);

impl FromStr for Time {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let at = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
        let (number, unit) = text.split_at(at);
        let unit = match unit {
            "ms" => 1e-3,
            "s" | "" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => f64::NAN,
        };
        let seconds = number.parse::<f64>().map_or(f64::NAN, |n| n * unit);
        Duration::try_from_secs_f64(seconds)
            .map(Self)
            .map_err(|_| format!("a time: expected a number with ms, s, m or h, got {text:?}"))
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn definitions_hold_together() {
        LoadCli::command().debug_assert();
    }

    struct Around;

    impl Surroundings for Around {
        fn tls(&self) -> Result<std::sync::Arc<rustls::ClientConfig>, LoadError> {
            let builder =
                rustls::ClientConfig::builder().with_root_certificates(rustls::RootCertStore::empty());
            Ok(builder.with_no_client_auth().into())
        }

        fn access_key_id(&self) -> Option<String> {
            Some("usual".into())
        }

        fn nodes(&self, url: &str, _: Option<&str>, _: Option<&AccessKey>) -> Result<Vec<String>, LoadError> {
            Ok(vec![url.into(), format!("{url}0")])
        }
    }

    #[test]
    fn only_https_takes_the_usual_key() {
        let id = |url: &str| {
            let line = format!("load get --api s3 --bucket b --secret-key s --endpoint {url}");
            plan(&line).unwrap().access_key.map(|key| key.id)
        };
        let ids =
            ["http://127.0.0.1:1", "https://127.0.0.1:1", "https://127.0.0.1:1 --access-key own"].map(id);
        assert_eq!(ids, [None, Some("usual".into()), Some("own".into())]);
    }

    #[test]
    fn all_nodes_get_the_base_of_the_endpoint() {
        let plan =
            plan("load get --api s3 --bucket b --secret-key s --spread --endpoint https://127.0.0.1:1/s3")
                .unwrap();
        assert!(
            plan.endpoints
                .iter()
                .map(|e| e.origin() + &e.base)
                .eq(["https://127.0.0.1:1/s3", "https://127.0.0.1:10/s3"])
        );
    }

    fn plan(line: &str) -> Result<Plan, String> {
        let cli = LoadCli::try_parse_from(line.split(' ')).map_err(|e| e.to_string())?;
        let plan = match cli.command {
            LoadCommand::Get(args) => args.plan(Mode::Get, &Around),
            LoadCommand::Put(args) => args.plan(Mode::Put, &Around),
            LoadCommand::List(args) => args.plan(Mode::List, &Around),
            LoadCommand::Mixed(args) => args.load.plan(Mode::Mixed(args.write_share.0), &Around),
            LoadCommand::Range(args) => args.load.plan(Mode::Range(args.range_size.0), &Around),
            LoadCommand::Litmus(args) => args.litmus(&Around).map(|l| l.clusters[0].clone()),
        };
        plan.map_err(|e| e.to_string())
    }

    #[test]
    fn lines_are_understood() {
        let check = |line: &str, good: bool| {
            let got = plan(line);
            assert_eq!(got.is_ok(), good, "{line}: {got:?}");
        };
        let get = "load get --endpoint http://127.0.0.1:1 --bucket b";
        check(get, true);
        check(
            &format!(
                "{get} --api s3 --size 4KiB --connections 64 --threads 2 --duration 5s --warmup 1s --names 10 --order uniform --seed 3 --prefill --rate 1000 --verify --cpu 1 --server-pid 1 --server-pid 2 --json -"
            ),
            true,
        );
        check("load get --endpoint http://127.0.0.1:1", false);
        check("load get --endpoint http://127.0.0.1:1 --api http", true);
        check("load list --endpoint http://127.0.0.1:1 --api http", false);
        check("load put --endpoint http://127.0.0.1:1 --bucket b", false);
        check("load put --endpoint http://127.0.0.1:1 --bucket b --size 1M --operations 10", true);
        check("load mixed --endpoint http://127.0.0.1:1 --bucket b --size 1M --write-share 20%", true);
        check("load range --endpoint http://127.0.0.1:1 --bucket b --size 1M --range-size 4K", true);
        check(&format!("{get} --verify"), false);
        check(&format!("{get} --rate 0"), false);
        check(&format!("{get} --threads 17"), false);
        check(&format!("{get} --names 0"), false);
        check(&format!("{get} --operations 5 --rate 5"), false);
        check(&format!("{get} --compressible 2"), false);
        let litmus = "load litmus --bucket b --ram 1G";
        check(&format!("{litmus} --endpoint http://127.0.0.1:1 --endpoint http://127.0.0.1:2"), true);
        check(
            &format!(
                "{litmus} --group http://127.0.0.1:1,http://127.0.0.1:2 --group http://127.0.0.1:3 --scale 0.1"
            ),
            true,
        );
        check("load get --endpoint 127.0.0.1:1 --bucket b", true);
        check(litmus, false);
        check(&format!("{litmus} --endpoint http://127.0.0.1:1 --scale 0"), false);
        check("load get --endpoint https://127.0.0.1:1 --bucket b", true);
        check("load get --endpoint https://127.0.0.1:1 --bucket b --api s3 --secret-key s", true);
        check("load get --endpoint https://127.0.0.1:1,127.0.0.1:2 --bucket b", false);
        check("load get --endpoint 127.0.0.1:1,127.0.0.1:2 --bucket b --spread", false);
    }

    #[test]
    fn the_address_for_s3_clients_will_do() {
        let base = |api: &str| {
            let line = format!("load get --endpoint http://127.0.0.1:1/s3 --bucket b --api {api}");
            plan(&line).unwrap().endpoints[0].base.clone()
        };
        assert_eq!((base("ais").as_str(), base("s3").as_str()), ("", "/s3"));
    }

    #[test]
    fn prefill_counts_what_it_is_told() {
        let check = |flag: &str, expected: Option<u64>| {
            let line =
                format!("load get --endpoint http://127.0.0.1:1 --bucket b --size 1K --names 50{flag}");
            assert_eq!(plan(&line).unwrap().prefill, expected, "{flag}");
        };
        check("", None);
        check(" --prefill", Some(50));
        check(" --prefill 20", Some(20));
        check(" --prefill 99", Some(50));
        check(" --prefill --verify", Some(50));
    }

    #[test]
    fn times_and_shares_are_read() {
        let time = |text: &str| text.parse::<Time>().ok().map(|t| t.0.as_millis());
        assert_eq!(
            ["5s", "500ms", "2m", "3", "0.5h", "x", "-1s", "5d"].map(time),
            [Some(5000), Some(500), Some(120_000), Some(3000), Some(1_800_000), None, None, None]
        );
        let share = |text: &str| text.parse::<Share>().ok().map(|s| s.0);
        assert_eq!(["0.2", "20%", "1.1", "x"].map(share), [Some(0.2), Some(0.2), None, None]);
    }
}
