//! The documents of buckets: policy, public access block, lifecycle rules, CORS rules and tags. They are a part of the
//! replicated state, in postcard: new variants may only be added at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use weir_types::limits::ALL_DOCUMENTS_BYTES_MAX;
use weir_types::policy::{Policies, Policy};
use weir_types::{
    Access, Bucket, BucketName, CorsRule, DAY_SECONDS, Document, DocumentKind, ExpiryRule, PublicAccessBlock,
};

use crate::{Bmd, ClusterError, ClusterView};

/// The cluster's settings for the S3 API.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct S3Settings {
    /// Whether policies may be public, and may let callers without a credential in.
    pub anonymous: bool,
    /// Whether forms and presigned URLs may have Signature Version 2.
    pub signature_v2: bool,
    /// Length of a day of lifecycle rules, in seconds. A short one is for trying rules out.
    pub day_seconds: u32,
}

impl Default for S3Settings {
    fn default() -> Self {
        Self { anonymous: false, signature_v2: false, day_seconds: DAY_SECONDS }
    }
}

/// A change of the documents.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DocumentsChange {
    /// Replaces one document of a bucket.
    Set {
        /// The bucket.
        bucket: Bucket,
        /// Its ID, so that the document never goes to a later bucket of this name.
        bid: u64,
        /// The document.
        document: Document,
    },
    /// Removes one document of a bucket. It is no error if there is none.
    Remove {
        /// The bucket.
        bucket: Bucket,
        /// The kind of document.
        kind: DocumentKind,
    },
    /// Changes those settings that have a value here.
    Settings {
        /// [`S3Settings::anonymous`].
        anonymous: Option<bool>,
        /// [`S3Settings::signature_v2`].
        signature_v2: Option<bool>,
        /// [`S3Settings::day_seconds`].
        day_seconds: Option<u32>,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct OfBucket {
    documents: BTreeMap<DocumentKind, Arc<Document>>,
    /// When the last job for these lifecycle rules began, in nanoseconds since 1970.
    expired_ns: u64,
}

/// The documents of all buckets.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Documents {
    /// The cluster's settings.
    pub settings: S3Settings,
    buckets: BTreeMap<Bucket, OfBucket>,
    /// The header fields and query parameters that some policy tests. `None` if there is no policy.
    tested: Option<BTreeSet<String>>,
    has_cors: bool,
    #[serde(skip)]
    remote_policies: RemotePolicies,
}

/// The remote buckets that have a policy, by their names. It is derived when it is first needed.
#[derive(Clone, Debug, Default)]
struct RemotePolicies(OnceLock<BTreeMap<BucketName, Vec<Bucket>>>);

impl PartialEq for RemotePolicies {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RemotePolicies {}

impl Documents {
    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        self.buckets.is_empty() && self.settings == S3Settings::default()
    }

    /// One document of a bucket.
    pub fn get(&self, bucket: &Bucket, kind: DocumentKind) -> Option<&Document> {
        self.buckets.get(bucket)?.documents.get(&kind).map(Arc::as_ref)
    }

    /// All documents, with their buckets.
    pub fn iter(&self) -> impl Iterator<Item = (&Bucket, &Document)> {
        self.buckets
            .iter()
            .flat_map(|(bucket, of)| of.documents.values().map(move |document| (bucket, &**document)))
    }

    /// The policy of a bucket.
    pub fn policy(&self, bucket: &Bucket) -> Option<&Policy> {
        let Document::Policy(policy) = self.get(bucket, DocumentKind::Policy)? else { return None };
        Some(policy)
    }

