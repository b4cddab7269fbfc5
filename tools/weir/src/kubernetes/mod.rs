//! `weir __kubernetes`: the jobs that the Helm chart runs before and after each installation, upgrade and rollback.
//!
//! | step | file | work |
//! |---|---|---|
//! | prepare | `upgrade` | refuses a cluster that cannot be upgraded while it runs |
//! | | `limits`, `pure_cache` | refuses values that would lose data |
//! | | `keys` | makes the keys of a new cluster |
//! | | `resize` | drains the nodes that will go, and makes way for StatefulSets that Helm cannot change |
//! | Helm | | applies the chart. The StatefulSets replace no pod by themselves |
//! | finish | `resize` | takes the drained nodes off the map, and deletes their volume claims |
//! | | `roll` | replaces the pods, one at a time |
//! | | `declared` | makes the buckets, users and cache rules follow the values |
//! | steward | `steward` | runs all the time: chooses the pods that get clients, and replaces those of lost hosts |
//!
//! Each step looks at the present state only, so it may be interrupted and repeated.
//! [Decision 89](../../../../docs/decisions/0089-kubernetes.md) has the reasons.

mod api;
mod declared;
mod keys;
mod limits;
mod owned;
mod plan;
mod pods;
mod pure_cache;
mod resize;
mod roll;
mod rules;
mod steward;
mod upgrade;

use std::path::PathBuf;

use clap::Subcommand;

use crate::commands::{cluster, env};
use crate::error::ToolError;
use crate::output::Output;
use api::Api;
use plan::Plan;

/// The jobs print for the person who reads their log.
const OUTPUT: Output = Output { json: false };
/// Refusals in a row that a job takes for the result of an old map. A second passes between two.
const REFUSALS_MAX: usize = 10;

#[derive(Subcommand, Debug)]
pub(crate) enum Step {
    /// Before the chart is applied
    Prepare,
    /// After the chart is applied
    Finish,
    /// Between upgrades
    Steward,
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
            release.check_name()?;
            release.check_upgrade()?;
            release.check_volumes()?;
            release.check_purity()?;
            release.make_keys()?;
            release.drain()?;
            release.make_way()
        }
        Step::Finish => {
            let release = Release { api, plan: Plan::of_environment()? };
            until(|| release.settle_drained())?;
            let mut unready = roll::Unready::default();
            until(|| {
                let why = release.roll(&mut unready)?;
                release.delete_replaced_claims().map(|()| why)
            })?;
            until(|| release.resume_ephemeral())?;
            release.delete_unmet_claims()?;
            until(|| release.declare())
        }
        Step::Steward => Release { api, plan: Plan::of_environment()? }.tend_forever(),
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

/// The file with the CA of the nodes, unless their Secret has none. `AWS_CA_BUNDLE` then names their own certificate.
pub(crate) fn authority() -> Option<String> {
    env(&["AIS_CLIENT_CA"]).filter(|file| std::fs::metadata(file).is_ok_and(|facts| facts.len() > 0))
}

/// Repeats a step until it names no reason to wait. The deadline of the job ends that.
fn until(mut step: impl FnMut() -> Result<Option<String>, ToolError>) -> Result<(), ToolError> {
    let mut refusals = 0;
    cluster::until(OUTPUT, None, || look_again(&mut refusals, step()))
}

/// A step chooses its action by the map of one gateway, which may be a moment old. The node may have left since, or have
/// taken the lead. So a refusal is a reason to look again, unless it has come too often in a row.
fn look_again(
    refusals: &mut usize,
    outcome: Result<Option<String>, ToolError>,
) -> Result<Option<String>, ToolError> {
    match outcome {
        Err(error @ ToolError::Refused { .. }) if !error.may_pass() && *refusals < REFUSALS_MAX => {
            *refusals += 1;
            Ok(Some(error.to_string()))
        }
        outcome => outcome.inspect(|_| *refusals = 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_that_stays_ends_a_job() {
        let refused = || Err(ToolError::Refused { status: 404, message: "no such node".into() });
        let mut refusals = 0;
        for _ in 0..2 {
            assert!(look_again(&mut refusals, Ok(None)).unwrap().is_none());
            for _ in 0..REFUSALS_MAX {
                assert!(look_again(&mut refusals, refused()).unwrap().unwrap().contains("no such node"));
            }
        }
        assert!(look_again(&mut refusals, refused()).is_err());
        assert!(look_again(&mut 0, Err(ToolError::Usage("too few targets".into()))).is_err());
    }
}
