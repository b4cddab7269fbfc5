//! Simulated accelerators: each sleeps for the time of a step, while its loader reads up to two batches ahead.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::json;
use weir_archive::tar;

use crate::error::{PerfError, Result};

pub(super) const BUCKET: &str = "training";
const PAGE: usize = 4096;
const READ_BYTES: usize = 1 << 20;

/// The demands of one accelerator.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) batch: u64,
    pub(super) sample_bytes: u64,
    pub(super) step_seconds: f64,
    /// Whether the samples of a batch are chosen at random instead of in sequence.
    pub(super) is_random: bool,
    /// The share of its time in which an accelerator must compute.
    pub(super) utilisation_min: f64,
    pub(super) samples_per_shard: u64,
}

impl Workload {
    /// Bytes from one sample of a shard to the next.
    pub(super) fn stride(&self) -> u64 {
        tar::BLOCK_BYTES + self.sample_bytes + tar::padding(self.sample_bytes)
    }

    /// The content of every shard.
    pub(super) fn shard(&self) -> Vec<u8> {
        let mut shard = Vec::new();
        for sample in 0..self.samples_per_shard {
            tar::header(&mut shard, &format!("{sample}.bin"), self.sample_bytes, 0, tar::Dialect::Pax);
            shard.resize(((sample + 1) * self.stride()) as usize, sample as u8);
        }
        shard.resize(shard.len() + tar::END_BYTES, 0);
        shard
    }
}

/// The place of the shards.
#[derive(Clone, Copy)]
pub(super) enum Store<'s> {
    /// A gateway with the AIS API.
    Server(&'s str),
    /// A gateway with the AIS API, from which the loader requests one random sample at a time.
    SingleGets(&'s str),
    /// A directory. The loader bypasses the page cache, and knows where each sample is in the files.
    Files(&'s Path),
}

/// The result of a number of accelerators.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Trial {
    pub(super) accelerators: u64,
    pub(super) utilisation: f64,
    pub(super) first_batch_ms: f64,
    pub(super) wait_ms_p99: f64,
    pub(super) gib: f64,
}

/// A data set and its reader.
pub(super) struct Loader<'l> {
    pub(super) store: Store<'l>,
    pub(super) load: Workload,
    pub(super) shards: u64,
}

impl Loader<'_> {
    /// Trains for some time. `seed` chooses the samples.
    pub(super) fn trial(&self, accelerators: u64, seconds: f64, seed: u64) -> Result<Trial> {
        let steps = (seconds / self.load.step_seconds).ceil() as u64 + 1;
        let all: Vec<Vec<f64>> = std::thread::scope(|scope| {
            let begin = |number: u64| scope.spawn(move || self.accelerator(steps, seed << 48 | number << 32));
            let threads: Vec<_> = (0..accelerators).map(begin).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().expect("an accelerator panicked"))
                .collect::<Result<_>>()
        })?;
        // As in MLPerf Storage, the first step does not count.
        let mut waits: Vec<f64> = all.iter().flat_map(|waits| &waits[1..]).copied().collect();
        waits.sort_by(f64::total_cmp);
        let computed = waits.len() as f64 * self.load.step_seconds;
        Ok(Trial {
            accelerators,
            utilisation: computed / (computed + waits.iter().sum::<f64>()),
            first_batch_ms: 1e3 * all.iter().map(|waits| waits[0]).fold(0.0, f64::max),
            wait_ms_p99: 1e3 * waits[waits.len() * 99 / 100],
            gib: (accelerators * steps * self.load.batch * self.load.sample_bytes) as f64
                / f64::from(1 << 30),
        })
    }

    /// Returns the seconds that each step has lost, by waiting for its batch or for the core.
    fn accelerator(&self, steps: u64, seed: u64) -> Result<Vec<f64>> {
        let ((loaded, batches), mut due) = (sync_channel(1), Instant::now());
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let (agent, mut memory) = (agent(), vec![0; READ_BYTES + PAGE]);
                let start = memory.as_ptr().align_offset(PAGE);
                let buffer = &mut memory[start..][..READ_BYTES];
                (0..steps).all(|step| loaded.send(self.batch(&agent, buffer, seed | step << 16)).is_ok())
            });
            let step = Duration::from_secs_f64(self.load.step_seconds);
            let compute = |batch: Result<()>| {
                let waited = std::mem::replace(&mut due, Instant::now() + step).elapsed();
                std::thread::sleep(step);
                batch.map(|()| waited.as_secs_f64())
            };
            batches.into_iter().map(compute).collect()
        })
    }

    fn batch(&self, agent: &ureq::Agent, buffer: &mut [u8], seed: u64) -> Result<()> {
        let Workload { batch, samples_per_shard, is_random, .. } = self.load;
        let (runs, run) = if is_random { (batch, 1) } else { (1, batch) };
        let draw = |number| weir_cluster::hrw::mix(seed | number);
        let picks: Vec<_> = (0..runs)
            .map(draw)
            .map(|n| (n % self.shards, (n >> 32) % (samples_per_shard / run) * run))
            .collect();
        let range = |first: u64| first * self.load.stride()..(first + run) * self.load.stride();
        let answer = match self.store {
            Store::Files(dir) => {
                let read = |(shard, first): &(u64, u64)| {
                    read_file(&dir.join(format!("{shard}.tar")), range(*first), buffer)
                };
                return picks.iter().try_for_each(read).map_err(PerfError::io("a local shard"));
            }
            Store::SingleGets(url) => {
                return picks.iter().try_for_each(|(shard, sample)| {
                    let url = format!("{}&archpath={sample}.bin", shard_url(url, *shard));
                    discard(follow(&url, |url| agent.get(url).call())?, buffer, self.load.sample_bytes)
                });
            }
            Store::Server(url) if is_random => {
                let item = |(shard, sample): &(u64, u64)| json!({"objname": format!("{shard}.tar"), "archpath": format!("{sample}.bin")});
                let items = json!({"in": Vec::from_iter(picks.iter().map(item)), "strm": true, "coer": true})
                    .to_string();
                let url = format!("{url}/v1/ml/moss/{BUCKET}?provider=ais");
                follow(&url, |url| {
                    agent.get(url).header("Content-Type", "application/json").force_send_body().send(&items)
                })?
            }
            Store::Server(url) => {
                let (shard, bytes) = (picks[0].0, range(picks[0].1));
                let bytes = format!("bytes={}-{}", bytes.start, bytes.end - 1);
                follow(&shard_url(url, shard), |url| agent.get(url).header("Range", &bytes).call())?
            }
        };
        discard(answer, buffer, batch * self.load.stride())
    }
}

