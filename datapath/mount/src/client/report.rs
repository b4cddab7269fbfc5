//! Reports the mount's figures to the cluster, which responds with its map.

use weir_ais::mount::MountMap;
use weir_client::{Error, Node};
use weir_files::{Errno, Failure, Result};
use weir_types::Bucket;

use super::Client;
use crate::failure::of_request;

/// The longest text in a report, in bytes.
const TEXT_BYTES_MAX: usize = 512;

impl Client {
    /// The bucket that has the objects.
    pub(super) fn bucket(&self) -> Bucket {
        self.told.read().bucket.clone().unwrap_or_else(|| self.settings.bucket.clone())
    }

    /// The cluster, the bucket and the prefix, once the cluster is known.
    pub(crate) fn source(&self) -> Option<String> {
        let cluster = self.told.read().cluster.clone();
        (!cluster.is_empty())
            .then(|| format!("{}/{} of cluster {cluster}\n", self.settings.bucket, self.settings.prefix))
    }

    /// The total and the free bytes of the bucket, if it has a limit and a node answers.
    pub(crate) fn space(&self) -> Option<(u64, u64)> {
        let node = self.cluster.live_gateway()?;
        self.report_to(&node, &[("space", "1".into())]).ok()?.space
    }

    /// The node on this host, if it answers.
    pub(super) fn local(&self) -> Option<&Node> {
        self.local.as_ref().filter(|local| local.is_up())
    }

    pub(super) fn gateway(&self) -> Result<Node> {
        self.cluster.gateway().map_err(of_request)
    }

    /// Sends figures to one node, and gets its map.
    pub(super) fn report_to(&self, node: &Node, counts: &[(&str, String)]) -> Result<MountMap> {
        self.cluster.fetch_map(node, &self.settings.bucket, counts).map_err(|error| match error {
            Error::Refused { status: 400 | 404 | 405, message, .. } => {
                let url = node.url();
                let why = format!("cannot mount from {url}: check that this is the URL of a Weir node, release 0.6.0 or later ({message})");
                Failure::new(Errno::EIO, why)
            }
            error => of_request(error),
        })
    }

    pub(super) fn probe(&self, node: &Node) -> Result<()> {
        self.report_to(node, &[]).map(drop)
    }

    pub(super) fn follow(&self, told: MountMap) {
        self.cluster.follow(&self.settings.bucket, &told);
        *self.told.write() = told;
    }

    /// Reports the mount's figures, to the node on this host if there is one. Returns the map for the next worker.
    pub(crate) fn report(&self, unsaved: &[(String, String)], notices: &[String]) -> Result<Vec<u8>> {
        let node = self.local().cloned().map_or_else(|| self.gateway(), Ok)?;
        let told = self.counts.report(|counts| {
            let counts = counts.iter().map(|(name, count)| (*name, count.to_string()));
            self.report_to(&node, &Vec::from_iter(counts.chain(self.describe(unsaved, notices))))
        })?;
        let saved = weir_ais::json(&told);
        self.follow(told);
        Ok(saved)
    }

    /// The parameters of [`weir_ais::mount::Unsaved`].
    fn describe(&self, unsaved: &[(String, String)], notices: &[String]) -> Vec<(&'static str, String)> {
        let mut pairs = Vec::from_iter(
            self.settings.staging.as_ref().map(|_| ("mount", format!("{:016x}", self.settings.id()))),
        );
        if let Some((file, cause)) = unsaved.first() {
            pairs.extend([
                ("unsaved", unsaved.len().to_string()),
                ("file", file.clone()),
                ("cause", cause.clone()),
            ]);
        }
        if let Some(notice) = notices.first() {
            pairs.extend([("notices", notices.len().to_string()), ("notice", notice.clone())]);
        }
        if pairs.len() > 1 {
            let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
            pairs.extend([
                ("host", host.trim().to_owned()),
                ("dir", self.settings.dir.to_string_lossy().into()),
            ]);
        }
        pairs.iter_mut().for_each(|(_, text)| text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX)));
        pairs
    }

    /// Whether the mount knows its cluster.
    pub(crate) fn has_map(&self) -> bool {
        !self.told.read().cluster.is_empty()
    }

    /// Probes the node on this host, if it is down.
    pub(crate) fn probe_local(&self) {
        if let Some(local) = self.local.as_ref().filter(|local| self.has_map() && !local.is_up()) {
            drop(self.probe(local));
        }
    }

    /// Closes idle connections, and prepares for a failover.
    pub(crate) fn tend(&self) {
        self.cluster.tend();
    }
}
