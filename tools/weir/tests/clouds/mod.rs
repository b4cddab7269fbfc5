//! Remote buckets of other kinds than S3, through a node: the AIS API, the S3 API, and `weir`. Their origins are
//! servers of this process.

mod accounts;
mod attached;
mod hdfs;
mod hub;
mod lake;
mod ranges;
mod uploads;
mod web;
mod write_back;

use std::process::Output;

use uploads::Upload;

use crate::blobs::Blobs;
use crate::google::Google;
use crate::nodes::{Answer, Process, ask, content, free_ports, weir_at, weir_command};
use crate::server::Server;

/// One node with these `[[origins]]`.
struct World {
    port: u16,
    _node: Process,
    dir: tempfile::TempDir,
}

impl World {
    fn start(origins: &str) -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(1));
        let mountpath = dir.path().join("mp1");
        std::fs::create_dir(&mountpath).unwrap();
        let config = dir.path().join("weir.toml");
        let text = format!(
            "dir = {:?}\nmountpaths = [{mountpath:?}]\nlisten = \"127.0.0.1:{port}\"\nshards = 2\npin = false\n{origins}",
            dir.path().join("node")
        );
        std::fs::write(&config, text).unwrap();
        let mut command = weir_command();
        command.args(["serve", "--log", "error", "--config"]).arg(config);
        // No credential of this host may count.
        command.env("HOME", dir.path());
        Self { port, _node: Process::spawn(&mut command).ready(port), dir }
    }

    /// A node in front of one cloud, without credentials.
    fn anonymous(provider: &str, server: &Server) -> Self {
        let url = server.url();
        Self::start(&format!(
            "[[origins]]\nprovider = '{provider}'\nendpoint = '{url}'\ncredentials = 'anonymous'"
        ))
    }

    fn ask(&self, line: &str, fields: &[&str], body: &[u8]) -> Answer {
        ask(self.port, line, fields, body).unwrap()
    }

    /// The names that `weir ls` prints.
    fn names(&self, arguments: &[&str]) -> Vec<String> {
        let listed = self.weir(&[&["ls"], arguments].concat());
        // A line has a size, its unit, and the name. For a remote object, `origin` or `here` precedes the name.
        let name = |line: &str| {
            let rest = line.split_once("B ")?.1.trim_start();
            Some(rest.trim_start_matches("origin ").trim_start_matches("here ").trim().to_owned())
        };
        listed.lines().filter_map(name).collect()
    }

    /// Runs `weir` with these arguments, and returns its output.
    fn weir(&self, arguments: &[&str]) -> String {
        let done = self.run(arguments);
        assert!(done.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    }

    /// Runs `weir` with arguments that must fail, and returns its complaint.
    fn refused(&self, arguments: &[&str]) -> String {
        let done = self.run(arguments);
        assert!(!done.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&done.stdout));
        String::from_utf8(done.stderr).unwrap()
    }

    fn run(&self, arguments: &[&str]) -> Output {
        weir_at(self.port).args(arguments).current_dir(self.dir.path()).output().unwrap()
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn google_cloud_storage_behind_a_node() {
    let google = Google::start();
    let large = content(1, (2 << 20) + 9);
    google.put("data", "dir/large", &large);
    let generation = google.put("data", "dir/small", b"small");
    let url = google.server.url();
    let node = World::start(&format!(
        "[[origins]]\nprovider = \"gs\"\nendpoint = \"{url}\"\nproject = \"p1\"\ncredentials = \"anonymous\"\n"
    ));
    assert!(node.weir(&["ls", "gs://data"]).contains("dir/small"));
    assert!(node.weir(&["ls", "--provider", "gcp"]).contains("gs://data"));
    let listed = node.ask("GET /s3/data?list-type=2&delimiter=/", &[], b"").text();
    assert!(listed.contains("<Prefix>dir/</Prefix>"), "{listed}");

    let ranged = content(5, ranges::BYTES);
    google.put("data", "ranged", &ranged);
    node.caches_ranges("/v1/objects/data/ranged?provider=gcp", &ranged);

    // A cold read of the bytes and the resource, then one that the resource confirms.
    google.label("dir/large", "label", "cat");
    google.server.asked();
    for _ in 0..2 {
        let read = node.ask("GET /s3/data/dir/large", &[], b"");
        assert!(read.status == 200 && read.body == large, "{}", read.head);
        assert_eq!(read.field("x-amz-meta-label"), Some("cat"));
    }
    let reads = google.server.asked();
    assert_eq!(reads.iter().filter(|line| line.contains("dir%2Flarge")).count(), 3, "{reads:?}");
    let range = node.ask("GET /v1/objects/data/dir/small?provider=gcp", &["Range: bytes=1-3"], b"");
    assert_eq!((range.status, range.text().as_str()), (206, "mal"));
    let head = node.ask("HEAD /s3/data/dir/small", &[], b"");
    assert_eq!(head.field("etag"), Some(format!("\"{generation}\"").as_str()));
    assert_eq!(node.ask("GET /s3/data/none", &[], b"").status, 404);
    // If the origin refuses to confirm that a bucket exists, the bucket must be created explicitly first.
    let create = "POST /v1/buckets/private?provider=gcp&dont_head_remote_bck=true";
    assert_eq!(node.ask(create, &[], br#"{"action":"create-bck"}"#).status, 200);
    assert_eq!(node.ask("GET /v1/objects/private/o?provider=gcp", &[], b"").status, 403);

    // Writes reach the origin first, and the node caches the new object.
    for (name, body) in [("new", &b"written"[..]), ("dir/small", &large)] {
        let put =
            node.ask(&format!("PUT /s3/data/{name}"), &["Content-Type: text/x", "x-amz-meta-a: b"], body);
        assert_eq!(put.status, 200, "{}", put.text());
        let (resource, stored) = google.object("data", name).unwrap();
        assert!(stored == body, "{name}");
        assert_eq!(
            (resource["contentType"].as_str(), resource["metadata"]["a"].as_str()),
            (Some("text/x"), Some("b"))
        );
        assert_eq!(put.field("etag"), resource["generation"].as_str().map(|g| format!("\"{g}\"")).as_deref());
        google.server.asked();
        let read = node.ask(&format!("GET /s3/data/{name}"), &[], b"");
        let asked = google.server.asked();
        assert!(read.body == body && asked.len() == 1, "{name}: only its resource is read: {asked:?}");
    }
    let parts = [content(3, 1000)];
    let begun = node.ask("POST /s3/data/parts?uploads", &[], b"").text();
    let upload = begun.split_once("<UploadId>").unwrap().1.split_once('<').unwrap().0;
    let part = |(number, body): (usize, &Vec<u8>)| {
        let put = node.ask(&format!("PUT /s3/data/parts?partNumber={number}&uploadId={upload}"), &[], body);
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", put.field("etag").unwrap())
    };
    let list: String = (1..).zip(&parts).map(part).collect();
    let complete = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
    let done = node.ask(&format!("POST /s3/data/parts?uploadId={upload}"), &[], complete.as_bytes());
    assert!(done.status == 200 && done.text().contains("CompleteMultipartUploadResult"), "{}", done.text());
    assert!(google.object("data", "parts").unwrap().1 == parts.concat());
    assert!(node.ask("GET /s3/data/parts", &[], b"").body == parts.concat());

    // A large object goes there in parts.
    let large = content(4, (64 << 20) + 5);
    assert_eq!(node.ask("PUT /s3/data/large", &[], &large).status, 200);
    assert!(google.object("data", "large").unwrap().1 == large);
    assert_eq!(google.uploads(), 0);

    // Another program changes an object. Reads of the latest version notice it.
    google.put("data", "dir/small", b"changed");
    let latest = node.ask("GET /v1/objects/data/dir/small?provider=gcp&latest-ver=true", &[], b"");
    assert_eq!((latest.status, latest.text().as_str()), (200, "changed"));

    let absent = node.ask("PUT /s3/data/new", &["If-None-Match: *"], b"other");
    assert_eq!((absent.status, google.object("data", "new").unwrap().1), (412, b"written".to_vec()));
    node.weir(&["rm", "gs://data/new"]);
    assert!(google.object("data", "new").is_none());
    assert_eq!(node.ask("GET /s3/data/new", &[], b"").status, 404);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn azure_blob_storage_behind_a_node() {
    let azure = Blobs::start();
    let old = content(1, 70_000);
    azure.put("data", "dir/old", &old);
    let node = World::anonymous("az", &azure.server);
    assert!(node.weir(&["ls", "az://data"]).contains("dir/old"));
    let ranged = content(5, ranges::BYTES);
    azure.put("data", "ranged", &ranged);
    node.caches_ranges("/v1/objects/data/ranged?provider=azure", &ranged);
    azure.server.asked();
    for _ in 0..2 {
        assert!(node.ask("GET /s3/data/dir/old", &[], b"").body == old);
    }
    assert_eq!(azure.server.asked(), ["GET /data/dir/old", "HEAD /data/dir/old"]);
    azure.put("data", "dir/old", b"changed");
    let latest = node.ask("GET /v1/objects/data/dir/old?provider=azure&latest-ver=true", &[], b"");
    assert_eq!((latest.status, latest.text().as_str()), (200, "changed"));

    // The node uploads a small object to the origin in one request, and a large object in blocks.
    for size in [5, (64 << 20) + 5] {
        let (name, body) = (format!("new{size}"), content(2, size));
        let put = node.ask(&format!("PUT /s3/data/{name}"), &["x-amz-meta-a-b: c"], &body);
        assert_eq!(put.status, 200, "{}", put.text());
        let blob = azure.blob("data", &name).unwrap();
        assert!(blob.body == body && put.field("etag") == Some(&format!("\"{}\"", blob.etag)), "{name}");
        azure.server.asked();
        let read = node.ask(&format!("GET /s3/data/{name}"), &[], b"");
        assert_eq!((read.body == body, read.field("x-amz-meta-a-b")), (true, Some("c")), "{name}");
        assert_eq!(azure.server.asked(), [format!("HEAD /data/{name}")], "it is read from the copy");
    }
    let parts = [content(3, 5 << 20), content(4, 10)];
    let done = Upload::of(&node, "/s3/data/parts", &parts).complete(&[]);
    assert_eq!(done.status, 200, "{}", done.text());
    assert!(azure.blob("data", "parts").unwrap().body == parts.concat());
    assert!(node.ask("GET /s3/data/parts", &[], b"").body == parts.concat());
    assert_eq!(node.ask("PUT /s3/data/parts", &["If-None-Match: *"], b"x").status, 412);
    let dots = node.ask("PUT /s3/data/a./b", &[], b"x");
    assert!(dots.status == 501 && dots.text().contains("ends with a dot"), "{}", dots.text());
    node.weir(&["rm", "az://data/parts"]);
    assert!(azure.blob("data", "parts").is_none());
}
