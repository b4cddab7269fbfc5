//! A remote bucket with a partial object, rules of every kind, and an inventory. Other stored listings are only in
//! memory.

use serde_json::{Value, json};

use crate::nodes::until;
use crate::stored::answers::Recorded;
use crate::stored::record::{change, text};
use crate::stored::world::World;

const BUCKET: &str = "/v1/buckets/ruled?provider=aws";
const BLOCK_BYTES: usize = 1 << 20;
/// The partial object has three blocks. The last one is short.
const PARTIAL_BYTES: usize = 2 * BLOCK_BYTES + 300_000;
/// The cached blocks, in the order of their reads. A reader that goes backwards causes no read-ahead.
pub(super) const CACHED_BLOCKS: [usize; 2] = [2, 0];
/// The flag of a listing that asks for the inventory.
const INVENTORY: u64 = 1 << 15;

/// The rules, as `GET /v1/cache` shows them.
fn rules() -> [Value; 6] {
    [
        json!({"prefix": "aging/", "max_age": "1s"}),
        json!({"prefix": "limited/", "budget": 600}),
        json!({"prefix": "passing/", "no_cache": true}),
        json!({"prefix": "passing/kept/", "no_cache": false}),
        json!({"prefix": "pinned/", "pin": true, "pinned_bytes": 1000}),
        json!({"prefix": "pinned/loose/", "pin": false}),
    ]
}

pub(super) fn store(world: &World, node: usize) {
    let set = |mut rule: Value| {
        rule["bucket"] = "s3://ruled".into();
        if let Some(bytes) = rule.as_object_mut().unwrap().remove("pinned_bytes") {
            rule["size"] = bytes;
        }
        change(world, node, "PUT /v1/cache", &[], rule.to_string().as_bytes());
    };
    rules().into_iter().for_each(set);
    set(json!({"metadata_ttl": "24h"}));
    for name in ["aging/old", "pinned/old"] {
        world.origin.put(name, &text(name, 1000));
        assert!(read(world, node, name) == text(name, 1000), "{name}");
    }
    world.origin.put("partial", &text("partial", PARTIAL_BYTES));
    CACHED_BLOCKS.into_iter().for_each(|block| read_block(world, node, block));
    let create = json!({"action": "create-inventory", "value": {"name": "first"}}).to_string();
    let job = json!({"ID": world.of(node, &format!("POST {BUCKET}"), &[], create.as_bytes()).text()});
    let status = until("the inventory is complete", || {
        let status = json_of(world, node, "GET /v1/cluster?what=status", &job.to_string());
        (status["end_time"] != 0).then_some(status)
    });
    assert_eq!(status["err"], "");
}

/// Leaves out `aging/old`, because its read asks the origin.
pub(super) fn ask_for_all(world: &World, node: usize) -> Vec<Recorded> {
    let list = json!({"action": "list", "value": {"props": "name,size", "flags": INVENTORY.to_string()}});
    let requests = [
        ("GET /ruled/pinned/old".to_owned(), String::new()),
        ("HEAD /ruled/partial".to_owned(), String::new()),
        (format!("GET {BUCKET}"), list.to_string()),
        ("GET /v1/buckets".to_owned(), json!({"action": "show-inventory"}).to_string()),
    ];
    requests.iter().map(|(line, body)| Recorded::new(world, node, line, body)).collect()
}

pub(super) fn check(world: &World, node: usize) {
    check_blocks(world, node);
    // The old blocks and a new one make up the whole object.
    let asked = || ["GET", "RANGE"].map(|kind| world.origin.count(kind));
    let [wholes, ranges] = asked();
    world.origin.put("partial", &text("partial", PARTIAL_BYTES));
    assert!(read(world, node, "partial") == text("partial", PARTIAL_BYTES));
    assert_eq!(asked(), [wholes, ranges + 1], "expected one request, for the missing block");
    check_rules(world, node);
}

/// Checks that the stored blocks are served without a request to the origin.
pub(super) fn check_blocks(world: &World, node: usize) {
    world.origin.remove("partial");
    let asked = || ["GET", "RANGE", "HEAD"].map(|kind| world.origin.count(kind));
    let before = asked();
    CACHED_BLOCKS.into_iter().for_each(|block| read_block(world, node, block));
    assert_eq!(asked(), before, "cached blocks were read from their origin");
}

fn check_rules(world: &World, node: usize) {
    let mut shown = json_of(world, node, "GET /v1/cache?bucket=s3://ruled", "");
    // The fourth release adds these, and its recorded answers depend on them.
    shown["buckets"][0]["rules"].as_array_mut().unwrap().retain(|rule| rule["immutable"] != true);
    // This figure of a pin is no part of the stored rule.
    shown["buckets"][0]["rules"][4].as_object_mut().unwrap().remove("cached_bytes");
    assert_eq!(shown["buckets"][0]["rules"], json!(rules()));

    let keeps_a_copy = |name: &str| {
        let [_, second] = ["first", "second"].map(|version| {
            world.origin.put(name, &text(version, 1000));
            read(world, node, name)
        });
        second == text("first", 1000)
    };
    assert_eq!(["passing/new", "passing/kept/new", "limited/new"].map(keeps_a_copy), [false, true, false]);

    world.origin.put("aging/old", b"changed");
    until("the copy is past its age", || (read(world, node, "aging/old") == b"changed").then_some(()));

    let name = format!("absent-for-{node}");
    let status = || world.of(node, &format!("HEAD /ruled/{name}"), &[], b"").status;
    assert_eq!(status(), 404);
    world.origin.put(&name, b"present");
    assert_eq!(status(), 404, "expected that the absent name is remembered");

    let against_pin = json!({"bucket": "s3://ruled", "prefix": "pinned/more/", "no_cache": true});
    let refusal = world.of(node, "PUT /v1/cache", &[], against_pin.to_string().as_bytes());
    assert!(refusal.status == 400 && refusal.text().contains("within a pin"), "{}", refusal.text());
}

fn read(world: &World, node: usize, name: &str) -> Vec<u8> {
    let answer = world.of(node, &format!("GET /ruled/{name}"), &[], b"");
    assert_eq!(answer.status, 200, "{node}: {name}: {}", answer.text());
    answer.body
}

/// Reads one whole block of the partial object, and checks its bytes.
fn read_block(world: &World, node: usize, block: usize) {
    let (first, last) = (block * BLOCK_BYTES, PARTIAL_BYTES.min((block + 1) * BLOCK_BYTES) - 1);
    let answer = world.of(node, "GET /ruled/partial", &[&format!("range: bytes={first}-{last}")], b"");
    assert_eq!(answer.status, 206, "{node}: block {block}: {}", answer.text());
    assert!(answer.body == text("partial", PARTIAL_BYTES)[first..=last], "{node}: block {block}");
}

fn json_of(world: &World, node: usize, line: &str, body: &str) -> Value {
    let answer = world.of(node, line, &[], body.as_bytes());
    assert_eq!(answer.status, 200, "{node}: {line}: {}", answer.text());
    serde_json::from_slice(&answer.body).unwrap()
}
