//! Starts the nodes, and runs each kind of work while a meter watches their threads.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_load::Meter;
use weir_load::bench::drop_pages;

use super::ScalingArgs;
use super::model::{CLUSTER_HOSTS, Cost, Kind};
use crate::error::{PerfError, Result};
use crate::options::Common;
use crate::rig::hosts::HostsSpec;
use crate::rig::loader::{self, Load};
use crate::rig::node::{Node, NodeSpec};
use crate::rig::place::Place;
use crate::rig::playground::{JOB_MAX, ids, sum, targets};
use crate::rig::process::Server;
use crate::rig::{command, http, stop};

const BUCKET: &str = "perf-scaling";
const REMOTE: &str = "s3://perf-scaling";
/// Sizes in bytes: of small objects, of those that jobs and origins move, and of large ones.
const SMALL: u64 = 4 << 10;
const SAMPLE: u64 = 16 << 10;
const LARGE: u64 = 1 << 20;
/// There are this many small objects for each large one.
const SMALL_FOR_LARGE: u64 = 20;
/// Most objects of the hot set.
const HOT_NAMES: u64 = 1000;
/// Objects of one get-batch.
const BATCH: u64 = 64;
/// Threads that send the requests that the load generator does not know.
const CLIENTS: usize = 8;
/// Time in which a node writes its journal back, before and after some work.
const SETTLE: Duration = Duration::from_millis(1500);
/// Hosts of the measured cluster with HTTPS.
const HOSTS: usize = 4;
/// Prefix of the objects that the client requests from their owners.
const ROUTED: &str = "routed/";
/// ID of the target that gives its objects away.
const LEAVING: &str = "leavingt";

/// Runs all kinds of work.
pub(super) fn measure(common: &Common, args: &ScalingArgs) -> Result<Vec<Cost>> {
    let (weir, place) = (common.weir()?, Place::open(&common.base, &[])?);
    let (home, run) = (place.base().join("scaling"), place.dir("run")?);
    let _ = std::fs::remove_dir_all(&home);
    let mut rig = Rig { args, weir: &weir, home: &home, run: &run, costs: Vec::new() };
    let outcome = rig.https(common.server_cpu).and_then(|()| match args.only_large_https {
        true => Ok(()),
        false => rig.local().and_then(|()| rig.remote()).and_then(|()| rig.cluster()),
    });
    let _ = std::fs::remove_dir_all(&home);
    outcome.map(|()| rig.costs)
}

struct Rig<'a> {
    args: &'a ScalingArgs,
    weir: &'a Path,
    home: &'a Path,
    run: &'a Path,
    costs: Vec<Cost>,
}

impl<'a> Rig<'a> {
    /// Signed S3 requests in the cluster that `weir init` makes. Its nodes share one core, so each has one shard.
    fn https(&mut self, cpu: usize) -> Result<()> {
        let (names, home) = (self.args.objects, self.home.join("https"));
        let disks: Vec<PathBuf> = (0..HOSTS).map(|host| home.join(format!("mp{host}"))).collect();
        let spec = HostsSpec { name: "https", home: &home, disks: &disks, cpus: &cpu.to_string() };
        let (small, large) = (("small/", SMALL, names), ("large/", LARGE, names / SMALL_FOR_LARGE));
        let routed = (ROUTED, LARGE, names / SMALL_FOR_LARGE);
        let puts = [
            ("HTTPS: small PUT, 4K", small),
            ("HTTPS: large PUT, 1M", large),
            ("HTTPS: routed PUT, 1M", routed),
        ];
        let gets = [
            ("HTTPS: cold small GET, 4K", small),
            ("HTTPS: large GET, 1M", large),
            ("HTTPS: routed GET, 1M", routed),
        ];
        let hot = [("HTTPS: hot small GET, 4K", ("small/", SMALL, names.min(HOT_NAMES)))];
        for (mode, once, kinds) in [("put", true, &puts[..]), ("get", true, &gets), ("get", false, &hot)] {
            let mut kinds = kinds.to_vec();
            kinds.retain(|(_, (_, size, _))| *size == LARGE || !self.args.only_large_https);
            if kinds.is_empty() {
                continue;
            }
            let hosts = spec.start(self.weir, self.run, None)?;
            hosts.client.make_bucket(&hosts.urls[0], BUCKET, false)?;
            let (endpoints, servers) = (hosts.endpoints(), Vec::from_iter(&hosts.servers));
            for (name, (prefix, size, names)) in kinds {
                let (key, authority) = (Some(&hosts.key), Some(&*hosts.tls.authority));
                let each = Load { routed: prefix == ROUTED, ..self.each_at(&endpoints, prefix, size, names) };
                let work = Load { mode, once, api: "s3", key, authority, seconds: self.args.seconds, ..each };
                if !once {
                    command::run(&mut Load { seconds: 1.0, ..work.clone() }.command())?;
                }
                let (read, written) = if mode == "put" { (0, size) } else { (size * u64::from(once), 0) };
                let kind = Kind { is_in_cluster: !work.routed, ..object(name, size, read, written) };
                let cost = watch(kind, &servers, |meter| load(&work, meter))?;
                self.note(cost.in_cluster_of(CLUSTER_HOSTS, HOSTS));
            }
            hosts.stop()?;
            drop_pages(&home)?;
        }
        Ok(())
    }

