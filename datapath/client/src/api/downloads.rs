//! Jobs that fetch objects from URLs, and the mirror of the Hugging Face Hub.

use std::collections::BTreeMap;

use serde_json::json;
use weir_ais::{ALLOW_PRIVATE, BckJson, DownloadJob, DownloadStarted};
use weir_types::Bucket;

use crate::{Client, Method, Request, Response, Result};

const PATH: &str = "/v1/download";

impl Client {
    /// Starts to fetch each key's URL, and returns the job's ID. `connections` limits each target, and `allow_private`
    /// admits the addresses of private networks.
    pub fn start_download(
        &self,
        bucket: &Bucket,
        urls: &BTreeMap<String, String>,
        connections: Option<u32>,
        allow_private: bool,
    ) -> Result<String> {
        let mut message = match urls.first_key_value() {
            Some((key, url)) if urls.len() == 1 => {
                json!({ "type": "single", "object_name": key, "link": url })
            }
            _ => json!({ "type": "multi", "objects": urls }),
        };
        message["bucket"] = json!(BckJson::from(bucket));
        message["limits"] = json!({ "connections": connections.unwrap_or(0) });
        let request =
            Request::new(Method::Post, PATH).headers(allow_private.then(|| (ALLOW_PRIVATE, "true".into())));
        Ok(self.json::<DownloadStarted>(&request.json(&message))?.id)
    }

    /// The progress of such a job.
    pub fn download_status(&self, id: &str) -> Result<DownloadJob> {
        self.json(&Request::new(Method::Get, PATH).json(&json!({ "id": id })))
    }

    /// Reads an escaped path of the hub. A request has one token, and Weir's own takes precedence over the hub's.
    pub fn get_from_hub(&self, path: &str, hub_token: Option<&str>) -> Result<Response> {
        let token = hub_token
            .filter(|_| self.token().is_none())
            .map(|token| ("Authorization", format!("Bearer {token}")));
        self.send(&Request::new(Method::Get, format!("/v1/hf/{path}")).headers(token))
    }
}
