//! Answers the calls below `/v1/activity`. Other users' totals, addresses, object keys and access keys are only for
//! administrators.

use weir_ais::activity::{ActivityOp, TraceMsg};
use weir_ais::{AisError, CONTENT_JSON};
use weir_types::Access;

use super::node::on_worker;
use super::{Answer, error, json, on_cluster};
use crate::ControlResponse;
use crate::activity::{self, Question};
use crate::api::Asked;
use crate::core::ControlCore;

/// Bytes of a trace's message. Every process gets a copy.
const TRACE_BYTES_MAX: usize = 8 << 10;

pub(super) async fn answer(core: &ControlCore, op: ActivityOp, asked: &Asked<'_>) -> Answer {
    let permission = match op {
        ActivityOp::Recent { .. } | ActivityOp::Days { .. } => Access::SHOW_CLUSTER,
        ActivityOp::Keys | ActivityOp::Trace => Access::ADMIN,
    };
    on_cluster(asked, permission)?;
    let view = core.view().map_err(error::of)?;
    let only = (!asked.grant.is_admin()).then(|| asked.grant.principal().name());
    let response = match op {
        ActivityOp::Recent { rows } => json(&activity::recent_for(core, &view, rows, only).await.report),
        ActivityOp::Days { days, ago, rows } => {
            json(&activity::daily(core, &view, days, ago, rows, only).await)
        }
        ActivityOp::Keys => json(&activity::key_uses(core, &view).await),
        ActivityOp::Trace => json(&activity::trace(core, &view, trace_message(&asked.body)?).await?),
    };
    Ok(response.with("Cache-Control", "no-store"))
}

fn trace_message(body: &[u8]) -> Result<TraceMsg, AisError> {
    if body.len() > TRACE_BYTES_MAX {
        return Err(AisError::Bad(format!("invalid trace: expected at most {TRACE_BYTES_MAX} bytes")));
    }
    serde_json::from_slice(body).map_err(|error| AisError::Bad(format!("invalid trace: {error}")))
}

/// Answers another node's question.
pub(super) async fn told(core: &ControlCore, question: Question) -> Answer {
    let backend = core.backend.clone();
    let answer = on_worker(move || question.answer(backend.records()?)).await?;
    let answer = answer.map_err(|error| AisError::Internal(error.to_string()))?;
    Ok(ControlResponse::new(200).body(CONTENT_JSON, answer))
}
