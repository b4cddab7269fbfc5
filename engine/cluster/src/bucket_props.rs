//! A bucket's properties: AIS's sections (`cmn/api.go`, Bprops), and Weir's own `durability` and `etag`.

use weir_types::{Access, Bucket, BucketName, ChecksumKind, Namespace, Provider};

use crate::ClusterError;
use crate::config::ClusterConfig;
use crate::effects;
use crate::sections::{
    BackendNames, Checksums, Chunks, Durability, Erasure, EtagKind, Extra, Features, Lru, Mirror,
    NamespaceNames, RateLimit, Versioning, WriteMode, WritePolicy, expect,
};
use crate::settings::{Patch, Scalar, Settings, assign, section};

/// The remote bucket behind an `ais://` bucket, if any. Its members are set one by one; `none` clears all of
/// them.
#[derive(Clone, PartialEq, Eq, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct BackendBucket(BackendNames);

impl BackendBucket {
    /// The remote bucket; `None` if there is none. Fails if the names do not describe a remote bucket.
    pub fn bucket(&self) -> Result<Option<Bucket>, ClusterError> {
        let names = &self.0;
        if *names == BackendNames::default() {
            return Ok(None);
        }
        let refused = |why: &str| ClusterError::Conflict { what: format!("backend_bck: {why}") };
        let provider = Provider::parse(&names.provider).filter(|_| !names.provider.is_empty());
        let provider = provider.ok_or_else(|| refused("expected a provider"))?;
        let name = BucketName::new(names.name.clone()).map_err(|e| refused(&e.to_string()))?;
        let namespace = Namespace::parse(&format!("@{}#{}", names.namespace.uuid, names.namespace.name));
        let namespace = namespace.ok_or_else(|| refused("namespace is invalid"))?;
        let bucket = Bucket { provider, namespace, name };
        if !bucket.is_remote() {
            return Err(refused(&format!("\"{bucket}\" must be remote")));
        }
        Ok(Some(bucket))
    }
}

impl Settings for BackendBucket {
    fn walk(&self, name: &str, visit: &mut dyn FnMut(&str, Scalar)) {
        self.0.walk(name, visit);
    }
    fn set(&mut self, path: &str, text: &str) -> Result<(), String> {
        match path {
            "" if matches!(text, "" | "none") => *self = Self::default(),
            // Clients send a null namespace as an empty text.
            "namespace" if text.is_empty() => self.0.namespace = NamespaceNames::default(),
            "" => return Err("members name, provider and namespace, or none".into()),
            _ => return self.0.set(path, text),
        }
        Ok(())
    }
    fn names(name: &str, visit: &mut dyn FnMut(&str)) {
        BackendNames::names(name, visit);
    }
}

section!(
    /// A bucket's properties. `walk` and `set` use AIS's names for them.
    BucketProps {
        /// The remote bucket that this `ais://` bucket stands for.
        backend_bck: BackendBucket = BackendBucket::default();
        /// When metadata and data are written.
        write_policy: WritePolicy = Default::default();
        /// Checksums of objects.
        checksum: Checksums = Default::default();
        /// Settings of the origin, such as endpoint, region and page size.
        extra: Extra = Default::default();
        /// Limits for request rates.
        rate_limit: RateLimit = Default::default();
        /// Erasure coding.
        ec: Erasure = Default::default();
        /// Chunked storage.
        chunks: Chunks = Default::default();
        /// Copies of objects on several mountpaths.
        mirror: Mirror = Default::default();
        /// Eviction of objects from full disks.
        lru: Lru = Default::default();
        /// The operations that the bucket allows at all.
        access: Access = Access::ALL;
        /// Feature flags.
        features: Features = Features::default();
        /// Object versions.
        versioning: Versioning = Default::default();
        /// Weir's own: the failures that an acknowledged write survives.
        durability: Durability = Durability::Durable;
        /// Weir's own: how S3 ETags are calculated.
        etag: EtagKind = EtagKind::Md5;
    }
);

/// The address of a remote bucket's origin. `None` stands for the node's own settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin<'a> {
    /// URL of an S3-compatible endpoint (property `extra.aws.endpoint`).
    pub endpoint: Option<&'a str>,
    /// Region (property `extra.aws.cloud_region`).
    pub region: Option<&'a str>,
    /// Profile of AWS's shared files (property `extra.aws.profile`).
    pub profile: Option<&'a str>,
    /// Names per page of a listing (property `extra.aws.max_pagesize`).
    pub page: Option<u32>,
}