    fn local(&mut self) -> Result<()> {
        let (names, seconds) = (self.args.objects, self.args.seconds);
        let sets = [
            ("small PUT, 4K", "cold small GET, 4K", "small/", SMALL, names),
            ("large PUT, 1M", "large GET, 1M", "large/", LARGE, names / SMALL_FOR_LARGE),
        ];
        let node = self.start("local", "")?;
        http::make_bucket(&node.url, BUCKET, false)?;
        for (name, _, prefix, size, names) in sets {
            let put = Load { mode: "put", ..self.each(&node, prefix, size, names) };
            self.watch(object(name, size, 0, size), &[&node], |meter| load(&put, meter))?;
        }
        node.server.stop()?;
        drop_pages(self.home)?;
        let node = self.start("local", "")?;
        for (_, name, prefix, size, names) in sets {
            let get = self.each(&node, prefix, size, names);
            self.watch(object(name, size, size, 0), &[&node], |meter| load(&get, meter))?;
        }
        let hot = Load { once: false, seconds, ..self.each(&node, "small/", SMALL, names.min(HOT_NAMES)) };
        command::run(&mut Load { seconds: 1.0, ..hot.clone() }.command())?;
        self.watch(object("hot small GET, 4K", SMALL, 0, 0), &[&node], |meter| load(&hot, meter))?;
        let list = Load { mode: "list", names, connections: CLIENTS, ..hot };
        let kind = Kind { name: "listing", unit: "page of 1,000", ..Kind::default() };
        self.watch(kind, &[&node], |meter| load(&list, meter))?;
        let url = format!("{}/s3/{BUCKET}", node.url);
        let head = |agent: &ureq::Agent, _| http::expect(&url, agent.head(&url).call(), &[200]).map(drop);
        let kind = Kind { name: "HeadBucket", unit: "request", ..Kind::default() };
        self.watch(kind, &[&node], |_| repeat(seconds, head))?;
        http::make_bucket(&node.url, "perf-copy", false)?;
        let mut copy = self.client(&node, &format!("cp -r ais://{BUCKET}/small/ ais://perf-copy"));
        self.watch(object("copy, 4K", 0, SMALL, SMALL), &[&node], |meter| job(&mut copy, names, meter))?;
        node.server.stop()
    }

    fn remote(&mut self) -> Result<()> {
        let names = self.args.objects / 2;
        let origin = self.start("origin", "")?;
        http::make_bucket(&origin.url, BUCKET, true)?;
        for prefix in ["read/", "ahead/"] {
            command::run(&mut Load { mode: "put", ..self.each(&origin, prefix, SAMPLE, names) }.command())?;
        }
        let settings = format!(
            "[[origins]]\nprovider = 's3'\nendpoint = '{}/s3'\ncredentials = 'anonymous'\n",
            origin.url
        );
        let node = self.start("cache", &settings)?;
        let get = Load { bucket: REMOTE, ..self.each(&node, "read/", SAMPLE, names) };
        let filling = |name| object(name, SAMPLE, 0, SAMPLE);
        self.watch(filling("cold GET from an origin, 16K"), &[&node], |meter| load(&get, meter))?;
        let put = Load { mode: "put", prefix: Some("written/"), ..get };
        self.watch(filling("write-through, 16K"), &[&node], |meter| load(&put, meter))?;
        let mut prefetch = self.client(&node, &format!("prefetch -r {REMOTE}/ahead/"));
        self.watch(filling("prefetch, 16K"), &[&node], |meter| job(&mut prefetch, names, meter))?;
        node.server.stop()?;
        origin.server.stop()
    }

