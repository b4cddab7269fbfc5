//! One node with two disks and an origin, and the states of objects whose data is on this node.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use serde_json::json;

use super::oracle::{MARKS, Object};
use super::origin::Origin;
use super::{AFTER, Row, State, Subject, remote};
use crate::nodes::{Answer, Process, Single, ask, content, free_ports, until};

const MOUNTPATHS: [&str; 2] = ["mp1", "mp2"];
/// Small enough for the journal, and for the cache of small objects after the next read.
const SMALL_BYTES: usize = 50_001;
/// Size of the objects that lose a copy. Such an object is a single file, and is written anew for each request.
const SINGLE_BYTES: usize = 150_001;
/// Large enough for several disk reads and many checksum blocks. The last block is incomplete.
pub(crate) const LARGE_BYTES: usize = 600_011;

pub(crate) const ROWS: [Row<World>; 10] = [
    ("in memory", |world| Box::new(world.read(world.put("local", "memory", SMALL_BYTES)))),
    ("in the journal alone", |world| Box::new(Journaled { world, count: 0 })),
    ("in the page cache", |world| Box::new(world.read(world.put("local", "hot", LARGE_BYTES)))),
    ("on the disk", |world| Box::new(OnDisk { subject: world.put("local", "cold", LARGE_BYTES), world })),
    ("assembled of parts", |world| Box::new(world.assembled("parts", &[262_144, 100_003, 1, 200_000]))),
    ("assembled of more parts than its record holds", |world| {
        let sizes: Vec<usize> = (0..40).map(|n| 5000 + n).collect();
        Box::new(world.assembled("many-parts", &sizes))
    }),
    ("about to be replaced by an upload", |world| {
        let subject = world.put("local", "uploading", LARGE_BYTES);
        world.upload("uploading", &[5000, 1]);
        Box::new(subject)
    }),
    ("mirrored, its first copy lost", |world| Box::new(Lost { world, count: 0 })),
    ("empty", |world| Box::new(world.put("local", "empty", 0))),
    ("nowhere", |world| Box::new(Subject { object: None, ..world.subject("local", "nowhere") })),
];

pub(crate) struct World {
    dir: PathBuf,
    pub(crate) port: u16,
    pub(crate) origin: Origin,
    _node: Process,
}

