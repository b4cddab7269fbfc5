//! The documents that a bucket can have. The replicated state has these types in postcard: new variants may only be
//! added at the end.

use serde::{Deserialize, Serialize};

use crate::policy::{Action, Need, Policy};
use crate::{Access, ExpiryRule};

/// The kind of a [`Document`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each is named after its variant of `Document`")]
pub enum DocumentKind {
    Policy,
    PublicAccessBlock,
    Lifecycle,
    Cors,
    Tags,
}

/// A use of a document.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DocumentUse {
    /// It is read.
    Get,
    /// It is replaced.
    Put,
    /// It is removed.
    Delete,
}

/// A document of a bucket.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Document {
    /// The policy.
    Policy(Policy),
    /// The limits on public access.
    PublicAccessBlock(PublicAccessBlock),
    /// The lifecycle configuration.
    Lifecycle {
        /// The whole document, as clients read it.
        xml: String,
        /// The rules that have an effect.
        rules: Vec<ExpiryRule>,
    },
    /// The rules for web pages of other sites.
    Cors(Vec<CorsRule>),
    /// Keys and values.
    Tags(Vec<(String, String)>),
}

/// The switches that keep a bucket from becoming public.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PublicAccessBlock {
    /// Requests with a public canned ACL are refused.
    pub block_public_acls: bool,
    /// Only stored, because no ACL has an effect.
    pub ignore_public_acls: bool,
    /// A public policy is refused when it is set.
    pub block_public_policy: bool,
    /// A public policy gives callers without a credential nothing.
    pub restrict_public_buckets: bool,
}

/// One rule for web pages of other sites.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CorsRule {
    /// Its name.
    pub id: Option<String>,
    /// The sites. Each may have one `*`.
    pub origins: Vec<String>,
    /// The methods that they may use.
    pub methods: Vec<String>,
    /// The header fields that they may send. Each may have one `*`.
    pub headers: Vec<String>,
    /// The header fields of answers that they may read.
    pub exposed: Vec<String>,
    /// For how long a browser may remember a preflight, in seconds.
    pub max_age: Option<u32>,
}

impl DocumentKind {
    /// All kinds.
    pub const ALL: [Self; 5] =
        [Self::Policy, Self::PublicAccessBlock, Self::Lifecycle, Self::Cors, Self::Tags];

    /// Its name in the query of an S3 request.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::PublicAccessBlock => "publicAccessBlock",
            Self::Lifecycle => "lifecycle",
            Self::Cors => "cors",
            Self::Tags => "tagging",
        }
    }

    /// The rights for a use of such a document.
    pub fn need(self, of: DocumentUse) -> Need {
        use DocumentUse::{Delete, Get, Put};
        let (access, action) = match (self, of) {
            (Self::Policy, Get) => (Access::SET_BUCKET_ACL, Action::GetBucketPolicy),
            (Self::Policy, Put) => (Access::SET_BUCKET_ACL, Action::PutBucketPolicy),
            (Self::Policy, Delete) => (Access::SET_BUCKET_ACL, Action::DeleteBucketPolicy),
            (Self::PublicAccessBlock, Get) => (Access::HEAD_BUCKET, Action::GetBucketPublicAccessBlock),
            (Self::PublicAccessBlock, Put | Delete) => {
                (Access::SET_BUCKET_ACL, Action::PutBucketPublicAccessBlock)
            }
            (Self::Lifecycle, Get) => (Access::HEAD_BUCKET, Action::GetLifecycleConfiguration),
            (Self::Lifecycle, Put) => {
                (Access::PATCH | Access::DELETE_OBJECT, Action::PutLifecycleConfiguration)
            }
            (Self::Lifecycle, Delete) => (Access::PATCH, Action::PutLifecycleConfiguration),
            (Self::Cors, Get) => (Access::HEAD_BUCKET, Action::GetBucketCORS),
            (Self::Cors, Put | Delete) => (Access::PATCH, Action::PutBucketCORS),
            (Self::Tags, Get) => (Access::HEAD_BUCKET, Action::GetBucketTagging),
            (Self::Tags, Put | Delete) => (Access::PATCH, Action::PutBucketTagging),
        };
        Need::of(access, action)
    }
}

impl Document {
    /// Its kind.
    pub fn kind(&self) -> DocumentKind {
        match self {
            Self::Policy(_) => DocumentKind::Policy,
            Self::PublicAccessBlock(_) => DocumentKind::PublicAccessBlock,
            Self::Lifecycle { .. } => DocumentKind::Lifecycle,
            Self::Cors(_) => DocumentKind::Cors,
            Self::Tags(_) => DocumentKind::Tags,
        }
    }

    /// The size that counts towards the limit for all documents, in bytes. Every node must get the same number.
    pub fn bytes(&self) -> usize {
        const TEXT_BYTES: usize = 24;
        let of_rule = |rule: &CorsRule| {
            let texts = rule.origins.iter().chain(&rule.methods).chain(&rule.headers).chain(&rule.exposed);
            texts.chain(&rule.id).map(|text| TEXT_BYTES + text.len()).sum::<usize>()
        };
        match self {
            Self::Policy(policy) => policy.text.len(),
            Self::PublicAccessBlock(_) => TEXT_BYTES,
            Self::Lifecycle { xml, .. } => xml.len(),
            Self::Cors(rules) => rules.iter().map(of_rule).sum(),
            Self::Tags(tags) => {
                tags.iter().map(|(key, value)| 2 * TEXT_BYTES + key.len() + value.len()).sum()
            }
        }
    }
}
