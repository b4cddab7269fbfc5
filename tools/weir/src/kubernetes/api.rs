//! The few requests to the API server of Kubernetes that the jobs need, with the service account of their pod.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use weir_client::{Body, Client, Method, Request};

use crate::commands::env;
use crate::error::ToolError;

/// The files of the pod's service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// A kind of object: the beginning of its path, and its name in the plural.
#[derive(Clone, Copy)]
pub(super) struct Kind(&'static str, &'static str);

pub(super) const PODS: Kind = Kind("api/v1", "pods");
pub(super) const CLAIMS: Kind = Kind("api/v1", "persistentvolumeclaims");
pub(super) const SECRETS: Kind = Kind("api/v1", "secrets");
pub(super) const CONFIG_MAPS: Kind = Kind("api/v1", "configmaps");
pub(super) const STATEFUL_SETS: Kind = Kind("apis/apps/v1", "statefulsets");

/// The API server, for the namespace of this pod.
pub(super) struct Api {
    endpoint: String,
    pub(super) namespace: String,
}

/// A text of an object's metadata, such as its name.
pub(super) fn meta<'v>(object: &'v Value, field: &str) -> &'v str {
    object["metadata"][field].as_str().unwrap_or_default()
}

/// One value of a Secret.
pub(super) fn secret_text(secret: &Value, key: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(secret["data"][key].as_str()?).ok()?).ok()
}

/// A past time as Kubernetes writes it: in UTC and whole seconds, so that texts sort like times.
pub(super) fn ago(age: Duration) -> String {
    weir_ais::rfc3339(UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(age).as_secs() * 1_000_000_000)
}

/// Whether a time is set, and more than `age` ago.
pub(super) fn is_older(time: &str, age: Duration) -> bool {
    !time.is_empty() && time < ago(age).as_str()
}

fn account_file(name: &str) -> Result<String, ToolError> {
    let path = Path::new(ACCOUNT).join(name);
    std::fs::read_to_string(&path).map(|text| text.trim().to_owned()).map_err(ToolError::file(path))
}

impl Api {
    pub(super) fn of_pod() -> Result<Self, ToolError> {
        let address = env(&["KUBERNETES_SERVICE_HOST"]).zip(env(&["KUBERNETES_SERVICE_PORT"]));
        let (host, port) =
            address.ok_or_else(|| ToolError::Usage("expected to run in a pod of the Helm chart".into()))?;
        Ok(Self {
            endpoint: format!("https://{}:{port}", super::pods::in_url(&host)),
            namespace: account_file("namespace")?,
        })
    }

    /// The kubelet replaces the token every hour, so each request reads it.
    fn send(&self, request: &Request<'_>) -> Result<Value, ToolError> {
        let (token, authority) = (account_file("token")?, Path::new(ACCOUNT).join("ca.crt"));
        Ok(Client::trusting(&self.endpoint, token, &authority)?.json(request)?)
    }

    fn path(&self, Kind(group, plural): Kind) -> String {
        format!("/{group}/namespaces/{}/{plural}", self.namespace)
    }

    /// A host, which Kubernetes calls a node.
    pub(super) fn host(&self, name: &str) -> Result<Value, ToolError> {
        self.send(&Request::new(Method::Get, format!("/api/v1/nodes/{name}")))
    }

    /// `None` if there is no such object.
    pub(super) fn get(&self, kind: Kind, name: &str) -> Result<Option<Value>, ToolError> {
        match self.send(&Request::new(Method::Get, format!("{}/{name}", self.path(kind)))) {
            Err(error) if error.is_absence() => Ok(None),
            found => found.map(Some),
        }
    }

    /// The objects that have these labels. Labels need no escapes.
    pub(super) fn list(&self, kind: Kind, labels: &str) -> Result<Vec<Value>, ToolError> {
        let target = format!("{}?labelSelector={}", self.path(kind), labels.replace('=', "%3D"));
        let mut list = self.send(&Request::new(Method::Get, target))?;
        Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
    }

    /// Returns `false`, and changes nothing, if the object exists.
    pub(super) fn create(&self, kind: Kind, object: &Value) -> Result<bool, ToolError> {
        match self.send(&Request::new(Method::Post, self.path(kind)).json(object)) {
            Err(ToolError::Refused { status: 409, .. }) => Ok(false),
            made => made.map(|_| true),
        }
    }

    /// Changes the fields that `patch` names. `null` removes a field.
    pub(super) fn patch(&self, kind: Kind, name: &str, patch: &Value) -> Result<(), ToolError> {
        let request = Request::new(Method::Patch, format!("{}/{name}", self.path(kind)))
            .header("content-type", "application/merge-patch+json")
            .body(Body::Bytes(patch.to_string().into_bytes().into()));
        self.send(&request).map(drop)
    }

    /// Patches the object, or creates it.
    pub(super) fn put(&self, kind: Kind, object: &Value) -> Result<(), ToolError> {
        match self.patch(kind, meta(object, "name"), object) {
            Err(error) if error.is_absence() => self.create(kind, object).map(drop),
            done => done,
        }
    }

    /// Deletes exactly this object, and no later one of its name. The pods of a StatefulSet stay.
    pub(super) fn delete(&self, kind: Kind, object: &Value) -> Result<(), ToolError> {
        let policy = if kind.1 == STATEFUL_SETS.1 { "Orphan" } else { "Background" };
        self.delete_with(kind, object, json!({ "propagationPolicy": policy }))
    }

    /// Deletes a pod without waiting for its host.
    pub(super) fn force_out(&self, pod: &Value) -> Result<(), ToolError> {
        self.delete_with(PODS, pod, json!({ "gracePeriodSeconds": 0 }))
    }

    fn delete_with(&self, kind: Kind, object: &Value, mut options: Value) -> Result<(), ToolError> {
        options["preconditions"] = json!({ "uid": meta(object, "uid") });
        let target = format!("{}/{}", self.path(kind), meta(object, "name"));
        match self.send(&Request::new(Method::Delete, target).json(&options)) {
            Ok(_) | Err(ToolError::Refused { status: 404 | 409, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
