//! The calls of the mount protocol. `weir_client` routes and retries their requests.

mod listing;
mod names;
mod port;
mod read;
mod report;
mod stall;
mod write;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::RwLock;
use weir_ais::headers::names::ATIME;
use weir_ais::mount::{
    CREATED_HEADER, DIR_MAP_HEADER, DIR_TIME_HEADER, ETAG_HEADER, FORMER_ETAGS_HEADER, LOG_HEADER,
    MODIFIED_HEADER, MountMap, OPENED_HEADER, PROTOCOL,
};
use weir_client::{Error, Headers, Method, Node, Options, Request, Response, Routing, Tries};
use weir_files::{Cluster as _, DirStamp, Errno, Failure, LogId, PageQuery, Result, Retry, Stored, Version};

use crate::counts::Counts;
use crate::staging::StagingDir;
use crate::{MountError, Settings, failure, process};
pub(crate) use read::Handed;

/// The cluster, for one bucket and one caller.
pub(crate) struct Client {
    settings: Settings,
    staging: Arc<StagingDir>,
    cluster: weir_client::Client,
    /// The node on this host.
    local: Option<Node>,
    /// The response to the last report.
    told: RwLock<MountMap>,
    /// Whether the origin [seems to hang](stall).
    is_stalled: AtomicBool,
    pub(crate) counts: Counts,
}

/// Makes sure that a mount with these settings can read. Returns what its user should know.
pub fn check(settings: &Settings) -> std::result::Result<Vec<String>, MountError> {
    let (client, failed) =
        (Client::new(settings.clone(), StagingDir::new(None), &[])?, |failure: Failure| {
            MountError(failure.why)
        });
    let told = client.report_to(&client.gateway().map_err(failed)?, &[]).map_err(failed)?;
    if told.protocol < PROTOCOL {
        return Err(MountError(format!(
            "the cluster offers mount protocol {}, and this mount needs {PROTOCOL}: upgrade the cluster, and run `weir cluster finalize`",
            told.protocol
        )));
    }
    client.follow(told);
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
        let endpoint = &settings.profile.endpoint;
        if endpoint.matches('/').count() > 2 {
            return Err(MountError(format!("endpoint {endpoint}: expected a URL without a path")));
        }
        let options = Options { routing: Routing::MapWithoutWaiting, ..Options::direct() };
        let cluster =
            weir_client::Client::of(settings.profile.clone(), options).cancelled_by(process::is_interrupted);
        let local =
            settings.socket.clone().map(|path| Node::of_socket(path, weir_ring::sys::receive_with_file));
        let (told, is_stalled, counts) = Default::default();
        let client = Self { settings, staging, cluster, local, told, is_stalled, counts };
        client.follow(serde_json::from_slice(map).unwrap_or_default());
        Ok(client)
    }

    /// The name of the object that a path of the mount stands for.
    pub(crate) fn name(&self, path: &str) -> String {
        path.strip_prefix(weir_files::path::OUTSIDE)
            .map_or_else(|| [&self.settings.prefix, path].concat(), str::to_owned)
    }

    /// A request about an object. Conditions, tokens and [`Failure::may_have_effect`] make the retry of a change safe.
    fn about(&self, method: Method, path: &str) -> Request<'_> {
        Request::object(method, &self.settings.bucket, self.name(path)).idempotent()
    }

    fn send(&self, request: &Request<'_>, tries: &mut Tries) -> Result<Response> {
        self.cluster.send_with(request, tries).map_err(|error| failure_after(tries, error))
    }

    /// The whole body of the response.
    fn fetch(&self, request: &Request<'_>, tries: &mut Tries) -> Result<Vec<u8>> {
        self.cluster
            .receive_with(request, tries, Response::bytes)
            .map_err(|error| failure_after(tries, error))
    }

    /// The version that a response about an object of `size` bytes shows.
    fn version(&self, headers: &Headers, size: u64) -> Stored {
        let time = |name| headers.parsed(name);
        let etag = headers.get(ETAG_HEADER).or_else(|| headers.get("ETag")).unwrap_or_default();
        let version = match self.is_remote() {
            true => Version::of_origin(size, time(MODIFIED_HEADER).unwrap_or(0), etag),
            false => Version::of_cluster(size, time(MODIFIED_HEADER).or(time(ATIME)).unwrap_or(0)),
        };
        Stored {
            version,
            etag: etag.trim_matches('"').to_owned(),
            log: headers.get(LOG_HEADER).and_then(LogId::parse),
            created_ns: time(CREATED_HEADER),
            former_etags: headers
                .get(FORMER_ETAGS_HEADER)
                .unwrap_or_default()
                .split_terminator(',')
                .map(str::to_owned)
                .collect(),
        }
    }
}

fn dir_stamp(headers: &Headers) -> Option<DirStamp> {
    let [index, time_ns, map_version] =
        [OPENED_HEADER, DIR_TIME_HEADER, DIR_MAP_HEADER].map(|name| headers.parsed(name));
    Some(DirStamp { index: index?, time_ns: time_ns?, map_version: map_version? })
}

fn tries_of(retry: Retry) -> Tries {
    if retry == Retry::Never { Tries::single() } else { Tries::default() }
}

fn failure_after(tries: &Tries, error: Error) -> Failure {
    Failure { may_have_effect: tries.may_have_effect, ..failure::of_request(error) }
}
