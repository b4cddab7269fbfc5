//! Readers that pause or read slowly, on every way by which a node sends: encrypted or not, relayed, from an origin,
//! out of an archive, and in a batch. The encrypted ways have tests of their own, because they also run in an emulated
//! machine, where the kernel encrypts and a cluster would take many minutes.

use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rustls::ClientConfig;

use super::make_bucket;
use super::world::{Authority, Client, Node};
use crate::nodes::{Answer, Cluster, ask, connect, content, head, until};

/// More than the sockets of two connections hold.
const BYTES: usize = 20 << 20;
/// Fits into the sockets, so the node has sent all of it before the client reads.
const FEW_BYTES: usize = 1 << 20;

/// A download whose request is sent.
struct Download {
    way: &'static str,
    stream: Box<dyn Read + Send>,
    got: Vec<u8>,
    bytes: usize,
}

impl Download {
    fn begin(
        way: &'static str,
        mut stream: impl Read + Write + Send + 'static,
        request: &str,
        bytes: usize,
    ) -> Self {
        stream.write_all(request.as_bytes()).unwrap();
        Self { way, stream: Box::new(stream), got: Vec::new(), bytes }
    }

    fn take(&mut self, bytes: u64) {
        // `reads_to_its_end` reports a broken connection.
        let _ = self.stream.by_ref().take(bytes).read_to_end(&mut self.got);
    }

    /// Reads the rest. The answer to a batch has the headers of its archive around the object.
    fn reads_to_its_end(mut self) -> bool {
        self.take(u64::MAX);
        let answer = Answer::parse(&self.got).unwrap();
        assert_eq!(answer.status, 200, "{}: {}", self.way, answer.text());
        let start = if self.way == "batch" { 512 } else { 0 };
        answer.body.get(start..start + self.bytes) == Some(&content(1, self.bytes))
    }
}

fn get(target: &str) -> String {
    head(&format!("GET {target}"), &[])
}

/// A node with TLS, and an object of each size.
struct Encrypted {
    node: Node,
    config: Arc<ClientConfig>,
}

impl Encrypted {
    fn start(dir: &Path, setting: &str) -> Self {
        let authority = Authority::new(dir);
        authority.sign("node", 2090);
        let (section, config) =
            (format!("{setting}\n{}", authority.section("node", "")), authority.any_client());
        let started = Self { node: Node::started(dir, &section, &config), config };
        let mut client = started.client();
        make_bucket(&mut client);
        for bytes in [BYTES, FEW_BYTES] {
            assert_eq!(client.ask(&format!("PUT /b/{bytes}"), &[], &content(1, bytes)).unwrap().status, 200);
        }
        started
    }

    fn client(&self) -> Client {
        Client::connect(self.node.port, &self.config).unwrap()
    }

    fn download(&self, way: &'static str, bytes: usize) -> Download {
        Download::begin(way, self.client().stream, &get(&format!("/b/{bytes}")), bytes)
    }
}

/// A cluster without TLS, in front of an origin.
struct Plain {
    cluster: Cluster,
    _origin: Cluster,
}

impl Plain {
    fn start(dir: &Path, setting: &str) -> Self {
        let [origin_dir, cluster_dir] = ["origin", "cluster"].map(|name| dir.join(name));
        [&origin_dir, &cluster_dir].iter().for_each(|dir| std::fs::create_dir(dir).unwrap());
        let origin = Cluster::start(&origin_dir, 1, 1, false);
        origin.create(0, "far");
        let keys = "access_key = 'key'\nsecret_key = 'the secret'";
        let endpoint = format!("endpoint = 'http://127.0.0.1:{}'", origin.nodes[1].port);
        let config = format!("{setting}\n[[origins]]\nprovider = 's3'\n{endpoint}\n{keys}\n");
        std::fs::write(cluster_dir.join("weir.toml"), config).unwrap();
        let cluster = Cluster::start(&cluster_dir, 1, 2, false);
        cluster.create(0, "b");
        let (large, owner) = (content(1, BYTES), cluster.owner("b", "a.tar"));
        for put in [
            origin.of(1, "PUT /far/large", &[], &large),
            cluster.of(0, "PUT /b/large", &[], &large),
            cluster.of(0, "PUT /b/cached", &[], &large),
            cluster.of(0, "PUT /b/few", &[], &content(1, FEW_BYTES)),
            cluster.of(owner, "PUT /v1/objects/b/a.tar?archpath=m&pid=gateway1&utm=1", &[], &large),
        ] {
            assert_eq!(put.status, 200, "{}", put.text());
        }
        // From the third read on, the node sends an object from the page cache.
        (0..2).for_each(|_| assert!(cluster.of(0, "GET /b/cached", &[], b"").is_whole()));
        Self { cluster, _origin: origin }
    }

