//! Reads the sample twice, first from the origin and then from the node's disks, and prints both speeds. It does
//! the same with a range of each object.

use std::fs;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use weir_client::Client;
use weir_types::{Bucket, BucketName, Provider};

use super::sample;
use crate::commands::{parallel, transfer};
use crate::error::ToolError;
use crate::output::{size, speed};
use crate::progress::Progress;
use crate::uri::ObjectUri;

/// Objects read at once.
const JOBS: usize = 8;
/// Bytes at the end of each object that the ranged read takes, as a reader of Parquet does first.
const FOOTER_BYTES: u64 = 64 << 10;

/// The times of the first read. They are saved, because a cold read happens only once.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Figures {
    bytes: u64,
    cold_seconds: f64,
    warm_seconds: f64,
    /// The mean time of one ranged read, cold and warm.
    range_seconds: (f64, f64),
}

/// At the first start, times a cold and a warm read of the sample. Prints these times at every start.
pub(super) fn run(client: &Client, dir: &Path) -> Result<(), ToolError> {
    let path = dir.join("first-read.json");
    let known = fs::read(&path).ok().and_then(|text| serde_json::from_slice::<Figures>(&text).ok());
    let (figures, when) = match known {
        Some(figures) => (figures, "when it was first read here"),
        None => {
            let figures = measure(client)?;
            let text = serde_json::to_vec(&figures).map_err(|e| ToolError::Node(e.to_string()))?;
            fs::write(&path, text).map_err(ToolError::file(&path))?;
            (figures, "just now")
        }
    };
    io::Write::write_all(&mut io::stdout(), figures.text(when).as_bytes()).map_err(ToolError::Output)
}

fn measure(client: &Client) -> Result<Figures, ToolError> {
    let range_seconds = (footers(client)?, footers(client)?);
    for n in 0..sample::SHARDS {
        let ObjectUri { bucket, name } = uri(n)?;
        client.evict_object(&bucket, name.as_str())?;
    }
    let cold = read(client)?;
    let warm = read(client)?;
    if (cold.objects, cold.bytes) != (warm.objects, warm.bytes) {
        return Err(ToolError::Node(format!(
            "the sample was {} bytes cold, {} warm",
            cold.bytes, warm.bytes
        )));
    }
    Ok(Figures { bytes: cold.bytes, cold_seconds: cold.seconds, warm_seconds: warm.seconds, range_seconds })
}

fn uri(n: u64) -> Result<ObjectUri, ToolError> {
    let name = BucketName::new(sample::BUCKET).map_err(|e| ToolError::Node(e.to_string()))?;
    ObjectUri::new(&Bucket::global(Provider::Aws, name), &sample::name(n)).map_err(ToolError::Node)
}

/// Reads the end of every shard, one after the other. Returns the mean time of a read in seconds.
fn footers(client: &Client) -> Result<f64, ToolError> {
    let (range, progress) = (format!("bytes=-{FOOTER_BYTES}"), Progress::start("sample", 0, false));
    let read = |n| transfer::open(client, &uri(n)?, Some(&range))?.copy(io::sink(), &progress);
    Ok(parallel::run(1, (0..sample::SHARDS).map(Ok), read)?.seconds / sample::SHARDS as f64)
}

/// Reads every shard once, and verifies it against the node's checksum.
fn read(client: &Client) -> Result<parallel::Total, ToolError> {
    let progress = Progress::start("sample", 0, false);
    parallel::run(JOBS, (0..sample::SHARDS).map(Ok), |n| {
        let uri = uri(n)?;
        let bytes = transfer::open(client, &uri, None)?.copy(io::sink(), &progress)?;
        match bytes {
            sample::SHARD_BYTES => Ok(bytes),
            other => {
                Err(ToolError::Node(format!("{uri} has {other} bytes, expected {}", sample::SHARD_BYTES)))
            }
        }
    })
}

impl Figures {
    fn text(&self, when: &str) -> String {
        format!(
            "\nThe sample, {} in {} objects, {when}:
  cold, from the origin     {:>12}   {:.2} s
  warm, from this node      {:>12}   {:.2} s
A range of {} at the end of each object:
  cold, from the origin     {:>9.1} ms
  warm, from this node      {:>9.1} ms
",
            size(self.bytes),
            sample::SHARDS,
            speed(self.bytes, self.cold_seconds),
            self.cold_seconds,
            speed(self.bytes, self.warm_seconds),
            self.warm_seconds,
            size(FOOTER_BYTES),
            self.range_seconds.0 * 1e3,
            self.range_seconds.1 * 1e3,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_speeds_are_told() {
        let range_seconds = (0.0052, 0.0004);
        let text =
            Figures { bytes: 64 << 20, cold_seconds: 2.0, warm_seconds: 0.5, range_seconds }.text("just now");
        for part in ["64.0 MiB in 32 objects", "32.0 MiB/s", "128.0 MiB/s", "5.2 ms", "0.4 ms"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
