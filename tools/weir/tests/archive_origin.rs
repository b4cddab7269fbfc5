//! Archives and batches of a remote bucket, with an origin behind one node.

use std::fs;

use serde_json::{Value, json};

use crate::archive_rig;
use crate::archive_rig::{members, run};
use crate::nodes::{Answer, ask, content, until};
use crate::origin::Fault;
use crate::write_through::world::{Copy, World};

const MEMBERS: [(&str, usize); 3] = [("a", 10), ("d/b", 400_000), ("c", 7000)];

fn tar(dir: &std::path::Path) -> Vec<u8> {
    for (i, (name, size)) in MEMBERS.into_iter().enumerate() {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content(i as u64, size)).unwrap();
    }
    run("tar", &["-cf", "s.tar", "a", "d/b", "c"], dir);
    fs::read(dir.join("s.tar")).unwrap()
}

fn get(world: &World, target: &str) -> Answer {
    ask(world.port, &format!("GET /v1/objects/remote/{target}"), &[], b"").unwrap()
}

#[test]
#[ignore = "needs other programs: cargo xtask ci"]
fn a_remote_shard_is_fetched_once_for_its_members() {
    let (world, dir) = (World::start(), tempfile::tempdir().unwrap());
    world.origin.put("s.tar", &tar(dir.path()));
    for _ in 0..2 {
        for (i, (name, size)) in MEMBERS.into_iter().enumerate() {
            let got = get(&world, &format!("s.tar?provider=aws&archpath={name}"));
            assert!(got.status == 200 && got.body == content(i as u64, size), "{name}: {}", got.text());
        }
    }
    assert_eq!((world.origin.count("GET"), world.copy("s.tar")), (1, Copy::Current));
    assert_eq!(get(&world, "none.tar?provider=aws&archpath=a").status, 404);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_batch_fetches_the_objects_that_only_the_origin_has() {
    let (world, dir) = (World::start(), tempfile::tempdir().unwrap());
    world.origin.put("s.tar", &tar(dir.path()));
    let names: Vec<String> = (0..60).map(|i| format!("o{i}")).collect();
    for (i, name) in names.iter().enumerate() {
        world.origin.put(name, &content(i as u64, i * 5000));
    }
    let mut items: Vec<_> = names.iter().map(|name| json!({"objname": name})).collect();
    items.insert(30, json!({"objname": "s.tar", "archpath": "d/b"}));
    items.push(json!({"objname": "absent"}));
    for _ in 0..2 {
        let request = json!({"in": items, "coer": true, "strm": true, "mime": ".zip"}).to_string();
        let answer = ask(world.port, "GET /v1/ml/moss/remote?provider=aws", &[], request.as_bytes()).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
        let got = members(&archive_rig::whole(&answer).unwrap(), ".zip", dir.path());
        let mut expected: Vec<(String, Vec<u8>)> =
            (0..60).map(|i| (format!("remote/o{i}"), content(i as u64, i * 5000))).collect();
        expected.insert(30, ("remote/s.tar/d/b".into(), content(1, 400_000)));
        expected.push(("__404__/remote/absent".into(), Vec::new()));
        assert!(got == expected, "{:?}", got.iter().map(|(name, _)| name).collect::<Vec<_>>());
    }
    for name in &names {
        assert_eq!(world.copy(name), Copy::Current, "{name}");
    }
    // A strict batch looks up sizes first, and fetches nothing if an item is missing.
    world.origin.put("cold", &content(3, 200_000));
    let reads = || world.origin.count("GET") + world.origin.count("RANGE");
    let read = reads();
    for (more, status) in [("absent", 404), ("o1", 200)] {
        let items = [json!({"objname": "cold", "start": 9, "length": -1}), json!({"objname": more})];
        let request = json!({"in": items, "strm": false}).to_string();
        let answer = ask(world.port, "GET /v1/ml/moss/remote?provider=aws", &[], request.as_bytes()).unwrap();
        assert_eq!(answer.status, status, "{}", answer.text());
        assert_eq!(reads() - read, usize::from(status == 200));
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn added_members_reach_the_origin() {
    let (world, dir) = (World::start(), tempfile::tempdir().unwrap());
    world.cached("s.tar", &tar(dir.path()));
    let put = |shard: &str, pine: &str, body: &[u8]| {
        let line = format!("PUT /v1/objects/remote/{shard}?provider=aws&archpath=new");
        ask(world.port, &line, &[&format!("Ais-Pine: {pine}")], body).unwrap()
    };
    for (shard, pine, before) in
        [("s.tar", "1", 3), ("new.tar", "2", 0), ("new.tar", "1", 1), ("s.tar", "0", 0)]
    {
        let added = put(shard, pine, &content(9, 300_000));
        assert_eq!(added.status, 200, "{shard}: {}", added.text());
        let at_origin = members(&world.origin.object(shard).unwrap().body, ".tar", dir.path());
        assert_eq!(at_origin.len(), before + 1, "{shard}");
        assert!(at_origin[before] == ("new".into(), content(9, 300_000)), "{shard}");
        assert_eq!(world.copy(shard), Copy::Current);
    }
    // Another client changes the archive at the origin, so the cached copy is out of date.
    world.origin.put("new.tar", &tar(dir.path()));
    assert_eq!(put("new.tar", "1", b"x").status, 200);
    let names = members(&world.origin.object("new.tar").unwrap().body, ".tar", dir.path());
    assert_eq!(names.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["a", "d/b", "c", "new"]);
}

#[test]
#[ignore = "needs other programs: cargo xtask ci"]
fn an_archive_keeps_its_tags_when_it_grows() {
    let (world, dir) = (World::start(), tempfile::tempdir().unwrap());
    let must = |line: &str, fields: &[&str], body: &[u8]| {
        let answer = ask(world.port, line, fields, body).unwrap();
        assert_eq!(answer.status, 200, "{line}: {}", answer.text());
        answer.text()
    };
    must("POST /v1/buckets/local?provider=ais&dont_head_remote_bck=true", &[], br#"{"action":"create-bck"}"#);
    let tags = b"<Tagging><TagSet><Tag><Key>split</Key><Value>train</Value></Tag></TagSet></Tagging>";
    for (bucket, provider) in [("local", "ais"), ("remote", "aws")] {
        must(&format!("PUT /s3/{bucket}/s.tar"), &[], &tar(dir.path()));
        must(&format!("PUT /s3/{bucket}/s.tar?tagging"), &[], tags);
        must(
            &format!("PUT /v1/objects/{bucket}/s.tar?provider={provider}&archpath=new"),
            &["Ais-Pine: 1"],
            b"x",
        );
    }
    assert!(must("GET /s3/local/s.tar?tagging", &[], b"").contains("<Value>train</Value>"));
    assert_eq!(world.origin.object("s.tar").unwrap().headers["x-amz-tagging"], "split=train");
}

#[test]
#[ignore = "needs other programs: cargo xtask ci"]
fn a_job_that_restarts_after_its_write_does_not_append_again() {
    let (mut world, dir) = (World::start(), tempfile::tempdir().unwrap());
    world.cached("s.tar", &tar(dir.path()));
    world.origin.put("new", b"new");
    // The origin stores the grown archive, and the node dies before it learns of that.
    world.origin.fail("PUT", &[Fault::Hold]);
    let order = json!({"action": "archive", "value": {"archname": "s.tar", "objnames": ["new", "none"], "aate": true}});
    let id = ask(world.port, "PUT /v1/buckets/remote?provider=aws", &[], order.to_string().as_bytes())
        .unwrap()
        .text();
    world.origin.wait_for_held();
    world.restart();
    world.origin.release();
    let status = until("the job ends", || {
        let query = json!({ "id": id }).to_string();
        let status = ask(world.port, "GET /v1/cluster?what=status", &[], query.as_bytes())?;
        let status: Value = serde_json::from_slice(&status.body).ok()?;
        (status["end_time"].as_u64()? > 0).then_some(status)
    });
    let names = members(&world.origin.object("s.tar").unwrap().body, ".tar", dir.path());
    assert_eq!(names.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["a", "d/b", "c", "new"]);
    assert_eq!(status["left_out"]["first"][0]["name"], "none", "{status}");
}

#[test]
#[ignore = "needs other programs: cargo xtask ci"]
fn a_batch_passes_on_the_refusal_of_an_origin() {
    let world = World::start();
    world.cached("open", b"x");
    world.origin.put("closed", b"x");
    let request = json!({"in": [{"objname": "open"}, {"objname": "closed"}]}).to_string();
    for (status, code) in [(403, "AccessDenied"), (400, "InvalidArgument")] {
        world.origin.heal();
        ["HEAD", "GET", "RANGE"]
            .iter()
            .for_each(|kind| world.origin.fail(kind, &[Fault::Refuse(status, code); 4]));
        let answer = ask(world.port, "GET /v1/ml/moss/remote?provider=aws", &[], request.as_bytes()).unwrap();
        assert!(answer.status == status && answer.text().contains("closed"), "{}", answer.text());
    }
}
