//! A cluster of real processes on loopback. It starts, agrees on a map, loses nodes by kill -9 and takes them
//! back.

mod joining;
mod watch;

use std::fs;
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use serde_json::Value;

use watch::{Watch, ask, leaders, leads, tell, waiting_at};

use crate::nodes::{
    Cluster, During, Node, Process, WEIR, command_of, free_ports, output_of, repeat, until, weir_at,
    weir_command,
};

fn ids(map: &Value) -> Vec<String> {
    let of = |name: &str| map[name].as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    [of("pmap"), of("tmap")].concat()
}

/// Checks that exactly one gateway leads. After a stall, the leader says so only once a majority has
/// confirmed it again.
fn one_leads(cluster: &Cluster) {
    assert_eq!(until("a gateway leads", || Some(leaders(cluster)).filter(|count| *count > 0)), 1);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn nodes_are_killed_and_come_back() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 3, 3, false);
    let map = cluster.agreed(None);
    one_leads(&cluster);
    (0..6).for_each(|i| cluster.create(i, &format!("b{i}")));
    let watch = Watch::begin(&cluster);

    let (leader, id) = watch::leader(&cluster);
    cluster.nodes[leader].kill();
    let begun = Instant::now();
    until("another leads", || (0..3).any(|i| i != leader && leads(cluster.nodes[i].port)).then_some(()));
    tell("another leads after the leader was killed", begun);
    cluster.create((leader + 1) % 3, "after-the-leader");
    tell("a change after the leader was killed", begun);
    cluster.agreed(Some(&id));
    one_leads(&cluster);
    cluster.nodes[leader].start();
    cluster.agreed(Some(&id));
    cluster.create(leader, "by-the-old-leader");

    let (leader, _) = watch::leader(&cluster);
    for (victim, name) in [((leader + 1) % 3, "after-a-follower"), (4, "after-a-target")] {
        cluster.nodes[victim].kill();
        cluster.create(leader, name);
        cluster.nodes[victim].start();
        cluster.agreed(None);
    }
    assert!(watch.end() > 0);

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    let again = cluster.agreed(None);
    assert_eq!((ids(&again), &again["uuid"]), (ids(&map), &map["uuid"]));
    cluster.create(5, "after-all");
    for name in ["b0", "b5", "after-the-leader", "by-the-old-leader", "after-a-follower", "after-a-target"] {
        let (status, ..) =
            ask(cluster.nodes[3].port, &format!("HEAD /v1/buckets/{name}?provider=ais"), "").unwrap();
        assert_eq!(status, 200, "{name}");
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn without_a_majority_reads_say_so_and_changes_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 3, 1, false);
    cluster.create(0, "b");
    let target = cluster.nodes[3].port;
    let (leader, _) = watch::leader(&cluster);
    for gateway in (0..3).filter(|i| *i != leader) {
        cluster.nodes[gateway].kill();
    }
    // The leader knows that it has lost its majority. The target knows that it has lost contact with the
    // cluster.
    let head = until("the target notices", || {
        let (_, head, _) = ask(target, "HEAD /v1/buckets/b?provider=ais", "")?;
        head.to_lowercase().contains("weir-stale: ").then_some(head)
    });
    assert!(head.contains(" 200 "), "{head}");
    assert_eq!(leaders(&cluster), 0);
    let (_, relayed, _) = ask(cluster.nodes[leader].port, "HEAD /s3/b/o", "").unwrap();
    assert_eq!(relayed.to_lowercase().matches("weir-stale: ").count(), 1, "{relayed}");
    for (port, line, body) in [
        (cluster.nodes[leader].port, "POST /v1/buckets/c?provider=ais", r#"{"action":"create-bck"}"#),
        (target, "POST /v1/buckets/c?provider=ais", r#"{"action":"create-bck"}"#),
        (target, "PUT /s3/b/o", "x"),
        (target, "DELETE /s3/b/o", ""),
    ] {
        let (status, head, text) = ask(port, line, body).unwrap();
        assert_eq!(status, 503, "{line}: {head} {text}");
    }
    cluster.nodes.iter_mut().filter(|n| n.process.is_none()).for_each(Node::start);
    cluster.agreed(None);
    cluster.create(3, "c");
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn suspended_nodes_do_not_act_on_old_state() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), 3, 1, false);
    cluster.create(0, "gone");
    cluster.create(0, "stays");
    let watch = Watch::begin(&cluster);
    let target = &cluster.nodes[3];
    assert_eq!(ask(target.port, "PUT /s3/gone/o", "x").unwrap().0, 200);

    // A bucket is deleted while its target is suspended. When the target resumes, it handles the requests that arrived
    // meanwhile, and still believes that the bucket exists.
    target.signal("STOP");
    let gone =
        ask(cluster.nodes[0].port, "DELETE /v1/buckets/gone?provider=ais", r#"{"action":"destroy-bck"}"#);
    assert_eq!(gone.unwrap().0, 200);
    let port = target.port;
    let waiting: Vec<_> = (0..8)
        .map(|i| std::thread::spawn(move || ask(port, &format!("PUT /s3/gone/o{i}"), "x").unwrap().0))
        .collect();
    until("they wait at its door", || (waiting_at(port) >= 4).then_some(()));
    target.signal("CONT");
    for put in waiting {
        let status = put.join().unwrap();
        assert!([503, 404].contains(&status), "{status}");
    }
    until("it takes objects again", || (ask(port, "PUT /s3/stays/o", "x")?.0 == 200).then_some(()));
    // The name is refused until the target has finished the removal.
    let line = "POST /v1/buckets/gone?provider=ais";
    repeat(During::Change, line, || cluster.ask(0, line, &[], br#"{"action":"create-bck"}"#));
    cluster.create(0, "gone");
    assert_eq!(ask(port, "GET /s3/gone/o", "").unwrap().0, 404);

    // The leader is suspended and another gateway becomes the leader. When the old one continues, it no
    // longer leads, and passes its requests to the new one.
    let (leader, id) = watch::leader(&cluster);
    let begun = Instant::now();
    cluster.nodes[leader].signal("STOP");
    let others: Vec<usize> = (0..3).filter(|i| *i != leader).collect();
    let next = until("another leads", || others.iter().copied().find(|i| leads(cluster.nodes[*i].port)));
    tell("another leads after the leader stood still", begun);
    let line = "POST /v1/buckets/meanwhile?provider=ais";
    let made = repeat(During::Calm, line, || cluster.ask(next, line, &[], br#"{"action":"create-bck"}"#));
    assert!([200, 409].contains(&made.status), "{made:?}");
    cluster.nodes[leader].signal("CONT");
    assert!(!leads(cluster.nodes[leader].port));
    cluster.create(leader, "by-the-old-leader");
    let map = cluster.agreed(Some(&id));
    assert_eq!(map["pmap"].as_object().unwrap().len(), 3);
    assert!(watch.end() > 0);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn strangers_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), 1, 1, false);
    let first = free_ports(3);
    let ports = [first, first + 1, first + 2];
    let seeds = [cluster.nodes[0].port + 2];
    let secret = dir.path().join("another-secret");
    fs::write(&secret, "not the cluster's secret").unwrap();
    let mut wrong = Node::new(dir.path(), "wrong", "target", ports, &seeds, &secret);
    let said = wrong.refusal();
    assert!(said.contains("join secret"), "{said}");

    // The node first creates a cluster of its own. Then it is told to join this one.
    let secret = dir.path().join("secret");
    let mut foreign = Node::new(dir.path(), "foreign", "gateway", ports, &[], &secret);
    foreign.start();
    until("it leads itself", || (ask(ports[0], "GET /v1/health?apr=true", "")?.0 == 200).then_some(()));
    foreign.kill();
    let mut foreign = Node::new(dir.path(), "foreign", "gateway", ports, &seeds, &secret);
    let said = foreign.refusal();
    assert!(said.contains("belongs to cluster"), "{said}");
    assert_eq!(ids(&cluster.agreed(None)).len(), 2);

    // The control listener refuses requests without a proof. A public listener never demands one.
    let (status, _, text) = ask(seeds[0], "POST /weir/peer", "").unwrap();
    assert_eq!(status, 403, "{text}");
    assert_ne!(ask(cluster.nodes[0].port, "POST /weir/peer", "").unwrap().0, 200);
}

/// Starts a playground with several nodes and waits until it is ready.
fn playground(dir: &Path, port: u16, nodes: &[&str]) -> Process {
    let mut command = weir_command();
    command.args(["playground", "--mountpaths", "2", "--port", &port.to_string(), "--dir"]).arg(dir);
    Process::playground(command.args(nodes).stderr(Stdio::piped()).process_group(0)).0
}

/// Ends a playground as a terminal does: by a signal to its whole process group. Returns its standard error.
fn interrupt(mut playground: Process) -> String {
    playground.interrupt_group();
    assert!(playground.ended().success());
    playground.errors()
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_playground_that_is_told_to_stop_while_it_starts_stops() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(6).to_string();
    // A script starts background commands like this: SIGINT is ignored until the program installs its own
    // handler.
    let script = r#"trap "" INT; exec "$0" playground --gateways 1 --targets 1 --dir "$1" --port "$2""#;
    let mut command = command_of("sh");
    command.args(["-c", script, WEIR]).arg(dir.path()).arg(&port);
    let playground = Process::spawn(command.stdout(Stdio::null()).stderr(Stdio::null()));
    until("it begins", || dir.path().join("origin-node").exists().then_some(()));
    playground.stop("INT");
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_playground_of_several_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(18);
    let begun = Instant::now();
    let nodes = ["--gateways", "3", "--targets", "3"];
    let child = playground(dir.path(), port, &nodes);
    tell("a playground of 3 and 3 is ready", begun);
    let weir = |arguments: &[&str]| output_of(weir_at(port).args(arguments));
    let shown = weir(&["show", "cluster"]);
    for i in 0..6 {
        assert!(shown.contains(&(port + i).to_string()), "{shown}");
    }
    weir(&["create", "ais://b"]);
    weir(&["rmb", "ais://b"]);
    weir(&["create", "ais://b"]);
    let map: Value = serde_json::from_str(&weir(&["show", "cluster", "--json"])).unwrap();
    let primary = map["proxy_si"]["daemon_id"].as_str().unwrap();
    let next = map["pmap"].as_object().unwrap().keys().find(|id| *id != primary).unwrap().clone();
    assert!(weir(&["cluster", "set-primary", &next]).contains("leads"));
    until("it leads", || {
        let map: Value = serde_json::from_str(&weir(&["show", "cluster", "--json"])).unwrap();
        (map["proxy_si"]["daemon_id"] == next.as_str()).then_some(())
    });
    // A target without objects goes into maintenance, returns, and leaves the cluster.
    let target = map["tmap"].as_object().unwrap().keys().next().unwrap().clone();
    let said = weir(&["cluster", "maintenance", &target]);
    let job =
        said.split_once("weir wait ").and_then(|(_, rest)| rest.split_once('`')).map(|(id, _)| id.to_owned());
    weir(&["wait", &job.unwrap_or_else(|| panic!("no job in {said}"))]);
    assert!(weir(&["show", "cluster"]).contains("in maintenance"));
    weir(&["cluster", "maintenance", &target, "--stop"]);
    weir(&["cluster", "remove", &target]);
    until("it is off the map", || (!weir(&["show", "cluster"]).contains(&target)).then_some(()));
    let said = interrupt(child);
    assert!(!said.contains("ended:"), "nodes did not end by themselves: {said}");
    // The removed node is skipped from then on.
    let said = interrupt(playground(dir.path(), port, &nodes));
    assert!(said.contains("was removed from this cluster"), "{said}");
    until("the nodes are gone", || TcpListener::bind(("127.0.0.1", port + 17)).ok());
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_job_goes_on_when_its_target_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 3, 1, false);
    cluster.create(0, "b");
    let (gateway, target) = (cluster.nodes[0].port, cluster.nodes[3].port);
    for i in 0..200 {
        assert_eq!(ask(target, &format!("PUT /s3/b/o{i:03}"), "x").unwrap().0, 200);
    }
    let delete = r#"{"action":"delete-listrange","value":{"template":"o{010..199}"}}"#;
    let (status, _, id) = ask(gateway, "DELETE /v1/buckets/b?provider=ais", delete).unwrap();
    assert_eq!(status, 200, "{id}");
    cluster.nodes[3].kill();
    cluster.nodes[3].start();
    let query = format!(r#"{{"ID":"{id}","Kind":"delete-objects"}}"#);
    let line = "GET /v1/cluster?what=status";
    // Every gateway knows the job.
    let ended = until("the job ends", || {
        let (status, _, text) = ask(cluster.nodes[1].port, line, &query)?;
        let status = (status == 200).then(|| serde_json::from_str::<Value>(&text).unwrap())?;
        (status["end_time"] != 0).then_some(status)
    });
    assert_eq!((&ended["err"], &ended["aborted"]), (&"".into(), &false.into()));
    let left = until("the target answers", || {
        let (status, _, text) = ask(target, "GET /s3/b?list-type=2", "")?;
        (status == 200).then_some(text)
    });
    assert_eq!(left.matches("<Key>").count(), 10, "{left}");
    let (status, _, snaps) = ask(gateway, "GET /v1/cluster?what=qryxstats", &query).unwrap();
    assert!(status == 200 && snaps.contains(r#""kind":"delete-listrange""#), "{snaps}");
}