impl World {
    pub(crate) fn start(dir: &Path) -> Self {
        let (port, origin) = (free_ports(1), Origin::start(remote::objects()));
        let mut command = Single { mountpaths: &MOUNTPATHS, ..Single::new(dir, port) }.command();
        command.args(["--origin", &format!("http://127.0.0.1:{}", origin.port)]);
        let world =
            Self { dir: dir.to_owned(), port, origin, _node: Process::spawn(&mut command).ready(port) };
        let mirrored = r#"{"action":"create-bck","value":{"mirror":{"enabled":true,"copies":2},"durability":"relaxed"}}"#;
        for (bucket, order) in [("local", r#"{"action":"create-bck"}"#), ("mirrored", mirrored)] {
            world.of(
                &format!("POST /v1/buckets/{bucket}?provider=ais&dont_head_remote_bck=true"),
                order.as_bytes(),
            );
        }
        world.of(&AFTER.0.replace("GET", "PUT"), AFTER.1);
        world
    }

    /// Sends a request that must be answered with 200.
    pub(crate) fn of(&self, line: &str, body: &[u8]) -> Answer {
        let answer = ask(self.port, line, &[], body).unwrap_or_else(|| panic!("no answer to {line}"));
        assert_eq!(answer.status, 200, "{line}: {answer:?}");
        answer
    }

    /// Makes the node treat its disks as full, so it does not cache more remote objects.
    pub(crate) fn fill_up(&self) {
        let space = json!({"cleanupwm": 1, "lowwm": 1, "highwm": 1, "out_of_space": 1});
        let order = json!({"action": "set-config", "value": {"space": space}}).to_string();
        self.of("PUT /v1/cluster", order.as_bytes());
        until("more than 1 % of the disks is used, and the node sees it", || {
            let figures = self.of("GET /metrics", b"").text();
            let is_full = |line: &&str| line.starts_with("weir_disk_fill{") && line.ends_with(" 2");
            (figures.lines().filter(is_full).count() == MOUNTPATHS.len()).then_some(())
        });
    }

    fn subject(&self, bucket: &'static str, name: &str) -> Subject {
        let ports = (self.port, self.port);
        Subject { ports, provider: "ais", bucket, name: name.into(), object: None }
    }

    /// Writes an object.
    fn put(&self, bucket: &'static str, name: &str, size: usize) -> Subject {
        let content = content(size as u64, size);
        put(self.port, bucket, name, &content);
        let object = Some(facts(self.port, "ais", bucket, name, content));
        Subject { object, ..self.subject(bucket, name) }
    }

    /// Reads an object until the node has cached it.
    fn read(&self, subject: Subject) -> Subject {
        for _ in 0..4 {
            self.of(&format!("GET /s3/{}/{}", subject.bucket, subject.name), b"");
        }
        subject
    }

    /// Uploads an object in parts of these sizes, but does not complete it. Returns the upload's ID and all
    /// bytes.
    fn upload(&self, name: &str, sizes: &[usize]) -> (String, Vec<u8>) {
        let marks = MARKS.map(|(name, value)| format!("{name}: {value}"));
        let marks: Vec<&str> = marks.iter().map(String::as_str).collect();
        let begun = ask(self.port, &format!("POST /s3/local/{name}?uploads"), &marks, b"").unwrap().text();
        let id = begun.split_once("<UploadId>").unwrap().1.split_once('<').unwrap().0.to_owned();
        let whole = content(7, sizes.iter().sum());
        let mut rest = &whole[..];
        for (part, size) in (1..).zip(sizes) {
            let (bytes, after) = rest.split_at(*size);
            // S3 requires at least 5 MiB for every part except the last, so the parts are sent through AIS.
            let to = format!("PUT /v1/objects/local/{name}?provider=ais&uploadId={id}&partNumber={part}");
            self.of(&to, bytes);
            rest = after;
        }
        (id, whole)
    }

    fn assembled(&self, name: &str, sizes: &[usize]) -> Subject {
        let (id, content) = self.upload(name, sizes);
        let parts: Vec<String> =
            (1..=sizes.len()).map(|n| format!(r#"{{"part-number":{n},"etag":""}}"#)).collect();
        let order = format!(r#"{{"action":"mpt-complete","value":[{}]}}"#, parts.join(","));
        self.of(&format!("POST /v1/objects/local/{name}?provider=ais&uploadId={id}"), order.as_bytes());
        let object = Object { parts: sizes.to_vec(), ..facts(self.port, "ais", "local", name, content) };
        Subject { object: Some(object), ..self.subject("local", name) }
    }

    /// The object's file; `None` as long as there is none.
    fn file(&self, bucket: &str, name: &str) -> Option<PathBuf> {
        let of = |mountpath| self.dir.join(mountpath).join("@ais").join(bucket).join("%ob").join(name);
        MOUNTPATHS.map(of).into_iter().find(|file| file.exists())
    }
}

/// Writes an object with the header fields that all objects of these tests have.
pub(crate) fn put(port: u16, bucket: &str, name: &str, content: &[u8]) {
    let marks = MARKS.map(|(name, value)| format!("{name}: {value}"));
    let marks: Vec<&str> = marks.iter().map(String::as_str).collect();
    let answer = ask(port, &format!("PUT /s3/{bucket}/{name}"), &marks, content).unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");
}

/// Builds the expected object from `content` and from the properties that the node reports for a HEAD request.
pub(crate) fn facts(port: u16, provider: &str, bucket: &str, name: &str, content: Vec<u8>) -> Object {
    let line =
        format!("HEAD /v1/objects/{bucket}/{name}?provider={provider}&props=checksum,etag,last-modified");
    let head = ask(port, &line, &[], b"").unwrap();
    let field = |name| head.field(name).unwrap_or_else(|| panic!("no {name} in {}", head.head)).to_owned();
    let modified = httpdate::parse_http_date(&field("last-modified")).unwrap();
    Object {
        content: Arc::new(content),
        etag: field("etag").trim_matches('"').to_owned(),
        modified: modified.duration_since(UNIX_EPOCH).unwrap().as_secs(),
        parts: Vec::new(),
        checksum: Some(field("ais-checksum-value")),
    }
}

/// An object whose state no request changes.
impl State for Subject {
    fn bring(&mut self) -> Subject {
        self.clone()
    }
}

/// The object is written anew for each request, and read before write-back has created its file.
struct Journaled<'w> {
    world: &'w World,
    count: usize,
}

impl Journaled<'_> {
    fn name(&self) -> String {
        format!("journaled-{}", self.count)
    }
}

impl State for Journaled<'_> {
    fn bring(&mut self) -> Subject {
        self.count += 1;
        self.world.put("local", &self.name(), SMALL_BYTES)
    }

    fn was_kept(&mut self) -> bool {
        self.world.file("local", &self.name()).is_none()
    }
}

/// No page of the object's file is in the page cache when it is requested.
struct OnDisk<'w> {
    world: &'w World,
    subject: Subject,
}

impl State for OnDisk<'_> {
    fn bring(&mut self) -> Subject {
        let file = File::open(self.world.file("local", &self.subject.name).unwrap()).unwrap();
        // Pages that were not written to the disk yet would stay in the cache.
        file.sync_data().unwrap();
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
        self.subject.clone()
    }
}

/// An object with two copies, of which the test deletes the first without telling the node. Each request gets
/// a new object, because the node restores the lost copy as soon as it notices.
struct Lost<'w> {
    world: &'w World,
    count: usize,
}

impl State for Lost<'_> {
    fn bring(&mut self) -> Subject {
        self.count += 1;
        let name = format!("lost-{}", self.count);
        let subject = self.world.put("mirrored", &name, SINGLE_BYTES);
        let head = self.world.of(&format!("HEAD /v1/objects/mirrored/{name}?provider=ais"), b"");
        let place = head.field("ais-location").unwrap();
        let first = place.split_once("mp[").unwrap().1.trim_end_matches(']');
        std::fs::remove_file(Path::new(first).join("@ais/mirrored/%ob").join(name)).unwrap();
        subject
    }
}
