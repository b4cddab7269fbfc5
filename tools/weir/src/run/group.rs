//! Learns from flags and from the launcher's variables how many hosts belong to this job.

use std::ffi::OsString;

use serde::{Deserialize, Serialize};

use super::Settings;
use crate::error::ToolError;

/// The variable with the name of the group that an enclosing run belongs to.
pub(super) const TAKEN: &str = "WEIR_RUN_GROUP";

/// The hosts that pool their disks. A launcher may start several runs on each.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Group {
    /// The same for all of them.
    pub(super) name: String,
    pub(super) hosts: u32,
    /// The runs on this host.
    pub(super) local_runs: u32,
    /// A host of the job. The route to it selects this host's address.
    pub(super) neighbour: Option<String>,
}

impl Group {
    /// `None` for a job on one host. `is_task` says whether Slurm itself has started this process.
    pub(super) fn find(
        settings: &Settings,
        variable: &dyn Fn(&str) -> Option<String>,
        is_task: bool,
    ) -> Result<Option<Self>, ToolError> {
        // The other hosts need not start an inner run too, and the outer one has this host's place in the pool.
        let is_free = |group: &Self| variable(TAKEN).as_ref() != Some(&group.name);
        let mut group = Self::of_launcher(variable, is_task).filter(is_free).unwrap_or(Self {
            name: String::new(),
            hosts: 1,
            local_runs: 1,
            neighbour: None,
        });
        group.hosts = settings.hosts.unwrap_or(group.hosts);
        group.name = settings.job.clone().unwrap_or(group.name);
        if group.hosts > 1 && group.name.is_empty() {
            return Err(ToolError::Call(
                "--hosts needs --job, unless Slurm or torchrun has started the command".into(),
            ));
        }
        Ok(Some(group).filter(|group| group.hosts > 1))
    }

    fn of_launcher(variable: &dyn Fn(&str) -> Option<String>, is_task: bool) -> Option<Self> {
        let number = |name: &str| variable(name)?.parse::<u32>().ok().filter(|number| *number > 0);
        let name = |parts: &[&str]| Vec::from_iter(parts.iter().filter_map(|part| variable(part))).join(" ");
        let master = variable("MASTER_ADDR").or_else(|| variable("PET_MASTER_ADDR"));
        let of_torch = |runs: Option<u32>, local_runs| {
            let parts =
                ["MASTER_ADDR", "MASTER_PORT", "PET_MASTER_ADDR", "PET_MASTER_PORT", "TORCHELASTIC_RUN_ID"];
            // torchrun counts a restart only on the host that has failed, so the count is no part of the name.
            let name = format!("torch {}", name(&parts));
            Some(Self {
                name,
                hosts: runs?.div_ceil(local_runs),
                local_runs,
                neighbour: Some(master.clone()?),
            })
        };
        // torchrun has started this command, perhaps within a step of Slurm.
        if let Some(local_runs) =
            number("LOCAL_WORLD_SIZE").filter(|_| variable("TORCHELASTIC_RUN_ID").is_some())
        {
            return of_torch(number("WORLD_SIZE"), local_runs);
        }
        // A batch script has no step, and runs on one host however many the job has.
        if variable("SLURM_JOB_ID").is_some() {
            // In the shell of `srun --pty`, only the first task has a terminal and runs commands.
            let is_typed = !is_task && variable("SLURM_PTY_PORT").is_some();
            let (runs, hosts) = (number("SLURM_STEP_NUM_TASKS")?, number("SLURM_STEP_NUM_NODES")?);
            let (runs, hosts) = if is_typed { (1, 1) } else { (runs, hosts.min(runs)) };
            return Some(Self {
                name: name(&["SLURM_CLUSTER_NAME", "SLURM_JOB_ID", "SLURM_STEP_ID", "SLURM_RESTART_COUNT"]),
                hosts,
                local_runs: runs.div_ceil(hosts),
                neighbour: master.clone().or_else(|| variable("SLURM_LAUNCH_NODE_IPADDR")),
            });
        }
        // An operator of Kubernetes has set the variables for a torchrun that this command starts.
        of_torch(
            number("PET_NNODES").or_else(|| number("WORLD_SIZE").filter(|_| variable("RANK").is_some())),
            1,
        )
    }
}

