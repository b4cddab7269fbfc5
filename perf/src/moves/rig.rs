//! The cluster under test: a playground of several processes with mountpaths on emulated disks. The client
//! commands of `weir` change it.

use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use super::MovesArgs;
use crate::error::{PerfError, Result};
use crate::options::Common;
use crate::rig::cgroup::Cgroup;
use crate::rig::disk::{Backing, Disk};
use crate::rig::loader::{Load, Watch};
use crate::rig::machine::Workers;
use crate::rig::place::Place;
use crate::rig::playground::{JOB_MAX, Moved, Playground, PlaygroundSpec, ids, sum};
use crate::rig::{command, http, playground, stop};

/// The bucket that is read, and the bucket that gets its copy.
pub(super) const SET: &str = "moves";
pub(super) const COPY: &str = "moves-copy";
const OBJECT: u64 = 1 << 20;
const PREFIX: &str = "object-";
const SEED: u64 = 1;
/// Directory of the cluster below the rig's directory.
const PLAYGROUND: &str = "playground";
/// Space on a disk besides its objects in bytes: for journals, the file system's metadata, and writes in
/// progress.
const SPARE: u64 = 448 << 20;
/// Connections that write the objects and compare them at the end.
const CHECKERS: usize = 16;

/// The running cluster. Rust drops the fields in this order: processes before disks, and disks before their
/// images.
pub(super) struct Rig<'a> {
    common: &'a Common,
    args: &'a MovesArgs,
    weir: PathBuf,
    playground: Playground,
    group: Cgroup,
    _disks: Vec<Disk>,
    _backing: Backing,
    _workers: Workers,
    _place: Place,
}

impl<'a> Rig<'a> {
    pub(super) fn start(common: &'a Common, args: &'a MovesArgs) -> Result<Self> {
        let weir = common.weir()?;
        let place = Place::open(&common.base, &["mkfs.xfs", "losetup", "fallocate"])?;
        let workers = Workers::keep_to(place.base(), common.load_cpu)?;
        let _ = std::fs::remove_dir_all(place.base().join(PLAYGROUND));
        let dir = place.dir(PLAYGROUND)?;
        // Each disk also has room for the copy of the bucket, and for its part of the objects of a target
        // that left.
        let bytes = 3 * (args.mib << 20) + SPARE;
        let backing = Backing::make(&place, bytes * args.disks() as u64)?;
        let mut disks = Vec::new();
        for target in 1..=args.targets {
            for mountpath in 1..=args.mountpaths {
                let at = format!("{PLAYGROUND}/cluster/t{target}/mp{mountpath}");
                disks.push(Disk::make(&place, &backing, &at, bytes)?);
            }
        }
        let mut group = Cgroup::make(PLAYGROUND)?;
        let run = place.dir("run")?;
        let (targets, mountpaths) = (args.targets, args.mountpaths);
        let spec = PlaygroundSpec {
            weir: &weir,
            dir: &dir,
            run: &run,
            gateways: 1,
            targets,
            mountpaths,
            cgroup: Some(&group),
        };
        let playground = spec.start()?;
        for disk in &disks {
            let bytes = args.bandwidth * 1_000_000;
            group.throttle(&disk.number()?, bytes, bytes)?;
        }
        http::make_bucket(&playground.url, SET, false)?;
        Ok(Self {
            common,
            args,
            weir,
            playground,
            group,
            _disks: disks,
            _backing: backing,
            _workers: workers,
            _place: place,
        })
    }

    pub(super) fn stop(self) -> Result<()> {
        self.playground.server.stop()
    }

    /// Number of objects.
    fn names(&self) -> u64 {
        (self.args.mib << 20) / OBJECT * self.args.disks() as u64
    }

    pub(super) fn write_set(&self) -> Result<()> {
        let load = Load { prefill: true, seconds: 1.0, connections: CHECKERS, ..self.load() };
        load.run(&self.watch()).map(drop)?;
        // Limit the memory, so that reads go to the disks. With all objects in the page cache, the disks' bandwidth
        // limit would have no effect.
        let needed = self.group.needed()?;
        self.group.limit(Some(needed + self.names() * OBJECT / 20 + (256 << 20)))
    }

    /// The reads that run during the events.
    pub(super) fn reads(&self) -> (Load<'_>, Watch<'static>) {
        (self.load(), self.watch())
    }

