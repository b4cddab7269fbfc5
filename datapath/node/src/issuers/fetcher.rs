//! Keeps the keys of one issuer up to date. Each issuer has its own thread, so one that hangs delays no other.

use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use weir_auth::{Fetches, TokenIssuers};
use weir_types::limits;

use super::client::Client;
use super::pod;
use crate::certificates;

/// How often the thread checks whether a fetch is due, or the node stops.
const TICK: Duration = Duration::from_secs(1);

/// The place of an issuer's keys.
pub(super) enum Source {
    Discovered,
    Url(String),
    File(PathBuf),
    /// The API server of the node's pod.
    Kubernetes,
}

pub(super) struct Fetcher {
    pub(super) client: Client,
    pub(super) source: Source,
    pub(super) keys: TokenIssuers,
    /// The issuer's position in [`TokenIssuers::names`].
    pub(super) number: usize,
}

impl Fetcher {
    /// Fetches until the sender of `stop` is dropped. The caller has made the first fetch.
    pub(super) fn run(&self, stop: &Receiver<()>) {
        let (mut fetched, mut answered) = (Instant::now(), Instant::now());
        let pause = Duration::from_secs(limits::ISSUER_WISH_SECONDS);
        while stop.recv_timeout(pause.saturating_sub(fetched.elapsed())) == Err(RecvTimeoutError::Timeout) {
            let has_failed = self.fetches().error().is_some();
            let interval =
                if has_failed { limits::ISSUER_RETRY_SECONDS } else { limits::ISSUER_FETCH_SECONDS };
            if !self.fetches().wait_for_request(TICK) && fetched.elapsed().as_secs() < interval {
                continue;
            }
            fetched = Instant::now();
            if self.fetch() {
                answered = fetched;
            } else if answered.elapsed().as_secs() >= limits::ISSUER_KEYS_SECONDS {
                tracing::error!("tokens of {} are refused until it responds", self.client.issuer);
                self.keys.forget_keys(&self.client.issuer);
                answered = fetched;
            }
        }
    }

    /// Returns whether the fetch succeeded.
    pub(super) fn fetch(&self) -> bool {
        let (issuer, before) = (&self.client.issuer, self.fetches().error());
        self.fetches().run(|| {
            self.keys.replace_keys(issuer, &self.document()?).map(drop).map_err(|error| error.to_string())
        });
        let error = self.fetches().error();
        match &error {
            _ if error == before => {}
            Some(error) => tracing::warn!("the public keys of {issuer} cannot be fetched: {error}"),
            None => tracing::info!("fetched the public keys of {issuer}"),
        }
        error.is_none()
    }

    fn fetches(&self) -> &Fetches {
        &self.keys.fetches()[self.number]
    }

    fn document(&self) -> Result<Vec<u8>, String> {
        match &self.source {
            Source::Discovered => self.client.get(&self.client.discover()?.jwks_uri, None),
            Source::Url(url) => self.client.get(url, None),
            Source::File(path) => certificates::read(path).map_err(|error| error.to_string()),
            Source::Kubernetes => self.client.get(&pod::keys_url()?, Some(pod::token()?)),
        }
    }
}
