//! Reads the settings of a bucket or of an object, such as its lifecycle rules or its retention.

use serde_json::Value;
use weir_types::ObjectName;
use weir_xml::Element;

use super::client::{Ask, Client};
use crate::rest::About;
use crate::{OriginError, RemoteBucket};

/// The settings that say what happens to objects: the name in the query, and the root element of the document. Others
/// name roles, networks and queues of the origin's owner, which the node's clients need not learn.
const SETTINGS: [(&str, &str); 14] = [
    // This one is JSON, with a member of this name. Only a bucket's administrators may ask for it.
    ("policy", "Statement"),
    ("policyStatus", "PolicyStatus"),
    ("accelerate", "AccelerateConfiguration"),
    ("requestPayment", "RequestPaymentConfiguration"),
    ("acl", "AccessControlPolicy"),
    ("cors", "CORSConfiguration"),
    ("publicAccessBlock", "PublicAccessBlockConfiguration"),
    ("versioning", "VersioningConfiguration"),
    ("lifecycle", "LifecycleConfiguration"),
    ("tagging", "Tagging"),
    ("object-lock", "ObjectLockConfiguration"),
    ("encryption", "ServerSideEncryptionConfiguration"),
    ("retention", "Retention"),
    ("legal-hold", "LegalHold"),
];

impl Client {
    /// The origin's document, unchanged. `None` if the origin says that the setting is not set.
    pub(crate) async fn setting(
        &self,
        bucket: &RemoteBucket,
        object: Option<&ObjectName>,
        name: &str,
    ) -> Result<Option<Vec<u8>>, OriginError> {
        let endpoint = self.route(bucket, object.map_or("", ObjectName::as_str)).await?;
        let key = object.map_or("", ObjectName::as_str);
        let about = About::object(&endpoint, bucket, key);
        let Some((_, root)) = SETTINGS.iter().find(|(known, _)| *known == name) else {
            let why = format!("this node does not pass on the setting {name:?}; use the origin's own tools");
            return Err(about.unsupported(&why));
        };
        let query = Vec::from_iter([(name, "")].into_iter().chain(bucket.version_query()));
        let ask = Ask { key, ..Ask::of_bucket(&bucket.name, &query) };
        let response = match self.note(bucket, self.ask(&endpoint, about, &ask).await) {
            Err(OriginError::Denied { status: 404, .. }) => return Ok(None),
            response => response?,
        };
        let document =
            self.read(response.into_body()).await.map_err(|got| about.protocol("a whole response", got))?;
        // A server that ignores the query sends a listing or the object, and the caller may have no right to them.
        let is_setting = match name {
            "policy" => serde_json::from_slice(&document).is_ok_and(|json: Value| json.get(root).is_some()),
            _ => Element::parse(&document).is_ok_and(|element| element.name == *root),
        };
        match is_setting {
            true => Ok(Some(document)),
            false => {
                Err(about.unsupported(&format!("its response about the setting {name:?} is no <{root}>")))
            }
        }
    }
}
