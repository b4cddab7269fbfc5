//! Transformers (ETL): requests to `/v1/etl`, and the parameters with which other requests use them (AIS:
//! `ext/etl`).

mod message;
mod pod;
mod problem;
mod responses;

use weir_cluster::Pipeline;
use weir_http::{Method, percent_decode};
use weir_types::limits::{ETL_ARGS_BYTES_MAX, ETL_STAGES_MAX};

use crate::{AisError, AisOp, Query};
pub use message::EtlMessage;
pub use problem::EtlProblem;
pub use responses::{EtlDetails, EtlInfo, EtlLog, EtlObjectError};

/// A request to `/v1/etl`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EtlOp {
    /// List all transformers.
    List,
    /// Define and start one: see [`EtlMessage`].
    Init,
    /// Start a stopped one.
    Start(String),
    /// Stop one.
    Stop(String),
    /// Stop and remove one.
    Remove(String),
    /// Show the definition, and the objects that a job could not transform.
    Show {
        /// The transformer.
        name: String,
        /// The job; empty for reads of clients.
        job: String,
    },
    /// Show the logs of all targets or of one.
    Logs {
        /// The transformer.
        name: String,
        /// The target's ID.
        target: Option<String>,
    },
    /// Show whether it runs on each target.
    Health(String),
    /// Show processor time and memory on each target.
    Metrics(String),
}

/// The operation of a request. `rest` is the path after `/v1/etl/`.
pub(crate) fn route(method: Method, rest: &str, query: &Query<'_>) -> Result<AisOp, AisError> {
    let rest = rest.trim_end_matches('/');
    let (name, action) = rest.split_once('/').unwrap_or((rest, ""));
    let name = percent_decode(name)?.into_owned();
    let (action, of) = action.split_once('/').unwrap_or((action, ""));
    Ok(AisOp::Etl(match (method, name.is_empty(), action) {
        (Method::Get, true, "") => EtlOp::List,
        (Method::Put, true, "") => EtlOp::Init,
        (Method::Get, false, "") => {
            EtlOp::Show { name, job: query.get("uuid").unwrap_or_default().into_owned() }
        }
        (Method::Get, false, "logs") => {
            let target = (!of.is_empty()).then(|| percent_decode(of).map(|id| id.into_owned()));
            EtlOp::Logs { name, target: target.transpose()? }
        }
        (Method::Get, false, "health") => EtlOp::Health(name),
        (Method::Get, false, "metrics") => EtlOp::Metrics(name),
        (Method::Post, false, "start") => EtlOp::Start(name),
        (Method::Post, false, "stop") => EtlOp::Stop(name),
        (Method::Delete, false, "") => EtlOp::Remove(name),
        (Method::Get | Method::Put | Method::Post | Method::Delete, ..) => {
            return Err(AisError::Path { path: format!("/v1/etl/{rest}") });
        }
        _ => return Err(AisError::Method { method: method.as_str(), allow: "GET, PUT, POST, DELETE" }),
    }))
}

/// Reads `etl_name`, `etl_pipeline` and `etl_args`. `None` if the request names no transformer.
pub fn read_pipeline(query: &Query<'_>) -> Result<Option<Pipeline>, AisError> {
    let Some(first) = query.text("etl_name") else {
        return match query.text("etl_pipeline") {
            None => Ok(None),
            Some(_) => Err(AisError::Bad("etl_pipeline without etl_name: expected the first stage".into())),
        };
    };
    let more = query.get("etl_pipeline").unwrap_or_default();
    let more = more.split(',').map(str::trim).filter(|name| !name.is_empty());
    let args = query.get("etl_args").unwrap_or_default().into_owned();
    pipeline(std::iter::once(first.as_ref()).chain(more), args).map(Some)
}

/// A pipeline of these transformers.
pub(crate) fn pipeline<'n>(
    stages: impl Iterator<Item = &'n str>,
    args: String,
) -> Result<Pipeline, AisError> {
    let stages: Vec<String> = stages.map(str::to_owned).collect();
    if stages.len() > ETL_STAGES_MAX || args.len() > ETL_ARGS_BYTES_MAX {
        return Err(AisError::Bad(format!(
            "a pipeline of {} stages with {} bytes of arguments: expected at most {ETL_STAGES_MAX} and \
             {ETL_ARGS_BYTES_MAX}",
            stages.len(),
            args.len()
        )));
    }
    Ok(Pipeline { stages, args })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests() {
        let check = |method, rest: &str, expected: Option<EtlOp>| {
            let query = Query::parse("uuid=j1").unwrap();
            assert_eq!(route(method, rest, &query).ok(), expected.map(AisOp::Etl), "{method} {rest}");
        };
        let name = || "etl-one".to_owned();
        check(Method::Get, "", Some(EtlOp::List));
        check(Method::Put, "", Some(EtlOp::Init));
        check(Method::Get, "etl-one", Some(EtlOp::Show { name: name(), job: "j1".into() }));
        check(Method::Get, "etl-one/logs", Some(EtlOp::Logs { name: name(), target: None }));
        check(Method::Get, "etl-one/logs/t1", Some(EtlOp::Logs { name: name(), target: Some("t1".into()) }));
        check(Method::Get, "etl-one/health", Some(EtlOp::Health(name())));
        check(Method::Get, "etl-one/metrics", Some(EtlOp::Metrics(name())));
        check(Method::Post, "etl-one/start", Some(EtlOp::Start(name())));
        check(Method::Post, "etl-one/stop/", Some(EtlOp::Stop(name())));
        check(Method::Delete, "etl-one", Some(EtlOp::Remove(name())));
        check(Method::Delete, "", None);
        check(Method::Post, "etl-one", None);
        check(Method::Get, "_object/etl-one/secret/ais%2F%40%23%2Fb%2Fo", None);
        check(Method::Patch, "etl-one", None);
    }

    #[test]
    fn pipelines() {
        let read = |text: &str| read_pipeline(&Query::parse(text).unwrap());
        let stages = |text: &str| read(text).unwrap().map(|pipeline| pipeline.stages.join(" "));
        assert_eq!(stages("etl_name="), None);
        assert_eq!(stages("etl_name=a&etl_pipeline="), Some("a".into()));
        assert_eq!(stages("etl_name=a&etl_pipeline=b%2Cc"), Some("a b c".into()));
        assert_eq!(read("etl_name=a&etl_args=%7B%22x%22%3A1%7D").unwrap().unwrap().args, r#"{"x":1}"#);
        assert!(read("etl_pipeline=b").is_err());
        assert!(read(&format!("etl_name=a&etl_pipeline={}", "b,".repeat(ETL_STAGES_MAX))).is_err());
        assert!(read(&format!("etl_name=a&etl_args={}", "x".repeat(ETL_ARGS_BYTES_MAX + 1))).is_err());
    }
}
