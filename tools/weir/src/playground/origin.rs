//! The origin of the sample: a second node in this process, on a free port of loopback, with a key made for this run.

use std::fs;
use std::io::Cursor;
use std::net::TcpListener;
use std::path::Path;
use std::time::SystemTime;

use rand::Rng;
use rand::distr::Alphanumeric;
use serde_json::json;
use weir_auth::{Secret, issue_token};
use weir_client::Client;
use weir_node::{AccessKey, AuthConfig, NodeConfig, NodeError};
use weir_types::{Access, Bucket, BucketName, Provider};

use super::{make, sample};
use crate::commands::{parallel, transfer};
use crate::error::ToolError;
use crate::node::Running;
use crate::progress::Progress;
use crate::uri::ObjectUri;

/// The directory of its node, below that of the playground.
pub(super) const DIR: &str = "origin-node";
/// Another process may take a free port before the node does. Then the next one is tried, up to this many times.
const TRIES: usize = 8;
/// Number of the origin's I/O buffers. Few are enough, because only the playground reads from it.
const BUFFERS: usize = 32;
/// Objects stored at once.
const JOBS: usize = 4;
/// Seconds that the token for storing the sample is valid.
const TOKEN_SECONDS: u64 = 600;

/// The running origin. It stops when this is dropped.
pub(super) struct Origin {
    node: Option<Running>,
    pub(super) url: String,
    pub(super) key: AccessKey,
}

impl Origin {
    /// Starts the node. Its first start stores the sample.
    pub(super) fn start(dir: &Path) -> Result<Self, ToolError> {
        let home = dir.join(DIR);
        let key = AccessKey { id: random(20), secret: random(40) };
        let node = start(&home, &key)?;
        let url = node.endpoints().pop().unwrap_or_default();
        let origin = Self { node: Some(node), url, key };
        let filled = home.join("filled");
        if !filled.exists() {
            let client = Client::new(&origin.url, Some(token(&home.join("node"))?))?;
            store_sample(&client)?;
            fs::write(&filled, "").map_err(ToolError::file(&filled))?;
        }
        Ok(origin)
    }
}

impl Drop for Origin {
    fn drop(&mut self) {
        self.node.take().into_iter().for_each(Running::stop);
    }
}

fn start(home: &Path, key: &AccessKey) -> Result<Running, ToolError> {
    let (state, disk) = (home.join("node"), home.join("mp1"));
    make(&state)?;
    make(&disk)?;
    let mut tries = 0;
    loop {
        tries += 1;
        let free = TcpListener::bind(("127.0.0.1", 0)).and_then(|socket| socket.local_addr());
        let config = NodeConfig {
            dir: state.clone(),
            listen: free.map_err(|e| ToolError::Node(format!("a port for the sample's origin: {e}")))?,
            mountpaths: vec![disk.clone()],
            shards: 1,
            buffers: BUFFERS,
            pin: false,
            drain_seconds: 0,
            auth: AuthConfig { access_keys: vec![key.clone()], ..AuthConfig::default() },
            ..NodeConfig::default()
        };
        match Running::start(config) {
            Err(NodeError::Locked { choose: "--port", .. }) if tries < TRIES => {}
            started => return started.map_err(|e| ToolError::Node(format!("the sample's origin: {e}"))),
        }
    }
}

/// A token that the node with this state directory accepts.
fn token(state: &Path) -> Result<String, ToolError> {
    let path = state.join("token.key");
    let key = fs::read(&path).map_err(ToolError::file(&path))?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |d| d.as_secs());
    issue_token(&Secret::new(key.trim_ascii()), "playground", Access::ALL, TOKEN_SECONDS, now)
        .map_err(|e| ToolError::Node(e.to_string()))
}

/// Creates a bucket of the origin. A start that was interrupted may have created it before.
fn bucket(client: &Client, name: &str) -> Result<Bucket, ToolError> {
    let name = BucketName::new(name).map_err(|e| ToolError::Node(e.to_string()))?;
    let bucket = Bucket::global(Provider::Ais, name);
    if !client.buckets(Some(Provider::Ais))?.contains(&bucket) {
        client.create_bucket(&bucket, &json!({ "ec": { "parity_slices": 0 } }))?;
    }
    Ok(bucket)
}

fn store_sample(client: &Client) -> Result<(), ToolError> {
    let bucket = bucket(client, sample::BUCKET)?;
    let progress = Progress::start("sample", 0, false);
    let stored = parallel::run(JOBS, (0..sample::SHARDS).map(Ok), |n| {
        let uri = ObjectUri::new(&bucket, &sample::name(n)).map_err(ToolError::Node)?;
        let content = sample::content(n);
        let open = || Ok(Box::new(Cursor::new(content.clone())) as _);
        transfer::put(client, &uri, &[], &open, Some(sample::SHARD_BYTES), &progress)
    });
    stored.map(drop)
}

fn random(len: usize) -> String {
    rand::rng().sample_iter(Alphanumeric).take(len).map(char::from).collect()
}

#[cfg(test)]
mod tests {
    use futures_executor::block_on;
    use weir_origin::{
        Credentials, ListQuery, OriginConfig, OriginError, Origins, OriginsConfig, RemoteBucket,
    };
    use weir_types::ObjectName;

    use super::*;

    /// Asks the origin as the playground's node does.
    fn client(origin: &Origin, credentials: Credentials) -> Origins {
        let config = OriginConfig { credentials, ..OriginConfig::s3(origin.url.clone()) };
        Origins::start(OriginsConfig { origins: vec![config], ..OriginsConfig::default() }).unwrap()
    }

    #[test]
    fn the_sample_needs_the_key() {
        let dir = tempfile::tempdir().unwrap();
        let origin = Origin::start(dir.path()).unwrap();
        let bucket =
            |name: &str| RemoteBucket::of(&Bucket::global(Provider::Aws, BucketName::new(name).unwrap()));
        let key = || Credentials::key(&*origin.key.id, &*origin.key.secret);
        let known = client(&origin, key());
        let page = |name: &str| {
            let query = ListQuery { limit: 100, ..ListQuery::default() };
            block_on(known.handle().list_page(&bucket(name), query)).unwrap().entries
        };
        assert_eq!(page(sample::BUCKET).len() as u64, sample::SHARDS);
        let name = ObjectName::new(sample::name(0)).unwrap();
        // Clients tell versions apart by the ETag, so listings and HEAD must agree.
        let head = block_on(known.handle().head(&bucket(sample::BUCKET), &name)).unwrap();
        assert!(head.etag.is_some() && head.size == sample::SHARD_BYTES);
        assert_eq!(page(sample::BUCKET)[0].etag, head.etag);
        let stranger = client(&origin, Credentials::Anonymous);
        let refused = block_on(stranger.handle().head(&bucket(sample::BUCKET), &name));
        assert!(matches!(refused, Err(OriginError::Denied { .. })), "{refused:?}");
    }
}
