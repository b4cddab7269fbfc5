//! Multipart uploads whose names get another owner, while they are in progress or after their end.

use super::lost::{protect, settled};
use super::{BUCKET, World};
use crate::nodes::{Answer, During, content, repeat, until};

/// Enough uploads that each of three targets almost always owns one. Their IDs are random: a given
/// target owns none in fewer than 1 of 10,000 runs.
const UPLOADS: usize = 24;
/// S3's minimum size for every part except the last.
const PART: usize = 5 << 20;

/// An upload in progress, with the parts that were sent.
struct Open {
    name: String,
    id: String,
    /// ETag and bytes of each part.
    parts: Vec<(String, Vec<u8>)>,
}

/// Sends a request, and repeats it while the answer is 503: a target that may have the upload may be away.
fn of(world: &World, through: usize, line: &str, body: &[u8]) -> Answer {
    repeat(During::Change, line, || world.cluster.ask(through, line, &[], body))
}

impl Open {
    fn begin(world: &World, number: usize) -> Self {
        let name = format!("up{number}");
        let begun = of(world, 1, &format!("POST /s3/{BUCKET}/{name}?uploads"), b"").text();
        let id = begun.split("<UploadId>").nth(1).unwrap().split('<').next().unwrap().to_owned();
        Self { name, id, parts: Vec::new() }
    }

    fn path(&self) -> String {
        format!("/s3/{BUCKET}/{}", self.name)
    }

    /// Sends a part, which replaces any earlier part with this number.
    fn send(&mut self, world: &World, through: usize, number: usize, bytes: Vec<u8>) {
        let line = format!("PUT {}?partNumber={number}&uploadId={}", self.path(), self.id);
        let answer = of(world, through, &line, &bytes);
        assert_eq!(answer.status, 200, "{} {number}: {answer:?}", self.name);
        let part = (answer.field("etag").unwrap().to_owned(), bytes);
        match self.parts.get_mut(number - 1) {
            Some(sent) => *sent = part,
            None => self.parts.push(part),
        }
    }

    /// Checks that the listed parts are the ones that were sent.
    fn listed(&self, world: &World, through: usize) {
        let listed = of(world, through, &format!("GET {}?uploadId={}", self.path(), self.id), b"").text();
        let etags: Vec<String> = listed
            .split("<ETag>")
            .skip(1)
            .map(|text| text.split('<').next().unwrap().replace("&quot;", "\""))
            .collect();
        let sent: Vec<&String> = self.parts.iter().map(|(etag, _)| etag).collect();
        assert_eq!(etags.iter().collect::<Vec<_>>(), sent, "{}: {listed}", self.name);
    }

    fn complete(&self, world: &World, through: usize) {
        let part = |(n, (etag, _)): (usize, &(String, Vec<u8>))| {
            format!("<Part><PartNumber>{}</PartNumber><ETag>{etag}</ETag></Part>", n + 1)
        };
        let parts: String = self.parts.iter().enumerate().map(part).collect();
        let list = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let line = format!("POST {}?uploadId={}", self.path(), self.id);
        let done = of(world, through, &line, list.as_bytes());
        assert_eq!(done.status, 200, "{}: {done:?}", self.name);
        let whole = self.parts.iter().map(|(_, bytes)| bytes.as_slice()).collect::<Vec<_>>().concat();
        let got = of(world, (through + 1) % 3, &format!("GET {}", self.path()), b"");
        assert!(got.status == 200 && got.body == whole, "{} is another object", self.name);
    }

    /// The nodes that have a part of the upload on disk.
    fn holders(&self, world: &World) -> Vec<usize> {
        let dir = |n: &usize| world.dir.path().join(format!("n{n}/mp1/@ais/{BUCKET}/%mu/{}", self.id));
        (1..world.cluster.nodes.len()).filter(|n| dir(n).exists()).collect()
    }
}

/// The bytes of a part. Some parts end at a block boundary, so that their extents can be shared, and others
/// do not.
fn bytes(upload: usize, part: usize, version: u64) -> Vec<u8> {
    let len = PART + if upload.is_multiple_of(2) { 0 } else { 77 * part };
    content((upload as u64) << 20 | (part as u64) << 8 | version, len)
}

fn begun(world: &World) -> Vec<Open> {
    let begin = |number| {
        let mut open = Open::begin(world, number);
        open.send(world, 1 + number % 2, 1, bytes(number, 1, 1));
        open
    };
    (0..UPLOADS).map(begin).collect()
}

