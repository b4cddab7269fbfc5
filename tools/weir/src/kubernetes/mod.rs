//! `weir __kubernetes`: the jobs that the Helm chart runs before and after each installation, upgrade and rollback.
//!
//! | step | file | work |
//! |---|---|---|
//! | prepare | `keys` | makes the keys of a new cluster |
//! | | `limits` | refuses sizes that would lose data |
//! | | `resize` | drains the nodes that will go, and makes way for StatefulSets that Helm cannot change |
//! | Helm | | applies the chart. The StatefulSets replace no pod by themselves |
//! | finish | `resize` | takes the drained nodes off the map, and deletes their volume claims |
//! | | `roll` | replaces the pods, one at a time |
//! | | `declared` | makes the buckets, users and cache rules of the values |
//!
//! Each step looks at the present state only, so it may be interrupted and repeated.
//! [Decision 89](../../../../docs/decisions/0089-kubernetes.md) has the reasons.

mod api;
mod declared;
mod keys;
mod limits;
mod plan;
mod pods;
mod resize;
mod roll;

use std::path::PathBuf;

use clap::Subcommand;

use crate::commands::cluster;
use crate::error::ToolError;
use crate::output::Output;
use api::Api;
use plan::Plan;

/// The jobs print for the person who reads their log.
const OUTPUT: Output = Output { json: false };

#[derive(Subcommand, Debug)]
pub(crate) enum Step {
    /// Before the chart is applied
    Prepare,
    /// After the chart is applied
    Finish,
    /// Before a target starts: write a label of its host into a file of the configuration, as its failure domain
    Domain { host: String, label: String, file: PathBuf },
}

/// A release of the chart: its objects in Kubernetes, and the values that they must follow.
struct Release {
    api: Api,
    plan: Plan,
}

pub(crate) fn run(step: Step) -> Result<(), ToolError> {
    let api = Api::of_pod()?;
    match step {
        Step::Prepare => {
            let release = Release { api, plan: Plan::of_environment()? };
            release.check_volumes()?;
            release.make_keys()?;
            release.drain()?;
            release.make_way()
        }
        Step::Finish => {
            let release = Release { api, plan: Plan::of_environment()? };
            until(|| release.settle_drained())?;
            let mut unready = roll::Unready::default();
            until(|| release.roll(&mut unready))?;
            until(|| release.declare())
        }
        Step::Domain { host, label, file } => {
            let node = api.host(&host)?;
            let missing = || {
                ToolError::Usage(format!(
                    "the host {host} has no label {label}, which targetSpec.domainLabel names"
                ))
            };
            let domain = toml::Value::from(node["metadata"]["labels"][&label].as_str().ok_or_else(missing)?);
            std::fs::write(&file, format!("domain = {domain}\n")).map_err(ToolError::file(&file))
        }
    }
}

/// Repeats a step until it names no reason to wait. The deadline of the job ends that.
fn until(step: impl FnMut() -> Result<Option<String>, ToolError>) -> Result<(), ToolError> {
    cluster::until(OUTPUT, None, step)
}
