//! The facts of a request that conditions test. The node that talks to the client gathers them, and vouches for them.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use weir_http::{Head, query_pairs};
use weir_types::policy::Key;

use crate::Arrival;

/// The field with the tags of a write.
const TAGS: &str = "x-amz-tagging";

/// The header fields that count in both APIs. The AIS API ignores S3's fields, so they must satisfy no condition there.
const OF_BOTH_APIS: [&str; 2] = ["referer", "user-agent"];

/// The header fields that each request of an upload has for itself.
const OF_EACH_STEP: [&str; 2] = ["x-amz-copy-source", "x-amz-content-sha256"];

/// The query parameters that conditions can test.
const PARAMETERS: [&str; 3] = ["delimiter", "max-keys", "versionId"];

/// The facts of one request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Facts {
    pub(super) peer: IpAddr,
    pub(super) is_secure: bool,
    /// Seconds since 1970.
    pub(super) now: u64,
    pub(super) is_s3: bool,
    /// Whether the attributes of the write are judged in another step: at the start of an upload, or with the body.
    has_attributes_elsewhere: bool,
    /// Header fields and query parameters.
    texts: Vec<(String, String)>,
}

impl Facts {
    /// The facts of a client's request. Of its header fields and query parameters, they have those in `tested`.
    pub fn of<'t>(
        head: &Head<'_>,
        arrival: &Arrival,
        (is_secure, is_s3): (bool, bool),
        tested: impl IntoIterator<Item = &'t String>,
    ) -> Self {
        let text = |name: &String| {
            let value = match name.as_str() {
                name if !is_s3 && !OF_BOTH_APIS.contains(&name) => return None,
                name if PARAMETERS.contains(&name) => {
                    query_pairs(head.query).flatten().find(|(n, _)| n == name)?.1
                }
                // The same source has many spellings, and a denial must hold for each.
                name @ "x-amz-copy-source" => weir_http::percent_decode(head.header(name)?)
                    .ok()?
                    .trim_start_matches('/')
                    .to_owned()
                    .into(),
                name => head.header(name)?.into(),
            };
            Some((name.clone(), value.into_owned()))
        };
        let (peer, texts) = (arrival.peer.to_canonical(), tested.into_iter().filter_map(text).collect());
        Self { peer, is_secure, now: arrival.now, is_s3, has_attributes_elsewhere: false, texts }
    }

    /// Sets the tags that the request gives its object, form-encoded. `None` says that its attributes are judged in
    /// another step.
    pub(crate) fn set_tags(&mut self, tags: Option<String>) {
        self.has_attributes_elsewhere = tags.is_none();
        self.texts.retain(|(name, _)| name != TAGS);
        self.texts.extend(tags.map(|tags| (TAGS.to_owned(), tags)));
    }

    pub(super) fn is_judged_elsewhere(&self, key: &Key) -> bool {
        self.has_attributes_elsewhere
            && match key {
                Key::RequestTag(_) | Key::RequestTagKeys => true,
                Key::S3Field(name) => !OF_EACH_STEP.contains(&name.as_str()),
                _ => false,
            }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.texts.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn tags(&self) -> &str {
        self.text(TAGS).unwrap_or_default()
    }
}
