//! Runs `weir load` and reads its JSON. Meanwhile it samples counters of the kernel: bytes of the disks, and
//! soft interrupts on the server's core.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use serde::{Deserialize, Serialize};

use super::{command, machine};
use crate::error::{PerfError, Result};

/// The settings of one run of the load generator.
#[derive(Debug, Clone)]
pub(crate) struct Load<'a> {
    /// The `weir` binary.
    pub(crate) weir: &'a Path,
    /// `get`, `put` or `list`.
    pub(crate) mode: &'a str,
    pub(crate) endpoint: &'a str,
    /// `ais`, `s3` or `http`.
    pub(crate) api: &'a str,
    /// ID of the gateway from which requests to an AIS target appear to be redirected.
    pub(crate) direct: Option<&'a str>,
    /// ID and secret of the access key that signs S3 requests.
    pub(crate) key: Option<&'a (String, String)>,
    /// The authority of a server that speaks HTTPS.
    pub(crate) authority: Option<&'a Path>,
    pub(crate) bucket: &'a str,
    pub(crate) size: u64,
    pub(crate) names: u64,
    /// Prefix of the object names. `None` lets the load generator derive it from the seed.
    pub(crate) prefix: Option<&'a str>,
    pub(crate) seed: u64,
    pub(crate) connections: usize,
    /// Limits of the load generator's speed. There are none by default.
    pub(crate) pace: Pace,
    pub(crate) seconds: f64,
    pub(crate) warmup: f64,
    /// Whether to request each name once, in order. Then `seconds` and `warmup` have no effect.
    pub(crate) once: bool,
    /// With `once`: the number of passes over the names.
    pub(crate) passes: u64,
    /// Without `once`: whether to request the names in order, instead of at random.
    pub(crate) sequential: bool,
    /// Whether S3 requests go to each object's owner, so that no node relays them.
    pub(crate) routed: bool,
    /// Whether to write every object once before the run.
    pub(crate) prefill: bool,
    /// CPUs of the load generator in the form of taskset.
    pub(crate) cpus: &'a str,
    /// Processes of the server whose CPU time is measured.
    pub(crate) servers: &'a [u32],
}

/// Limits of the load generator's speed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Pace {
    /// Requests per second in open loop: they do not wait for earlier answers.
    pub(crate) requests: Option<f64>,
    /// Bytes per second that each connection receives.
    pub(crate) stream: Option<u64>,
}

/// The load generator's report of a run.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Outcome {
    pub(crate) seconds: f64,
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    pub(crate) errors_by_kind: Vec<Errors>,
    pub(crate) bytes: u64,
    pub(crate) requests_per_second: f64,
    pub(crate) gib_per_second: f64,
    pub(crate) latency_us: Latency,
    pub(crate) loader: Loader,
    pub(crate) server: Vec<ServerCpu>,
    pub(crate) per_second: Vec<Second>,
}

/// The failed requests of one kind.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Errors {
    kind: String,
    count: u64,
    /// The message of the first one.
    first: String,
}

/// One second of a run.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Second {
    /// Number of the second. The first is 1.
    pub(crate) second: u64,
    /// Bytes of content that arrived, including answers that did not end in this second.
    pub(crate) arrived_bytes: u64,
    pub(crate) latency_us: Latency,
}

/// Percentiles in microseconds.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Latency {
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    pub(crate) p999: f64,
}

/// The load generator's own use of CPU time.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Loader {
    /// CPU time of the busiest thread as a share of one core.
    pub(crate) busiest_thread: f64,
    pub(crate) loader_bound: bool,
}

/// CPU time of one process of the server.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ServerCpu {
    pub(crate) cpu_seconds: f64,
}

/// The report of a run, together with the kernel's counters.
#[derive(Debug, Clone)]
pub(crate) struct Measured {
    pub(crate) outcome: Outcome,
    /// Bytes per second that the disks read and wrote.
    pub(crate) device_per_second: (f64, f64),
    /// Seconds of soft interrupts on the server's core.
    pub(crate) softirq_seconds: f64,
}

/// The counters to sample during a run.
#[derive(Debug, Clone)]
pub(crate) struct Watch<'a> {
    /// Disk names as in /proc/diskstats.
    pub(crate) disks: &'a [String],
    /// The server's core.
    pub(crate) cpu: usize,
}

