//! The nodes that a mount knows, and the choice among them. A node gets requests only after it has answered a probe, so
//! no program waits for an address that is out of this host's reach.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use weir_ais::mount::{self, MountMap};
use weir_cluster::hrw;
use weir_files::{Cluster as _, Errno, Failure, Result};
use weir_http::Method;
use weir_types::Bucket;

use super::peer::Peer;
use super::{Client, To};
use crate::failure;

/// The longest wait for the answer to a report.
const REPORT_PATIENCE: Duration = Duration::from_secs(5);
/// The longest text in a report, in bytes.
const TEXT_BYTES_MAX: usize = 512;
/// Nodes that are probed at the same time.
const PROBES_MAX: usize = 32;

/// A [`MountMap`] with a peer for each URL.
#[derive(Default)]
pub(super) struct Map {
    pub(super) told: MountMap,
    gateways: Vec<Arc<Peer>>,
    /// The digest of each target's ID, and the target unless it is away.
    targets: Vec<(u64, Option<Arc<Peer>>)>,
}

impl Map {
    fn peers(&self) -> impl Iterator<Item = &Arc<Peer>> {
        self.gateways.iter().chain(self.targets.iter().filter_map(|(_, peer)| peer.as_ref()))
    }

    /// The nodes that `new` lacks, and those whose target it shows as offline. The gateway at such a target's URL may
    /// stay in the map although its I/O threads hang.
    fn lost_in(&self, new: &Self) -> impl Iterator<Item = &Arc<Peer>> {
        let stay = HashSet::<_>::from_iter(new.peers().map(|peer| &peer.name));
        let offline = new.targets.iter().filter(|(_, peer)| peer.is_none());
        let offline = HashSet::<_>::from_iter(offline.map(|(digest, _)| digest));
        let marked = self.targets.iter().filter(move |(digest, _)| offline.contains(digest));
        let gone = self.peers().filter(move |peer| !stay.contains(&peer.name));
        gone.chain(marked.filter_map(|(_, peer)| peer.as_ref()))
    }
}

impl Client {
    /// The bucket that has the objects.
    pub(super) fn bucket(&self) -> Bucket {
        self.map.read().told.bucket.clone().unwrap_or_else(|| self.settings.bucket.clone())
    }

    /// The cluster, the bucket and the prefix, once the cluster is known.
    pub(crate) fn source(&self) -> Option<String> {
        let cluster = self.map.read().told.cluster.clone();
        (!cluster.is_empty())
            .then(|| format!("{}/{} of cluster {cluster}\n", self.settings.bucket, self.settings.prefix))
    }

    /// The total and the free bytes of the bucket, if it has a limit and a node answers.
    pub(crate) fn space(&self) -> Option<(u64, u64)> {
        let peer = Some(self.choose(To::Gateway, 0)).filter(|peer| peer.is_up() && self.is_upgraded())?;
        self.report_to(&peer, &[("space", "1".into())]).ok()?.space
    }

    /// The node on this host, if it answers.
    pub(super) fn local(&self) -> Option<&Arc<Peer>> {
        self.local.as_ref().filter(|local| local.is_up())
    }

    /// The node for a try of a request. After a failure any gateway will do, because it finds the owner or a stand-in.
    pub(super) fn choose(&self, to: To<'_>, failures: u32) -> Arc<Peer> {
        let map = self.map.read();
        let first = match to {
            _ if failures > 0 => None,
            To::Here(_) if self.local().is_some() => self.local(),
            To::Owner(path) | To::Here(path) => {
                let bucket = map.told.bucket.as_ref().unwrap_or(&self.settings.bucket);
                let targets = map.targets.iter().map(|(digest, peer)| (*digest, peer.as_ref()));
                hrw::pick(targets, hrw::object_digest(bucket, &self.name(path))).flatten()
            }
            To::Gateway => Some(&self.endpoint),
        };
        if let Some(peer) = first.filter(|peer| peer.is_up()) {
            return peer.clone();
        }
        let mut others = Vec::from_iter([&self.endpoint].into_iter().chain(&map.gateways));
        if others.iter().any(|peer| peer.is_up()) {
            others.retain(|peer| peer.is_up());
        }
        others[self.turn.fetch_add(1, Relaxed) % others.len()].clone()
    }

    /// Sends figures to one node, and gets its map.
    pub(super) fn report_to(&self, peer: &Arc<Peer>, counts: &[(&str, String)]) -> Result<MountMap> {
        let counts = Vec::from_iter(counts.iter().map(|(name, count)| (*name, count.as_str())));
        let mut call =
            self.call(Method::Post, format!("{}{}", mount::PATH, self.settings.bucket.name), &counts);
        call.patience = REPORT_PATIENCE;
        let silent = |error| Failure::new(Errno::EIO, format!("no node responds at {}: {error}", peer.name));
        let mut answer = peer.ask(&call, &*self.settings.credential, &mut false).map_err(silent)?;
        let map: MountMap = match answer.status {
            200 => serde_json::from_slice(&answer.bytes().map_err(silent)?)
                .map_err(|error| silent(error.into()))?,
            400 | 404 | 405 => return Err(Failure::new(Errno::EIO, refusal(&peer.name, &answer.reason()))),
            status => return Err(failure::of_status(status, answer.reason())),
        };
        let own = self.map.read().told.cluster.clone();
        if !own.is_empty() && own != map.cluster {
            peer.is_up.store(false, Relaxed);
            return Err(Failure::new(
                Errno::EIO,
                format!("the node at {} belongs to another cluster", peer.name),
            ));
        }
        peer.is_up.store(true, Relaxed);
        Ok(map)
    }

