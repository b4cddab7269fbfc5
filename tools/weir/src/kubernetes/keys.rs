//! Makes the keys of a new cluster. A template would make other ones each time that it is rendered.

use serde_json::json;

use super::api::SECRETS;
use super::{OUTPUT, Release};
use crate::error::ToolError;

impl Release {
    /// Keys that exist stay. No tool owns the Secret, so it outlasts the release, as the volumes do.
    pub(super) fn make_keys(&self) -> Result<(), ToolError> {
        let (name, random) = (&self.plan.keys_secret, || hex::encode(rand::random::<[u8; 32]>()));
        let secret = json!({ "metadata": { "name": name }, "stringData": { "join-secret": random(), "token.key": random() } });
        if !name.is_empty() && self.api.create(SECRETS, &secret)? {
            OUTPUT.note(&format!("the Secret {name} has the keys of the cluster"));
        }
        Ok(())
    }
}