impl<'a> Load<'a> {
    /// Reads from a bucket with the AIS API at full speed for one second. The caller sets the size and the
    /// names of the objects.
    pub(crate) fn reads(weir: &'a Path, endpoint: &'a str, bucket: &'a str) -> Self {
        Self {
            weir,
            mode: "get",
            endpoint,
            api: "ais",
            direct: None,
            key: None,
            authority: None,
            bucket,
            size: 0,
            names: 1,
            prefix: None,
            seed: 1,
            connections: 16,
            pace: Pace::default(),
            seconds: 1.0,
            warmup: 0.0,
            once: false,
            passes: 1,
            sequential: false,
            routed: false,
            prefill: false,
            cpus: "",
            servers: &[],
        }
    }
}

impl Load<'_> {
    /// Runs the load generator until it ends.
    pub(crate) fn run(&self, watch: &Watch<'_>) -> Result<Measured> {
        let mut samples = vec![Sample::now(watch)];
        let said = command::run_watched(&mut self.command(), || samples.push(Sample::now(watch)))?;
        samples.push(Sample::now(watch));
        Ok(measured(parse(&said)?, if self.once { 0.0 } else { self.warmup }, &samples))
    }

    /// Runs transfers that may all outlast the run. The load generator's exit status calls that a failure.
    pub(crate) fn run_streams(&self) -> Result<Outcome> {
        let (_, out, err) = command::finish(&mut self.command(), || {})?;
        let outcome = report(&(out + &err))?;
        outcome.without_errors().map(|()| outcome)
    }

    /// The command line of `weir load`.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(self.weir);
        // A client that routes takes one node, and learns the others from it.
        let endpoint = match self.endpoint.split_once(',') {
            Some((first, _)) if self.routed => first,
            _ => self.endpoint,
        };
        command.args(["load", self.mode, "--endpoint", endpoint, "--api", self.api]);
        if self.api != "http" {
            command.args(["--bucket", self.bucket]);
        }
        let (duration, warmup) = ((self.seconds * 1000.0) as u64, (self.warmup * 1000.0) as u64);
        let order = if self.sequential { "sequential" } else { "uniform" };
        let length = match self.once {
            true => format!("--operations {} --order sequential", self.names * self.passes),
            false => format!("--duration {duration}ms --warmup {warmup}ms --order {order}"),
        };
        let Self { size, connections, seed, .. } = self;
        let numbers = format!("--size {size} --connections {connections} --threads 1 {length} --seed {seed}");
        command.args(numbers.split(' '));
        command.args(["--names", &self.names.to_string()]);
        if let Some(rate) = self.pace.requests {
            command.args(["--rate", &rate.to_string()]);
        }
        if let Some(rate) = self.pace.stream {
            command.args(["--stream-rate", &rate.to_string()]);
        }
        if self.routed {
            command.args(["--route", "owner"]);
        }
        if let Some(gateway) = self.direct {
            command.args(["--direct", gateway]);
        }
        if let Some((id, secret)) = self.key {
            // The report records the arguments, and must not have a secret.
            command.args(["--access-key", id]).env("AWS_SECRET_ACCESS_KEY", secret);
        }
        command.envs(self.authority.map(|file| ("AIS_CLIENT_CA", file)));
        if let Some(prefix) = self.prefix {
            command.args(["--name-prefix", prefix]);
        }
        if self.prefill {
            command.arg("--prefill");
        }
        if !self.cpus.is_empty() {
            command.args(["--cpu", self.cpus]);
        }
        for pid in self.servers {
            command.args(["--server-pid", &pid.to_string()]);
        }
        command.args(["--quiet", "--json", "-"]);
        command
    }
}

impl Outcome {
    /// Fails if a request has failed.
    pub(crate) fn without_errors(&self) -> Result<()> {
        match self.errors {
            0 => Ok(()),
            count => Err(PerfError::Server {
                name: "weir load".into(),
                got: format!("{count} requests failed: {:?}", self.errors_by_kind),
            }),
        }
    }

    /// CPU seconds of all processes of the server.
    pub(crate) fn server_cpu_seconds(&self) -> f64 {
        self.server.iter().map(|s| s.cpu_seconds).sum()
    }

    /// Content bytes per second in the whole seconds between `from` and `until`. 0 if there are none.
    pub(crate) fn arrived_per_second(&self, from: f64, until: f64) -> f64 {
        let within = |row: &&Second| row.second as f64 > from && row.second as f64 <= until;
        let rows = self.per_second.iter().filter(within);
        let (seconds, bytes) =
            rows.fold((0.0, 0.0), |(n, sum), row| (n + 1.0, sum + row.arrived_bytes as f64));
        if seconds > 0.0 { bytes / seconds } else { 0.0 }
    }

