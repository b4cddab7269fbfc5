//! The requests of a mount, by the AIS API. Each goes to the owner of its name if that node is within reach, and is
//! repeated at other nodes if it fails.

mod listing;
mod map;
mod names;
mod peer;
mod port;
mod read;
mod wire;
mod write;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::RwLock;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::ClientConfig;
use weir_ais::headers::names::ATIME;
use weir_ais::mount::{
    CONDITIONS_HEADER, ETAG_HEADER, LOG_HEADER, MODIFIED_HEADER, MOVED_HEADER, OPENED_HEADER, ORIGIN_HEADER,
};
use weir_files::{
    Backoff, Cluster as _, Errno, Failure, LogId, Outage, PageQuery, Result, Retry, Stored, Version,
};
use weir_http::Method;

use crate::counts::Counts;
use crate::staging::StagingDir;
use crate::{MountError, Settings, failure, host, process};
use map::Map;
use peer::{Answer, Body, Call, Peer};
pub(crate) use read::Handed;

/// The characters that a signature wants escaped in a query, and in a path.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PATH: &AsciiSet = &QUERY.remove(b'/');

/// The longest wait for a node that reads. A host without power closes no connection.
const READ_PATIENCE: Duration = Duration::from_secs(20);

/// The node that a request should go to.
#[derive(Clone, Copy)]
enum To<'p> {
    /// The owner of the object with this path.
    Owner(&'p str),
    /// The node on this host, and the owner if that fails.
    Here(&'p str),
    Gateway,
}

/// The tries of one request.
#[derive(Default)]
struct Tries {
    backoff: Backoff,
    /// Whether a try without a clear answer may have changed the object.
    may_have_effect: bool,
    /// Whether a failure ends the request at once.
    is_single: bool,
    /// The status of the refusal that has ended the request, or 0.
    status: u16,
    /// Whether that refusal says that the origin may have no conditional writes.
    lacks_conditions: bool,
    /// After a 410: the new key, percent-encoded, and the log index.
    moved: Option<(String, u64)>,
}

impl Tries {
    fn of(retry: Retry) -> Self {
        Self { is_single: retry == Retry::Never, ..Self::default() }
    }

    /// Waits for the next try. Fails if the time is up, or if the calling program has got a signal.
    fn pause(&mut self, outage: Outage, why: String) -> Result<()> {
        if process::is_interrupted(true) {
            return Err(self.end(Failure::new(Errno::EINTR, why)));
        }
        let Some(pause) = self.backoff.next(outage, host::now_ns()).filter(|_| !self.is_single) else {
            return Err(self.end(Failure::of_outage(outage, why)));
        };
        tracing::debug!("retrying a request: {why}");
        std::thread::sleep(pause);
        Ok(())
    }

    fn end(&self, failure: Failure) -> Failure {
        Failure { may_have_effect: self.may_have_effect, ..failure }
    }
}

/// The cluster, for one bucket and one caller.
pub(crate) struct Client {
    settings: Settings,
    staging: Arc<StagingDir>,
    tls: Option<Arc<ClientConfig>>,
    endpoint: Arc<Peer>,
    local: Option<Arc<Peer>>,
    map: RwLock<Arc<Map>>,
    /// Spreads the requests that any node can answer.
    turn: AtomicUsize,
    pub(crate) counts: Counts,
}

/// Makes sure that a mount with these settings can read. Returns what its user should know.
pub fn check(settings: &Settings) -> std::result::Result<Vec<String>, MountError> {
    let (client, failed) =
        (Client::new(settings.clone(), StagingDir::new(None), &[])?, |failure: Failure| {
            MountError(failure.why)
        });
    client.follow(client.report_to(&client.endpoint, &[]).map_err(failed)?);
    // The first key may be the directory's marker.
    let of_names = match client.list("", &PageQuery { after: String::new(), names: 2 }, 0, Retry::Never) {
        Ok(page) => {
            let is_empty = page.is_void();
            let may_be_mistyped = settings.staging.is_none() && !settings.prefix.is_empty() && client.lists_all("");
            (is_empty && may_be_mistyped).then(|| format!("the directory is empty: no object key begins with {:?}", settings.prefix))
        }
        // A user may have the right to read or write names, and none to list them.
        Err(failure) if failure.errno == Errno::EACCES => {
            Some("the key may not list this directory, so only its files and the directories that the key may list open, by their names".into())
        }
        Err(failure) if failure.outage.is_some() => Some(format!("listings fail at present, so files open only by their names: {}", failure.why)),
        Err(failure) => return Err(failed(failure)),
    };
    let unusable = client.local.as_ref().and_then(|local| client.probe(local).err());
    let of_node =
        unusable.map(|failure| format!("files are not passed through until that changes: {}", failure.why));
    Ok(of_names.into_iter().chain(of_node).collect())
}

impl Client {
    /// A client that knows the nodes of `map`, which [`Client::report`] has returned to an earlier worker.
    pub(crate) fn new(
        settings: Settings,
        staging: Arc<StagingDir>,
        map: &[u8],
    ) -> std::result::Result<Self, MountError> {
        let tls = settings.tls.as_deref().cloned().map(|mut tls| {
            tls.enable_secret_extraction = true;
            tls.alpn_protocols.clear();
            Arc::new(tls)
        });
        let endpoint = Peer::of_url(&settings.endpoint, tls.as_ref()).ok_or_else(|| {
            MountError(format!("endpoint {}: expected a URL without a path", settings.endpoint))
        })?;
        endpoint.is_up.store(true, Relaxed);
        let (local, (known, turn, counts)) =
            (settings.socket.clone().map(Peer::of_socket), Default::default());
        let client = Self { settings, staging, tls, endpoint, local, map: known, turn, counts };
        if let Ok(map) = serde_json::from_slice(map) {
            client.follow(map);
        }
        Ok(client)
    }

    /// The name of the object that a path of the mount stands for.
    pub(crate) fn name(&self, path: &str) -> String {
        [&self.settings.prefix, path].concat()
    }

    /// A request without a body. `more` are further parameters.
    fn call(&self, method: Method, path: String, more: &[(&str, &str)]) -> Call<'static> {
        let bucket = &self.settings.bucket;
        let namespace = (!bucket.namespace.is_global())
            .then(|| format!("@{}#{}", bucket.namespace.uuid, bucket.namespace.name));
        let mut pairs = vec![("provider", bucket.provider.as_str())];
        pairs.extend(namespace.as_deref().map(|namespace| ("namespace", namespace)).iter().chain(more));
        pairs.sort_unstable();
        let pair = |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, QUERY));
        let query = Vec::from_iter(pairs.iter().map(pair)).join("&");
        Call { method, path, query, fields: Vec::new(), body: Body::Bytes(&[]), patience: READ_PATIENCE }
    }

    /// The same, about an object.
    fn about(&self, method: Method, path: &str, more: &[(&str, &str)]) -> Call<'static> {
        let (bucket, name) = (&self.settings.bucket.name, self.name(path));
        self.call(method, format!("/v1/objects/{bucket}/{}", utf8_percent_encode(&name, PATH)), more)
    }

    /// Sends a request until a node gives a lasting answer. Fails unless that is a success.
    fn send(&self, to: To<'_>, call: &Call<'_>, tries: &mut Tries) -> Result<Answer> {
        let mut is_renewed = false;
        (tries.status, tries.lacks_conditions) = (0, false);
        loop {
            let peer = self.choose(to, tries.backoff.failures);
            let mut answer = match peer.ask(call, &*self.settings.credential, &mut tries.may_have_effect) {
                Ok(answer) if answer.status < 300 => return Ok(answer),
                Ok(answer) => answer,
                Err(error) => {
                    tries.pause(Outage::Cluster, format!("no response from {}: {error}", peer.name))?;
                    continue;
                }
            };
            match answer.status {
                408 | 429 | 502..=504 => {
                    tries.may_have_effect |= answer.status != 429;
                    let outage =
                        if answer.field(ORIGIN_HEADER).is_some() { Outage::Origin } else { Outage::Cluster };
                    tries.pause(outage, answer.reason())?;
                }
                423 => tries.pause(Outage::Rename, answer.reason())?,
                401 | 403 if !std::mem::replace(&mut is_renewed, true) => {
                    drop(answer.reason());
                    self.settings.credential.renew();
                }
                status => {
                    let index = answer.field(OPENED_HEADER).and_then(|index| index.parse().ok());
                    tries.lacks_conditions = answer.field(CONDITIONS_HEADER).is_some();
                    tries.moved = answer.field(MOVED_HEADER).map(str::to_owned).zip(index);
                    (tries.status, tries.may_have_effect) = (status, tries.may_have_effect || status == 500);
                    return Err(tries.end(failure::of_status(status, answer.reason())));
                }
            }
        }
    }

    /// Like [`Client::send`], and receives the whole body.
    fn fetch(&self, to: To<'_>, call: &Call<'_>, tries: &mut Tries) -> Result<Vec<u8>> {
        loop {
            match self.send(to, call, tries)?.bytes() {
                Ok(bytes) => return Ok(bytes),
                Err(error) => tries.pause(Outage::Cluster, format!("a response broke off: {error}"))?,
            }
        }
    }

    /// The version that an answer about an object of `size` bytes shows.
    fn version(&self, answer: &Answer, size: u64) -> Stored {
        let time = |name| answer.field(name).and_then(|ns| ns.parse().ok());
        let etag = answer.field(ETAG_HEADER).or(answer.field("ETag")).unwrap_or_default();
        let version = match self.is_remote() {
            true => Version::of_origin(size, time(MODIFIED_HEADER).unwrap_or(0), etag),
            false => Version::of_cluster(size, time(MODIFIED_HEADER).or(time(ATIME)).unwrap_or(0)),
        };
        Stored {
            version,
            etag: etag.trim_matches('"').to_owned(),
            log: answer.field(LOG_HEADER).and_then(LogId::parse),
        }
    }
}
