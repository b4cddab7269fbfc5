//! Kills a random target and erases its disks while a protected bucket is copied and clients write. Then it compares
//! every object, adds an empty target, and begins again.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;
use weir_cluster::hrw::mix;

use crate::error::{PerfError, Result};
use crate::options::{Common, quick};
use crate::report::Report;
use crate::report::plot::{Line, Lines};
use crate::rig::place::Place;
use crate::rig::playground::{self, JOB_MAX, Playground, PlaygroundSpec};
use crate::rig::{http, stop};

/// The bucket that is copied, its copy, and the bucket to which clients write.
const BUCKETS: [&str; 3] = ["source", "copy", "written"];
const WRITERS: usize = 4;
/// Pause of a writer after each request. It bounds the number of objects.
const PAUSE: Duration = Duration::from_millis(100);

/// The flags of `erase`
#[derive(Args, Debug, Clone)]
pub(crate) struct EraseArgs {
    /// Targets that are lost, one after the other
    #[arg(long, default_value_t = 20)]
    rounds: u64,
    /// Targets of the cluster
    #[arg(long, default_value_t = 5)]
    targets: usize,
    /// ec.data_slices
    #[arg(long, default_value_t = 3)]
    data: u8,
    /// ec.parity_slices
    #[arg(long, default_value_t = 1)]
    parity: u8,
    /// Objects of the bucket that is copied
    #[arg(long, default_value_t = 999)]
    objects: u64,
}

impl EraseArgs {
    /// Uses smaller values for all flags that are not on the command line.
    pub(crate) fn quicken(&mut self, given: impl Fn(&str) -> bool) {
        quick(&given, "rounds", &mut self.rounds, 2);
    }
}

/// The cluster and its clients.
struct Scene {
    cluster: Playground,
    agent: ureq::Agent,
    begun: Instant,
    /// The number of acknowledged objects of each writer.
    written: [AtomicU64; WRITERS],
    errors: AtomicU64,
    has_ended: AtomicBool,
}

/// Runs all rounds and writes the report. Fails if an object is missing or different.
pub(crate) fn run(common: &Common, args: &EraseArgs) -> Result<PathBuf> {
    let mut report = Report::new("erase", "Losing a node loses nothing", common);
    let place = Place::open(&common.base, &[])?;
    let _ = std::fs::remove_dir_all(place.base().join("playground"));
    let (weir, dir, run) = (common.weir()?, place.dir("playground")?, place.dir("run")?);
    let spec = PlaygroundSpec {
        weir: &weir,
        dir: &dir,
        run: &run,
        gateways: 1,
        targets: args.targets,
        mountpaths: 2,
        cgroup: None,
    };
    let (cluster, agent, begun) = (spec.start()?, http::agent(), Instant::now());
    let scene = Scene {
        cluster,
        agent,
        begun,
        written: Default::default(),
        errors: 0.into(),
        has_ended: false.into(),
    };
    let ec =
        json!({"enabled": true, "data_slices": args.data, "parity_slices": args.parity, "objsize_limit": 0});
    for bucket in [BUCKETS[0], BUCKETS[2]] {
        http::post(&scene.bucket_url(bucket), &json!({"action": "create-bck", "value": {"ec": ec}}))?;
    }
    (0..args.objects).try_for_each(|object| scene.put(BUCKETS[0], object))?;
    let (marks, series) = std::thread::scope(|scope| {
        let scene = &scene;
        (0..WRITERS).for_each(|writer| drop(scope.spawn(move || scene.write(writer))));
        let watcher = scope.spawn(|| scene.watch());
        let marks = scene.rounds(args, &run);
        scene.has_ended.store(true, Relaxed);
        (marks, watcher.join().expect("the watcher panicked"))
    });
    let (marks, errors) = (marks?, scene.errors.load(Relaxed));
    let longest = marks.iter().map(|(_, from, until)| until - from).fold(0.0, f64::max);
    report.text(format!(
        "{} targets with two mountpaths each, and buckets with the scheme {}+{}. In each of {} rounds a bucket with {} objects \
         was copied, and a random target was killed and erased meanwhile. Four S3 clients wrote {} objects, and repeated \
         {errors} failed requests. The source and the new objects were compared before the rebuild, and the copy after it. \
         At the end all written objects were compared again. None was missing or different. \
         From a kill to full protection on a new target took at most {longest:.0} s.",
        args.targets, args.data, args.parity, args.rounds, args.objects, scene.counts().iter().sum::<u64>()
    ));
    report.row(json!({"losses": marks, "series": Vec::from_iter(series.iter().map(|line| (&line.name, &line.points)))}));
    let plot = Lines {
        title: "Targets are killed and erased".into(),
        x: "seconds".into(),
        y: String::new(),
        series,
        marks,
    };
    report.plot("erase", "Targets are killed and erased", plot.svg()?);
    scene.cluster.server.stop()?;
    report.write()
}

/// The content of an object. Every 16th is large enough for slices.
fn content(object: u64) -> Vec<u8> {
    let words = if object.is_multiple_of(16) { 40_000 } else { 128 } + mix(object) % 2000;
    (0..words).flat_map(|at| mix(mix(object) ^ at).to_le_bytes()).collect()
}

impl Scene {
    fn bucket_url(&self, bucket: &str) -> String {
        format!("{}/v1/buckets/{bucket}?provider=ais", self.cluster.url)
    }

    fn counts(&self) -> [u64; WRITERS] {
        self.written.each_ref().map(|count| count.load(Relaxed))
    }