/// Checks that every upload is on its owner and on no other node. Then continues and completes it, and checks
/// the object.
fn go_on_and_end(world: &World, mut open: Vec<Open>, targets: &[usize]) {
    for (number, upload) in open.iter_mut().enumerate() {
        assert_eq!(upload.holders(world), [world.cluster.owner(BUCKET, &upload.name)], "{}", upload.name);
        let through = targets[number % targets.len()];
        upload.listed(world, through);
        let next = upload.parts.len() + 1;
        upload.send(world, through, next, bytes(number, next, 1));
        if number % 3 == 0 {
            upload.send(world, 0, 1, bytes(number, 1, 2));
        }
    }
    let all = of(world, 0, &format!("GET /s3/{BUCKET}?uploads"), b"").text();
    let listed = |upload: &Open| all.matches(&format!("<UploadId>{}</UploadId>", upload.id)).count();
    assert!(open.iter().all(|upload| listed(upload) == 1), "{all}");
    let dropped = open.pop().unwrap();
    let line = format!("DELETE {}?uploadId={}", dropped.path(), dropped.id);
    assert_eq!(of(world, 0, &line, b"").status, 204);
    for (number, upload) in open.iter().enumerate() {
        upload.complete(world, targets[number % targets.len()]);
    }
    let all = of(world, 0, &format!("GET /s3/{BUCKET}?uploads"), b"").text();
    assert!(!all.contains("<UploadId>"), "{all}");
    assert!(open.iter().chain([&dropped]).all(|upload| upload.holders(world).is_empty()));
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn uploads_go_on_when_a_target_joins() {
    let mut world = World::new(2, 20);
    let mut open = begun(&world);
    let added = world.add();
    // Some uploads continue before any has moved, and some during the rebalance. The new target is killed meanwhile.
    world.target(added, 0);
    for (number, upload) in open.iter_mut().enumerate().take(UPLOADS / 2) {
        upload.send(&world, number % 3, 2, bytes(number, 2, 1));
        if number == 2 {
            world.cluster.nodes[added].kill();
            world.cluster.nodes[added].start();
        }
    }
    world.rebalanced(1);
    assert!(open.iter().any(|upload| upload.holders(&world) == [added]), "no upload has the new owner");
    go_on_and_end(&world, open, &[1, 2, added]);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn uploads_go_on_when_a_target_leaves() {
    let world = World::new(3, 20);
    let open = begun(&world);
    assert!(open.iter().any(|upload| upload.holders(&world) == [3]), "no upload is the leaver's");
    let id = world.target(3, 0);
    assert_eq!(world.act("start-maintenance", &id).status, 200);
    world.rebalanced(1);
    go_on_and_end(&world, open, &[1, 2]);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn uploads_of_a_protected_bucket_go_on_when_targets_join_and_leave() {
    let mut world = World::with(2, 20, &[], protect);
    let begin = |number| {
        let mut open = Open::begin(&world, number);
        open.send(&world, 1, 1, content(number as u64, 1000));
        open
    };
    let mut open: Vec<Open> = (0..UPLOADS).map(begin).collect();
    let is_placed = |world: &World, upload: &Open| {
        let holders = upload.holders(world);
        holders.len() == 2 && holders.contains(&world.cluster.owner(BUCKET, &upload.name))
    };
    let added = world.add();
    world.target(added, 0);
    // Some uploads continue all the time, so their parts race with the sync.
    until("the new target owns names", || {
        for upload in &mut open[..4] {
            upload.listed(&world, 0);
            upload.send(&world, 0, 1, content(7, 2000));
        }
        open.iter().any(|upload| world.cluster.owner(BUCKET, &upload.name) == added).then_some(())
    });
    settled(&world.cluster);
    assert!(open.iter().all(|upload| is_placed(&world, upload)));
    // A target that leaves is stopped as soon as the map has dropped it.
    let leaver = world.target(added, 0);
    assert_eq!(world.act("decommission-node", &leaver).status, 200);
    until("the target has left", || {
        world.json("GET /v1/cluster?what=smap", b"")?["tmap"].get(&leaver).is_none().then_some(())
    });
    assert!(open.iter().all(|upload| is_placed(&world, upload)));
    open.iter().for_each(|upload| upload.complete(&world, 1));
    assert!(open.iter().all(|upload| upload.holders(&world).is_empty()));
}

/// Checks that each object is on its owner's disk already. A small one arrives in the journal, and gets its file later.
fn assert_at_owners(world: &World, objects: &[Open]) {
    let mut journaled = Vec::new();
    for Open { name, parts, .. } in objects {
        let disk = world.dir.path().join(format!("n{}/mp1", world.cluster.owner(BUCKET, name)));
        let (file, bytes) = (disk.join(format!("@ais/{BUCKET}/%ob/{name}")), &parts[0].1);
        let is_in_segment = |number| {
            let segment = std::fs::read(disk.join(format!(".weir/journal-{number}"))).unwrap();
            segment.windows(bytes.len()).any(|window| window == bytes)
        };
        if !file.exists() {
            assert!((0..2).any(is_in_segment), "{} is not in the journal either", file.display());
            println!("{name} is only in the journal");
            journaled.push(file);
        }
    }
    until("each object has its file", || journaled.iter().all(|file| file.exists()).then_some(()));
}

/// Completes uploads of one, two and three parts. Then has a target join, and another one leave.
fn move_completed(mut world: World, rest: fn(&World, usize)) {
    let complete = |number: usize| {
        let mut open = Open::begin(&world, number);
        let whole_parts = number.checked_sub(UPLOADS - 4).map_or(0, |at| 1 + at % 2);
        (1..=whole_parts).for_each(|part| open.send(&world, 1, part, bytes(number, part, 1)));
        open.send(&world, 1, whole_parts + 1, content(number as u64, 1 + 400 * number));
        open.complete(&world, 1);
        open
    };
    let objects: Vec<Open> = (0..UPLOADS).map(complete).collect();
    let check = |world: &World| {
        assert_at_owners(world, &objects);
        for object in &objects {
            for (at, (_, bytes)) in object.parts.iter().enumerate() {
                let got = of(world, 0, &format!("GET {}?partNumber={}", object.path(), at + 1), b"");
                assert!(got.status == 206 && got.body == *bytes, "part {} of {}", at + 1, object.name);
            }
        }
    };
    let added = world.add();
    world.target(added, 0);
    rest(&world, 1);
    check(&world);
    assert_eq!(world.act("start-maintenance", &world.target(1, 0)).status, 200);
    rest(&world, 2);
    check(&world);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn objects_of_parts_move_with_the_sizes_of_their_parts() {
    move_completed(World::new(2, 20), |world, count| drop(world.rebalanced(count)));
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn protected_objects_of_parts_move_with_the_sizes_of_their_parts() {
    move_completed(World::with(2, 20, &[], protect), |world, _| settled(&world.cluster));
}
