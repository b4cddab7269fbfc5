//! Transformers (ETL).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use weir_ais::{EtlDetails, EtlInfo, EtlLog, EtlObjectError};
use weir_types::Bucket;

use super::{Json, escaped};
use crate::{Client, Method, Request, Response, Result};

const PATH: &str = "/v1/etl";

impl Client {
    /// All transformers.
    pub fn etls(&self) -> Result<Vec<Json<EtlInfo>>> {
        self.json(&Request::new(Method::Get, PATH))
    }

    /// Defines a transformer by the user's document, and waits until it runs.
    pub fn define_etl(&self, definition: &Value) -> Result<()> {
        self.execute(&Request::new(Method::Put, PATH).json(definition))
    }

    /// Starts a stopped transformer.
    pub fn start_etl(&self, name: &str) -> Result<()> {
        self.execute(&about(Method::Post, name, "/start"))
    }

    /// Stops a transformer.
    pub fn stop_etl(&self, name: &str) -> Result<()> {
        self.execute(&about(Method::Post, name, "/stop"))
    }

    /// Stops and removes a transformer.
    pub fn remove_etl(&self, name: &str) -> Result<()> {
        self.execute(&about(Method::Delete, name, ""))
    }

    /// A transformer's decoded logs, of one target or of all.
    pub fn etl_logs(&self, name: &str, target: Option<&str>) -> Result<Vec<EtlLog>> {
        let path = target.map_or("/logs".into(), |target| format!("/logs/{}", escaped(target)));
        let mut response = self.send(&about(Method::Get, name, &path))?;
        let mut all: Vec<EtlLog> = response.json()?;
        for EtlLog { logs, .. } in &mut all {
            let bytes = STANDARD.decode(&*logs).map_err(|error| response.unexpected("base64", error))?;
            *logs = String::from_utf8_lossy(&bytes).into_owned();
        }
        Ok(all)
    }

    /// The objects that a transformer failed on: in a job, or else in the reads of clients.
    pub fn etl_errors(&self, name: &str, job: Option<&str>) -> Result<Vec<EtlObjectError>> {
        let request = about(Method::Get, name, "").query("uuid", job.unwrap_or_default());
        Ok(self.json::<EtlDetails>(&request)?.obj_errors)
    }

    /// Begins to read an object through transformers, each of which gets `args`.
    pub fn get_transformed(
        &self,
        bucket: &Bucket,
        key: &str,
        stages: &[&str],
        args: &str,
    ) -> Result<Response> {
        let (first, more) = stages.split_first().unwrap_or((&"", &[]));
        let request = Request::object(Method::Get, bucket, key).query("etl_name", first);
        self.send(&request.query("etl_pipeline", more.join(",")).query("etl_args", args))
    }
}

fn about(method: Method, name: &str, rest: &str) -> Request<'static> {
    Request::new(method, format!("{PATH}/{}{rest}", escaped(name)))
}
