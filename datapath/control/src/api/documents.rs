//! Reads, replaces and removes the documents of a bucket, for both APIs. A change is answered when every node that may
//! serve clients has applied it.

use weir_agreement::Command;
use weir_cluster::{ClusterView, DocumentsChange};
use weir_s3::{S3Code, S3Error, Setting, bucket_documents, render};
use weir_types::policy::Policy;
use weir_types::{Bucket, BucketName, Document, DocumentKind, DocumentUse};

use super::s3::setting_at_origin;
use crate::ControlResponse;
use crate::core::ControlCore;

/// A permitted use of a document.
pub(super) struct Use<'u> {
    pub(super) bucket: &'u Bucket,
    pub(super) bid: u64,
    /// The name by which the client knows the bucket. It may be that of an `ais://` bucket that stands for it.
    pub(super) named: &'u BucketName,
    pub(super) kind: DocumentKind,
    pub(super) of: DocumentUse,
}

impl Use<'_> {
    /// Carries it out. `None` if the document to read does not exist.
    pub(super) async fn carry_out(
        &self,
        core: &ControlCore,
        body: &[u8],
    ) -> Result<Option<ControlResponse>, S3Error> {
        let Self { bucket, bid, named, kind, of } = *self;
        let answer = |status| match kind {
            // Terraform waits until it reads S3's default here. The field is about transitions, which Weir refuses.
            DocumentKind::Lifecycle if !bucket.is_remote() => ControlResponse::new(status)
                .with("x-amz-transition-default-minimum-object-size", "all_storage_classes_128K"),
            _ => ControlResponse::new(status),
        };
        let text = |(content_type, text)| answer(200).body(content_type, text);
        if let Some(setting) = Setting::of_document(kind, of).filter(|_| bucket.is_remote()) {
            return Ok(setting_at_origin(core, bucket, setting)
                .await?
                .map(|xml| text((render::CONTENT_TYPE, xml))));
        }
        let view = core.view().map_err(S3Error::of)?;
        let change = match of {
            DocumentUse::Get => {
                return Ok(view.documents.get(bucket, kind).map(bucket_documents::render).map(text));
            }
            DocumentUse::Delete => DocumentsChange::Remove { bucket: bucket.clone(), kind },
            DocumentUse::Put => {
                let document = bucket_documents::parse(kind, body, named.as_str())?;
                if let Document::Policy(policy) = &document {
                    expect_enforced(&view, bucket, policy)?;
                }
                DocumentsChange::Set { bucket: bucket.clone(), bid, document }
            }
        };
        // Set-up scripts remove what is not there. That writes no entry that earlier releases could not read.
        if of == DocumentUse::Put || view.documents.get(bucket, kind).is_some() {
            core.raft.propose(Command::Documents(Box::new(change))).await.map_err(S3Error::of)?;
        }
        let is_204 = of == DocumentUse::Delete || matches!(kind, DocumentKind::Policy | DocumentKind::Tags);
        Ok(Some(answer(if is_204 { 204 } else { 200 })))
    }
}

/// Refuses a policy that must not or cannot take effect in this bucket.
fn expect_enforced(view: &ClusterView, bucket: &Bucket, policy: &Policy) -> Result<(), S3Error> {
    let (code, text) = match policy.is_public() {
        true if view.documents.block(bucket).block_public_policy => (
            S3Code::AccessDenied,
            "the policy is public, and the bucket's public access block has BlockPublicPolicy",
        ),
        true if !view.documents.settings.anonymous => (
            S3Code::AccessDenied,
            "the policy is public, and this cluster allows no public policies: an administrator can run `weir s3 set anonymous=true`",
        ),
        _ if bucket.is_remote() && policy.tests_object_tags() => (
            S3Code::MalformedPolicy,
            "the policy is refused: s3:ExistingObjectTag needs tags, which only the origin has",
        ),
        _ => return Ok(()),
    };
    Err(S3Error::new(code, text))
}
