//! States of remote objects, whose data is at an origin.

use std::sync::Arc;

use super::oracle::{Body, Expected, Object};
use super::origin::{CUT, HELD};
use super::states::{LARGE_BYTES, World, facts};
use super::{Row, State, Subject};
use crate::nodes::{Connection, ask, content, until};

/// Several times larger than the socket buffers of a narrow connection.
const LARGEST_BYTES: usize = 2_000_003;
/// A whole block of a partial object, and a part of one.
const TWO_BLOCKS_BYTES: usize = (1 << 20) + 70_001;
/// While it downloads an object, the node passes on only whole pages.
const PAGE_BYTES: usize = 4096;

/// The last row changes the node permanently.
pub(crate) const ROWS: [Row<World>; 12] = [
    ("remote, unread", |world| Box::new(Unread { world, dir: "unread", count: 0 })),
    ("remote, read before", |world| Box::new(copied(world, "copied/o"))),
    ("remote, on its way for another reader", |world| Box::new(Fetched::new(world, HELD))),
    ("remote, on its way and broken off", |world| Box::new(Fetched::new(world, CUT))),
    ("remote, evicted in the middle", |world| Box::new(Evicted { world, subject: None })),
    ("remote, unread and larger than a block", |world| Box::new(Unread { world, dir: "blocks", count: 0 })),
    ("remote, its last block cached", |world| Box::new(Partial { world, count: 0 })),
    ("remote, its first block cached for good", |world| {
        Box::new(stays_partial(world, "blocks/first", "0-0"))
    }),
    ("remote, its last block cached for good", |world| Box::new(stays_partial(world, "blocks/last", "-1"))),
    ("remote, unread and empty", |world| Box::new(Unread { world, dir: "nothing", count: 0 })),
    ("remote, nowhere", |world| Box::new(Subject { object: None, ..subject(world, "nowhere/o") })),
    ("remote, on a disk without room for it", |world| {
        world.fill_up();
        Box::new(Unread { world, dir: "unread", count: 1_000_000 })
    }),
];

/// The origin's objects, by the first directory of their names.
pub(crate) fn objects() -> impl Iterator<Item = (&'static str, Object)> {
    let sizes = [
        ("unread", LARGE_BYTES),
        ("copied", LARGE_BYTES),
        (HELD, LARGE_BYTES),
        (CUT, LARGE_BYTES),
        ("evicted", LARGEST_BYTES),
        ("blocks", TWO_BLOCKS_BYTES),
        ("nothing", 0),
    ];
    sizes.into_iter().map(|(dir, size)| (dir, at_origin(size)))
}

fn at_origin(size: usize) -> Object {
    Object {
        content: Arc::new(content(size as u64, size)),
        etag: format!("{size:032x}"),
        modified: 1_741_064_767,
        parts: Vec::new(),
        checksum: None,
    }
}

fn subject(world: &World, name: &str) -> Subject {
    let object = world.origin.object(name);
    Subject { ports: (world.port, world.port), provider: "aws", bucket: "remote", name: name.into(), object }
}

/// An object that the node has cached completely.
fn copied(world: &World, name: &str) -> Subject {
    let mut subject = subject(world, name);
    let read = world.of(&format!("GET /s3/remote/{name}"), b"");
    let object = subject.object.as_mut().unwrap();
    assert!(read.body == *object.content);
    object.checksum = facts(world.port, "aws", "remote", name, Vec::new()).checksum;
    subject
}

/// An object of which the node has the block with this range.
fn partial(world: &World, name: &str, range: &str) -> Subject {
    let read = ask(world.port, &format!("GET /s3/remote/{name}"), &[&format!("Range: bytes={range}")], b"");
    assert_eq!(read.unwrap().status, 206);
    until("the block is stored", || {
        let head = world.of(&format!("HEAD /v1/objects/remote/{name}?provider=aws"), b"");
        head.field("weir-cached-bytes").filter(|bytes| *bytes != "0").map(drop)
    });
    subject(world, name)
}

