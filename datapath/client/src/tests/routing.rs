//! Maps, hints and failover.

use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use weir_ais::mount::MountMap;
use weir_cluster::hrw;

use super::{bucket, direct, hung};
use crate::mock::{answer, serve};
use crate::{Client, Method, Request};

/// A map that several listeners serve. Its bucket `ais://b` has the backend `s3://origin`.
#[derive(Clone)]
struct Cluster(Arc<Mutex<MountMap>>);

impl Cluster {
    fn new(id: &str) -> Self {
        let map = MountMap { cluster: id.into(), bucket: Some(bucket("s3://origin")), ..MountMap::default() };
        Self(Arc::new(Mutex::new(map)))
    }

    /// The ID of a target is its position.
    fn set(&self, targets: &[Option<&String>]) {
        let mut map = self.0.lock().unwrap();
        map.version += 1;
        map.gateways = targets.iter().filter_map(|url| url.cloned()).collect();
        map.targets = (0..).map(digest).zip(targets.iter().map(|url| url.cloned())).collect();
    }

    fn node(&self, respond: impl Fn(&str) -> String + Send + Sync + 'static) -> (String, Receiver<String>) {
        let map = self.0.clone();
        serve(move |request| match request.starts_with("POST /v1/mounts/") {
            true => answer("200 OK", "", &serde_json::to_string(&*map.lock().unwrap()).unwrap()),
            false => respond(request),
        })
    }

    fn named(&self, name: &'static str) -> String {
        self.node(move |_| answer("200 OK", "", name)).0
    }
}

fn digest(target: usize) -> u64 {
    hrw::digest(target.to_string().as_bytes())
}

fn key_of(target: usize, count: usize) -> String {
    let owner = |key: &str| {
        hrw::pick((0..count).map(|at| (digest(at), at)), hrw::object_digest(&bucket("s3://origin"), key))
    };
    (0..).map(|number: u32| number.to_string()).find(|key| owner(key) == Some(target)).unwrap()
}

fn read(client: &Client, key: &str) -> String {
    client.text(&Request::object(Method::Get, &bucket("ais://b"), key)).unwrap()
}

/// Reads until this node responds.
fn arrives_at(client: &Client, key: &str, node: &str) {
    let mut tries = (0..3000).inspect(|_| std::thread::sleep(Duration::from_millis(10)));
    assert!(tries.any(|_| read(client, key) == node), "no request went to {node}");
}

#[test]
fn a_read_contacts_only_its_owner_among_a_thousand() {
    let cluster = Cluster::new("c");
    let (others, requests) = cluster.node(|_| String::new());
    let mut urls = Vec::from_iter((0..1000).map(|at| format!("{others}/{at}")));
    urls[7] = cluster.named("owner");
    cluster.set(&Vec::from_iter(urls.iter().map(Some)));
    arrives_at(&direct(&cluster.named("gateway")), &key_of(7, 1000), "owner");
    assert_eq!(requests.try_iter().count(), 0);
}

#[test]
fn behind_a_load_balancer_only_the_first_read_waits() {
    let (cluster, (_listener, silent)) = (Cluster::new("c"), hung());
    let urls = Vec::from_iter((0..1000).map(|at| format!("{silent}/{at}")));
    cluster.set(&Vec::from_iter(urls.iter().map(Some)));
    let client = direct(&cluster.named("gateway"));
    assert_eq!(read(&client, "first"), "gateway");
    let owners = client.owners(&bucket("ais://b")).unwrap();
    assert!((0..100).all(|key| owners.of(&key.to_string()).is_none()));
}

#[test]
fn a_node_of_another_cluster_gets_no_read() {
    let cluster = Cluster::new("c");
    cluster.set(&[Some(&Cluster::new("other").named("stranger"))]);
    assert_eq!(read(&direct(&cluster.named("gateway")), "o"), "gateway");
}

#[test]
fn a_hint_refreshes_the_map() {
    let cluster = Cluster::new("c");
    let (old, _) = cluster.node(|_| answer("200 OK", "weir-map: 2\r\n", "old"));
    cluster.set(&[Some(&old)]);
    let client = direct(&old);
    client.owners(&bucket("ais://b")).unwrap();
    cluster.set(&[Some(&old), Some(&cluster.named("new"))]);
    arrives_at(&client, &key_of(1, 2), "new");
}

#[test]
fn a_hot_object_comes_from_the_named_node_or_else_its_owner() {
    for (named, expected) in [("1", "replica"), ("2", "owner"), ("unknown", "owner")] {
        let cluster = Cluster::new("c");
        let (owner, _) = cluster.node(move |request| match request.contains("weir-route: 1") {
            true => answer("421 Hot", &format!("weir-hot: {named}\r\n"), ""),
            false => answer("200 OK", "", "owner"),
        });
        cluster.set(&[Some(&owner), Some(&cluster.named("replica")), None]);
        arrives_at(&direct(&owner), &key_of(0, 3), expected);
    }
}

#[test]
fn a_read_leaves_a_hung_node_once_the_map_has_lost_it() {
    let (cluster, (_listener, silent)) = (Cluster::new("c"), hung());
    let other = cluster.named("other");
    cluster.set(&[Some(&silent), Some(&other)]);
    let client = direct(&silent).waiting(Duration::MAX);
    client.follow(&bucket("ais://b"), &cluster.0.lock().unwrap());
    cluster.set(&[None, Some(&other)]);
    assert_eq!(read(&client, &key_of(0, 2)), "other");
}