impl Origin<'_> {
    /// The endpoint, profile and page size as one URL, `https://PROFILE@HOST?max-keys=PAGE`, which
    /// `datapath/origin` parses. Empty if the node's settings apply.
    pub fn address(&self) -> String {
        let endpoint = self.endpoint.unwrap_or_default();
        if self.profile.is_none() && self.page.is_none() {
            return endpoint.to_owned();
        }
        let (scheme, rest) = endpoint.split_once("//").unwrap_or(("", endpoint));
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        let user = self.profile.map_or_else(|| user.to_owned(), escaped);
        let at = if user.is_empty() { "" } else { "@" };
        let page = self.page.map(|names| format!("?max-keys={names}")).unwrap_or_default();
        format!("{scheme}//{user}{at}{host}{path}{page}")
    }
}

/// Percent-encodes a text for the user part of a URL.
fn escaped(text: &str) -> String {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-._~".contains(&b);
    text.bytes().map(|b| if is_plain(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
}

/// A partial update of a bucket's properties.
pub type BucketPropsPatch = Patch<BucketProps>;

impl BucketProps {
    /// The properties that a new bucket gets from the cluster's configuration, by AIS's rules.
    pub fn inherit(config: &ClusterConfig, bucket: &Bucket) -> Self {
        Self {
            write_policy: config.write_policy.clone(),
            checksum: config.checksum.clone(),
            rate_limit: config.rate_limit.clone(),
            ec: Erasure { enabled: config.ec.enabled && !bucket.is_remote(), ..config.ec.clone() },
            chunks: config.chunks.clone(),
            mirror: config.mirror.clone(),
            lru: Lru { enabled: config.lru.enabled && bucket.is_remote(), ..config.lru.clone() },
            features: Features(config.features.0 & Features::BUCKET.0),
            versioning: config.versioning.clone(),
            ..Self::default()
        }
    }

    /// Applies `patch`, and validates the result for `bucket` in a cluster with `targets` active targets.
    pub fn patched(
        &self,
        patch: &BucketPropsPatch,
        bucket: &Bucket,
        targets: usize,
    ) -> Result<Self, ClusterError> {
        let mut props = patch.assigned(self)?;
        props.features = Features(props.features.0 & Features::BUCKET.0);
        match props.validate(bucket, targets) {
            Err(ClusterError::NotEnoughTargets { .. }) if patch.force() => {}
            checked => checked?,
        }
        Ok(props)
    }

    /// The patch that turns these properties into `other`, however many targets the cluster has.
    pub fn patch_to(&self, other: &Self) -> Result<BucketPropsPatch, ClusterError> {
        Patch::new(effects::differences(self, other), true)
    }

    /// Refuses a patch that changes a property which has no effect in Weir. The current value and the
    /// default are accepted.
    pub fn expect_effect(&self, patch: &BucketPropsPatch) -> Result<(), ClusterError> {
        effects::of_bucket(self, &patch.assigned(self)?)
    }

    /// Sets one property by its dotted name. It is not validated against the others.
    pub fn set_by_name(&mut self, key: &str, text: &str) -> Result<(), ClusterError> {
        assign(self, key, text)
    }

    /// Validates the properties against each other, the bucket and the cluster.
    pub fn validate(&self, bucket: &Bucket, targets: usize) -> Result<(), ClusterError> {
        let backend = self.backend_bck.bucket()?;
        expect(backend.is_none() || !bucket.is_remote(), || {
            format!("backend_bck: only ais:// buckets can have one, not \"{bucket}\"")
        })?;
        if self.mirror.enabled {
            self.mirror.validate()?;
            expect(self.write_policy.data != WriteMode::Never, || {
                "write_policy.data: expected immediate or delayed where objects have copies, got never".into()
            })?;
        }
        self.chunks.validate()?;
        self.rate_limit.validate()?;
        expect(!(self.mirror.enabled && self.chunks.objsize_limit.0 > 0), || {
            "mirror.enabled and chunks.objsize_limit exclude each other on one bucket".into()
        })?;
        if self.ec.enabled {
            self.ec.validate()?;
            let needed = self.ec.targets_needed();
            if needed > targets {
                return Err(ClusterError::NotEnoughTargets { needed, have: targets });
            }
        }
        Ok(())
    }

    /// Number of copies of each object, each on its own mountpath of the target.
    pub fn copies(&self) -> usize {
        match self.mirror.enabled {
            true => usize::try_from(self.mirror.copies).unwrap_or(1).max(1),
            false => 1,
        }
    }

    /// Number of targets on which each object is stored whole. 1 if the bucket is not protected.
    ///
    /// `ec.parity_slices` says how many targets may be lost, in AIS as here.
    pub fn replicas(&self) -> u8 {
        let others = if self.ec.enabled { self.ec.parity_slices } else { 0 };
        u8::try_from(others.saturating_add(1)).unwrap_or(1)
    }

    /// The scheme by which an object of this size is cut into slices. `None` if the object is kept as whole
    /// replicas, because it is small or because slices would save no space.
    pub fn scheme(&self, size: u64) -> Option<weir_types::Scheme> {
        let (data, parity) =
            (u8::try_from(self.ec.data_slices).ok()?, u8::try_from(self.ec.parity_slices).ok()?);
        let scheme = weir_types::Scheme { data, parity };
        let least = u64::try_from(self.ec.objsize_limit).ok()?.max(weir_types::limits::SLICED_BYTES_MIN);
        (self.ec.enabled && size >= least && scheme.slices() < usize::from(data) * usize::from(parity))
            .then_some(scheme)
    }

    /// Maximum number of objects per target whose replicas on other targets may be pending after the
    /// response. `None` means that all replicas exist before the response.
    pub fn replicas_after(&self) -> Option<usize> {
        (self.write_policy.data == WriteMode::Delayed)
            .then(|| usize::try_from(self.ec.burst_buffer).unwrap_or(0))
    }

    /// Maximum number of objects per target whose copies may be pending after the response. `None` means that
    /// all copies exist before the response.
    pub fn copies_after(&self) -> Option<usize> {
        let after = self.mirror.enabled && self.write_policy.data == WriteMode::Delayed;
        after.then(|| usize::try_from(self.mirror.burst_buffer).unwrap_or(0))
    }

    /// The algorithm of the whole-object checksum.
    pub fn checksum_kind(&self) -> ChecksumKind {
        self.checksum.kind
    }

    /// The address of a remote bucket's origin.
    pub fn origin(&self) -> Origin<'_> {
        let aws = &self.extra.aws;
        Origin {
            endpoint: aws.endpoint.as_deref(),
            region: aws.cloud_region.as_deref(),
            profile: aws.profile.as_deref(),
            page: aws.max_pagesize.and_then(|names| u32::try_from(names).ok()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(provider: Provider) -> Bucket {
        Bucket::global(provider, BucketName::new("b").unwrap())
    }

    fn patch(pairs: &[(&str, &str)], force: bool) -> Result<BucketPropsPatch, ClusterError> {
        Patch::new(pairs.iter().map(|(k, v)| ((*k).into(), (*v).into())), force)
    }

    #[test]
    fn inherited() {
        let config = ClusterConfig { features: Features(0b1_0011), ..ClusterConfig::default() };
        let ais = BucketProps::inherit(&config, &bucket(Provider::Ais));
        let aws = BucketProps::inherit(&config, &bucket(Provider::Aws));
        assert!(!ais.lru.enabled && aws.lru.enabled);
        assert_eq!(ais.features, Features(0b1_0010));
        assert_eq!(ais.access, Access::ALL);
        assert_eq!(BucketProps { lru: config.lru.clone(), ..ais }, BucketProps { ..aws });
    }

    #[test]
    fn patches() {
        let base = BucketProps::default();
        let check = |pairs: &[(&str, &str)], targets: usize, force: bool| {
            patch(pairs, force).and_then(|p| base.patched(&p, &bucket(Provider::Ais), targets))
        };
        let props = check(&[("checksum.type", "md5"), ("Durability", "relaxed"), ("etag", "fast")], 1, false)
            .unwrap();
        assert_eq!(props.checksum_kind(), ChecksumKind::Md5);
        assert_eq!((props.durability, props.etag), (Durability::Relaxed, EtagKind::Fast));
        let props =
            check(&[("extra.aws.endpoint", "http://h"), ("extra.aws.cloud_region", "r")], 1, false).unwrap();
        assert_eq!((props.origin().endpoint, props.origin().region), (Some("http://h"), Some("r")));
        let props = check(&[("backend_bck.name", "x"), ("backend_bck.provider", "aws")], 1, false).unwrap();
        assert_eq!(props.backend_bck.bucket().unwrap().unwrap().to_string(), "s3://x");
        assert_eq!(check(&[("access", "ro")], 1, false).unwrap().access.0, 0b11_0000_0011);
        assert_eq!(check(&[("features", "Fsync-PUT,LZ4-Block-1MB")], 1, false).unwrap().features.0, 1 << 4);

        let mirrored = [("mirror.enabled", "true"), ("mirror.burst_buffer", "7")];
        let delayed = [mirrored[0], mirrored[1], ("write_policy.data", "delayed")];
        assert_eq!(check(&mirrored, 1, false).unwrap().copies_after(), None);
        assert_eq!(check(&delayed, 1, false).unwrap().copies_after(), Some(7));
        assert_eq!(check(&delayed[2..], 1, false).unwrap().copies_after(), None, "no copies at all");

        let refused = [
            (
                vec![("mirror.enabled", "true"), ("write_policy.data", "never")],
                "write_policy.data: expected immediate or delayed",
            ),
            (
                vec![("mirror.copies", "1"), ("mirror.enabled", "true")],
                "mirror.copies: expected 2 to 32, got 1",
            ),
            (vec![("mirror.enabled", "true"), ("chunks.objsize_limit", "1MiB")], "exclude each other"),
            (vec![("checksum.type", "crc64nvme")], "expected one of none xxhash"),
            (vec![("checksum.typ", "md5")], "unknown property \"checksum.typ\""),
            (vec![("checksum", "md5")], "unknown property \"checksum\""),
            (vec![("checksum.type.x", "md5")], "unknown property"),
            (vec![("lru.enabled", "maybe")], "expected true or false"),
            (vec![("ec.enabled", "true"), ("ec.data_slices", "0")], "ec.data_slices"),
            (vec![("ec.enabled", "true")], "not enough targets: expected at least 5, have 1"),
            (vec![("backend_bck.name", "x")], "expected a provider"),
            (vec![("backend_bck.name", "x"), ("backend_bck.provider", "ais")], "must be remote"),
            (vec![("rate_limit.frontend.burst_size", "2000")], "burst_size"),
        ];
        for (pairs, text) in refused {
            let error = check(&pairs, 1, false).unwrap_err().to_string();
            assert!(error.contains(text), "{pairs:?}: {error}");
        }
        assert!(check(&[("ec.enabled", "true")], 1, true).unwrap().ec.enabled);
        assert!(check(&[("ec.enabled", "true")], 5, false).is_ok());
        let p = patch(&[("backend_bck.name", "x"), ("backend_bck.provider", "aws")], false).unwrap();
        assert!(base.patched(&p, &bucket(Provider::Aws), 1).is_err());
    }

    #[test]
    fn the_address_of_an_origin_names_the_profile() {
        let check = |endpoint: &str, profile: &str, page: &str, expected: &str| {
            let set = [
                ("extra.aws.endpoint", endpoint),
                ("extra.aws.profile", profile),
                ("extra.aws.max_pagesize", page),
            ];
            let patch = patch(&set, false).unwrap();
            let props = BucketProps::default().patched(&patch, &bucket(Provider::Aws), 1).unwrap();
            assert_eq!(props.origin().address(), expected);
        };
        check("", "", "", "");
        check("https://h/base", "", "", "https://h/base");
        check("https://h/base", "team a", "", "https://team%20a@h/base");
        check("https://old@h", "new", "500", "https://new@h?max-keys=500");
        check("https://old@h", "", "500", "https://old@h?max-keys=500");
        check("", "a@b", "", "//a%40b@");
        check("", "", "500", "//?max-keys=500");
    }

    #[test]
    fn every_shown_setting_can_be_set_to_what_is_shown() {
        let mut shown = Vec::new();
        BucketProps::default().walk("", &mut |name, value| shown.push((name.to_owned(), value)));
        assert!(shown.len() > 60, "{}", shown.len());
        let mut props = BucketProps::default();
        for (name, value) in shown {
            let text = match value {
                Scalar::Section => continue,
                Scalar::Bool(b) => b.to_string(),
                Scalar::Int(n) => n.to_string(),
                Scalar::Text(t) => t,
                Scalar::List(l) => l.join(","),
            };
            props.set_by_name(&name, &text).unwrap();
        }
        assert_eq!(props, BucketProps::default());
    }
}
