//! The facts of a request that conditions test. The node that talks to the client gathers them, and vouches for them.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use weir_http::{Head, query_pairs};

use crate::Arrival;

/// The header fields that count in both APIs. The AIS API ignores S3's fields, so they must satisfy no condition there.
const OF_BOTH_APIS: [&str; 2] = ["referer", "user-agent"];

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
    /// Never set. It keeps the form that earlier releases read.
    unused: bool,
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
        Self { peer, is_secure, now: arrival.now, is_s3, unused: false, texts }
    }

    /// The facts of an AIS request that starts a job. They include all that a later policy could test.
    pub fn for_job(head: &Head<'_>, arrival: &Arrival, is_secure: bool) -> Self {
        Self::of(head, arrival, (is_secure, false), &OF_BOTH_APIS.map(String::from))
    }

    /// The same facts at another time.
    pub(crate) fn at(self, now: u64) -> Self {
        Self { now, ..self }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.texts.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}
