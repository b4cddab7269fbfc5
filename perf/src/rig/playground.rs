//! Runs a cluster with `weir playground`: gateways and targets, each a separate process.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use procfs::process::Process;
use serde::Serialize;
use serde_json::Value;

use super::cgroup::Cgroup;
use super::command;
use super::http;
use super::process::{Server, Start, family, process};
use crate::error::{PerfError, Result};

/// Time limit for a cluster to become ready.
const READY_MAX: Duration = Duration::from_secs(60);
/// Time limit for a job.
pub(crate) const JOB_MAX: Duration = Duration::from_secs(1800);

/// The settings of a playground.
pub(crate) struct PlaygroundSpec<'a> {
    pub(crate) weir: &'a Path,
    /// Directory of the nodes. Target N has its mountpaths at `cluster/tN/mp1` and so on.
    pub(crate) dir: &'a Path,
    /// Directory for the log.
    pub(crate) run: &'a Path,
    pub(crate) gateways: usize,
    pub(crate) targets: usize,
    pub(crate) mountpaths: usize,
    pub(crate) cgroup: Option<&'a Cgroup>,
}

/// The objects and bytes that a job reports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Moved {
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
}

/// A running playground.
#[derive(Debug)]
pub(crate) struct Playground {
    weir: PathBuf,
    pub(crate) server: Server,
    /// URL of a gateway.
    pub(crate) url: String,
}

/// The command line and environment of a node that was killed, to start it again.
pub(crate) struct Killed {
    /// The program, followed by its arguments.
    command: Vec<String>,
    environment: Vec<(OsString, OsString)>,
    url: String,
}

impl PlaygroundSpec<'_> {
    /// Starts the playground and waits until all nodes are ready.
    pub(crate) fn start(&self) -> Result<Playground> {
        let nodes = self.gateways + self.targets;
        let port = http::free_ports(3 * nodes)?;
        let mut program = Command::new(self.weir);
        program.args(["playground", "--shards", "1", "--dir"]).arg(self.dir);
        program.args(["--gateways", &self.gateways.to_string()]);
        program.args(["--port", &port.to_string(), "--targets", &self.targets.to_string()]);
        program.args(["--mountpaths", &self.mountpaths.to_string()]);
        let start = Start { name: "playground", cpus: "", cgroup: self.cgroup, dir: self.run };
        let mut server = start.run(&program)?;
        let url = format!("http://127.0.0.1:{port}");
        let is_ready = |node: u16| {
            let health = format!("http://127.0.0.1:{}/v1/health?readiness=true", port + node);
            http::get_status(&health) == Some(200)
        };
        server.wait_ready(READY_MAX, || {
            targets(&url).is_ok_and(|known| known.len() == self.targets) && (0..nodes as u16).all(is_ready)
        })?;
        Ok(Playground { weir: self.weir.to_owned(), server, url })
    }
}

