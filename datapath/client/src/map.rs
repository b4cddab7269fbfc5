//! The cluster map. The first request for a bucket fetches it, and later refreshes run in the background.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use weir_ais::mount::{self, MountMap};
use weir_cluster::hrw;
use weir_types::Bucket;

use crate::fork::Timer;
use crate::{Client, Error, Method, Node, Request, Result, Retry, To};

/// The longest wait for a map.
pub(crate) const MAP_TIMEOUT: Duration = Duration::from_secs(5);
/// A map in use is refreshed at this age. No hint tells of a new `backend_bck`.
const MAP_TTL: Duration = Duration::from_secs(60);
/// The shortest pause between refreshes that hints or failures cause.
const REFRESH_PAUSE: Duration = Duration::from_secs(1);
/// Buckets whose placement is remembered.
const BUCKETS_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct Maps {
    pub(crate) nodes: ArcSwap<Map>,
    buckets: ArcSwap<HashMap<Bucket, Arc<Placement>>>,
    refresh: Timer,
}

struct Placement {
    /// The bucket that has the objects: the named one, or its `backend_bck`.
    bucket: Bucket,
    refresh: Timer,
}

/// A [`MountMap`] with a node for each URL.
#[derive(Default)]
pub(crate) struct Map {
    cluster: String,
    /// 0 if the nodes do not tell it.
    pub(crate) version: u64,
    /// A bucket for which the caller may fetch the map. `None` before the first map.
    pub(crate) bucket: Option<Bucket>,
    pub(crate) gateways: Vec<Node>,
    /// The digest of each target's ID, and the target unless it is offline.
    targets: Vec<(u64, Option<Node>)>,
    /// How often a map has shown the loss of a node.
    pub(crate) losses: u32,
}

impl Map {
    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.gateways.iter().chain(self.targets.iter().filter_map(|(_, node)| node.as_ref()))
    }

    pub(crate) fn target(&self, id: &str) -> Option<Node> {
        let wanted = hrw::digest(id.as_bytes());
        self.targets.iter().find(|(digest, _)| *digest == wanted)?.1.clone()
    }

    /// The nodes that `new` lacks, and those whose target it shows as offline. The gateway at such a target's URL may
    /// stay in the map although its I/O threads hang.
    fn lost_in(&self, new: &Self) -> impl Iterator<Item = &Node> {
        let stay = HashSet::<_>::from_iter(new.nodes().map(Node::url));
        let offline = new.targets.iter().filter(|(_, node)| node.is_none());
        let offline = HashSet::<_>::from_iter(offline.map(|(digest, _)| digest));
        let marked = self.targets.iter().filter(move |(digest, _)| offline.contains(digest));
        let gone = self.nodes().filter(move |node| !stay.contains(node.url()));
        gone.chain(marked.filter_map(|(_, node)| node.as_ref()))
    }
}

/// The owners of a bucket's objects, by one version of the map. Look-ups never wait.
pub struct Owners<'c> {
    client: &'c Client,
    map: Arc<Map>,
    placement: Arc<Placement>,
}

impl Owners<'_> {
    /// The owner of a key. `None` if a gateway must relay its requests.
    pub fn of(&self, key: &str) -> Option<Node> {
        let targets = self.map.targets.iter().map(|(digest, node)| (*digest, node));
        let owner = hrw::pick(targets, hrw::object_digest(&self.placement.bucket, key))?;
        owner.clone().filter(|node| self.client.may_reach(node))
    }

    /// The number of targets.
    pub(crate) fn count(&self) -> usize {
        self.map.targets.len()
    }

    /// The target with this ID, unless it is down.
    pub fn target(&self, id: &str) -> Option<Node> {
        self.map.target(id).filter(|node| self.client.may_reach(node))
    }

    /// The version of the map, or 0 if it is unknown.
    pub fn version(&self) -> u64 {
        self.map.version
    }

    /// The bucket that has the objects: the named one, or its `backend_bck`.
    pub fn bucket(&self) -> &Bucket {
        &self.placement.bucket
    }
}

