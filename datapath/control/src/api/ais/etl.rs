//! Answers requests about transformers (ETL). All of them need administrator's rights, because a definition
//! runs programs on every target.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_agreement::{Command, runtime};
use weir_ais::{AisError, EtlDetails, EtlInfo, EtlLog, EtlMessage, EtlObjectError, EtlOp, EtlProblem, What};
use weir_cluster::{Etl, EtlChange, EtlOrder, EtlStage, EtlState, JobId, JobOrder, NodeId, Role};
use weir_types::Access;

use super::{Answer, copy, error, jobs, on_cluster, others};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

/// A transformer's definition is replicated in pieces of at most this many bytes, one for each log entry.
const PIECE_BYTES: usize = 512 << 10;
/// Pause between two checks whether a transformer has started.
const LOOK: Duration = Duration::from_millis(20);

pub(super) async fn answer(core: &ControlCore, op: EtlOp, asked: &Asked<'_>) -> Answer {
    on_cluster(asked, Access::ADMIN)?;
    if core.backend.etls().is_none() {
        return Err(AisError::KubernetesRequired);
    }
    match op {
        EtlOp::List => list(core).await,
        EtlOp::Init => init(core, &asked.body).await,
        EtlOp::Start(name) => start(core, &name).await,
        EtlOp::Stop(name) => stop(core, &name).await.map(|()| ControlResponse::new(200)),
        EtlOp::Remove(name) => {
            stop(core, &name).await?;
            change(core, EtlChange::Remove { name }).await?;
            Ok(ControlResponse::new(200))
        }
        EtlOp::Show { name, job } => show(core, &name, job).await,
        EtlOp::Logs { name, target } => logs(core, &name, target).await,
        EtlOp::Health(name) => {
            of_targets(core, &name, |id, told| json!({ "target_id": id, "health_status": told.health })).await
        }
        EtlOp::Metrics(name) => {
            of_targets(
                core,
                &name,
                |id, told| json!({ "target_id": id, "cpu": told.cores, "mem": told.memory_bytes }),
            )
            .await
        }
    }
}

async fn change(core: &ControlCore, change: EtlChange) -> Result<(), AisError> {
    core.raft.propose(Command::Etl(Box::new(change))).await.map(drop).map_err(error::of)
}

fn find(core: &ControlCore, name: &str) -> Result<Arc<Etl>, AisError> {
    let view = core.view().map_err(error::of)?;
    let missing = || EtlProblem::NotFound(format!("{name} does not exist")).into();
    view.etls.get(name).cloned().ok_or_else(missing)
}

fn new_run() -> Result<JobId, AisError> {
    Ok(JobId::new(format!("etl-{}", JobId::generate(runtime::random())))?)
}

/// Defines a transformer, and waits until it runs on every target. A transformer that cannot start stays
/// defined, so that users can read its log.
async fn init(core: &ControlCore, body: &[u8]) -> Answer {
    let message = EtlMessage::read(body)?;
    let name = message.spec.name.clone();
    if find(core, &name).is_ok() {
        return Err(EtlProblem::Exists(name).into());
    }
    let run = new_run()?;
    for piece in weir_ais::json(message.document()).chunks(PIECE_BYTES) {
        change(core, EtlChange::Draft { run: run.clone(), piece: piece.to_vec() }).await?;
    }
    let defined = change(core, EtlChange::Define { name: name.clone(), run: run.clone() }).await;
    if defined.is_err() && find(core, &name).is_ok() {
        return Err(EtlProblem::Exists(name).into());
    }
    defined?;
    started(core, &name, run, message.spec.start_max).await
}

async fn start(core: &ControlCore, name: &str) -> Answer {
    let message = EtlMessage::read(&find(core, name)?.message)?;
    let run = new_run()?;
    change(core, EtlChange::Start { name: name.to_owned(), run: run.clone() }).await?;
    started(core, name, run, message.spec.start_max).await
}