    /// Whether the load generator was the bottleneck.
    pub(crate) fn loader_bound(&self) -> bool {
        self.loader.loader_bound || self.loader.busiest_thread > crate::stats::LOADER_BUSY_MAX
    }
}

/// Finds the load generator's JSON object in its output and parses it.
fn report(said: &str) -> Result<Outcome> {
    let from = said.find('{').unwrap_or(0);
    serde_json::Deserializer::from_str(&said[from..])
        .into_iter()
        .next()
        .and_then(std::result::Result::ok)
        .ok_or_else(|| PerfError::parse("weir load", "its JSON", said))
}

/// The report of a run in which requests have succeeded.
pub(crate) fn parse(said: &str) -> Result<Outcome> {
    let outcome = report(said)?;
    if outcome.requests == 0 || outcome.seconds <= 0.0 {
        return Err(PerfError::parse("weir load", "requests", said));
    }
    Ok(outcome)
}

/// The kernel's counters at one moment.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    read: u64,
    written: u64,
    softirq: u64,
}

impl Sample {
    fn now(watch: &Watch<'_>) -> Self {
        let (read, written) = machine::disk_bytes(|name| watch.disks.iter().any(|disk| *disk == name));
        let softirq = machine::softirq_ticks(watch.cpu).unwrap_or(0);
        Self { at: Instant::now(), read, written, softirq }
    }
}

/// Combines a report with the growth of the counters. The samples cover the whole run, because only the load
/// generator knows when its measured part begins. The rate of a disk counts only the time in which its
/// counter grew, so a slow start of the load generator does not reduce it.
fn measured(outcome: Outcome, warmup: f64, samples: &[Sample]) -> Measured {
    let (first, last) = (samples[0], samples[samples.len() - 1]);
    let rate = |of: fn(&Sample) -> u64| {
        let grew = of(&last).saturating_sub(of(&first)) as f64;
        grew / growing(samples, of).max(outcome.seconds)
    };
    let softirq = last.softirq.saturating_sub(first.softirq) as f64 / machine::TICKS;
    Measured {
        device_per_second: (rate(|s| s.read), rate(|s| s.written)),
        // The counter covers both warm-up and measurement. Count only the measurement's share of that time.
        softirq_seconds: softirq * outcome.seconds / (outcome.seconds + warmup),
        outcome,
    }
}

/// Seconds from the last sample before a counter grew to the first sample with its final value.
fn growing(samples: &[Sample], of: fn(&Sample) -> u64) -> f64 {
    let (first, last) = (of(&samples[0]), of(&samples[samples.len() - 1]));
    let begin = samples.iter().rev().find(|s| of(s) == first);
    let end = samples.iter().find(|s| of(s) == last);
    match (begin, end) {
        (Some(begin), Some(end)) => end.at.saturating_duration_since(begin.at).as_secs_f64(),
        _ => 0.0,
    }
}

/// Latency of all GETs since the start of a node with one shard, from its metrics. It is the time from the
/// request head until the kernel took the last byte of the answer.
pub(crate) fn get_latency(page: &str) -> Result<Latency> {
    let quantile = |q: &str| {
        let name = format!("weir_request_seconds{{shard=\"0\",op=\"get\",quantile=\"{q}\"}}");
        metric(page, &name).map(|seconds| seconds * 1e6)
    };
    Ok(Latency { p50: quantile("0.5")?, p99: quantile("0.99")?, p999: quantile("0.999")? })
}

/// The value of one line of a metrics page.
fn metric(page: &str, name: &str) -> Result<f64> {
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.ok_or_else(|| PerfError::parse(name, "a line of /metrics", page))
}

