//! The rights of an admitted request, and the proof of them that handlers need.

use std::sync::Arc;

use weir_types::{Access, Bucket, BucketName};

use crate::rights::{Rights, Touched};
use crate::{BodyRule, Denied, TokenDigest};

/// The caller that a grant belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Principal {
    /// A caller on this host, while no credential is configured.
    Anonymous,
    /// The holder of this access key of the configuration file.
    AccessKey(Arc<str>),
    /// The subject of a token, or the user of a trusted network.
    Subject(Arc<str>),
    /// A user of the cluster.
    User {
        /// Name of the user.
        name: Arc<str>,
        /// ID of the access key that signed the request.
        key: Arc<str>,
    },
}

impl Principal {
    /// The caller as the subject of a sentence.
    pub(crate) fn in_messages(&self) -> String {
        match self {
            Self::Anonymous => "a caller without a credential".into(),
            Self::AccessKey(id) => format!("the key {id}"),
            Self::Subject(name) => format!("the token of {name}"),
            Self::User { name, .. } => format!("the user {name}"),
        }
    }

    /// The caller's name. Empty for anonymous callers.
    pub fn name(&self) -> &str {
        match self {
            Self::Anonymous => "",
            Self::AccessKey(name) | Self::Subject(name) | Self::User { name, .. } => name,
        }
    }
}

/// Proof that the gate admitted a request, or that the cluster agreed on a job. [`crate::Gate::admit`] makes
/// a grant for a request, and [`Grant::of_job`] makes one for a job.
#[derive(Clone, Debug)]
pub struct Grant {
    principal: Principal,
    rights: Rights,
    body: BodyRule,
    /// The token that the request came with. It may be withdrawn before another node gets the request.
    token: Option<TokenDigest>,
}

/// Proof that an admitted caller may do one thing. Only a [`Grant`] makes permits. Clone a permit for work
/// that continues elsewhere for the same caller.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "an operation takes the permit it needs"]
pub struct Permit {
    access: Access,
}

impl Permit {
    /// The permitted access.
    pub fn access(&self) -> Access {
        self.access
    }
}

impl Grant {
    pub(crate) fn new(principal: Principal, rights: Rights, body: BodyRule) -> Self {
        Self { principal, rights, body, token: None }
    }

    /// The same grant, for a request that came with a token.
    pub(crate) fn with_token(self, token: Option<TokenDigest>) -> Self {
        Self { token, ..self }
    }

    /// A grant for a job that the cluster agreed on. A gate admitted the request that ordered the job. The
    /// grant gives the listed access to these buckets and no other right.
    pub fn of_job(job: &str, buckets: impl IntoIterator<Item = (Bucket, Access)>) -> Self {
        Self::new(Principal::Subject(job.into()), Rights::of_entries(Access(0), buckets), BodyRule::Plain)
    }

    /// The same grant with other rights.
    pub(crate) fn with_rights(self, rights: Rights) -> Self {
        Self { rights, ..self }
    }

    pub(crate) fn rights(&self) -> &Rights {
        &self.rights
    }

    pub(crate) fn token(&self) -> Option<&TokenDigest> {
        self.token.as_ref()
    }

    /// The caller.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// How the request's body must be read.
    pub fn body_rule(&self) -> &BodyRule {
        &self.body
    }

    /// Permits an operation on a whole bucket if the caller has every bit of `needed` for all of its objects. The
    /// caller of this function must also check the bucket's own access mask.
    pub fn require(&self, needed: Access, bucket: &Bucket) -> Result<Permit, Denied> {
        self.require_below(needed, bucket, "")
    }

    /// Like [`Self::require`], for an operation on all objects whose names begin with `prefix`, such as a listing.
    pub fn require_below(&self, needed: Access, bucket: &Bucket, prefix: &str) -> Result<Permit, Denied> {
        self.permit(self.rights.access(Touched::Names(bucket, prefix)), needed)
    }

    /// Like [`Self::require`], for an operation on one object.
    pub fn require_object(&self, needed: Access, bucket: &Bucket, name: &str) -> Result<Permit, Denied> {
        self.permit(self.rights.access(Touched::Object(bucket, name)), needed)
    }

    /// Permits an operation on the whole cluster: to list, create or destroy buckets, and to show or
    /// administer the cluster.
    pub fn require_cluster(&self, needed: Access) -> Result<Permit, Denied> {
        self.permit(self.rights.access(Touched::Cluster), needed)
    }

    /// Permits to list buckets. The caller of this function must ask [`Self::may_see`] about each bucket.
    pub fn require_listing(&self) -> Result<Permit, Denied> {
        self.expect_somewhere(Access::LIST_BUCKETS).map(|()| Permit { access: Access::LIST_BUCKETS })
    }

    /// Fails unless the caller has `needed` in any bucket. This is a first check, before the buckets are known.
    pub fn expect_somewhere(&self, needed: Access) -> Result<(), Denied> {
        self.rights.has_somewhere(needed).then_some(()).ok_or_else(|| self.denial(needed))
    }

    /// Fails unless the caller has `needed` in a bucket with this name. This is a first check, before the bucket's
    /// provider is known.
    pub fn expect_by_name(&self, needed: Access, name: &BucketName) -> Result<(), Denied> {
        self.rights.has_by_name(needed, name).then_some(()).ok_or_else(|| self.denial(needed))
    }

    /// Whether the caller may learn the checksums of an object. A checksum reveals a short content.
    pub fn may_know(&self, bucket: &Bucket, name: &str) -> bool {
        let has = self.rights.access(Touched::Object(bucket, name));
        [Access::GET, Access::HEAD_OBJECT, Access::LIST_OBJECTS].into_iter().any(|right| has.allows(right))
    }

    /// Whether a bucket may be in a list of buckets for the caller.
    pub fn may_see(&self, bucket: &Bucket) -> bool {
        let everywhere = self.rights.access(Touched::Cluster);
        (everywhere | self.rights.access(Touched::Some(bucket))).allows(Access::LIST_BUCKETS)
    }

    /// The caller's rights on a whole bucket.
    pub fn access_to(&self, bucket: &Bucket) -> Access {
        self.rights.access(Touched::Names(bucket, ""))
    }

    /// Permits an operation that touches some objects of a bucket, if the caller has `needed` for any of them. The
    /// caller of this function must ask again for each object.
    pub fn require_some(&self, needed: Access, bucket: &Bucket) -> Result<Permit, Denied> {
        self.permit(self.rights.access(Touched::Some(bucket)), needed)
    }

    /// The answer to this caller if it lacks a right. It does not name the bucket, whose provider may be a secret.
    pub fn denial(&self, needed: Access) -> Denied {
        Denied::Forbidden(needed, self.principal.clone())
    }

    fn permit(&self, has: Access, needed: Access) -> Result<Permit, Denied> {
        if has.allows(needed) { Ok(Permit { access: needed }) } else { Err(self.denial(needed)) }
    }
}
