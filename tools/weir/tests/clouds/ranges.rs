//! Ranges are cached in blocks for every kind of origin that serves ranges and tells its versions apart.

use super::World;
use crate::google::Google;
use crate::nodes::{content, until};
use crate::server::{Reply, Server};

const MIB: usize = 1 << 20;
/// Three whole blocks, and a short one.
pub(crate) const BYTES: usize = 3 * MIB + 9;

impl World {
    fn read_range(&self, target: &str, body: &[u8], start: usize, end: usize) {
        let read = self.ask(&format!("GET {target}"), &[&format!("Range: bytes={start}-{}", end - 1)], b"");
        assert!(read.status == 206 && read.body == body[start..end], "{target}: {}", read.head);
    }

    /// Reads an uncached object of [`BYTES`] in ranges. It must be partial first, and whole in the end.
    pub(crate) fn caches_ranges(&self, target: &str, body: &[u8]) {
        let field = |name| self.ask(&format!("HEAD {target}"), &[], b"").field(name).map(str::to_owned);
        self.read_range(target, body, MIB + 5, 2 * MIB);
        self.read_range(target, body, BYTES - 4, BYTES);
        assert_eq!(field("weir-cached-bytes"), Some((MIB - 5 + 4).to_string()), "{target}");
        self.read_range(target, body, 0, BYTES - 4);
        until("the object is whole", || field("ais-present").filter(|present| present == "true"));
        self.read_range(target, body, 0, BYTES);
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn the_eviction_of_a_prefix_takes_partial_objects() {
    let (google, body) = (Google::start(), content(1, BYTES));
    let world = World::anonymous("gs", &google.server);
    let names = ["dir/a", "dir/b", "other"];
    let target = |name| format!("/v1/objects/data/{name}?provider=gcp");
    let is_partial =
        |name| world.ask(&format!("HEAD {}", target(name)), &[], b"").field("weir-cached-bytes").is_some();
    for name in names {
        google.put("data", name, &body);
        world.read_range(&target(name), &body, MIB + 5, 2 * MIB);
        until("the object is partial", || is_partial(name).then_some(()));
    }
    assert_eq!(world.names(&["gs://data", "--cached"]), [""; 0]);
    assert_eq!(world.weir(&["evict", "-r", "gs://data/dir/"]), "evicted 2\n");
    assert_eq!(names.map(is_partial), [false, false, true]);
    assert_eq!(world.weir(&["evict", "-r", "gs://data"]), "evicted 1\n");
    assert!(!is_partial("other"));
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_web_server_gets_blocks_if_it_has_ranges_and_versions() {
    let site = Server::start(|asked| {
        let file = Reply::new(200, content(1, BYTES)).with("Last-Modified", "Thu, 01 Jan 2026 00:00:01 GMT");
        match asked.path.rsplit('/').next().unwrap_or_default() {
            "weak" => file.with("ETag", "W/\"1\"").in_range(asked),
            "bare" => Reply::new(200, content(1, BYTES)).in_range(asked),
            "no-ranges" => file.with("ETag", "\"1\""),
            "private" => file.with("ETag", "\"1\"").with("Cache-Control", "private").in_range(asked),
            _ => file.with("ETag", "\"1\"").in_range(asked),
        }
    });
    let world = World::start(&format!(
        "[[origins]]\nprovider = 'ht'\nendpoint = '{}/set'\nbucket = 'set'",
        site.url()
    ));
    world.weir(&["create", "ais://data", "-p", "backend_bck=ht://set"]);
    let body = content(1, BYTES);
    world.caches_ranges("/v1/objects/data/plain?provider=ais", &body);
    world.caches_ranges("/v1/objects/data/weak?provider=ais", &body);
    for name in ["bare", "no-ranges", "private"] {
        let target = format!("/v1/objects/data/{name}?provider=ais");
        site.asked();
        world.read_range(&target, &body, MIB + 5, 2 * MIB + 5);
        assert_eq!(site.asked().len(), 1, "{name}");
        assert_eq!(world.ask(&format!("HEAD {target}"), &[], b"").field("weir-cached-bytes"), None, "{name}");
    }
}
