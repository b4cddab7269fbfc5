//! The origins that are unreachable, fail or reject this node's credentials, for the operator's list of problems.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use http::StatusCode;
use parking_lot::Mutex;

use crate::OriginError;
use crate::endpoint::{Redirects, Site};

/// How long a failure counts without a further request. The origin may be back, and nobody would notice.
const COUNTS_FOR: Duration = Duration::from_secs(300);
/// Most origins that are remembered. Buckets may have endpoints of their own.
const ORIGINS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Problems {
    /// The origins that gave no answer to their last request.
    pub(crate) silent: Causes,
    /// The origins for which this node has no valid credentials.
    pub(crate) unauthenticated: Causes,
    /// The origins that returned a server error to their last request.
    pub(crate) failing: Causes,
    /// Whether an S3 origin has denied a request without credentials.
    pub(crate) denies_unsigned: std::sync::atomic::AtomicBool,
}

impl Problems {
    /// Notes a request without an answer.
    pub(crate) fn note_silence(&self, site: &Site, why: &str) {
        site.note_silence(why);
        self.silent.insert(site, why.to_owned());
    }

    pub(crate) fn note_answer(&self, site: &Site) {
        if site.note_answer() {
            self.silent.remove(site);
        }
    }

    /// Notes that the node's credentials were rejected, or that it could not get any.
    pub(crate) fn note_bad_credentials(&self, site: &Site, error: &OriginError) {
        self.unauthenticated.insert(site, error.to_string());
        site.set_unauthenticated(true);
    }

    /// Notes the status of a request with the node's credentials. Some statuses show that the origin accepts them.
    pub(crate) fn note_status(&self, site: &Site, status: StatusCode) {
        if matches!(status.as_u16(), 200..=299 | 304 | 404) && site.set_unauthenticated(false) {
            self.unauthenticated.remove(site);
        }
        match status.as_u16() {
            500 | 502..=599 => self.failing.insert(site, status.to_string()),
            _ => self.failing.remove(site),
        }
    }
}

/// The time and the cause of the last failure, by URL.
#[derive(Debug, Default)]
pub(crate) struct Causes(Mutex<BTreeMap<String, (Instant, String)>>);

impl Causes {
    /// A web server that a client has chosen is no problem of the operator.
    fn insert(&self, site: &Site, why: String) {
        if site.redirects != Redirects::OnlyPublic {
            self.insert_at(&site.url, why);
        }
    }

    fn remove(&self, site: &Site) {
        self.remove_at(&site.url);
    }

    pub(crate) fn insert_at(&self, origin: &str, why: String) {
        let mut all = self.0.lock();
        all.retain(|url, (at, _)| at.elapsed() < COUNTS_FOR && url != origin);
        if all.len() < ORIGINS_MAX {
            all.insert(origin.to_owned(), (Instant::now(), why));
        }
    }

    pub(crate) fn remove_at(&self, origin: &str) {
        self.0.lock().remove(origin);
    }

    /// The causes, by URL.
    pub(crate) fn now(&self) -> BTreeMap<String, String> {
        let all = self.0.lock();
        let recent = all.iter().filter(|(_, (at, _))| at.elapsed() < COUNTS_FOR);
        recent.map(|(url, (_, why))| (url.clone(), why.clone())).collect()
    }
}
