//! The cluster map and the health of its nodes, for `weir.route`. boto3 sends the reads itself.

use pyo3::prelude::*;
use weir_client::reader::{Failure, parse};
use weir_client::{Client, Options, Profile, Sources};

use crate::call::{call, exception};

#[pyclass(frozen, module = "weir._native")]
pub(crate) struct Router(Client);

#[pymethods]
impl Router {
    #[new]
    fn new(py: Python<'_>, variables: Vec<(String, String)>, previous: Option<&Self>) -> PyResult<Self> {
        let profile = Profile::find(Sources { variables, ..Sources::default() });
        let profile = profile.map_err(Failure::of("weir.route")).map_err(exception)?;
        let client = Client::of(profile, Options::direct());
        if let Some(previous) = previous {
            call(py, &client, |client| Ok(client.start_from(&previous.0)))?;
        }
        Ok(Self(client))
    }

    #[pyo3(signature = (uri, target = None))]
    fn find(&self, py: Python<'_>, uri: &str, target: Option<&str>) -> PyResult<Option<Node>> {
        call(py, &self.0, |client| {
            let object = parse(uri)?;
            let owners = client.owners(&object.bucket).map_err(Failure::of(uri))?;
            let node = target.map_or_else(|| owners.of(&object.name), |id| owners.target(id));
            let node = node.filter(|node| client.reaches(node));
            Ok(node.map(|node| Node { client: self.0.clone(), node, map_version: owners.version() }))
        })
    }

    fn standby(&self, py: Python<'_>) -> PyResult<Option<Node>> {
        let node = call(py, &self.0, |client| client.gateway().map_err(Failure::of(client.endpoint())))?;
        Ok((node.url() != self.0.endpoint()).then(|| Node { client: self.0.clone(), node, map_version: 0 }))
    }

    fn doubt_endpoint(&self) {
        doubt_endpoint(&self.0);
    }
}

/// Other gateways take the endpoint's place until it has responded to a probe.
fn doubt_endpoint(client: &Client) {
    if let Ok(endpoint) = client.node(client.endpoint()) {
        client.note_failure(&endpoint);
    }
}

#[pyclass(frozen, module = "weir._native")]
pub(crate) struct Node {
    client: Client,
    node: weir_client::Node,
    #[pyo3(get)]
    map_version: u64,
}

#[pymethods]
impl Node {
    #[getter]
    fn url(&self) -> &str {
        self.node.url()
    }

    fn note_map(&self, version: u64) {
        self.client.note_map(version);
    }

    fn note_failure(&self) {
        self.client.note_failure(&self.node);
        // The endpoint may be another name of the same host.
        doubt_endpoint(&self.client);
    }
}
