//! One node on one core and one disk, for measurements with millions of small objects.

use std::fmt::Write;
use std::path::PathBuf;
use std::process::Command;

use serde::Serialize;

use super::command;
use super::disk::{Backing, Disk, Medium};
use super::loader::{self, Outcome};
use super::machine::Workers;
use super::memory::Held;
use super::node::{Node, NodeSpec};
use super::place::Place;
use crate::error::{PerfError, Result};
use crate::options::Common;

/// Size of each object in bytes.
pub(crate) const SIZE: u64 = 1024;
/// Disk space of one object in bytes. It covers a data block, an inode, half of a directory's inode, directory entries,
/// and rows in the index of names.
const OBJECT_BYTES: u64 = 6 << 10;
/// Disk space in bytes for the logs of XFS and of Weir, and for the share that Weir keeps free.
const SPARE_BYTES: u64 = 2 << 30;
/// Memory in bytes that is left for the node and the kernel's caches. [`Held`] occupies the rest.
const LEAVE_BYTES: u64 = 4 << 30;
/// Connections of the load generator.
const CONNECTIONS: &str = "64";

/// The shape of object names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Layout {
    /// `flat/N.jpg`: all objects share a directory.
    Flat,
    /// `train/N/img.jpg`: each object has a directory of its own.
    Nested,
}

impl Layout {
    pub(crate) const ALL: [Self; 2] = [Self::Flat, Self::Nested];

    /// The name of an object. Consecutive numbers are far apart in the order of names, as hashes of samples are.
    pub(crate) fn name(self, number: u64) -> String {
        // Multiplying by an odd factor permutes the numbers below 2^40.
        let scattered = number.wrapping_mul(0x9e_3779_b97f) % (1 << 40);
        match self {
            Self::Flat => format!("flat/{scattered:010x}.jpg"),
            Self::Nested => format!("train/{scattered:010x}/img.jpg"),
        }
    }
}

/// The disk and the memory of the node. Rust drops the fields in this order.
pub(crate) struct Single<'c> {
    common: &'c Common,
    pub(crate) weir: PathBuf,
    _held: Held,
    disk: Disk,
    _backing: Backing,
    _workers: Workers,
    place: Place,
}

impl<'c> Single<'c> {
    /// Makes a disk with room for this number of objects.
    pub(crate) fn make(common: &'c Common, medium: Medium, objects: u64) -> Result<Self> {
        let weir = common.weir()?;
        let place = Place::open(&common.base, &["mkfs.xfs", "losetup", "taskset", "fallocate", "dd"])?;
        let _ = std::fs::remove_dir_all(place.base().join("node"));
        let workers = Workers::keep_to(place.base(), common.load_cpu)?;
        let bytes = (objects * OBJECT_BYTES + SPARE_BYTES).next_multiple_of(4 << 20);
        let backing = Backing::make(&place, medium, bytes)?;
        let disk = Disk::make(&place, &backing, "d0", bytes)?;
        let held = Held::take(&place, LEAVE_BYTES)?;
        Ok(Self { common, weir, _held: held, disk, _backing: backing, _workers: workers, place })
    }

    pub(crate) fn mountpath(&self) -> PathBuf {
        self.disk.mount().join("mp")
    }

    /// Starts the node, with the objects of its earlier starts.
    pub(crate) fn start(&self) -> Result<Node> {
        let spec = NodeSpec {
            name: "weir",
            dir: self.place.base().join("node"),
            mountpaths: &[self.mountpath()],
            shards: 1,
            cpus: &self.common.server_cpu.to_string(),
            pin: true,
        };
        spec.start(&self.weir, &self.place.dir("run")?, None)
    }

    /// Sends one request for each name. `mode` is `put` or `get`. Fails if a request does.
    pub(crate) fn each(
        &self,
        mode: &str,
        node: &Node,
        bucket: &str,
        names: impl Iterator<Item = String>,
    ) -> Result<Outcome> {
        let (mut lines, mut count) = (String::new(), 0_u64);
        for name in names {
            let _ = writeln!(lines, "{name}");
            count += 1;
        }
        let file = self.place.base().join("names");
        std::fs::write(&file, lines).map_err(PerfError::io("list of names"))?;
        let mut load = Command::new(&self.weir);
        load.args([
            "load",
            mode,
            "--order",
            "sequential",
            "--connections",
            CONNECTIONS,
            "--quiet",
            "--json",
            "-",
        ]);
        load.args(["--endpoint", &node.url, "--bucket", bucket, "--size", &SIZE.to_string()]);
        load.args(["--operations", &count.to_string(), "--cpu", &self.common.load_cpu.to_string()]);
        load.args(["--server-pid", &node.server.pid().to_string(), "--names-from"]).arg(&file);
        let outcome = loader::parse(&command::run(&mut load)?)?;
        if outcome.errors > 0 {
            let got = format!("{} of {count} requests failed", outcome.errors);
            return Err(PerfError::Server { name: bucket.into(), got });
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_has_a_name_of_its_own() {
        let names: std::collections::BTreeSet<_> = (0..10_000).map(|n| Layout::Nested.name(n)).collect();
        assert_eq!(names.len(), 10_000);
        assert_eq!(Layout::Flat.name(1), "flat/9e3779b97f.jpg");
    }
}
