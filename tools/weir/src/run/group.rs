//! Learns from flags and from the launcher's variables how many runs belong to this job.

use serde::{Deserialize, Serialize};

use super::Settings;
use crate::error::ToolError;

/// The runs that pool their disks. A launcher may start several on each host.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Group {
    /// The same for all of them.
    pub(super) name: String,
    pub(super) runs: u32,
    /// Those on this host.
    pub(super) local_runs: u32,
    /// A host of the job. The route to it selects this host's address.
    pub(super) neighbour: Option<String>,
}

impl Group {
    /// `None` for a run by itself.
    pub(super) fn find(
        settings: &Settings,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, ToolError> {
        let mut group = Self::of_launcher(variable).unwrap_or(Self {
            name: String::new(),
            runs: 1,
            local_runs: 1,
            neighbour: None,
        });
        match settings.hosts {
            Some(1) => return Ok(None),
            Some(hosts) => group.runs = hosts.saturating_mul(group.local_runs),
            None => {}
        }
        group.name = settings.job.clone().unwrap_or(group.name);
        if group.runs > 1 && group.name.is_empty() {
            return Err(ToolError::Call(
                "--hosts needs --job, unless Slurm or torchrun has started the command".into(),
            ));
        }
        Ok(Some(group).filter(|group| group.runs > 1))
    }

    fn of_launcher(variable: &dyn Fn(&str) -> Option<String>) -> Option<Self> {
        let number = |name: &str| variable(name)?.parse::<u32>().ok().filter(|number| *number > 0);
        let name = |parts: &[&str]| Vec::from_iter(parts.iter().filter_map(|part| variable(part))).join(" ");
        let master = variable("MASTER_ADDR").or_else(|| variable("PET_MASTER_ADDR"));
        let of_torch = |runs: Option<u32>, local_runs| {
            let parts =
                ["MASTER_ADDR", "MASTER_PORT", "PET_MASTER_ADDR", "PET_MASTER_PORT", "TORCHELASTIC_RUN_ID"];
            let name = format!("torch {} {}", name(&parts), name(&["TORCHELASTIC_RESTART_COUNT"]));
            Some(Self { name, runs: runs?, local_runs, neighbour: Some(master.clone()?) })
        };
        // torchrun has started this command, perhaps within a step of Slurm.
        if let Some(local_runs) =
            number("LOCAL_WORLD_SIZE").filter(|_| variable("TORCHELASTIC_RUN_ID").is_some())
        {
            return of_torch(number("WORLD_SIZE"), local_runs);
        }
        // A batch script has no step, and runs on one host however many the job has.
        if variable("SLURM_JOB_ID").is_some() {
            let runs = number("SLURM_STEP_NUM_TASKS")?;
            return Some(Self {
                name: name(&["SLURM_CLUSTER_NAME", "SLURM_JOB_ID", "SLURM_STEP_ID", "SLURM_RESTART_COUNT"]),
                runs,
                local_runs: runs.div_ceil(number("SLURM_STEP_NUM_NODES")?),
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

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::{Cli, Command};

    fn find(flags: &str, variables: &str) -> Result<Option<Group>, ToolError> {
        let words = format!("weir run {flags} -- true");
        let Command::Run(args) = Cli::parse_from(words.split_whitespace()).command else { panic!("{words}") };
        let pairs = Vec::from_iter(variables.split(' ').filter_map(|pair| pair.split_once('=')));
        Group::find(&args.settings, &|name| {
            pairs.iter().rfind(|pair| pair.0 == name).map(|pair| pair.1.into())
        })
    }

    const STEP: &str = "SLURM_JOB_ID=7 SLURM_STEP_ID=0 SLURM_STEP_NUM_NODES=4 SLURM_STEP_NUM_TASKS=4";
    const WORKER: &str =
        "MASTER_ADDR=a MASTER_PORT=1 WORLD_SIZE=16 LOCAL_WORLD_SIZE=8 RANK=3 TORCHELASTIC_RUN_ID=x";

    #[test]
    fn the_launcher_tells_the_number_of_runs() {
        for (flags, variables, expected) in [
            ("", String::new(), None),
            ("", STEP.into(), Some((4, 1))),
            ("", format!("{STEP} SLURM_STEP_NUM_TASKS=32"), Some((32, 8))),
            ("", "SLURM_JOB_ID=7 SLURM_NNODES=4 MASTER_ADDR=a WORLD_SIZE=4 RANK=0".into(), None),
            ("", format!("{STEP} {WORKER}"), Some((16, 8))),
            ("", "MASTER_ADDR=a WORLD_SIZE=16 RANK=0 PET_NNODES=2".into(), Some((2, 1))),
            ("", "MASTER_ADDR=a WORLD_SIZE=3 RANK=0".into(), Some((3, 1))),
            ("", "MASTER_ADDR=a WORLD_SIZE=3".into(), None),
            ("--hosts 1", STEP.into(), None),
            ("--hosts 3 --job a", String::new(), Some((3, 1))),
        ] {
            let found = find(flags, &variables).unwrap().map(|group| (group.runs, group.local_runs));
            assert_eq!(found, expected, "{flags} {variables}");
        }
        assert!(find("--hosts 3", "").unwrap_err().to_string().contains("--job"));
    }

    #[test]
    fn steps_and_restarts_have_names_of_their_own() {
        let name = |variables: &str| find("", variables).unwrap().unwrap().name;
        assert_eq!(name(WORKER), name(&format!("{WORKER} RANK=4")));
        for (base, change) in [
            (STEP, "SLURM_STEP_ID=1"),
            (STEP, "SLURM_RESTART_COUNT=1"),
            (WORKER, "TORCHELASTIC_RESTART_COUNT=1"),
        ] {
            assert_ne!(name(base), name(&format!("{base} {change}")));
        }
    }
}