/// Waits until the transformer's run accepts objects on every target. Returns the run's ID.
async fn started(core: &ControlCore, name: &str, run: JobId, most: Duration) -> Answer {
    let begun = runtime::now();
    loop {
        let etl = find(core, name)?;
        if etl.run != run {
            return Err(EtlProblem::Failed(format!("etl {name} was started again meanwhile")).into());
        }
        match etl.stage {
            EtlStage::Running => {
                return Ok(ControlResponse::new(200).body("text/plain; charset=utf-8", run.to_string()));
            }
            EtlStage::Aborted => return Err(EtlProblem::Failed(etl.why.clone()).into()),
            EtlStage::Initializing if runtime::since(begun) > most => {
                let why = format!("timeout: it was not ready in {} s", most.as_secs());
                change(core, EtlChange::End { run: run.clone(), why }).await?;
            }
            EtlStage::Initializing => runtime::sleep(LOOK).await,
        }
    }
}

/// Stops a transformer. It is no error if it does not run.
async fn stop(core: &ControlCore, name: &str) -> Result<(), AisError> {
    let run = find(core, name)?.run.clone();
    change(core, EtlChange::End { run, why: "stopped by a user".into() }).await
}

/// A question to a target, in the body of [`What::Etl`].
#[derive(Serialize, Deserialize)]
struct Question {
    /// The transformer; `None` for the figures of all.
    name: Option<String>,
    /// Whether its log is wanted.
    log: bool,
    /// The job whose errors are wanted.
    job: Option<String>,
}

/// The answer of a target about one transformer.
#[derive(Default, Serialize, Deserialize)]
struct Told {
    health: String,
    cores: f64,
    memory_bytes: u64,
    objects: u64,
    in_bytes: u64,
    out_bytes: u64,
    /// The transformer's log, in base64.
    log: String,
    /// The objects that were not transformed: name, error message and HTTP status.
    errors: Vec<(String, String, u16)>,
}

/// Answers another node's question about this target.
pub(super) fn told(core: &ControlCore, body: &[u8]) -> Answer {
    let question: Question = serde_json::from_slice(body).map_err(|e| AisError::Bad(e.to_string()))?;
    let host = core.backend.etls().ok_or(AisError::KubernetesRequired)?;
    let known = host
        .facts()
        .into_iter()
        .filter(|facts| question.name.as_ref().is_none_or(|name| *name == facts.name));
    let told = known.map(|facts| {
        let errors = question.job.iter().flat_map(|job| host.errors(&facts.name, job));
        let told = Told {
            health: match facts.state {
                EtlState::Starting => "Starting".into(),
                EtlState::Ready => "Running".into(),
                EtlState::Failed(why) => why,
            },
            cores: facts.cores,
            memory_bytes: facts.memory_bytes,
            objects: facts.done.objects,
            in_bytes: facts.done.in_bytes,
            out_bytes: facts.done.out_bytes,
            log: if question.log { STANDARD.encode(host.log(&facts.name)) } else { String::new() },
            errors: errors.map(|error| (error.object, error.text, error.status)).collect(),
        };
        (facts.name, told)
    });
    Ok(super::json(&told.collect::<BTreeMap<_, _>>()))
}