    fn cluster(&mut self) -> Result<()> {
        let (names, seconds) = (self.args.objects, self.args.seconds);
        let secret = self.home.join("secret");
        std::fs::write(&secret, "the secret of a cluster on loopback")
            .and_then(|()| std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o600)))
            .map_err(PerfError::io("the cluster's secret"))?;
        let seed = http::free_ports(4)?;
        let settings = |port: u16| {
            let addresses =
                format!("intra_control = '127.0.0.1:{port}'\nintra_data = '127.0.0.1:{}'", port + 1);
            format!("{addresses}\nseeds = ['127.0.0.1:{seed}']\njoin_secret = {secret:?}\n")
        };
        let first = self.start("first", &settings(seed))?;
        let second = self
            .start("second", &format!("role = 'target'\ntarget_id = '{LEAVING}'\n{}", settings(seed + 2)))?;
        let joined = stop::until(JOB_MAX, || Ok((targets(&first.url)?.len() == 2).then_some(())))?;
        joined.ok_or_else(|| PerfError::Refused("the second target has not joined".into()))?;
        http::make_bucket(&first.url, BUCKET, false)?;
        command::run(&mut Load { mode: "put", ..self.each(&first, "", SAMPLE, names) }.command())?;
        stop::sleep(SETTLE)?;
        let both = [&first, &second];
        let url = format!("{}/v1/ml/moss/{BUCKET}?provider=ais", first.url);
        let batch = |agent: &ureq::Agent, number| get_batch(agent, &url, number, names);
        self.watch(object("get-batch of 64 x 16K", SAMPLE, SAMPLE, 0), &both, |_| {
            Ok(repeat(seconds, batch)? * BATCH)
        })?;
        let mut show = self.client(&first, "show job rebalance --all --json");
        // The command fails if no such job has run yet.
        let mut jobs = || -> Vec<Value> {
            command::run(&mut show).ok().and_then(|said| serde_json::from_str(&said).ok()).unwrap_or_default()
        };
        let before = ids(&jobs());
        let mut leave = self.client(&first, &format!("cluster maintenance {LEAVING}"));
        self.watch(object("rebalance, 16K", SAMPLE, SAMPLE, SAMPLE), &both, |meter| {
            command::run_watched(&mut leave, || meter.sample())?;
            let moved = stop::until(JOB_MAX, || {
                // Each question costs the control thread some time, so they are rare.
                settle(meter)?;
                let jobs = jobs();
                let moved = sum(&jobs, &before).objects;
                Ok((moved > 0 && jobs.iter().all(|job| job["state"] != "runs")).then_some(moved))
            })?;
            moved.ok_or_else(|| PerfError::Refused("the rebalance has not ended".into()))
        })?;
        second.server.stop()?;
        first.server.stop()
    }

    /// Starts a node whose shard does not poll, so that all its CPU time is work.
    fn start(&self, name: &str, settings: &str) -> Result<Node> {
        let home = self.home.join(name);
        let mountpaths: [PathBuf; 2] = ["mp1", "mp2"].map(|dir| home.join(dir));
        let spec = NodeSpec {
            name,
            dir: home.join("node"),
            mountpaths: &mountpaths,
            shards: 1,
            cpus: "",
            pin: false,
        };
        spec.start_with(settings, self.weir, self.run, None)
    }

    /// GETs of each object once.
    fn each<'l>(&self, node: &'l Node, prefix: &'l str, size: u64, names: u64) -> Load<'l>
    where
        'a: 'l,
    {
        self.each_at(&node.url, prefix, size, names)
    }

    fn each_at<'l>(&self, endpoint: &'l str, prefix: &'l str, size: u64, names: u64) -> Load<'l>
    where
        'a: 'l,
    {
        let connections = if size < LARGE { 64 } else { 16 };
        Load {
            prefix: Some(prefix),
            size,
            names,
            once: true,
            connections,
            ..Load::reads(self.weir, endpoint, BUCKET)
        }
    }

    fn client(&self, node: &Node, line: &str) -> Command {
        let mut command = Command::new(self.weir);
        command.args(line.split(' ')).args(["--endpoint", &node.url, "--quiet"]);
        command
    }

    /// Measures the nodes during `work`, which returns the number of its units.
    fn watch(
        &mut self,
        kind: Kind,
        nodes: &[&Node],
        work: impl FnOnce(&mut Meter) -> Result<u64>,
    ) -> Result<()> {
        let servers: Vec<&Server> = nodes.iter().map(|node| &node.server).collect();
        watch(kind, &servers, work).map(|cost| self.note(cost))
    }

    fn note(&mut self, cost: Cost) {
        super::text::progress(&cost);
        self.costs.push(cost);
    }
}