/// A partial object that gets no more blocks, because a rule forbids that.
fn stays_partial(world: &World, name: &str, range: &str) -> Subject {
    let subject = partial(world, name, range);
    let rule = format!(r#"{{"bucket":"s3://remote","prefix":"{name}","no_cache":true}}"#);
    world.of("PUT /v1/cache", rule.as_bytes());
    subject
}

/// A new partial object for each request.
struct Partial<'w> {
    world: &'w World,
    count: usize,
}

impl State for Partial<'_> {
    fn bring(&mut self) -> Subject {
        self.count += 1;
        partial(self.world, &format!("blocks/partial-{}", self.count), &format!("{}-", 1 << 20))
    }
}

/// A new object for each request.
struct Unread<'w> {
    world: &'w World,
    dir: &'static str,
    count: usize,
}

impl State for Unread<'_> {
    fn bring(&mut self) -> Subject {
        self.count += 1;
        subject(self.world, &format!("{}/{}", self.dir, self.count))
    }
}

/// The node has received half of the object for its first reader. The origin sends the rest when the test
/// releases it.
struct Fetched<'w> {
    world: &'w World,
    dir: &'static str,
    count: usize,
    first: Connection,
}

impl<'w> Fetched<'w> {
    fn new(world: &'w World, dir: &'static str) -> Self {
        Self { world, dir, count: 0, first: Connection::open(world.port) }
    }

    fn name(&self) -> String {
        format!("{}/{}", self.dir, self.count)
    }
}

impl State for Fetched<'_> {
    fn bring(&mut self) -> Subject {
        self.count += 1;
        let subject = subject(self.world, &self.name());
        self.first.send(&format!("GET /s3/remote/{}", subject.name), &[]).unwrap();
        self.first.begin(LARGE_BYTES / 2 - PAGE_BYTES).unwrap();
        subject
    }

    fn meanwhile(&mut self, expected: &Expected, answer: &mut Connection) -> Result<(), String> {
        let has_come = match &expected.body {
            Body::Bytes(bytes) => bytes.end < LARGE_BYTES / 2 - PAGE_BYTES,
            Body::Error(_) | Body::None => true,
        };
        if has_come {
            // The answer does not need bytes that are still at the origin, so it must come at once.
            return answer.begin(0);
        }
        // Send a second request. Once it is answered, the request under test has joined the download too.
        let one = ["If-Match: *", "Range: bytes=0-0"];
        let line = format!("GET /s3/remote/{}", self.name());
        let after = Connection::open(self.world.port).ask(&line, &one, b"");
        self.world.origin.release(&self.name());
        match after.map_err(|e| format!("a reader that came after: {e}"))?.status {
            206 => Ok(()),
            status => Err(format!("a reader that came after: {status}")),
        }
    }

    fn was_kept(&mut self) -> bool {
        self.world.origin.release(&self.name());
        let first = self.first.answer("GET").unwrap();
        let object = self.world.origin.object(&self.name()).unwrap();
        assert!(first.body == *object.content, "the first reader got other bytes");
        true
    }
}

/// The node's copy is evicted while a client reads it.
struct Evicted<'w> {
    world: &'w World,
    /// The current copy.
    subject: Option<Subject>,
}

impl State for Evicted<'_> {
    fn bring(&mut self) -> Subject {
        self.subject.get_or_insert_with(|| copied(self.world, "evicted/o")).clone()
    }

    fn connect(&self, port: u16) -> Connection {
        Connection::narrow(port)
    }

    fn meanwhile(&mut self, expected: &Expected, answer: &mut Connection) -> Result<(), String> {
        // Skip answers that fit into the socket buffers: the node would have sent them completely before the eviction.
        if !matches!(&expected.body, Body::Bytes(bytes) if bytes.len() > LARGEST_BYTES / 3) {
            return Ok(());
        }
        answer.begin(0)?;
        let order = br#"{"action":"evict-listrange","name":"remote/evicted/o"}"#;
        self.world.of("DELETE /v1/objects/remote/evicted/o?provider=aws", order);
        self.subject = None;
        Ok(())
    }
}
