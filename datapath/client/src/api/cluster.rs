//! The cluster as a whole: its map, health, membership and settings, and the clusters attached to it.

use serde_json::{Value, json};
use weir_ais::live::{self, LiveJson};
use weir_ais::{
    FinalizedJson, NodeActionKind, RemoteClusterJson, RemoteClustersJson, SmapJson, read_settings,
};
use weir_cluster::sections::{Erasure, Mirror};
use weir_cluster::{Settings, Space};

use super::{Json, action, escaped, job_id};
use crate::{Client, Error, Method, Request, Result};

/// The properties that decide how much space the objects of a bucket take.
#[derive(Debug)]
pub struct Redundancy {
    /// Replicas or slices on other targets.
    pub ec: Erasure,
    /// Copies on the disks of each target.
    pub mirror: Mirror,
    /// Whether the bucket only caches a `backend_bck`.
    pub has_backend: bool,
}

impl Redundancy {
    /// Reads a bucket's properties.
    pub fn of(props: &Value) -> Result<Self> {
        let backend: weir_cluster::BackendBucket = section(props, "backend_bck")?;
        let has_backend = backend != Default::default();
        Ok(Self { ec: section(props, "ec")?, mirror: section(props, "mirror")?, has_backend })
    }
}

impl Client {
    /// The cluster map, as the node at the endpoint has it.
    pub fn cluster_map(&self) -> Result<Json<SmapJson>> {
        self.json(&Request::new(Method::Get, "/v1/daemon?what=smap"))
    }

    /// The state of all nodes, disks and jobs, and the problems that it shows.
    pub fn live(&self) -> Result<Json<LiveJson>> {
        let request = Request::new(Method::Get, live::PATH).header("accept", "application/json");
        serde_json::from_slice(&self.bytes(&request)?).map_err(|error| Error::Protocol {
            what: live::PATH.into(),
            expected: "the cluster state in JSON (is this a Weir node of a current release?)",
            got: error.to_string(),
        })
    }

    /// The providers of the origins that the cluster can read.
    pub fn remote_providers(&self) -> Result<Vec<String>> {
        self.json(&Request::new(Method::Get, "/v1/daemon?what=backends"))
    }

    /// Makes a gateway the leader.
    pub fn set_leader(&self, node: &str) -> Result<()> {
        self.execute(&Request::new(Method::Put, format!("/v1/cluster/proxy/{node}")))
    }

    /// Changes a node's membership, or stops it. Returns the ID of the rebalance, if one starts.
    pub fn act_on_node(
        &self,
        node: &str,
        kind: NodeActionKind,
        skip_rebalance: bool,
    ) -> Result<Option<String>> {
        let name = match kind {
            NodeActionKind::StartMaintenance => "start-maintenance",
            NodeActionKind::StopMaintenance => "stop-maintenance",
            NodeActionKind::Decommission => "decommission-node",
            NodeActionKind::Shutdown => "shutdown-node",
            NodeActionKind::RemoveUnsafe => "rm-unsafe",
        };
        Ok(job_id(&self.text(&change(name, json!({ "sid": node, "skip_rebalance": skip_rebalance })))?))
    }

    /// Decommissions a node, and lets its process go on. Returns the ID of the rebalance, if one starts.
    pub fn decommission_without_stop(&self, node: &str) -> Result<Option<String>> {
        Ok(job_id(&self.text(&change("decommission-node", json!({ "sid": node, "no_shutdown": true })))?))
    }

    /// Starts a rebalance, and returns its ID. None starts if every object is at its owner.
    pub fn rebalance(&self) -> Result<Option<String>> {
        Ok(job_id(&self.text(&change("start", json!({ "kind": "rebalance" })))?))
    }

    /// Ends an upgrade. A rollback is impossible afterwards.
    pub fn finalize(&self) -> Result<Json<FinalizedJson>> {
        self.json(&change("finalize", Value::Null))
    }

    /// Stops all nodes.
    pub fn shut_down(&self) -> Result<()> {
        self.execute(&change("shutdown", Value::Null))
    }

    /// A backup of the cluster state, without objects.
    pub fn backup(&self) -> Result<impl std::io::Read> {
        self.send(&Request::new(Method::Get, "/v1/cluster/backup"))
    }

    /// All settings of the cluster, as nested objects. Each release has its own set of names.
    pub fn config(&self) -> Result<Value> {
        self.json(&Request::new(Method::Get, "/v1/daemon?what=cluster_config"))
    }

    /// The watermarks of the disks.
    pub fn watermarks(&self) -> Result<Space> {
        section(&self.config()?, "space")
    }

    /// Changes settings, given as dotted names and values.
    pub fn set_config(&self, settings: &[(&str, String)]) -> Result<()> {
        let pairs = settings.iter().map(|(name, value)| format!("{}={}", escaped(name), escaped(value)));
        let target = format!("/v1/cluster/set-config?{}", Vec::from_iter(pairs).join("&"));
        self.execute(&Request::new(Method::Put, target))
    }

    /// Resets all settings to their defaults.
    pub fn reset_config(&self) -> Result<()> {
        self.execute(&change("reset-config", Value::Null))
    }

    /// The attached clusters.
    pub fn remote_clusters(&self) -> Result<Vec<RemoteClusterJson>> {
        Ok(self.json::<RemoteClustersJson>(&Request::new(Method::Get, "/v1/cluster?what=remote"))?.clusters)
    }

    /// Attaches a cluster, or adds a URL to an attached one.
    pub fn attach_cluster(&self, alias: &str, url: &str) -> Result<()> {
        self.execute(&remote("attach", alias).header("Ais-Remote-Ais-Url", url))
    }

    /// Detaches a cluster, and evicts its objects.
    pub fn detach_cluster(&self, alias: &str) -> Result<()> {
        self.execute(&remote("detach", alias))
    }
}

fn change(name: &str, value: Value) -> Request<'static> {
    Request::new(Method::Put, "/v1/cluster").json(&action(name, value))
}

fn remote(verb: &str, alias: &str) -> Request<'static> {
    Request::new(Method::Put, format!("/v1/cluster/{verb}?what=remote")).header("Ais-Remote-Ais-Alias", alias)
}

/// One section of the cluster's settings, or of a bucket's properties.
fn section<T: Settings + Default>(document: &Value, name: &str) -> Result<T> {
    read_settings(&document[name]).map_err(|error| Error::Protocol {
        what: format!("the settings {name}"),
        expected: "all of them",
        got: error.to_string(),
    })
}