    /// Runs all rounds. Returns the number of each round and two times: the loss of its target, and the moment at which
    /// all objects were protected again.
    fn rounds(&self, args: &EraseArgs, run: &std::path::Path) -> Result<Vec<(String, f64, f64)>> {
        let (mut marks, mut replacements, mut compared) = (Vec::new(), Vec::new(), [0; WRITERS]);
        for round in 1..=args.rounds {
            let map = playground::map(&self.cluster.url)?;
            let victim = playground::nodes(&map, "tmap")
                .max_by_key(|(id, _)| mix(round ^ weir_cluster::hrw::digest(id.as_bytes())));
            let (id, url) = victim.ok_or_else(|| PerfError::Refused("the map has no target".into()))?;
            let copy = format!("{}&bck_to=ais%2F%40%23%2F{}%2F", self.bucket_url(BUCKETS[0]), BUCKETS[1]);
            let job = http::post(&copy, &json!({"action": "copy-bck", "value": {}}))?;
            stop::sleep(Duration::from_millis(mix(round) % 1000))?;
            let (killed, from) = (self.cluster.kill(url)?, self.begun.elapsed().as_secs_f64());
            killed.erase()?;
            self.compare(BUCKETS[0], 0..args.objects)?;
            compared = self.compare_written(compared)?;
            self.cluster.weir(&["cluster", "remove", "--lost", id])?;
            replacements.push(killed.start(run, None)?);
            let is_settled = || self.figure(&self.cluster.url, "weir_replicas_settled") == 1.0;
            let is_whole = || {
                Ok((playground::targets(&self.cluster.url)?.len() == args.targets && is_settled())
                    .then_some(()))
            };
            stop::until(JOB_MAX, is_whole)?
                .ok_or_else(|| PerfError::Refused("the rebuild does not end".into()))?;
            marks.push((round.to_string(), from, self.begun.elapsed().as_secs_f64()));
            self.cluster.weir(&["wait", job.trim()])?;
            self.compare(BUCKETS[1], 0..args.objects)?;
            self.cluster.weir(&["rmb", "--force", &format!("ais://{}", BUCKETS[1])])?;
            eprintln!("round {round}: nothing was lost with {id}");
        }
        self.compare_written([0; WRITERS])?;
        self.has_ended.store(true, Relaxed);
        Ok(marks)
    }

    fn put(&self, bucket: &str, object: u64) -> Result<()> {
        let url = format!("{}/s3/{bucket}/{object}", self.cluster.url);
        http::expect(&url, self.agent.put(&url).send(content(object)), &[200]).map(drop)
    }

    /// Writes new objects in order, and repeats a request that fails.
    fn write(&self, writer: usize) {
        while !self.has_ended.load(Relaxed) {
            let done = self.put(BUCKETS[2], (writer as u64) << 32 | self.written[writer].load(Relaxed));
            done.map_or(&self.errors, |()| &self.written[writer]).fetch_add(1, Relaxed);
            std::thread::sleep(PAUSE);
        }
    }

    /// Compares the objects of each writer, starting at its object number in `from`. Returns the numbers at which the
    /// next comparison starts.
    fn compare_written(&self, from: [u64; WRITERS]) -> Result<[u64; WRITERS]> {
        let until = self.counts();
        let objects = (0..WRITERS)
            .flat_map(|writer| (from[writer]..until[writer]).map(move |n| (writer as u64) << 32 | n));
        self.compare(BUCKETS[2], objects).map(|()| until)
    }

    /// Reads objects with the AIS API, and waits for those whose owner is away.
    fn compare(&self, bucket: &str, objects: impl Iterator<Item = u64>) -> Result<()> {
        for object in objects {
            let url = format!("{}/v1/objects/{bucket}/{object}?provider=ais", self.cluster.url);
            let read = || {
                self.agent
                    .get(&url)
                    .call()
                    .ok()
                    .filter(|answer| answer.status() != 503)?
                    .body_mut()
                    .read_to_vec()
                    .ok()
            };
            if stop::until(Duration::from_secs(30), || Ok(read()))? != Some(content(object)) {
                return Err(PerfError::Server {
                    name: url,
                    got: "the object is missing or different".into(),
                });
            }
        }
        Ok(())
    }

    /// A metric of a node; 0 if the node does not answer.
    fn figure(&self, url: &str, name: &str) -> f64 {
        let all = http::get_text(&format!("{url}/metrics")).unwrap_or_default();
        all.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0.0)
    }

    /// Samples the plot's values once a second: the rates of writes and failed writes, and the underprotected objects.
    fn watch(&self) -> Vec<Line> {
        let names =
            ["writes per second", "failed writes per second", "hundreds of objects below their promise"];
        let mut lines = names.map(|name| Line { name: name.into(), points: Vec::new(), ideal: false });
        let mut before = [self.begun.elapsed().as_secs_f64(), 0.0, 0.0];
        while !self.has_ended.load(Relaxed) {
            std::thread::sleep(Duration::from_secs(1));
            let map = playground::map(&self.cluster.url).unwrap_or_default();
            let below = playground::nodes(&map, "tmap")
                .map(|(_, url)| self.figure(url, "weir_underprotected_objects"));
            let now = [
                self.begun.elapsed().as_secs_f64(),
                self.counts().iter().sum::<u64>() as f64,
                self.errors.load(Relaxed) as f64,
            ];
            let rate = |at: usize| (now[at] - before[at]) / (now[0] - before[0]);
            let values = [rate(1), rate(2), below.sum::<f64>() / 100.0];
            lines.iter_mut().zip(values).for_each(|(line, value)| line.points.push((now[0], value)));
            before = now;
        }
        lines.into()
    }
}