/// Path of the `weir` binary: the given one, or the one beside this program.
pub(crate) fn weir_binary(given: Option<&Path>) -> Result<PathBuf> {
    let path = match given {
        Some(path) => path.to_owned(),
        None => {
            let own = std::env::current_exe().map_err(PerfError::io("own program"))?;
            own.with_file_name("weir")
        }
    };
    match path.canonicalize() {
        Ok(path) if path.is_file() => Ok(path),
        _ => Err(PerfError::Refused(format!(
            "no {}: cargo build --release -p weir -p weir-perf, or --weir FILE",
            path.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_of_the_load_generator_is_parsed() {
        let text = r#"{"mode":"get","api":"ais","size":4096,"connections":16,"threads":1,"seconds":5.0,"requests":100,
            "errors_by_kind":[{"kind":"status 503","count":1,"first":"SlowDown"}],
            "errors":1,"bytes":409600,"requests_per_second":20.0,"gib_per_second":0.1,
            "latency_us":{"p50":1.5,"p90":2,"p99":3,"p999":4,"max":5,"mean":1.6},
            "loader":{"cpu_seconds":1.0,"busiest_thread":0.95,"loader_bound":false},
            "server":[{"pid":1,"cpu_seconds":2.0,"cpu_us_per_request":1,"cpu_seconds_per_gib":3},{"pid":2,"cpu_seconds":0.5}],
            "softirq_seconds":0.2,
            "per_second":[{"second":1,"bytes":7,"arrived_bytes":1},{"second":2,"arrived_bytes":10},{"second":3,"arrived_bytes":20},
            {"second":4,"arrived_bytes":100}]}"#;
        let got = parse(text).unwrap();
        assert_eq!((got.requests, got.errors, got.latency_us.p999), (100, 1, 4.0));
        assert!((got.server_cpu_seconds() - 2.5).abs() < 1e-9);
        assert_eq!(got.errors_by_kind[0].first, "SlowDown");
        assert!(got.loader_bound());
        assert_eq!(got.arrived_per_second(1.0, 3.0), 15.0);
        assert_eq!(got.arrived_per_second(4.0, 9.0), 0.0);
        assert!(parse("{}").is_err());
        assert!(parse("nothing").is_err());
        assert!(parse(r#"{"requests":0,"seconds":1}"#).is_err());
    }

    #[test]
    fn a_device_rate_covers_only_the_time_of_growth() {
        let begin = Instant::now();
        let sample = |ms: u64, read: u64| Sample {
            at: begin + std::time::Duration::from_millis(ms),
            read,
            written: 0,
            softirq: ms / 10,
        };
        let samples =
            [sample(0, 7), sample(500, 7), sample(3000, 507), sample(5500, 1007), sample(6000, 1007)];
        let outcome = Outcome { seconds: 4.0, ..Outcome::default() };
        let got = measured(outcome.clone(), 1.0, &samples);
        assert_eq!(got.device_per_second, (200.0, 0.0));
        assert!((got.softirq_seconds - 4.8).abs() < 1e-9, "{got:?}");
        // A short burst does not give a high rate, because the bytes are divided by at least the measured time.
        let samples = [sample(0, 0), sample(50, 1000), sample(6000, 1000)];
        assert_eq!(measured(outcome, 1.0, &samples).device_per_second, (250.0, 0.0));
    }

    #[test]
    fn the_command_line_has_all_settings() {
        let load = Load {
            api: "http",
            size: 4096,
            names: 10,
            seed: 7,
            pace: Pace { requests: Some(2000.0), stream: Some(5) },
            seconds: 1.5,
            warmup: 0.5,
            cpus: "1",
            servers: &[5, 6],
            ..Load::reads(Path::new("weir"), "http://127.0.0.1:1", "b")
        };
        assert_eq!(
            command::line(&load.command()),
            "weir load get --endpoint http://127.0.0.1:1 --api http --size 4096 --connections 16 --threads 1 \
             --duration 1500ms --warmup 500ms --order uniform --seed 7 --names 10 --rate 2000 --stream-rate 5 \
             --cpu 1 --server-pid 5 --server-pid 6 --quiet --json -"
        );
    }

    #[test]
    fn metrics_are_parsed() {
        let page = "# TYPE weir_request_seconds summary\n\
                    weir_request_seconds{shard=\"0\",op=\"get\",quantile=\"0.5\"} 0.0001\n\
                    weir_request_seconds{shard=\"0\",op=\"get\",quantile=\"0.99\"} 0.002\n\
                    weir_request_seconds{shard=\"0\",op=\"get\",quantile=\"0.999\"} 0.003\n\
                    weir_connections{shard=\"0\"} 17\n";
        let latency = get_latency(page).unwrap();
        assert!((latency.p50 - 100.0).abs() < 1e-6 && (latency.p99 - 2000.0).abs() < 1e-6, "{latency:?}");
        assert_eq!(metric(page, "weir_connections{shard=\"0\"}").unwrap(), 17.0);
        assert!(metric(page, "weir_absent").is_err());
    }
}