    fn load(&self) -> Load<'_> {
        Load {
            size: OBJECT,
            names: self.names(),
            prefix: Some(PREFIX),
            seed: SEED,
            connections: self.args.depth * self.args.disks(),
            seconds: self.args.seconds,
            ..Load::reads(&self.weir, &self.playground.url, SET)
        }
    }

    fn watch(&self) -> Watch<'static> {
        Watch { disks: &[], cpu: self.common.server_cpu }
    }

    /// Reads and compares every object of a bucket once. Returns their number. Fails if one is missing or
    /// changed.
    pub(super) fn check(&self, bucket: &str) -> Result<u64> {
        let names = self.names();
        let mut command = Command::new(&self.weir);
        command.args(["load", "get", "--api", "ais", "--order", "sequential", "--verify", "--quiet"]);
        command.args(["--endpoint", &self.playground.url, "--bucket", bucket, "--name-prefix", PREFIX]);
        let numbers = [("--size", OBJECT), ("--names", names), ("--operations", names), ("--seed", SEED)];
        numbers.iter().for_each(|(flag, number)| {
            command.args([flag, number.to_string().as_str()]);
        });
        command.args(["--connections", &CHECKERS.to_string(), "--json", "-"]);
        let said = command::run(&mut command)?;
        let outcome = crate::rig::loader::parse(&said)?;
        if outcome.errors == 0 && outcome.requests == names {
            return Ok(names);
        }
        let got =
            format!("{bucket}: of {names} objects {} came, {} did not", outcome.requests, outcome.errors);
        Err(PerfError::Server { name: PLAYGROUND.into(), got })
    }

    /// The ID of the last target on the map.
    pub(super) fn a_target(&self) -> Result<String> {
        playground::targets(&self.playground.url)?
            .pop()
            .ok_or_else(|| PerfError::Refused("the map has no target".into()))
    }

    /// One mountpath of a target.
    pub(super) fn a_disk_of(&self, target: &str) -> Result<String> {
        let all = self.playground.json(&["mountpath", "list", "--node", target])?;
        let paths = all.get(target).and_then(Value::as_object);
        let path = paths.and_then(|paths| paths.keys().next()).cloned();
        path.ok_or_else(|| PerfError::parse("weir mountpath list", "mountpaths", &all.to_string()))
    }

    pub(super) fn copy(&self) -> Result<Moved> {
        http::make_bucket(&self.playground.url, COPY, false)?;
        let url =
            format!("{}/v1/buckets/{SET}?provider=ais&bck_to=ais%2F%40%23%2F{COPY}%2F", self.playground.url);
        let id = http::post(&url, &json!({"action": "copy-bck", "value": {}}))?;
        self.playground.weir(&["wait", id.trim()])?;
        Ok(sum(&self.playground.jobs("copy-bck")?, &[]))
    }

    /// Removes a target from the cluster. Its objects move to the other targets first.
    pub(super) fn remove(&self, target: &str) -> Result<Moved> {
        let before = ids(&self.playground.jobs("rebalance")?);
        self.playground.weir(&["cluster", "remove", target])?;
        let over = stop::until(JOB_MAX, || {
            let gone = !playground::targets(&self.playground.url)?.iter().any(|t| t == target);
            let jobs = self.playground.jobs("rebalance")?;
            let runs = jobs.iter().any(|job| job["state"] == "runs");
            Ok((gone && !runs).then_some(jobs))
        })?;
        let jobs = over.ok_or_else(|| PerfError::Refused(format!("{target} has not left")))?;
        Ok(sum(&jobs, &before))
    }

    pub(super) fn detach(&self, target: &str, disk: &str) -> Result<Moved> {
        self.resilvered(&["mountpath", "detach", disk, "--node", target])
    }

    pub(super) fn attach(&self, target: &str, disk: &str) -> Result<Moved> {
        self.resilvered(&["mountpath", "attach", disk, "--node", target])
    }

    /// Changes the mountpaths and waits for the resilver.
    fn resilvered(&self, change: &[&str]) -> Result<Moved> {
        let before = ids(&self.playground.jobs("resilver")?);
        self.playground.weir(change)?;
        Ok(sum(&self.playground.jobs("resilver")?, &before))
    }
}
