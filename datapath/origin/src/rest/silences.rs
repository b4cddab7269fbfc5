//! The origins that gave no answer to their last request, for the operator's list of problems.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::endpoint::{Redirects, Site};

/// How long a failure counts without a further request. The origin may be back, and nobody would notice.
const COUNTS_FOR: Duration = Duration::from_secs(300);
/// Most origins that are remembered. Buckets may have endpoints of their own.
const ORIGINS_MAX: usize = 64;

/// The time and the cause of the last failure, by URL.
#[derive(Debug, Default)]
pub(crate) struct Silences(Mutex<BTreeMap<String, (Instant, String)>>);

impl Silences {
    /// Notes a request without an answer. A web server that a client has chosen is no problem of the operator.
    pub(crate) fn note_silence(&self, site: &Site, why: &str) {
        site.note_silence(why);
        let mut silent = self.0.lock();
        silent.retain(|url, (at, _)| at.elapsed() < COUNTS_FOR && *url != site.url);
        if site.redirects != Redirects::OnlyPublic && silent.len() < ORIGINS_MAX {
            silent.insert(site.url.clone(), (Instant::now(), why.to_owned()));
        }
    }

    pub(crate) fn note_answer(&self, site: &Site) {
        if site.note_answer() {
            self.0.lock().remove(&site.url);
        }
    }

    /// The causes, by URL.
    pub(crate) fn now(&self) -> BTreeMap<String, String> {
        let silent = self.0.lock();
        let recent = silent.iter().filter(|(_, (at, _))| at.elapsed() < COUNTS_FOR);
        recent.map(|(url, (_, why))| (url.clone(), why.clone())).collect()
    }
}
