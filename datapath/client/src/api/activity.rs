//! The requests that the cluster has served.

use weir_ais::activity::{Daily, KeyUses, Recent, TRACE_PATH, Trace, TraceMsg};

use super::Json;
use crate::{Client, Method, Request, Result};

impl Client {
    /// The totals of the last minute.
    pub fn activity(&self) -> Result<Json<Recent>> {
        self.json(&Request::new(Method::Get, "/v1/activity"))
    }

    /// The totals of `days` days, the last of which was `ago` days before today.
    pub fn daily_totals(&self, days: u32, ago: u32) -> Result<Json<Daily>> {
        self.json(&Request::new(Method::Get, "/v1/activity/days").query("days", days).query("ago", ago))
    }

    /// The last use of each access key.
    pub fn key_uses(&self) -> Result<KeyUses> {
        self.json(&Request::new(Method::Get, "/v1/activity/keys"))
    }

    /// Starts or continues a trace, and takes its records. A failed poll may have lost some.
    pub fn poll_trace(&self, trace: &TraceMsg) -> Result<Trace> {
        self.json(&Request::new(Method::Post, TRACE_PATH).json(trace))
    }
}