impl Playground {
    /// Runs a client command and returns its output.
    pub(crate) fn weir(&self, args: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.weir);
        command.args(args).args(["--endpoint", &self.url, "--quiet"]);
        command::run(&mut command)
    }

    /// Runs a client command with `--json` and parses its output.
    pub(crate) fn json(&self, args: &[&str]) -> Result<Value> {
        let said = self.weir(&[args, &["--json"]].concat())?;
        serde_json::from_str(&said).map_err(|_| PerfError::parse(args.join(" "), "JSON", &said))
    }

    /// Kills the node at this URL with SIGKILL.
    pub(crate) fn kill(&self, url: &str) -> Result<Killed> {
        let words = |pid| process(pid).and_then(|process| process.cmdline().ok()).unwrap_or_default();
        let address = url.trim_start_matches("http://");
        let serves = |pid: &u32| words(*pid).windows(2).any(|two| two[0] == "--listen" && two[1] == address);
        // A node that was started again is a child of this process, and not of the playground.
        let pid = family(std::process::id()).into_iter().find(serves);
        let pid = pid.ok_or_else(|| PerfError::Refused(format!("no node of the playground serves {url}")))?;
        // Without this flag the node would stop at once, because its input is empty when it starts again.
        let command = words(pid).into_iter().filter(|word| word != "--until-stdin-ends").collect();
        let environment = Vec::from_iter(Process::new(pid.cast_signed())?.environ()?);
        let killed = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        killed.map_err(|e| PerfError::Refused(format!("kill of {url}: {e}")))?;
        Ok(Killed { command, environment, url: url.to_owned() })
    }

    /// All known jobs of a kind, including ended ones.
    pub(crate) fn jobs(&self, kind: &str) -> Result<Vec<Value>> {
        match self.json(&["show", "job", kind, "--all"]) {
            Ok(Value::Array(jobs)) => Ok(jobs),
            Ok(other) => Err(PerfError::parse("weir show job", "a list", &other.to_string())),
            // The command fails if no job of this kind has run yet.
            Err(PerfError::Command { .. }) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}

impl Killed {
    /// Empties the node's directory and its mountpaths.
    pub(crate) fn erase(&self) -> Result<()> {
        for flag in self.command.windows(2).filter(|flag| flag[0] == "--dir" || flag[0] == "--mountpath") {
            // The dying process may still create a file.
            super::stop::until(READY_MAX, || Ok(std::fs::remove_dir_all(&flag[1]).ok()))?;
            std::fs::create_dir(&flag[1]).map_err(PerfError::io(&flag[1]))?;
        }
        Ok(())
    }

    /// Starts the node again and waits until it is ready.
    pub(crate) fn start(&self, run: &Path, cgroup: Option<&Cgroup>) -> Result<Server> {
        let (program, arguments) = self
            .command
            .split_first()
            .ok_or_else(|| PerfError::Refused(format!("the command of {} is not known", self.url)))?;
        let mut command = Command::new(program);
        command.args(arguments).envs(self.environment.iter().map(|(name, value)| (name, value)));
        let mut server = Start { name: "again", cpus: "", cgroup, dir: run }.run(&command)?;
        let health = format!("{}/v1/health?readiness=true", self.url);
        server.wait_ready(READY_MAX, || http::get_status(&health) == Some(200))?;
        Ok(server)
    }
}

/// IDs and public URLs of the gateways (`pmap`) or the targets (`tmap`) on a cluster map.
pub(crate) fn nodes<'m>(map: &'m Value, kind: &str) -> impl Iterator<Item = (&'m str, &'m str)> {
    let nodes = map.get(kind).and_then(Value::as_object).into_iter().flatten();
    nodes.filter_map(|(id, node)| Some((id.as_str(), node["public_net"]["direct_url"].as_str()?)))
}

/// The cluster map from the gateway at this URL.
pub(crate) fn map(url: &str) -> Result<Value> {
    let text = http::get_text(&format!("{url}/v1/daemon?what=smap"))?;
    serde_json::from_str(&text).map_err(|_| PerfError::parse("the map", "JSON", &text))
}

/// IDs of the targets on the map.
pub(crate) fn targets(url: &str) -> Result<Vec<String>> {
    Ok(nodes(&map(url)?, "tmap").map(|(id, _)| id.to_owned()).collect())
}

/// The IDs of these jobs.
pub(crate) fn ids(jobs: &[Value]) -> Vec<String> {
    jobs.iter().filter_map(|job| job["id"].as_str().map(str::to_owned)).collect()
}

/// Sums the objects and bytes of the jobs that are not in `before`.
pub(crate) fn sum(jobs: &[Value], before: &[String]) -> Moved {
    let new = jobs.iter().filter(|job| job["id"].as_str().is_none_or(|id| before.iter().all(|b| b != id)));
    let count = |job: &Value, name: &str| job[name].as_u64().unwrap_or(0);
    new.fold(Moved::default(), |all, job| Moved {
        objects: all.objects + count(job, "objects"),
        bytes: all.bytes + count(job, "bytes"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn earlier_jobs_do_not_count() {
        let jobs = [
            json!({"id": "g1", "objects": 5, "bytes": 50, "state": "done"}),
            json!({"id": "g2", "objects": 1, "bytes": 10, "state": "done"}),
            json!({"id": "g3", "objects": 2, "bytes": 20, "state": "done"}),
        ];
        assert_eq!(sum(&jobs, &ids(&jobs[..1])), Moved { objects: 3, bytes: 30 });
    }

    #[test]
    fn targets_of_a_map() {
        let node = |url: &str| json!({"public_net": {"direct_url": url}});
        let map = json!({
            "tmap": {"a": node("http://a"), "b": node("http://b")},
            "pmap": {"p": node("http://p")},
        });
        assert_eq!(Vec::from_iter(nodes(&map, "tmap").map(|(id, _)| id)), ["a", "b"]);
        assert_eq!(nodes(&map, "pmap").collect::<Vec<_>>(), [("p", "http://p")]);
        assert_eq!(nodes(&json!({}), "tmap").count(), 0);
    }
}