/// Asks targets. Those that do not answer, or that have none of the transformers, are left out.
async fn ask(
    core: &ControlCore,
    targets: Vec<NodeId>,
    question: &Question,
) -> Vec<(NodeId, BTreeMap<String, Told>)> {
    let question = weir_ais::json(question);
    let asked = targets.into_iter().map(async |id| {
        let answer = others::about(core, &id, What::Etl, &question).await.ok()?;
        Some((id, serde_json::from_slice(&answer.body).ok()?))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

async fn list(core: &ControlCore) -> Answer {
    let view = core.view().map_err(error::of)?;
    let question = Question { name: None, log: false, job: None };
    let told = match view.etls.is_empty() {
        true => Vec::new(),
        false => ask(core, others::here(core, Role::Target)?, &question).await,
    };
    let row = |(name, etl): (&str, &Arc<Etl>)| {
        let sum =
            |of: fn(&Told) -> u64| told.iter().filter_map(|(_, told)| told.get(name).map(of)).sum::<u64>();
        EtlInfo {
            id: name.into(),
            stage: etl.stage.as_str().into(),
            xaction_id: etl.run.to_string(),
            obj_count: sum(|told| told.objects),
            in_bytes: sum(|told| told.in_bytes),
            out_bytes: sum(|told| told.out_bytes),
        }
    };
    Ok(super::json(&view.etls.iter().map(row).collect::<Vec<_>>()))
}

async fn show(core: &ControlCore, name: &str, job: String) -> Answer {
    let message = EtlMessage::read(&find(core, name)?.message)?;
    let question = Question { name: Some(name.to_owned()), log: false, job: Some(job) };
    let told = ask(core, others::here(core, Role::Target)?, &question).await;
    let errors = told.into_iter().flat_map(|(_, told)| told).flat_map(|(_, told)| told.errors);
    let obj_errors = errors.map(|(obj_name, msg, ecode)| EtlObjectError { ecode, msg, obj_name }).collect();
    Ok(super::json(&EtlDetails { init_msg: shown(message.document()), obj_errors }))
}

/// A transformer's definition in the form shown to clients. An environment variable without a value gets an
/// empty one, because the SDK needs a value.
fn shown(document: &Value) -> Value {
    let mut document = document.clone();
    for list in ["/env", "/runtime/env"] {
        for variable in document.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if variable.get("value").is_none_or(Value::is_null) {
                variable["value"] = "".into();
            }
        }
    }
    document
}

async fn logs(core: &ControlCore, name: &str, target: Option<String>) -> Answer {
    find(core, name)?;
    let mut targets = others::here(core, Role::Target)?;
    if let Some(wanted) = target {
        targets.retain(|id| id.as_str() == wanted);
        if targets.is_empty() {
            return Err(AisError::NodeNotFound(wanted));
        }
    }
    let question = Question { name: Some(name.to_owned()), log: true, job: None };
    let logs = ask(core, targets, &question).await.into_iter();
    let logs = logs.flat_map(|(id, told)| told.into_values().map(move |told| (id.clone(), told.log)));
    let logs = Vec::from_iter(logs.map(|(id, logs)| EtlLog { logs, target_id: id.to_string() }));
    Ok(super::json(&logs))
}

/// One row for each target that has the transformer.
async fn of_targets(core: &ControlCore, name: &str, row: impl Fn(&str, &Told) -> Value) -> Answer {
    find(core, name)?;
    let question = Question { name: Some(name.to_owned()), log: false, job: None };
    let told = ask(core, others::here(core, Role::Target)?, &question).await;
    let rows = told.iter().flat_map(|(id, told)| told.values().map(|told| row(id.as_str(), told)));
    let rows: Vec<Value> = rows.collect();
    if rows.is_empty() {
        return Err(EtlProblem::NotFound(format!("{name} runs on no target")).into());
    }
    Ok(super::json(&rows))
}

/// Starts a job that transforms objects into another bucket, and returns its ID. It needs the same rights as
/// copying them.
pub(super) async fn begin(core: &ControlCore, order: EtlOrder, asked: &Asked<'_>) -> Answer {
    if core.backend.etls().is_none() {
        return Err(AisError::KubernetesRequired);
    }
    copy::allow(core, &order.copy, copy::Made::Transformed, asked).await?;
    for name in &order.stages {
        let etl = find(core, name)?;
        if etl.stage != EtlStage::Running {
            return Err(
                EtlProblem::NotFound(format!("{name} is {}: expected Running", etl.stage.as_str())).into()
            );
        }
    }
    jobs::start_for(core, JobOrder::Transform(Box::new(order)), asked).await
}