/// Reads an answer that must have at least `bytes`.
fn discard(mut answer: ureq::Body, buffer: &mut [u8], bytes: u64) -> Result<()> {
    let (mut body, mut got) = (answer.as_reader(), 0);
    while let n @ 1.. = body.read(buffer).map_err(PerfError::io("a batch"))? {
        got += n as u64;
    }
    let short = || PerfError::parse("a batch", "all its samples", &format!("{got} bytes"));
    (got >= bytes).then_some(()).ok_or_else(short)
}

fn read_file(path: &Path, range: std::ops::Range<u64>, buffer: &mut [u8]) -> std::io::Result<()> {
    let file = File::options().read(true).custom_flags(nix::fcntl::OFlag::O_DIRECT.bits()).open(path)?;
    for at in (range.start - range.start % PAGE as u64..range.end).step_by(READ_BYTES) {
        file.read_at(&mut buffer[..((range.end - at) as usize).next_multiple_of(PAGE).min(READ_BYTES)], at)?;
    }
    Ok(())
}

/// Stores a shard at a server.
pub(super) fn upload(url: &str, shard: u64, content: &[u8]) -> Result<()> {
    let agent = agent();
    follow(&shard_url(url, shard), |url| agent.put(url).header("Expect", "100-continue").send(content))
        .map(drop)
}

fn shard_url(url: &str, shard: u64) -> String {
    format!("{url}/v1/objects/{BUCKET}/{shard}.tar?provider=ais")
}

fn agent() -> ureq::Agent {
    ureq::Agent::config_builder()
        .max_redirects(0)
        .timeout_recv_body(Some(Duration::from_secs(60)))
        .build()
        .into()
}

type Sent = std::result::Result<ureq::http::Response<ureq::Body>, ureq::Error>;

/// Sends a request. If a gateway redirects it, sends it again, body included, to the new URL.
fn follow(url: &str, send: impl Fn(&str) -> Sent) -> Result<ureq::Body> {
    let failed = |error: ureq::Error| PerfError::Server { name: url.into(), got: error.to_string() };
    let (head, mut body) = send(url).map_err(failed)?.into_parts();
    let Some(target) = head.headers.get("location").and_then(|to| to.to_str().ok()) else { return Ok(body) };
    // The connection is used again only if its answer was read.
    body.read_to_vec().map_err(failed)?;
    Ok(send(target).map_err(failed)?.into_body())
}