fn watch(kind: Kind, servers: &[&Server], work: impl FnOnce(&mut Meter) -> Result<u64>) -> Result<Cost> {
    let pids: Vec<u32> = servers.iter().map(|server| server.pid()).collect();
    let (mut meter, begun) = (Meter::start(&pids)?, Instant::now());
    let units = work(&mut meter)?;
    let seconds = begun.elapsed().as_secs_f64();
    // The write-back of the journal belongs to the work that filled it.
    if kind.written > 0 {
        settle(&mut meter)?;
    }
    Ok(Cost { seconds, ..Cost::of(kind, units, &meter.stop()?) })
}

/// Work whose unit is an object. The numbers are its bytes on the network, from a disk and to a disk.
fn object(name: &'static str, network: u64, read: u64, written: u64) -> Kind {
    Kind { name, unit: "object", network, read, written, is_in_cluster: false }
}

fn settle(meter: &mut Meter) -> Result<()> {
    let waited = stop::until(SETTLE, || {
        meter.sample();
        Ok(None::<()>)
    });
    waited.map(drop)
}

/// Runs the load generator. Returns the number of requests, all of which must succeed.
fn load(load: &Load<'_>, meter: &mut Meter) -> Result<u64> {
    let said = command::run_watched(&mut load.command(), || meter.sample())?;
    let outcome = loader::parse(&said)?;
    outcome.without_errors().map(|()| outcome.requests)
}

/// Runs a command that waits for a job on this many objects. The command fails if the job leaves one out.
fn job(command: &mut Command, objects: u64, meter: &mut Meter) -> Result<u64> {
    command::run_watched(command, || meter.sample()).map(|_| objects)
}

/// Repeats a request from several threads, each time with another number. Returns the number of requests.
fn repeat(seconds: f64, request: impl Fn(&ureq::Agent, u64) -> Result<()> + Sync) -> Result<u64> {
    let begun = Instant::now();
    let client = |index: u64| {
        let (agent, mut done) = (http::agent(), 0);
        while done == 0 || begun.elapsed().as_secs_f64() < seconds {
            stop::check()?;
            request(&agent, done * CLIENTS as u64 + index)?;
            done += 1;
        }
        Ok(done)
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..CLIENTS as u64).map(|index| scope.spawn(move || client(index))).collect();
        let panicked = |_| Err(PerfError::Refused("a client's thread panicked".into()));
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).sum()
    })
}

/// Reads the batch with this number from a set of `names` objects.
fn get_batch(agent: &ureq::Agent, url: &str, number: u64, names: u64) -> Result<()> {
    let item = |index: u64| json!({"objname": format!("{:08}", (number * BATCH + index) % names)});
    let body = json!({"in": (0..BATCH).map(item).collect::<Vec<_>>(), "strm": true});
    let failed = |got: String| PerfError::Server { name: url.into(), got };
    // The library does not send a body again after a redirect.
    let send = |url: &str| {
        let request = agent.get(url).config().max_redirects(0).build().force_send_body();
        request.send_json(&body).map_err(|error| failed(error.to_string()))
    };
    let mut answer = send(url)?;
    if let Some(location) = answer.headers().get("location").and_then(|to| to.to_str().ok()) {
        answer = send(location)?;
    }
    let bytes = answer.body_mut().read_to_vec().map_err(|error| failed(error.to_string()))?;
    match bytes.len() as u64 >= BATCH * SAMPLE {
        true => Ok(()),
        false => {
            Err(failed(format!("{}: {}", answer.status(), command::tail(&String::from_utf8_lossy(&bytes)))))
        }
    }
}