    /// The other buckets with a policy that [may have the same objects](Bucket::may_be_same).
    pub fn guarded_names(&self, bucket: &Bucket) -> impl Iterator<Item = &Bucket> {
        let by_name = self.remote_policies.0.get_or_init(|| {
            let mut by_name = BTreeMap::<_, Vec<_>>::new();
            for bucket in
                self.buckets.keys().filter(|bucket| bucket.is_remote() && self.policy(bucket).is_some())
            {
                by_name.entry(bucket.name.clone()).or_default().push(bucket.clone());
            }
            by_name
        });
        by_name
            .get(&bucket.name)
            .into_iter()
            .flatten()
            .filter(move |other| *other != bucket && other.may_be_same(bucket))
    }

    /// The public access block of a bucket. Without one, all switches are off.
    pub fn block(&self, bucket: &Bucket) -> PublicAccessBlock {
        match self.get(bucket, DocumentKind::PublicAccessBlock) {
            Some(Document::PublicAccessBlock(block)) => *block,
            _ => PublicAccessBlock::default(),
        }
    }

    /// The lifecycle rules of a bucket that are enabled.
    pub fn expiry(&self, bucket: &Bucket) -> &[ExpiryRule] {
        match self.get(bucket, DocumentKind::Lifecycle) {
            Some(Document::Lifecycle { rules, .. }) => rules,
            _ => &[],
        }
    }

    /// The CORS rules of a bucket.
    pub fn cors(&self, bucket: &Bucket) -> &[CorsRule] {
        match self.get(bucket, DocumentKind::Cors) {
            Some(Document::Cors(rules)) => rules,
            _ => &[],
        }
    }

    /// Whether some bucket has CORS rules.
    pub fn has_cors(&self) -> bool {
        self.has_cors
    }

    /// The names of the header fields and query parameters that policies test. `None` if no bucket has a policy.
    pub fn tested(&self) -> Option<&BTreeSet<String>> {
        self.tested.as_ref()
    }

    /// The buckets whose lifecycle rules were not carried out on this day, each with the time of its last job.
    /// A job that a wrong clock has dated days ahead does not count.
    pub fn due(&self, now_ns: u64) -> impl Iterator<Item = (&Bucket, u64)> {
        let day = |ns: u64| ns / 1_000_000_000 / u64::from(self.settings.day_seconds);
        let all = self.buckets.iter().map(|(bucket, of)| (bucket, of.expired_ns));
        let is_recent = move |last_ns| (day(now_ns)..=day(now_ns) + 1).contains(&day(last_ns));
        all.filter(move |(bucket, last_ns)| !is_recent(*last_ns) && !self.expiry(bucket).is_empty())
    }

    /// The time of the latest job for a bucket that still has lifecycle rules. Such a job runs every day.
    pub fn last_expiry_ns(&self) -> Option<u64> {
        let ruled = self.buckets.iter().filter(|(bucket, _)| !self.expiry(bucket).is_empty());
        ruled.map(|(_, of)| of.expired_ns).max().filter(|last_ns| *last_ns > 0)
    }

    /// Notes that a job for the lifecycle rules of a bucket begins.
    pub fn note_expiry(&mut self, bucket: &Bucket, now_ns: u64) {
        if let Some(of) = self.buckets.get_mut(bucket) {
            of.expired_ns = now_ns;
        }
    }

    /// Disables the lifecycle rules of all buckets. The documents stay, so a client can enable their rules again.
    /// Returns the rules that had an effect.
    pub fn disable_expiry(&mut self) -> Vec<(Bucket, Vec<ExpiryRule>)> {
        let disable = |(bucket, of): (&Bucket, &mut OfBucket)| {
            let document = Arc::make_mut(of.documents.get_mut(&DocumentKind::Lifecycle)?);
            let Document::Lifecycle { xml, rules } = document else { return None };
            if rules.is_empty() {
                return None;
            }
            *xml = with_rules_disabled(xml);
            Some((bucket.clone(), std::mem::take(rules)))
        };
        self.buckets.iter_mut().filter_map(disable).collect()
    }