    fn downloads(&self) -> Vec<Download> {
        let plain = |way, node: usize, request: &str, bytes| {
            Download::begin(way, connect(self.cluster.nodes[node].port).unwrap(), request, bytes)
        };
        let owner = |name| self.cluster.owner("b", name);
        let items = r#"{"in":[{"objname":"large"}],"strm":true}"#;
        let length = items.len();
        let batch = format!(
            "GET /v1/ml/moss/b HTTP/1.0\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{items}"
        );
        vec![
            plain("from the disk", owner("large"), &get("/b/large"), BYTES),
            plain("from the page cache", owner("cached"), &get("/b/cached"), BYTES),
            plain("relayed", 0, &get("/b/large"), BYTES),
            plain("cold", 0, &get("/far/large"), BYTES),
            plain("member", owner("a.tar"), &get("/v1/objects/b/a.tar?archpath=m"), BYTES),
            plain("batch", 3 - owner("large"), &batch, BYTES),
            plain("in the sockets", owner("few"), &get("/b/few"), FEW_BYTES),
            plain(
                "in the sockets, kept open",
                owner("few"),
                &get("/b/few").replace("close", "keep-alive"),
                FEW_BYTES,
            ),
        ]
    }
}

/// The ways whose download is cut off if the client reads in this manner at first.
fn cut_off(
    downloads: impl IntoIterator<Item = Download>,
    manner: impl Fn(&mut Download) + Sync,
) -> Vec<&'static str> {
    let read = |mut download: Download| {
        manner(&mut download);
        Some(download.way).filter(|_| !download.reads_to_its_end())
    };
    thread::scope(|scope| {
        let readers = Vec::from_iter(downloads.into_iter().map(|download| scope.spawn(|| read(download))));
        readers.into_iter().filter_map(|reader| reader.join().unwrap()).collect()
    })
}

fn connections(metrics: &Answer) -> usize {
    let text = metrics.text();
    text.lines()
        .find_map(|line| line.strip_prefix("weir_connections{shard=\"0\"} "))
        .unwrap()
        .parse()
        .unwrap()
}

fn is_night() -> bool {
    std::env::var_os("WEIR_NIGHT").is_some()
}

fn pause(download: &mut Download) {
    download.take(100_000);
    thread::sleep(Duration::from_secs(if is_night() { 610 } else { 3 }));
}

/// A setting whose limit is shorter than the time that `read_slowly` takes.
const SHORT_PAUSES: &str = "pause_seconds = 5";

fn read_slowly(download: &mut Download) {
    for _ in 0..70 {
        download.take(16 << 10);
        thread::sleep(Duration::from_millis(100));
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_plain_download_survives_a_pause() {
    let dir = tempfile::tempdir().unwrap();
    let world = Plain::start(dir.path(), "");
    // The node closes a connection that is kept open only after it was idle for more than a minute.
    let downloads =
        world.downloads().into_iter().filter(|download| is_night() || !download.way.ends_with("open"));
    assert_eq!(cut_off(downloads, pause), [""; 0]);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn an_encrypted_download_survives_a_pause() {
    let dir = tempfile::tempdir().unwrap();
    let world = Encrypted::start(dir.path(), "");
    let downloads = [world.download("from the disk", BYTES), world.download("in the sockets", FEW_BYTES)];
    assert_eq!(cut_off(downloads, pause), [""; 0]);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn the_setting_ends_a_long_pause_but_no_slow_plain_download() {
    let dir = tempfile::tempdir().unwrap();
    let world = Plain::start(dir.path(), SHORT_PAUSES);
    let large = world.downloads().into_iter().filter(|download| download.bytes == BYTES);
    assert_eq!(cut_off(large, read_slowly), [""; 0]);

    let port = world.cluster.nodes[0].port;
    let mut paused = Download::begin("relayed", connect(port).unwrap(), &get("/b/large"), BYTES);
    paused.take(100_000);
    until("only this request has a connection to the gateway", || {
        (connections(&ask(port, "GET /metrics", &[], b"")?) == 1).then_some(())
    });
    assert!(!paused.reads_to_its_end());
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn the_setting_ends_a_long_pause_but_no_slow_encrypted_download() {
    let dir = tempfile::tempdir().unwrap();
    let world = Encrypted::start(dir.path(), SHORT_PAUSES);
    assert_eq!(cut_off([world.download("slow", BYTES)], read_slowly), [""; 0]);

    let (mut paused, mut client) = (world.download("paused", BYTES), world.client());
    paused.take(100_000);
    until("only this request has a connection to the node", || {
        (connections(&client.ask("GET /metrics", &[], b"").unwrap()) == 1).then_some(())
    });
    assert!(!paused.reads_to_its_end());
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn more_paused_readers_than_buffers_delay_nobody_and_survive() {
    let dir = tempfile::tempdir().unwrap();
    let world = Encrypted::start(dir.path(), "buffers = 8");
    let mut paused = Vec::from_iter((0..9).map(|_| world.download("paused", BYTES)));
    paused.iter_mut().for_each(|download| download.take(100_000));
    // If the paused readers held all buffers, this download would need one of them to be cut off.
    assert!(world.download("beside them", BYTES).reads_to_its_end());
    assert_eq!(cut_off(paused, |_| {}), [""; 0]);
}