    pub(super) fn probe(&self, peer: &Arc<Peer>) -> Result<()> {
        self.report_to(peer, &[]).map(drop)
    }

    /// Takes a new map, and keeps the connections to the nodes that stay.
    pub(super) fn follow(&self, told: MountMap) {
        let mut map = self.map.write();
        let mut known = Vec::from_iter([&self.endpoint].into_iter().chain(map.peers()).cloned());
        let mut peer = |url: &String| {
            if !known.iter().any(|peer| peer.name == *url) {
                known.push(Peer::of_url(url, self.tls.as_ref())?);
            }
            known.iter().find(|peer| peer.name == *url).cloned()
        };
        let gateways = told.gateways.iter().filter_map(&mut peer).collect();
        let targets =
            told.targets.iter().map(|(digest, url)| (*digest, url.as_ref().and_then(&mut peer))).collect();
        let new = Map { told, gateways, targets };
        map.lost_in(&new).for_each(|peer| peer.fail_over());
        *map = Arc::new(new);
    }

    /// Reports the mount's figures, to the node on this host if there is one. Returns the map for the next worker.
    pub(crate) fn report(&self, unsaved: &[(String, String)]) -> Result<Vec<u8>> {
        self.settings.credential.renew();
        let peer = self.local().cloned().unwrap_or_else(|| self.choose(To::Gateway, 0));
        let told = self.counts.report(|counts| {
            let counts = counts.iter().map(|(name, count)| (*name, count.to_string()));
            self.report_to(&peer, &Vec::from_iter(counts.chain(self.describe(unsaved))))
        })?;
        // The map may know the endpoint and the local node by other addresses.
        let offline = |map: &MountMap| map.targets.iter().filter(|(_, url)| url.is_none()).count();
        let last = self.map.read().clone();
        if offline(&told) > offline(&last.told) || told.gateways.len() < last.told.gateways.len() {
            self.local
                .iter()
                .chain([&self.endpoint])
                .filter(|peer| !peer.is_up())
                .for_each(|peer| peer.fail_over());
        }
        let saved = weir_ais::json(&told);
        self.follow(told);
        Ok(saved)
    }

    /// The parameters of [`mount::Unsaved`].
    fn describe(&self, unsaved: &[(String, String)]) -> Vec<(&'static str, String)> {
        let mut pairs = Vec::from_iter(
            self.settings.staging.as_ref().map(|_| ("mount", format!("{:016x}", self.settings.id()))),
        );
        if let Some((file, cause)) = unsaved.first() {
            let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
            let (count, dir) = (unsaved.len().to_string(), self.settings.dir.to_string_lossy());
            let texts = [
                ("unsaved", &*count),
                ("host", host.trim()),
                ("dir", &dir),
                ("file", file),
                ("cause", cause),
            ];
            pairs.extend(
                texts.map(|(name, text)| (name, text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned())),
            );
        }
        pairs
    }

    /// Whether the mount knows its cluster.
    pub(crate) fn has_map(&self) -> bool {
        !self.map.read().told.cluster.is_empty()
    }

    /// Probes the node on this host, if it is down.
    pub(crate) fn probe_local(&self) {
        if let Some(local) = self.local.as_ref().filter(|local| self.has_map() && !local.is_up()) {
            drop(self.probe(local));
        }
    }

    /// Probes the other nodes that are down, and closes idle connections.
    pub(crate) fn probe_others(&self) {
        let map = self.map.read().clone();
        let mut peers = Vec::from_iter([&self.endpoint].into_iter().chain(map.peers()));
        peers.iter().copied().chain(&self.local).for_each(|peer| peer.sweep());
        peers.retain(|peer| !peer.is_up());
        peers.sort_by_key(|peer| &peer.name);
        peers.dedup_by_key(|peer| &peer.name);
        for some in peers.chunks(PROBES_MAX) {
            std::thread::scope(|scope| {
                for peer in some {
                    // Without a thread, the node stays down until the next round.
                    drop(std::thread::Builder::new().spawn_scoped(scope, || drop(self.probe(peer))));
                }
            });
        }
    }
}

/// Explains why a server refused a report. Only a release without mounts calls the path of reports invalid.
fn refusal(server: &str, reason: &str) -> String {
    if reason.contains("invalid URL path") {
        format!("{server} does not support mounts: upgrade the cluster ({reason})")
    } else {
        format!("cannot mount from {server}: check that this is the URL of a Weir node ({reason})")
    }
}

#[cfg(test)]
mod tests {
    use super::{Map, Peer, refusal};

    #[test]
    fn an_offline_target_is_lost_once_although_its_gateway_stays() {
        let peer = Peer::of_url("http://h:1", None).unwrap();
        let map = |targets| Map { gateways: vec![peer.clone()], targets, ..Map::default() };
        let [online, offline, drained] = [vec![(1, Some(peer.clone()))], vec![(1, None)], vec![]].map(map);
        assert_eq!([&online, &offline, &drained].map(|new| online.lost_in(new).count()), [0, 1, 0]);
        assert_eq!([&online, &offline, &Map::default()].map(|new| offline.lost_in(new).count()), [0, 0, 1]);
    }

    #[test]
    fn only_a_release_without_mounts_needs_an_upgrade() {
        for (reason, is_old) in [
            ("invalid URL path \"/v1/mounts/b\"", true),
            ("this address speaks HTTPS: begin its URL with https://", false),
            ("http://h:1 returned status 404", false),
        ] {
            let text = refusal("http://h:1", reason);
            assert!(text.contains(reason), "{text}");
            assert_eq!(text.contains("upgrade"), is_old, "{text}");
        }
    }
}