impl Client {
    /// The owners of a bucket's objects. Without a map there are none, and the requests themselves report the cause.
    pub fn owners(&self, bucket: &Bucket) -> Result<Owners<'_>> {
        let maps = &self.shared.maps;
        let known = maps.buckets.load().get(bucket).cloned();
        let placement = match known.map_or_else(|| self.refresh(bucket), Ok) {
            Ok(placement) => placement,
            Err(Error::Cancelled) => return Err(Error::Cancelled),
            Err(_) => self.place(bucket, bucket, REFRESH_PAUSE),
        };
        if placement.refresh.claim(MAP_TIMEOUT) {
            self.refresh_in_background(bucket.clone());
        }
        Ok(Owners { client: self, map: maps.nodes.load_full(), placement })
    }

    /// Notes that a node has this version of the map.
    pub fn note_map(&self, version: u64) {
        if version > self.shared.maps.nodes.load().version {
            self.doubt_map();
        }
    }

    /// Asks one node for its map, with further query parameters. The node counts as up if it belongs to the cluster.
    pub fn fetch_map(&self, node: &Node, bucket: &Bucket, query: &[(&str, String)]) -> Result<MountMap> {
        let request = Request::new(Method::Post, format!("{}{}", mount::PATH, bucket.name)).in_bucket(bucket);
        let request = query.iter().fold(request, |request, (name, value)| request.query(name, value));
        let request = request.to(To::Only(node.clone())).timeout(MAP_TIMEOUT.min(self.options.timeout));
        let told: MountMap = self.retrying(Retry::Never).json(&request.idempotent())?;
        let own = &self.shared.maps.nodes.load().cluster;
        // Behind a forwarded port, an address of the map can lead to a cluster that has the same buckets.
        if !own.is_empty() && *own != told.cluster {
            node.mark_down();
            return Err(Error::Config(format!("the node at {} belongs to another cluster", node.url())));
        }
        node.mark_up();
        Ok(told)
    }

    /// Routes by this map from now on. Requests that wait for a lost node fail over.
    pub fn follow(&self, bucket: &Bucket, told: &MountMap) {
        self.adopt(bucket, told);
    }

    /// The map, for [`Client::import_map`] in another process. That process can then start while the endpoint is down.
    pub fn export_map(&self) -> Option<Vec<u8>> {
        let (map, url) = (self.shared.maps.nodes.load(), |node: &Node| node.url().to_owned());
        let named = map.bucket.as_ref()?;
        let told = MountMap {
            cluster: map.cluster.clone(),
            version: map.version,
            bucket: self.shared.maps.buckets.load().get(named).map(|placement| placement.bucket.clone()),
            gateways: map.gateways.iter().map(url).collect(),
            targets: map.targets.iter().map(|(digest, node)| (*digest, node.as_ref().map(url))).collect(),
            ..MountMap::default()
        };
        Some(weir_ais::json(&(named, told)))
    }

    /// Follows an exported map. Without a readable one, the endpoint supplies the map as usual.
    pub fn import_map(&self, exported: &[u8]) {
        if let Ok((bucket, told)) = serde_json::from_slice(exported) {
            self.follow(&bucket, &told);
        }
    }

    /// Gives a new client a map if another one of its endpoint has one, and tells whether that is so. The other's map
    /// serves only if the endpoint is down, because the endpoint may lead to another cluster by now.
    pub fn start_from(&self, other: &Self) -> bool {
        let bucket = other.shared.maps.nodes.load().bucket.clone();
        let Some(bucket) = bucket.filter(|_| other.endpoint() == self.endpoint()) else { return false };
        match self.fetch_map(&self.shared.endpoint, &bucket, &[]) {
            Ok(told) => self.follow(&bucket, &told),
            Err(Error::Unreachable { .. } | Error::Refused { status: 502..=504, .. }) => {
                self.import_map(&other.export_map().unwrap_or_default())
            }
            Err(_) => {}
        }
        true
    }

    /// Refreshes the map soon.
    pub(crate) fn doubt_map(&self) {
        let maps = &self.shared.maps;
        if let Some(bucket) = maps.nodes.load().bucket.as_ref().filter(|_| maps.refresh.claim(REFRESH_PAUSE))
        {
            self.refresh_in_background(bucket.clone());
        }
    }

    fn refresh_in_background(&self, bucket: Bucket) {
        self.in_background(move |client| drop(client.refresh(&bucket)));
    }

    fn refresh(&self, bucket: &Bucket) -> Result<Arc<Placement>> {
        let known = [(mount::KNOWN_PARAMETER, self.shared.maps.nodes.load().version.to_string())];
        let told = self.fetch_map(&self.any_gateway()?, bucket, &known)?;
        Ok(self.adopt(bucket, &told))
    }

    fn adopt(&self, bucket: &Bucket, told: &MountMap) -> Arc<Placement> {
        self.shared.reach.note_response();
        let nodes = &self.shared.maps.nodes;
        let old = nodes.rcu(|old| self.map_after(old, bucket, told));
        old.lost_in(&nodes.load()).for_each(Node::fail_over);
        self.place(bucket, told.bucket.as_ref().unwrap_or(bucket), MAP_TTL)
    }

    /// Nodes that stay keep their health.
    fn map_after(&self, old: &Map, bucket: &Bucket, told: &MountMap) -> Map {
        let mut known = HashMap::<_, _>::from_iter(old.nodes().map(|node| (node.url(), Some(node.clone()))));
        let mut node = |url| known.entry(url).or_insert_with(|| self.node(url).ok()).clone();
        let (version, gateways, targets) = match told.is_brief() {
            true => (old.version, old.gateways.clone(), old.targets.clone()),
            false => (
                told.version,
                told.gateways.iter().filter_map(|url| node(url)).collect(),
                told.targets
                    .iter()
                    .map(|(digest, url)| (*digest, url.as_deref().and_then(&mut node)))
                    .collect(),
            ),
        };
        let (cluster, bucket) = (told.cluster.clone(), Some(bucket.clone()));
        let mut new = Map { cluster, version, bucket, gateways, targets, losses: old.losses };
        let has_loss = old.lost_in(&new).next().is_some();
        new.losses += u32::from(has_loss);
        new
    }

    fn place(&self, named: &Bucket, bucket: &Bucket, ttl: Duration) -> Arc<Placement> {
        let placement = Arc::new(Placement { bucket: bucket.clone(), refresh: Timer::after(ttl) });
        self.shared.maps.buckets.rcu(|old| {
            let mut new = if old.len() < BUCKETS_MAX { HashMap::clone(old) } else { HashMap::new() };
            new.insert(named.clone(), placement.clone());
            new
        });
        placement
    }
}

#[cfg(test)]
mod tests {
    use super::{Map, Node};

    #[test]
    fn an_offline_target_is_lost_once_although_its_gateway_stays() {
        let node = Node::of_url("http://h:1", None).unwrap();
        let map = |targets| Map { gateways: vec![node.clone()], targets, ..Map::default() };
        let [online, offline, drained] = [vec![(1, Some(node.clone()))], vec![(1, None)], vec![]].map(map);
        assert_eq!([&online, &offline, &drained].map(|new| online.lost_in(new).count()), [0, 1, 0]);
        assert_eq!([&online, &offline, &Map::default()].map(|new| offline.lost_in(new).count()), [0, 0, 1]);
    }
}
