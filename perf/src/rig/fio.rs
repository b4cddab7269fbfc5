//! Runs fio on a disk, to show what it can deliver without a server.

use std::path::Path;

use serde_json::Value;

use super::command;
use crate::error::{PerfError, Result};

const FILE_MIB: u64 = 16;
/// Direct reads at random positions. fio counts the bytes of requests that began in its warm-up, so a deep queue would
/// overstate the rate.
pub(crate) const READS: &str = "--rw=randread --ioengine=io_uring --iodepth=2";
/// Direct writes at random positions, each followed by fsync.
pub(crate) const WRITES: &str = "--rw=randwrite --ioengine=psync --fsync=1 --numjobs=2";

/// Writes fio's file. Without this, fio would read unwritten extents, for which the kernel does not use the disk.
pub(crate) fn lay_out(file: &Path) -> Result<()> {
    let text =
        format!("dd if=/dev/urandom of={} bs=1M count={FILE_MIB} oflag=direct conv=fsync", file.display());
    command::run(&mut command::words(&text)).map(drop)
}

/// Bytes per second of some work with blocks of this size.
pub(crate) fn rate(work: &str, file: &Path, block: u64, seconds: u32) -> Result<f64> {
    let text = format!(
        "fio --output-format=json {work} --direct=1 --bs={block} --size={FILE_MIB}M --thread --time_based --ramp_time=500ms \
         --runtime={seconds} --group_reporting --norandommap --fallocate=none --name=disk --filename={}",
        file.display()
    );
    let said = command::run(&mut command::words(&text))?;
    // fio may print warnings before the JSON object.
    let json: Value = serde_json::from_str(&said[said.find('{').unwrap_or(0)..]).unwrap_or_default();
    let job = &json["jobs"][0];
    let rate: f64 = ["read", "write"].iter().filter_map(|side| job[side]["bw_bytes"].as_f64()).sum();
    if job["error"] == 0 && rate > 0.0 {
        Ok(rate)
    } else {
        Err(PerfError::parse("fio", "bytes moved", &said))
    }
}