    /// Takes the effect from all statements that allow something. The texts stay, so a client can set them again.
    /// Returns the buckets that had such statements.
    pub fn suspend_leaves(&mut self) -> Vec<Bucket> {
        let suspend = |(bucket, of): (&Bucket, &mut OfBucket)| {
            let document = Arc::make_mut(of.documents.get_mut(&DocumentKind::Policy)?);
            let Document::Policy(policy) = document else { return None };
            let before = policy.statements.len();
            policy.statements.retain(|statement| !statement.allows);
            (policy.statements.len() < before).then(|| bucket.clone())
        };
        self.buckets.iter_mut().filter_map(suspend).collect()
    }

    /// Applies a change. If it fails, nothing has changed.
    pub fn apply(&mut self, change: DocumentsChange, buckets: &Bmd) -> Result<(), ClusterError> {
        match change {
            DocumentsChange::Set { bucket, bid, document } => {
                // A rename has copied the documents when it began.
                buckets.takes_objects(&bucket)?;
                if buckets.expect(&bucket)?.bid != bid {
                    return Err(ClusterError::BucketNotFound(bucket));
                }
                self.expect_room(&bucket, &document)?;
                let of = self.buckets.entry(bucket).or_default();
                if document.kind() == DocumentKind::Lifecycle {
                    of.expired_ns = 0;
                }
                of.documents.insert(document.kind(), Arc::new(document));
            }
            DocumentsChange::Remove { bucket, kind } => {
                buckets.takes_objects(&bucket)?;
                if let Some(of) = self.buckets.get_mut(&bucket) {
                    of.documents.remove(&kind);
                }
            }
            DocumentsChange::Settings { anonymous, signature_v2, day_seconds } => {
                let old = self.settings;
                let day_seconds = day_seconds.unwrap_or(old.day_seconds);
                if !(1..=DAY_SECONDS).contains(&day_seconds) {
                    let what = format!("day_seconds is {day_seconds}: expected 1 to {DAY_SECONDS}");
                    return Err(ClusterError::Conflict { what });
                }
                let (anonymous, signature_v2) =
                    (anonymous.unwrap_or(old.anonymous), signature_v2.unwrap_or(old.signature_v2));
                self.settings = S3Settings { anonymous, signature_v2, day_seconds };
            }
        }
        self.follow(buckets);
        Ok(())
    }

    fn expect_room(&self, bucket: &Bucket, document: &Document) -> Result<(), ClusterError> {
        let all: usize =
            self.buckets.values().flat_map(|of| of.documents.values()).map(|one| one.bytes()).sum();
        let replaced = self.get(bucket, document.kind()).map_or(0, Document::bytes);
        if all - replaced + document.bytes() <= ALL_DOCUMENTS_BYTES_MAX {
            return Ok(());
        }
        let what = format!(
            "the configurations of all buckets may have {ALL_DOCUMENTS_BYTES_MAX} bytes: remove some first"
        );
        Err(ClusterError::Conflict { what })
    }

    /// Gives the new name of a bucket the documents of its old one.
    pub fn carry(&mut self, from: &Bucket, to: &Bucket) {
        if let Some(of) = self.buckets.get(from).cloned() {
            self.buckets.insert(to.clone(), of);
        }
    }

    /// Drops the documents of `ais://` buckets that do not exist. A remote bucket keeps them when it is evicted: the
    /// next read brings it back, and a lost denial would open its objects.
    pub fn follow(&mut self, buckets: &Bmd) {
        self.buckets.retain(|bucket, of| {
            !of.documents.is_empty() && (bucket.is_remote() || buckets.get(bucket).is_some())
        });
        self.remote_policies = RemotePolicies::default();
        self.has_cors = self.buckets.values().any(|of| of.documents.contains_key(&DocumentKind::Cors));
        let mut policies = self.buckets.keys().filter_map(|bucket| self.policy(bucket)).peekable();
        self.tested = policies.peek().is_some().then(|| policies.flat_map(Policy::tested).cloned().collect());
    }
}

