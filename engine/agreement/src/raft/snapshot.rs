//! The bytes of a snapshot of the replicated state.
//!
//! A tagged snapshot is one [`Image`]. A positional one has the fields of release 0.1.0, followed by the parts that
//! releases up to 0.4.0 appended. That list is closed: a new part is only a new field of [`Image`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_cluster::failover::Bypasses;
use weir_cluster::{
    Bmd, Budgets, CacheRules, ClusterConfig, ClusterView, DefaultTtl, Documents, Domains, Etls, Format, Jobs,
    NodeId, PendingMoves, Replicas, Smap, Users, WriteBacks,
};
use weir_types::Bucket;
use weir_types::tagged::{self, added};

/// The content of a snapshot.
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
    removing: BTreeSet<Bucket>,
    #[serde(default, with = "added")]
    jobs: Jobs,
    #[serde(default, with = "added")]
    moving: PendingMoves,
    #[serde(default, with = "added")]
    replicas: Replicas,
    #[serde(default, with = "added")]
    etls: Etls,
    #[serde(default, with = "added")]
    users: Users,
    #[serde(default, with = "added")]
    budgets: Budgets,
    #[serde(default, with = "added")]
    domains: Domains,
    #[serde(default, with = "added")]
    replica_domains: (Domains, Domains),
    #[serde(default, with = "added")]
    is_handing_over: bool,
    #[serde(default, with = "added")]
    keys: BTreeMap<NodeId, [u8; 32]>,
    #[serde(default, with = "added")]
    cache: CacheRules,
    #[serde(default, with = "added")]
    documents: Documents,
    #[serde(default, with = "added")]
    default_max_age: DefaultTtl,
    #[serde(default, with = "added")]
    write_back: WriteBacks,
    #[serde(default, with = "added")]
    bypasses: Bypasses,
}

/// Encodes a view in its own format.
pub(super) fn encode(view: Option<&ClusterView>) -> Result<Vec<u8>, tagged::Error> {
    let image = view.map(Image::of);
    let mut bytes = tagged::encode_if(view.is_some_and(ClusterView::is_finalized), &image)?;
    if let Some(image) = image.filter(|image| !image.format.is_tagged()) {
        image.append_parts(&mut bytes)?;
    }
    Ok(bytes)
}

/// Decodes a snapshot. Refuses a newer format, whose unknown fields this release would drop.
pub(super) fn decode(bytes: &[u8]) -> Result<Option<ClusterView>, tagged::Error> {
    let image: Option<Image> = if tagged::is_tagged(bytes) {
        tagged::decode(bytes)?
    } else {
        let (image, rest): (Option<Image>, _) = postcard::take_from_bytes(bytes)?;
        image.map(|image| image.with_parts(rest)).transpose()?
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

    /// Appends the parts of a positional snapshot. Empty ones at the end are left out, for the releases that lack them.
    fn append_parts(self, bytes: &mut Vec<u8>) -> Result<(), postcard::Error> {
        let domains = (self.domains, self.replica_domains);
        let parts = [
            (self.removing.is_empty(), postcard::to_stdvec(&self.removing)?),
            (self.jobs.is_empty(), postcard::to_stdvec(&self.jobs)?),
            (self.moving == PendingMoves::default(), postcard::to_stdvec(&self.moving)?),
            (self.replicas == Replicas::default(), postcard::to_stdvec(&self.replicas)?),
            (self.etls.is_empty(), postcard::to_stdvec(&self.etls)?),
            (self.users.is_empty(), postcard::to_stdvec(&self.users)?),
            (self.budgets.is_empty(), postcard::to_stdvec(&self.budgets)?),
            (domains == Default::default(), postcard::to_stdvec(&domains)?),
            (!self.is_handing_over, postcard::to_stdvec(&self.is_handing_over)?),
            (self.keys.is_empty(), postcard::to_stdvec(&self.keys)?),
            (self.cache.is_empty(), postcard::to_stdvec(&self.cache)?),
            (self.documents.is_empty(), postcard::to_stdvec(&self.documents)?),
            (self.default_max_age == DefaultTtl::default(), postcard::to_stdvec(&self.default_max_age)?),
            (self.write_back.is_empty(), postcard::to_stdvec(&self.write_back)?),
        ];
        let written = parts.iter().rposition(|(is_empty, _)| !is_empty).map_or(0, |last| last + 1);
        bytes.extend(parts.into_iter().take(written).flat_map(|(_, part)| part));
        Ok(())
    }

    /// Reads the bytes of [`Self::append_parts`].
    fn with_parts(mut self, mut rest: &[u8]) -> Result<Self, postcard::Error> {
        self.removing = part(&mut rest)?;
        self.jobs = part(&mut rest)?;
        self.moving = part(&mut rest)?;
        self.replicas = part(&mut rest)?;
        self.etls = part(&mut rest)?;
        self.users = part(&mut rest)?;
        self.budgets = part(&mut rest)?;
        (self.domains, self.replica_domains) = part(&mut rest)?;
        self.is_handing_over = part(&mut rest)?;
        self.keys = part(&mut rest)?;
        self.cache = part(&mut rest)?;
        self.documents = part(&mut rest)?;
        self.default_max_age = part(&mut rest)?;
        self.write_back = part(&mut rest)?;
        Ok(self)
    }
}

/// Takes the next part of a positional snapshot. A part that is left out is empty.
fn part<T: Default + DeserializeOwned>(rest: &mut &[u8]) -> Result<T, postcard::Error> {
    if rest.is_empty() {
        return Ok(T::default());
    }
    let (part, left) = postcard::take_from_bytes(rest)?;
    *rest = left;
    Ok(part)
}