pub(super) fn is_slurm_task() -> bool {
    let parent = std::fs::read_to_string(format!("/proc/{}/comm", nix::unistd::getppid()));
    parent.is_ok_and(|name| name.trim() == "slurmstepd")
}

/// For a run without a group: a warning if its program is a torchrun of several hosts.
pub(super) fn advice(program: &[OsString]) -> Option<&'static str> {
    let mut words = program.iter().filter_map(|word| word.to_str()).flat_map(|word| word.split('='));
    words.find(|word| *word == "--nnodes")?;
    words.next().filter(|hosts| !matches!(*hosts, "1" | "1:1")).map(|_| {
        "warning: this host caches alone, because torchrun has not yet met the others. To pool their disks, use \
         `torchrun ... --no-python weir run -- python ...`, or --hosts and --job"
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::{Cli, Command};

    fn find(flags: &str, variables: &str) -> Result<Option<Group>, ToolError> {
        let words = format!("weir run {flags} -- true");
        let Command::Run(args) = Cli::parse_from(words.split_whitespace()).command else { panic!("{words}") };
        let pairs = Vec::from_iter(variables.split(' ').filter_map(|pair| pair.split_once('=')));
        let variable = |name: &str| pairs.iter().rfind(|pair| pair.0 == name).map(|pair| pair.1.into());
        Group::find(&args.settings, &variable, variable("IS_TASK").is_some())
    }

    const STEP: &str = "SLURM_JOB_ID=7 SLURM_STEP_ID=0 SLURM_STEP_NUM_NODES=4 SLURM_STEP_NUM_TASKS=4";
    const WORKER: &str =
        "MASTER_ADDR=a MASTER_PORT=1 WORLD_SIZE=16 LOCAL_WORLD_SIZE=8 RANK=3 TORCHELASTIC_RUN_ID=x";

    #[test]
    fn the_launcher_tells_the_number_of_hosts() {
        for (flags, variables, expected) in [
            ("", String::new(), None),
            ("", STEP.into(), Some((4, 1))),
            ("", format!("{STEP} SLURM_STEP_NUM_TASKS=32"), Some((4, 8))),
            ("", format!("{STEP} SLURM_STEP_NUM_NODES=1"), None),
            ("", "SLURM_JOB_ID=7 SLURM_NNODES=4 MASTER_ADDR=a WORLD_SIZE=4 RANK=0".into(), None),
            ("", format!("{STEP} {WORKER}"), Some((2, 8))),
            ("", "MASTER_ADDR=a WORLD_SIZE=16 RANK=0 PET_NNODES=2".into(), Some((2, 1))),
            ("", "MASTER_ADDR=a WORLD_SIZE=3 RANK=0".into(), Some((3, 1))),
            ("", "MASTER_ADDR=a WORLD_SIZE=3".into(), None),
            ("", format!("{STEP} SLURM_PTY_PORT=1"), None),
            ("", format!("{STEP} SLURM_PTY_PORT=1 IS_TASK=1"), Some((4, 1))),
            ("--hosts 2", format!("{STEP} SLURM_PTY_PORT=1"), Some((2, 1))),
            ("", format!("SLURM_JOB_ID=7 SLURM_STEP_NUM_NODES=4 SLURM_STEP_NUM_TASKS=4 {TAKEN}=7"), None),
            ("--hosts 1", STEP.into(), None),
            ("--hosts 3 --job a", String::new(), Some((3, 1))),
        ] {
            let found = find(flags, &variables).unwrap().map(|group| (group.hosts, group.local_runs));
            assert_eq!(found, expected, "{flags} {variables}");
        }
        assert!(find("--hosts 3", "").unwrap_err().to_string().contains("--job"));
    }

    #[test]
    fn steps_and_requeued_jobs_have_names_of_their_own() {
        let name = |variables: &str| find("", variables).unwrap().unwrap().name;
        assert_eq!(name(WORKER), name(&format!("{WORKER} RANK=4 TORCHELASTIC_RESTART_COUNT=1")));
        for (base, change) in
            [(STEP, "SLURM_STEP_ID=1"), (STEP, "SLURM_RESTART_COUNT=1"), (WORKER, "TORCHELASTIC_RUN_ID=y")]
        {
            assert_ne!(name(base), name(&format!("{base} {change}")));
        }
    }
}
