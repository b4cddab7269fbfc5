//! The bytes of a snapshot of the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_cluster::failover::Bypasses;
use weir_cluster::{
    Bmd, Budgets, CacheRules, ClusterConfig, ClusterView, DefaultTtl, Documents, Domains, Etls, Format, Jobs,
    NodeId, PendingMoves, Replicas, Smap, Users, WriteBacks,
};
use weir_types::Bucket;
use weir_types::tagged::{self, added};

/// The content of a snapshot. A new part is a new field with a default.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Image {
    index: u64,
    smap: Smap,
    bmd: Bmd,
    config: ClusterConfig,
    config_version: u64,
    config_updated_ns: u64,
    #[serde(default, with = "added")]
    format: Format,
    #[serde(default, with = "added")]
    pub(super) removing: BTreeSet<Bucket>,
    #[serde(default, with = "added")]
    pub(super) jobs: Jobs,
    #[serde(default, with = "added")]
    pub(super) moving: PendingMoves,
    #[serde(default, with = "added")]
    pub(super) replicas: Replicas,
    #[serde(default, with = "added")]
    pub(super) etls: Etls,
    #[serde(default, with = "added")]
    pub(super) users: Users,
    #[serde(default, with = "added")]
    pub(super) budgets: Budgets,
    #[serde(default, with = "added")]
    pub(super) domains: Domains,
    #[serde(default, with = "added")]
    pub(super) replica_domains: (Domains, Domains),
    #[serde(default, with = "added")]
    pub(super) is_handing_over: bool,
    #[serde(default, with = "added")]
    pub(super) keys: BTreeMap<NodeId, [u8; 32]>,
    #[serde(default, with = "added")]
    pub(super) cache: CacheRules,
    #[serde(default, with = "added")]
    pub(super) documents: Documents,
    #[serde(default, with = "added")]
    pub(super) default_max_age: DefaultTtl,
    #[serde(default, with = "added")]
    pub(super) write_back: WriteBacks,
    #[serde(default, with = "added")]
    bypasses: Bypasses,
}

pub(super) fn encode(view: Option<&ClusterView>) -> Result<Vec<u8>, tagged::Error> {
    tagged::encode(&view.map(Image::of))
}

/// Decodes a snapshot. Refuses a newer format, whose unknown fields this release would drop.
pub(super) fn decode(bytes: &[u8]) -> Result<Option<ClusterView>, tagged::Error> {
    let image: Option<Image> = if tagged::is_tagged(bytes) {
        tagged::decode(bytes)?
    } else {
        super::migrate::positional_image(bytes)?
    };
    match image {
        Some(Image { format, .. }) if format > Format::NEWEST => {
            Err(tagged::Error::Tagged(format!("format {format}, expected at most {}", Format::NEWEST)))
        }
        image => Ok(image.map(Image::into_view)),
    }
}

impl Image {
    fn of(view: &ClusterView) -> Self {
        let replicas = view.bmd.replicas().cloned().unwrap_or_default();
        Self {
            index: view.index,
            smap: Smap::clone(&view.smap),
            bmd: Bmd::clone(&view.bmd),
            config: ClusterConfig::clone(&view.config),
            config_version: view.config_version,
            config_updated_ns: view.config_updated_ns,
            format: view.format,
            removing: view.bmd.removing().clone(),
            jobs: Jobs::clone(&view.jobs),
            moving: view.moving.as_deref().cloned().unwrap_or_default(),
            etls: Etls::clone(&view.etls),
            users: Users::clone(&view.users),
            budgets: Budgets::clone(&view.budgets),
            domains: view.smap.domains.clone(),
            replica_domains: replicas.domains.clone(),
            is_handing_over: replicas.is_handing_over,
            replicas,
            keys: view.smap.keys.clone(),
            cache: CacheRules::clone(&view.cache),
            documents: Documents::clone(&view.documents),
            default_max_age: view.cache.default_ttl(),
            write_back: WriteBacks::clone(&view.write_back),
            bypasses: Bypasses::clone(&view.bypasses),
        }
    }

    fn into_view(mut self) -> ClusterView {
        self.replicas.domains = self.replica_domains;
        self.replicas.is_handing_over = self.is_handing_over;
        self.cache.set_default_ttl(self.default_max_age);
        let mut bmd = self.bmd.with_removing(self.removing);
        bmd.set_replicas(Some(self.replicas).filter(|replicas| *replicas != Replicas::default()));
        ClusterView {
            index: self.index,
            format: self.format,
            smap: Arc::new(Smap { domains: self.domains, keys: self.keys, ..self.smap }),
            bmd: Arc::new(bmd),
            config: Arc::new(self.config),
            config_version: self.config_version,
            config_updated_ns: self.config_updated_ns,
            jobs: Arc::new(self.jobs),
            moving: Some(self.moving).filter(|moving| *moving != PendingMoves::default()).map(Arc::new),
            etls: Arc::new(self.etls),
            users: Arc::new(self.users),
            budgets: Arc::new(self.budgets),
            cache: Arc::new(self.cache),
            write_back: Arc::new(self.write_back),
            bypasses: Arc::new(self.bypasses),
            documents: Arc::new(self.documents),
            ledger: Arc::default(),
            health: Arc::default(),
            me: Arc::default(),
        }
    }
}