/// A stored lifecycle document in which each rule is disabled. Weir wrote its XML, so `<` only begins plain tags.
fn with_rules_disabled(xml: &str) -> String {
    let parts = xml.split('<').map(|part| if part.starts_with("Status>") { "Status>Disabled" } else { part });
    Vec::from_iter(parts).join("<")
}

impl ClusterView {
    /// Whether a bucket states an endpoint or a profile that `other` does not have. It then counts as another bucket,
    /// although only the namespaces differ.
    pub fn is_at_other_origin(&self, bucket: &Bucket, other: &Bucket) -> bool {
        let stated = |bucket| {
            let origin = self.bmd.get(bucket).map(|info| info.props.origin());
            origin.map_or((None, None), |origin| (origin.endpoint, origin.profile))
        };
        stated(bucket) != (None, None) && stated(bucket) != stated(other)
    }

    /// Whether the lifecycle rules of a bucket may remove objects.
    pub fn may_expire(&self, bucket: &Bucket) -> bool {
        let may_delete =
            self.bmd.get(bucket).is_some_and(|info| info.props.access.allows(Access::DELETE_OBJECT));
        may_delete && self.bmd.behind(bucket).is_none() && !self.documents.expiry(bucket).is_empty()
    }

    /// Whether the running job for the lifecycle rules of a bucket may go on. It may not once the rules have been
    /// replaced, because it has chosen objects by the old ones. Another job then begins.
    pub fn expiry_stands(&self, bucket: &Bucket) -> bool {
        self.may_expire(bucket) && self.documents.buckets.get(bucket).is_some_and(|of| of.expired_ns != 0)
    }
}

impl Policies for ClusterView {
    fn policy(&self, bucket: &Bucket, is_public: bool) -> Option<&Policy> {
        let documents = &self.documents;
        let is_closed = |policy: &Policy| {
            !documents.settings.anonymous
                || documents.block(bucket).restrict_public_buckets && policy.is_public()
        };
        documents.policy(bucket).filter(|policy| !is_public || !is_closed(policy))
    }

    fn of_other_names(&self, bucket: &Bucket) -> Vec<&Policy> {
        let guarded =
            self.documents.guarded_names(bucket).filter(|other| !self.is_at_other_origin(bucket, other));
        guarded.filter_map(|other| self.documents.policy(other)).collect()
    }

    fn aliases(&self, bucket: &Bucket) -> Vec<&str> {
        let is_same = |alias: &&Bucket| self.behind(alias).may_be_same(bucket);
        self.bmd.aliases(&bucket.name).iter().filter(is_same).map(|alias| alias.name.as_str()).collect()
    }

    fn user_created_ns(&self, name: &str) -> Option<u64> {
        self.users.user(name).ok().map(|user| user.created_ns)
    }

    fn is_alias(&self, bucket: &Bucket) -> bool {
        self.bmd.behind(bucket).is_some()
    }

    fn any_with_policy(&self, test: &dyn Fn(&Bucket) -> bool) -> bool {
        self.documents.buckets.keys().any(|bucket| self.documents.policy(bucket).is_some() && test(bucket))
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    #[test]
    fn a_job_with_a_wrong_date_does_not_stop_expiry() {
        let bucket = Bucket::global(Provider::Ais, BucketName::new("scratch").unwrap());
        let rules = Document::Lifecycle { xml: Default::default(), rules: vec![ExpiryRule::default()] };
        let (mut documents, day_ns) = (Documents::default(), u64::from(DAY_SECONDS) * 1_000_000_000);
        documents.buckets.entry(bucket.clone()).or_default().documents.insert(rules.kind(), Arc::new(rules));
        assert_eq!(documents.last_expiry_ns(), None);
        documents.note_expiry(&bucket, 400 * day_ns);
        assert_eq!([35, 399, 400, 401].map(|day| documents.due(day * day_ns).count()), [1, 0, 0, 1]);
    }
}
